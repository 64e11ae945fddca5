/**
 * Workload operations on keys with a time to live (EXPIRY.md): writing them, reading them around their expiry time, and
 * changing them in transactions. Every response is checked against the reference model (checkers/responses.ts).
 */
import { op, type TxnOperation } from '@kvd/store-protocol';
import { bytes, bytesOf } from './keys.js';
import { renewExpiringKey } from './renewed-keys.js';
import { mutateOnce, type Performers, recorded, scanOf, type WorkloadTask } from './requests.js';
import { type TxnParts, unconditional } from './transactions.js';

/** The range of the keys that may expire. */
const EXPIRING = { from: 'expiring', to: 'expirinh' } as const;
/** The cluster version may be too old for a TTL. */
const EXPECTED_ERRORS = ['KVD_LEVEL_TOO_LOW'] as const;
const CURRENT_REVISION = 0;

export const EXPIRY_OPERATIONS = {
  // Reads the key shortly before or after it expires, and again later.
  'put-expiring': (task) => {
    const { caller, random, ttlMs = 1 } = task;
    send(task, unconditional(op.put(keyOf(task), String(task.index), { ttlMs })), () => {
      for (const fraction of [random.between(0.7, 1.1), random.between(1, 1.5)])
        caller.clock.after(fraction * ttlMs, () => {
          if (!caller.isRetired) read(task, () => undefined);
        });
      task.done();
    });
  },
  'renew-expiring': renewExpiringKey,
  'get-expiring': (task) => read(task, task.done),
  'update-expiring': (task) => {
    const { random } = task;
    const key = keyOf(task);
    const parts: TxnParts = {
      compares: random.chance(0.5) ? [{ key: bytes(key), target: 'exists', exists: random.chance(0.5) }] : [],
      ranges: random.chance(0.2)
        ? [{ ...bytesOf(EXPIRING), target: 'count', comparison: '<', number: 2 }]
        : [],
      success: [op.get(key), drawUpdate(task)],
      failure: [drawUpdate(task), op.get(key)],
    };
    send(task, parts, task.done);
  },
} satisfies Performers;

function keyOf({ key }: WorkloadTask): string {
  return `${EXPIRING.from}${key}`;
}

/** Every value is a number, so that `add` can change it. */
function drawUpdate(task: WorkloadTask): TxnOperation {
  const { random, index, ttlMs = 1 } = task;
  const key = keyOf(task);
  return random.pick<TxnOperation>([
    op.add(key, 1),
    op.put(key, String(index)),
    op.put(key, String(index), { keepLease: true }),
    op.put(key, String(index), { ttlMs }),
    op.delete(key),
    op.deleteRange(EXPIRING),
  ]);
}

function send(task: WorkloadTask, parts: TxnParts, then: () => void): void {
  mutateOnce(
    task.caller,
    (origin) => ({ type: 'txn', origin, ...parts }),
    recorded(task, { kind: 'txn', keys: [] }, then),
    EXPECTED_ERRORS,
  );
}

function read(task: WorkloadTask, then: () => void): void {
  const { caller, random } = task;
  const timeoutMs = caller.plan.attemptMs;
  const consistency = random.pick(['linearizable', 'stale']);
  caller.read(
    random.chance(0.6)
      ? { type: 'get', timeoutMs, consistency, key: bytes(keyOf(task)), revision: CURRENT_REVISION }
      : scanOf(EXPIRING, CURRENT_REVISION, timeoutMs, { consistency, countOnly: random.chance(0.3) }),
    then,
  );
}
