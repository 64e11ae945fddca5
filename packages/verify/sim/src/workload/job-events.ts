/**
 * A simulated producer, worker and operator of a queue, who use the operations that state an intent. A lease holder runs
 * it. Its jobs have the options that the state machine acts on: backoff with jitter, timeouts and retention. It abandons
 * some attempts, and dies with others. Its replica writes most of its start reports (rule J7).
 */
import {
  attemptEnd,
  CLUSTER_VERSION,
  op,
  QueueKeys,
  recordStepOperation,
  type StoredJob,
  type TxnOperation,
  type TxnParts,
  wireFieldsOf,
  type WorkerRecord,
} from '@kvd/store-protocol';
import type { Random } from '../run/random.js';
import type { WorkloadClient } from './caller.js';
import { mutateOnce } from './requests.js';
import { unconditional } from './transactions.js';

const QUEUE = 'events';
const KEYS = new QueueKeys(QUEUE);
const IDS = ['a', 'b', 'c', 'd'];
const EXPECTED_WRITE_ERRORS = [
  'KVD_LEVEL_TOO_LOW',
  'KVD_LEASE_NOT_FOUND',
  'KVD_BAD_REQUEST',
  'KVD_CONDITION_FALSE',
] as const;
const EXPECTED_READ_ERRORS = [
  'KVD_LEVEL_TOO_LOW',
  'KVD_TIMEOUT',
  'KVD_UNAVAILABLE',
  'KVD_STATE_DIVERGED',
] as const;

/** Registers a worker that is named after `lease` and ends with it, and polls a few times, `pauseMs` apart. */
export function runJobEvents(caller: WorkloadClient, lease: number, pauseMs: number, random: Random): void {
  const worker = lease.toString(16);
  let pollsLeft = random.integer(2, 6);
  const record: WorkerRecord = {
    room: random.integer(1, 3),
    version: CLUSTER_VERSION,
    shared: random.pick([undefined, true]),
  };
  const register = op.put(KEYS.keyOf('worker', worker), JSON.stringify(record), { lease });
  send(unconditional(register, op.put(KEYS.keyOf('started', worker), '0'.repeat(16)), newJob()), () =>
    poll(0),
  );

  /** The data is unique, because the checker would mistake two equal job records for one job that was added twice. */
  function newJob(id = random.pick(IDS)): TxnOperation {
    return op.enqueue(QUEUE, `${worker} ${random.integer(0, 2 ** 30)}`, {
      id,
      attempts: random.integer(1, 3),
      backoffMs: random.pick([0, 200]),
      jitter: random.pick([0, 0.5]),
      attemptTimeoutMs: random.pick([0, 150]),
      keepMs: random.pick([0, 0, 0, 0, 500, 500, undefined]),
      keepFailedMs: random.pick([undefined, 800]),
      group: random.pick([undefined, undefined, 'g']),
    });
  }

  function poll(seenRevision: number): void {
    if (pollsLeft-- === 0 || caller.isRetired) return;
    const query = wireFieldsOf({ type: 'worker', worker, seenRevision });
    caller.read(
      { type: 'jobs', timeoutMs: Math.ceil(pauseMs), consistency: 'stale', queue: QUEUE, ...query },
      (_, response) => {
        const jobs =
          response?.type === 'jobs' ? response.jobs.filter(({ claim }) => claim > seenRevision) : [];
        for (const job of jobs) process(job);
        send(unconditional(random.chance(0.6) ? newJob() : operatorsChange()));
        caller.clock.after(pauseMs, () => poll(Math.max(seenRevision, ...jobs.map(({ claim }) => claim))));
      },
      EXPECTED_READ_ERRORS,
    );
  }

  function process({ id, claim, state }: StoredJob): void {
    const attempt = { queue: QUEUE, id, claim, required: random.chance(0.3), byWorker: claim % 4 !== 0 };
    if (state === 'failed') return send(unconditional(attemptEnd.fail(attempt, 'confirmed', true)));
    if (random.chance(0.6)) send(KEYS.reportStart(worker, claim));
    if (random.chance(0.3))
      send(
        unconditional(
          recordStepOperation(
            attempt,
            { name: random.pick(['x', 'y']), result: String(claim) },
            { replaces: random.chance(0.3) },
          ),
        ),
      );
    const operations = random.pick<readonly TxnOperation[]>([
      [attemptEnd.complete(attempt, random.pick(['', '', '7']))],
      [attemptEnd.complete(attempt, '', random.pick([0, 0, 0, 7_200_000]), 'too large')],
      [attemptEnd.complete(attempt, ''), newJob(id)],
      [attemptEnd.fail(attempt, 'error', random.chance(0.2))],
      [attemptEnd.release(attempt, random.pick([0, 100]))],
      [],
      [],
      [],
    ]);
    if (operations.length > 0) send(unconditional(...operations));
  }

  function operatorsChange(): TxnOperation {
    const job = { queue: QUEUE, id: random.pick(IDS), required: random.chance(0.3) };
    const state = random.pick(['any', 'ended', 'waiting', 'running'] as const);
    return random.pick<TxnOperation>([
      { type: 'retry-job', ...job },
      { type: 'run-job-now', ...job },
      { type: 'request-cancel', ...job, isFinal: true },
      { type: 'remove-job', ...job, state, addedByRevision: random.pick([null, 100]) },
    ]);
  }

  function send(txn: TxnParts, then: () => void = () => undefined): void {
    mutateOnce(caller, (origin) => ({ type: 'txn', origin, ...txn }), then, EXPECTED_WRITE_ERRORS);
  }
}
