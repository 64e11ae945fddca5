/**
 * Workload operations for the data model: transactions, counters, bank transfers, compaction, and outcome queries.
 *
 * The bank is a set of account keys whose balances must always have the same sum.
 *
 * Each operation is performed by a simulated client (`caller`), which reports what it observes to the `guarantees`
 * checker. To make a retry safe, a command carries either an `origin` (a session and a sequence number) or an
 * idempotency key (`keyed()`). An outcome query asks the cluster whether such a command was applied.
 */
import { type Command, encodeCommand, NO_ORIGIN, op, type Origin } from '@kvd/store-protocol';
import { times } from '../run/random.js';
import type { CallCallback } from './caller.js';
import { ACCOUNTS, accountAt, bytes, counterAt, FUNDS } from './keys.js';
import { readBank } from './historical-reads.js';
import { keyed, mutateOnce, type Performers, recorded, resultOf, type WorkloadTask } from './requests.js';
import { unconditional, drawTransaction, type TxnParts } from './transactions.js';

/** An idempotency key expires an hour after its first use. Retries must have finished by then. */
const IDEMPOTENCY_SAFE_MS = 1_200_000;

/**
 * The errors that are legitimate responses to these operations. KVD_FENCED: an outcome query has already reported the
 * command as never applied. KVD_LEVEL_TOO_LOW: the cluster version is too old for the command.
 */
const EXPECTED_ERRORS = [
  'KVD_NOT_AN_INTEGER',
  'KVD_LEASE_NOT_FOUND',
  'KVD_FENCED',
  'KVD_LEVEL_TOO_LOW',
] as const;
/** The options of a command that may be retried. `accepts` lists the errors that are not violations. */
const RETRY_SAFE = { retrySafe: true, accepts: EXPECTED_ERRORS };
/** As the revision of a read: the current one. */
const CURRENT_REVISION = 0;

export const DATA_OPERATIONS = {
  txn: (task) => sendTxn(task, drawTransaction(task)),
  add: (task) => {
    const counter = counterAt(task.key);
    sendTxn(task, unconditional(op.add(counter, 1)), (outcome) => {
      task.caller.guarantees.onIncrement(counter, outcome);
      task.done();
    });
  },
  'fenced-add': fencedAdd,
  transfer,
  compact,
  'set-retention': ({ caller, random, done }) =>
    mutateOnce(
      caller,
      (origin) => ({
        type: 'set-retention',
        origin,
        keepRevisions: random.pick([0, 5, 20, 100]),
        keepMs: random.pick([0, 0, 1000, 5000]),
      }),
      done,
    ),
} satisfies Performers;

/** Compacts the history up to a recent revision. `stream(name)` is a random stream that is independent of `random`. */
function compact({ caller, random, stream, done }: WorkloadTask): void {
  const revision = Math.max(0, caller.guarantees.highestSeenRevision - random.integer(0, 40));
  // Sometimes compact as the etcd API does, in a `guarded` command that fails if the revision is already compacted.
  if (stream('guards').chance(0.3)) {
    const command = { type: 'compact', revision } as const;
    // `authRevision: 0` disables the other precondition, that permissions have not changed.
    const preconditions = { historyFrom: revision, authRevision: 0 };
    const expectedErrors = ['KVD_COMPACTED', 'KVD_FUTURE_REVISION', 'KVD_LEVEL_TOO_LOW'] as const;
    mutateOnce(
      caller,
      (origin) => ({ type: 'guarded', origin, ...preconditions, command }),
      done,
      expectedErrors,
    );
    return;
  }
  // `compact-programs` compacts only the system keyspace (the keys below `kvd/`).
  const type = stream('programs').pick(['compact', 'compact-programs']);
  caller.mutate(
    { type, revision },
    { retrySafe: true, accepts: ['KVD_FUTURE_REVISION', 'KVD_LEVEL_TOO_LOW'] },
    done,
  );
}

/**
 * Sends a transaction and records its revision. Sometimes the transaction has an idempotency key, and sometimes it is
 * wrapped in a `noted` command, which adds an author and a reason for the history.
 */
