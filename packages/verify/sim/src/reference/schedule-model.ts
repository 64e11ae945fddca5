/**
 * The simulator's reference model of what a job schedule (a cron expression or an interval) does when it fires, as
 * specified in JOBS.md. The replicas are compared with it.
 *
 * A schedule is stored in its queue's key `schedule/ID`, and the data of its jobs in `scheduled/ID`. Waiting jobs are
 * listed under `ready/`.
 */
import { op, type ScheduleTime, type SkipReason, type TxnOperation, supports } from '@kvd/store-protocol';
import { isCount, isLabel, memberOf, stateOf, viewOf } from './job-records.js';
import { parseJsonRecord, type MvccModel, nonNegativeInteger } from './versions.js';

/**
 * Returns the operations for the firing that is due at `atMs`: a put that stores the next run time (`nextMs`, 0 for
 * none), and usually an enqueue of the job. Returns nothing if the firing is outdated or not due yet. If `skipped` is
 * set, no job is added, and that reason is stored.
 */
export function scheduleOperations(
  versions: MvccModel,
  { queue, id, atMs, nextMs }: ScheduleTime,
  { wallMs, clusterVersion }: { readonly wallMs: number; readonly clusterVersion: number },
  skipped?: SkipReason,
): readonly TxnOperation[] {
  const prefix = `kvd/queue/${queue}/`;
  const key = `${prefix}schedule/${id}`;
  const record = parseJsonRecord(versions.get(key)?.value);
  const isSchedule = nonNegativeInteger(record['everyMs']) > 0 || typeof record['cron'] === 'string';
  if (!isSchedule || nonNegativeInteger(record['nextMs']) !== atMs) return [];
  const isCron = typeof record['cron'] === 'string';
  const hasRewind = supports(clusterVersion, 'schedule-rewind');
  const plannedMs = isCron
    ? nonNegativeInteger([record['plannedMs'], record['lastMs']].find(isCount))
    : atMs - nonNegativeInteger(record['everyMs']);
  // Rule J13.
  const isRewind = hasRewind && plannedMs > wallMs + 60_000 && nextMs > 0 && nextMs <= atMs;
  if (atMs > wallMs && !isRewind) return [];
  const data = Buffer.from(versions.get(`${prefix}scheduled/${id}`)?.value ?? 'null', 'latin1');
  const hasGroups = supports(clusterVersion, 'workflows');
  const { group, maxBackoffMs } = record;
  const job = op.enqueue(queue, null, {
    id: `${id}@${new Date(atMs).toISOString()}`,
    keepMs: 0,
    ...(hasGroups && isLabel(group) && { group: Buffer.from(group, 'latin1').toString() }),
    ...(hasGroups && typeof maxBackoffMs === 'number' && { maxBackoffMs }),
  });
  const last = `${id}@${new Date(Number(record['lastMs'] ?? 0)).toISOString()}`;
  const keys = viewOf(versions, new Map());
  const lastState = stateOf(keys, prefix, last, hasGroups);
  const isLastWaiting =
    lastState === null ? hasGroups && memberOf(keys, prefix, last) !== null : lastState.name === 'waiting';
  // A paused queue gets no new job while the schedule's previous job still waits.
  const isCoalesced = versions.get(`${prefix}paused`) !== null && isLastWaiting;
  // `atMs` is 0 if the schedule has no run time yet. That firing only stores the first one.
  const isRun = atMs > 0 && atMs <= wallMs && !isCoalesced && skipped === undefined;
  const next = {
    ...record,
    ...(isRun && { lastMs: atMs }),
    nextMs: nextMs === 0 ? null : nextMs,
    ...(hasRewind && isCron && { plannedMs: wallMs }),
    ...((isRun || skipped !== undefined) && { skipped }),
  };
  const put = op.put(key, JSON.stringify(next), { keepLease: true });
  return isRun ? [put, { ...job, data }] : [put];
}
