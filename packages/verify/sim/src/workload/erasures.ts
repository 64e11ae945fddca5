/**
 * Workload operations that erase keys, prefixes, jobs and journal entries. Every value that they may erase contains a
 * unique marker, for which checkers/erasures.ts searches.
 *
 * They erase the keys of the basic operations (perform.ts), so the reads, watches and transactions of all other clients
 * run into erased versions. For linearizability, an erasure counts as a deletion of its keys.
 */
import { type Command, type ErasureTarget, NO_ORIGIN, op, type TxnOperation } from '@kvd/store-protocol';
import { times } from '../run/random.js';
import type { CallCallback } from './caller.js';
import { bytes, keyAt, markerOf } from './keys.js';
import { keyed, mutateOnce, type Performers, recorded, resultOf, type WorkloadTask } from './requests.js';
import { unconditional } from './transactions.js';

/** The cluster version may be too old for the command. */
const EXPECTED_ERRORS = ['KVD_LEVEL_TOO_LOW'] as const;
/** This prefix covers the first ten keys of the basic operations. */
const PREFIX = 'k000';
const KEYS_WITH_PREFIX = times(10, keyAt);
/** The queue that the simulated workers serve, and the journal that transactions append to. */
const QUEUE = 'a';
const JOURNAL = 'a';
/** An idempotency key expires an hour after its first use. Retries must have finished by then. */
const IDEMPOTENCY_SAFE_MS = 600_000;

export const ERASURE_OPERATIONS = {
  erase: (task) => {
    if (task.random.chance(0.7)) eraseKey(task, task.done);
    else erase(task, { type: 'prefix', prefix: bytes(PREFIX) }, KEYS_WITH_PREFIX, task.done);
  },
  'erase-job': (task) => {
    const id = `erasable-${task.index}`;
    const enqueue = op.enqueue(QUEUE, markerOf(task, 'data'), {
      id,
      keepMs: 0,
      delayMs: task.random.pick([0, 0, 700]),
    });
    const progress = op.put(`kvd/queue/${QUEUE}/notes/${id}`, JSON.stringify(markerOf(task, 'progress')));
    const eraseJob = (): void => erase(task, { type: 'job', queue: QUEUE, id }, [], task.done);
    send(task, enqueue, () => send(task, progress, () => pause(task, eraseJob)));
  },
  'erase-journal-entry': (task) =>
    send(task, op.append(JOURNAL, markerOf(task)), (_, response) => {
      const [result] = resultOf(response, 'txn')?.results ?? [];
      if (result?.type !== 'appended') return task.done();
      const target = { type: 'journal-entry', journal: JOURNAL, index: result.index } as const;
      pause(task, () => erase(task, target, [], task.done));
    }),
  'erase-stored-result': eraseStoredResult,
} satisfies Performers;

/**
 * Sends a transaction that reads a key and writes another, so that its stored result contains the key's value. Then
 * erases the key, and sends the transaction again. It must neither be executed again nor return the value.
 */
function eraseStoredResult(task: WorkloadTask): void {
  const { caller, index, random, done } = task;
  const { origin, release } = caller.reserveSequence();
  const parts = unconditional(op.get(keyAt(task.key)), op.add('reads', 1));
  const command: Command =
    origin.session === 0 || random.chance(0.4)
      ? keyed(`read-${index}`, { type: 'txn', origin: NO_ORIGIN, ...parts })
      : { type: 'txn', origin, ...parts };
  // A stored result that has lost a value is replaced by KVD_SEQUENCE_FORGOTTEN.
  const options = { retrySafe: true, accepts: [...EXPECTED_ERRORS, 'KVD_SEQUENCE_FORGOTTEN'] } as const;
  const finish = (): void => {
    release();
    done();
  };
  caller.mutate(command, options, (outcome) => {
    if (outcome !== 'ok' || caller.plan.deadlineMs >= IDEMPOTENCY_SAFE_MS) return finish();
    eraseKey(task, () => caller.mutate(command, options, finish));
  });
}

function eraseKey(task: WorkloadTask, then: () => void): void {
  const key = keyAt(task.key);
  erase(task, { type: 'key', key: bytes(key) }, [key], then);
}

/** `keys` are those keys of the basic operations that the target covers. */
function erase(task: WorkloadTask, target: ErasureTarget, keys: readonly string[], then: () => void): void {
  if (task.caller.isRetired) return then();
  mutateOnce(
    task.caller,
    (origin) => ({ type: 'erase', origin, target }),
    recorded(task, { kind: 'erase', keys }, then),
    EXPECTED_ERRORS,
  );
}

function send({ caller }: WorkloadTask, operation: TxnOperation, then: CallCallback): void {
  mutateOnce(
    caller,
    (origin) => ({ type: 'txn', origin, ...unconditional(operation) }),
    then,
    EXPECTED_ERRORS,
  );
}

/** Waits for a while, in which a value reaches the disks, and a job may run. */
function pause({ caller, random }: WorkloadTask, then: () => void): void {
  caller.clock.after(random.between(0, caller.plan.attemptMs), then);
}