function sendTxn(task: WorkloadTask, parts: TxnParts, then?: CallCallback): void {
  const { caller, index, random } = task;
  // recorded() enters the call, and later its result, in the history that is checked for linearizability.
  const onDone = recorded(task, { kind: 'txn', keys: [] }, then);
  const isKeyed = random.chance(0.2) && caller.plan.deadlineMs < IDEMPOTENCY_SAFE_MS;
  const commandOf = (origin: Origin): Command => {
    const txn: Command = { type: 'txn', origin, ...parts };
    return random.chance(0.3)
      ? { type: 'noted', principal: `p${caller.id}`, reason: `#${index}`, command: encodeCommand(txn) }
      : txn;
  };
  if (isKeyed) caller.mutate(keyed(`txn-${index}`, commandOf(NO_ORIGIN)), RETRY_SAFE, onDone);
  else mutateOnce(caller, commandOf, onDone, EXPECTED_ERRORS);
}

/**
 * Sends an increment and abandons it almost immediately. Then queries its outcome. If the increment has not been
 * applied, the query fences it: the cluster will never apply it. Sometimes resends the increment afterward, as a late
 * duplicate.
 */
function fencedAdd({ caller, index, key, random, done }: WorkloadTask): void {
  const counter = counterAt(key);
  const { origin, release } = caller.reserveSequence();
  const increment: Command = { type: 'txn', origin, ...unconditional(op.add(counter, 1)) };
  // Session 0 means that the client has no session.
  const isKeyed = origin.session === 0 || random.chance(0.3);
  const idempotencyKey = `fate-${index}`;
  const command = isKeyed ? keyed(idempotencyKey, { ...increment, origin: NO_ORIGIN }) : increment;
  const outcomeQuery: Command = isKeyed
    ? { type: 'keyed-outcome', idempotencyKey: bytes(idempotencyKey) }
    : { type: 'outcome', session: origin.session, sequence: origin.sequence };
  const { guarantees, plan } = caller;
  const finish = (): void => {
    release();
    done();
  };

  const onQueryAnswered: CallCallback = (_, response) => {
    const status = resultOf(response, 'outcome')?.outcome.status;
    if (status !== 'applied' && status !== 'never') return finish();
    guarantees.onOutcomeReported(command, `increment #${index} of ${counter}`, status);
    guarantees.onIncrementResolved(counter, status === 'applied');
    const skipsDuplicate = random.chance(0.4) || plan.deadlineMs >= IDEMPOTENCY_SAFE_MS;
    if (skipsDuplicate) finish();
    else caller.mutate(command, RETRY_SAFE, finish);
  };
  const onIncrementEnded: CallCallback = (outcome) => {
    guarantees.onIncrement(counter, outcome);
    if (outcome === 'unknown') caller.mutate(outcomeQuery, { retrySafe: true }, onQueryAnswered);
    else finish();
  };
  // The timeout is a fraction of what one attempt is normally given, so the outcome is often unknown.
  const timeoutMs = plan.attemptMs * random.pick([0.02, 0.2, 0.6]);
  caller.mutate(command, { ...RETRY_SAFE, forMs: timeoutMs }, onIncrementEnded);
}

/** Reads the balances of the bank at one revision, and moves money unless they have changed since. */
function transfer(task: WorkloadTask): void {
  const { caller, random } = task;
  readBank(caller, CURRENT_REVISION, (balances) => {
    if (balances === null) return task.done();
    // The first transfer creates the accounts.
    if (balances.length === 0)
      return sendTxn(task, {
        ...unconditional(...times(ACCOUNTS, (i) => op.put(accountAt(i), String(FUNDS)))),
        compares: [{ key: bytes(accountAt(0)), target: 'exists', exists: false }],
      });
    const accounts = random
      .sample([...balances.entries()], 2)
      .map(([i, balance]) => ({ key: bytes(accountAt(i)), balance }));
    const amount = random.integer(1, 30);
    sendTxn(task, {
      compares: accounts.map(({ key, balance }) => ({
        key,
        target: 'value',
        comparison: '=',
        value: bytes(String(balance)),
      })),
      success: accounts.map(({ key, balance }, i) =>
        op.put(key, String(i === 0 ? balance - amount : balance + amount)),
      ),
      failure: accounts.map(({ key }) => op.get(key)),
    });
  });
}
