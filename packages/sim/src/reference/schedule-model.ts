/**
 * The reference model of what a schedule does when it fires, as specified in JOBS.md.
 *
 * A schedule is stored in its queue's key `schedule/ID`, and the data of its jobs in `scheduled/ID`.
 */
import { op, type ScheduleTime, type SkipReason, type TxnOperation } from '@kvd/protocol';
import { recordIn, type MvccModel, nonNegativeInteger } from './versions.js';

/**
 * Returns the put that stores the schedule's next run time, and the enqueue of its job if it adds one. `skipped` is the
 * reason why it must not add one.
 */
export function scheduleOperations(
  versions: MvccModel,
  { queue, id, atMs, nextMs }: ScheduleTime,
  wallMs: number,
  skipped?: SkipReason,
): readonly TxnOperation[] {
  const prefix = `kvd/queue/${queue}/`;
  const key = `${prefix}schedule/${id}`;
  const record = recordIn(versions.get(key)?.value);
  const isSchedule = nonNegativeInteger(record['everyMs']) > 0 || typeof record['cron'] === 'string';
  if (!isSchedule || nonNegativeInteger(record['nextMs']) !== atMs || atMs > wallMs) return [];
  const data = Buffer.from(versions.get(`${prefix}scheduled/${id}`)?.value ?? 'null', 'latin1');
  const job = op.enqueue(queue, null, { id: `${id}@${new Date(atMs).toISOString()}` });
  const last = `${id}@${new Date(Number(record['lastMs'] ?? 0)).toISOString()}`;
  const waiting = versions.keysIn({ from: `${prefix}ready/`, to: `${prefix}ready0` });
  const isBlocked =
    versions.get(`${prefix}paused`) !== null &&
    waiting.some((waitingKey) => versions.get(waitingKey)?.value === last);
  const isRun = atMs > 0 && !isBlocked && skipped === undefined;
  const next = {
    ...record,
    ...(isRun && { lastMs: atMs }),
    nextMs: nextMs === 0 ? null : nextMs,
    ...((isRun || skipped !== undefined) && { skipped }),
  };
  const put = op.put(key, JSON.stringify(next), { keepLease: true });
  return isRun ? [put, { ...job, data }] : [put];
}
