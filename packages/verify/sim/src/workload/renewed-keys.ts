/**
 * A workload operation that renews a key just before it expires, and reads it while the renewal is in flight. The
 * linearizability checker judges the responses (checkers/expiry-history.ts).
 */
import { type Entry, op } from '@kvd/store-protocol';
import { text } from '../reference/entries.js';
import { wallClockMsAt } from '../run/clock.js';
import { bytes } from './keys.js';
import { mutateOnce, recorded, resultOf, scanOf, type WorkloadTask } from './requests.js';

const RENEWED = { from: 'renewed', to: 'renewee' } as const;

export function renewExpiringKey(task: WorkloadTask): void {
  write(task, null, () =>
    read(task, (entry) => {
      if (entry?.expiresMs !== undefined) raceWithExpiry(task, entry, entry.expiresMs);
      task.done();
    }),
  );
}

function raceWithExpiry(task: WorkloadTask, entry: Entry, expiresMs: number): void {
  const { caller, random, ttlMs = 1 } = task;
  const afterExpiry = (delayMs: number, run: () => void): void => {
    caller.clock.after(Math.max(0, expiresMs + delayMs - wallClockMsAt(caller.clock.nowMs)), () => {
      if (!caller.isRetired) run();
    });
  };
  afterExpiry(-random.between(0, random.pick([3, 10, 40])), () => write(task, entry, ignore));
  for (const delayMs of [random.between(-3, 0), random.between(0, 3), ttlMs / 2])
    afterExpiry(delayMs, () => read(task, ignore));
  // As for the later page of a slow scan, the revision must still contain the key.
  const page = scanOf(RENEWED, entry.modRevision, caller.plan.attemptMs);
  afterExpiry(ttlMs / 2, () => caller.read(page, ignore, ['KVD_COMPACTED']));
}

/** Puts the key with a TTL. With `renewed`, the put is conditional on that version. */
function write(task: WorkloadTask, renewed: Entry | null, then: () => void): void {
  const { caller, index, ttlMs = 1 } = task;
  const key = keyOf(task);
  const value = renewed === null ? `put ${index}` : `renewal ${index}`;
  const complete = caller.history.expiring.beginWrite(
    caller.id,
    renewed === null ? { op: 'put', key, value } : { op: 'cas', key, expected: text(renewed.value), value },
    ttlMs,
  );
  const compares =
    renewed === null
      ? []
      : [{ key: bytes(key), target: 'mod-revision', comparison: '=', number: renewed.modRevision } as const];
  mutateOnce(
    caller,
    (origin) => ({ type: 'txn', origin, compares, success: [op.put(key, value, { ttlMs })], failure: [] }),
    recorded(task, { kind: 'txn', keys: [] }, (outcome, response) => {
      const result = resultOf(response, 'txn');
      if (result === null) complete({ outcome: outcome === 'unknown' ? 'unknown' : 'fail' });
      else complete({ outcome: 'ok', ...(renewed !== null && { swapped: result.succeeded }) });
      then();
    }),
    ['KVD_LEVEL_TOO_LOW'],
  );
}

function read(task: WorkloadTask, then: (entry: Entry | null) => void): void {
  const { caller } = task;
  const key = keyOf(task);
  const complete = caller.history.expiring.beginRead(caller.id, key);
  const timeoutMs = caller.plan.attemptMs;
  caller.read(
    { type: 'get', timeoutMs, consistency: 'linearizable', key: bytes(key), revision: 0 },
    (_, response) => {
      const entry = response?.type === 'entry' ? response.entry : null;
      complete(
        response?.type === 'entry'
          ? { outcome: 'ok', value: entry && text(entry.value) }
          : { outcome: 'fail' },
      );
      then(entry);
    },
  );
}

const keyOf = ({ key }: WorkloadTask): string => `${RENEWED.from}${key}`;
const ignore = (): void => undefined;
