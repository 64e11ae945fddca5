/**
 * Runs recurring job schedules (cron or interval). When a schedule is due, it adds a job, once per scheduled time, and
 * advances to the next time that the leader computed.
 *
 * Rule: a run takes effect only if its time is still the schedule's next run time.
 * Why: two leaders may propose the same run.
 *
 * Rule J13: a schedule that was planned at a time which is now well in the future is planned again, and adds no job for that.
 * Why: the clock was ahead then, and the schedule would stand still until it has caught up.
 *
 * The key `schedule/ID` holds a schedule's timetable and job options, and `scheduled/ID` the data of its jobs.
 *
 * Both keys are below `kvd/queue/NAME/`. This file only builds the operations of a run; apply-queue-timers.ts commits
 * them.
 */
import {
  canonicalJson,
  type Enqueue,
  joinJsonMembers,
  jsonMembers,
  op,
  scheduledJobId,
  type ScheduleTime,
  type SkipReason,
  type TxnOperation,
} from '@kvd/store-protocol';
import type { KeySpace } from '../kv/key-space.js';
import { accountOf, valueOf } from '../kv/kv-record.js';
import type { QueueIndex } from './queue-index.js';
import { toKeyString, prefixOf } from './queue-keys.js';
import type { QueueTable } from './queue-table.js';
import { isPlannedAhead } from './schedule-rewind.js';

/** One run of a schedule. */
export interface ScheduledRun {
  /**
   * Null if only the next run time is stored, because the schedule is new, is planned again, or its last job is still
   * waiting in a paused queue.
   */
  readonly job: Enqueue | null;
  /** The accounts whose storage quotas the keys `schedule/ID` and `scheduled/ID` count against. 0 means none. */
  readonly accounts: { readonly schedule: number; readonly data: number };
  /** Returns the put that stores the next run time. `skipReason` is the reason why the job was not added. */
  advance(skipReason?: SkipReason): TxnOperation;
}

/**
 * Builds the run that the leader proposed for the time `atMs`, or returns null if the schedule is not due at that time.
 * `atMs` is 0 for a new schedule, which only gets its first run time. `nextMs` is the following run time, or 0 if there
 * is none.
 */
export function scheduledRunOf(
  { queue: queueName, id, atMs, nextMs }: ScheduleTime,
  table: QueueTable,
  keySpace: KeySpace,
  wallMs: number,
): ScheduledRun | null {
  const queue = table.get(toKeyString(queueName));
  const schedule = queue?.schedules.get(toKeyString(id));
  if (queue === undefined || schedule?.nextMs !== atMs) return null;
  const { rules } = table;
  const isDue = atMs <= wallMs;
  // A run that was proposed just before the clock went back has a later `nextMs`, and must not be skipped.
  const isRewind =
    rules.hasScheduleRewind && nextMs > 0 && nextMs <= atMs && isPlannedAhead(schedule.plannedMs, wallMs);
  if (!isDue && !isRewind) return null;
  const scheduleRecord = keySpace.lookup(`${prefixOf(queue.name)}schedule/${toKeyString(id)}`);
  const dataRecord = keySpace.lookup(`${prefixOf(queue.name)}scheduled/${toKeyString(id)}`);
  const addsJob = isDue && atMs > 0 && !isCoalescedWhilePaused(queue, id, schedule.lastMs);
  const { attempts, backoffMs, priority, attemptTimeoutMs, keepMs, group, maxBackoffMs, named } =
    schedule.job;
  const job: Enqueue = {
    type: 'enqueue',
    queue: queueName,
    id: scheduledJobId(id, atMs),
    data: dataRecord === null ? Buffer.from('null') : valueOf(dataRecord),
    delayMs: 0,
    attempts,
    backoffMs,
    // The job's further options. A `startMs` of 0 lets it start at once.
    terms: { priority, startMs: 0, attemptTimeoutMs, keepMs },
    ...(rules.schedulesGroupedJobs && (group ?? maxBackoffMs) !== null && { group, maxBackoffMs }),
    ...(rules.schedulesNamedOptions && named !== undefined && { named }),
  };
  const advance = (skipReason?: SkipReason): TxnOperation => {
    // Edit the stored JSON field by field, so that all other fields keep their text.
    const jsonFields = jsonMembers(scheduleRecord === null ? '' : valueOf(scheduleRecord).toString());
    if (addsJob && skipReason === undefined) jsonFields.set('lastMs', String(atMs));
    jsonFields.set('nextMs', nextMs === 0 ? 'null' : String(nextMs));
    if (rules.hasScheduleRewind && 'cron' in schedule.timetable) jsonFields.set('plannedMs', String(wallMs));
    if (skipReason !== undefined) jsonFields.set('skipped', JSON.stringify(skipReason));
    else if (addsJob && rules.clearsSkipReason) jsonFields.delete('skipped');
    const text = joinJsonMembers(jsonFields);
    const value = rules.keepsScheduleText ? text : (canonicalJson(text) as string);
    return op.put(`kvd/queue/${queueName}/schedule/${id}`, value, { keepLease: true });
  };
  const accounts = {
    schedule: scheduleRecord === null ? 0 : accountOf(scheduleRecord),
    data: dataRecord === null ? 0 : accountOf(dataRecord),
  };
  return { job: addsJob ? job : null, accounts, advance };
}

/**
 * True if the queue is paused and the job of the previous run (at `lastMs`) is still waiting. No further job is added
 * then, so that after a pause the schedule runs once, not once for every missed time.
 */
function isCoalescedWhilePaused(queue: QueueIndex, id: string, lastMs: number | undefined): boolean {
  if (!queue.isPaused) return false;
  const state = queue.findJob(toKeyString(scheduledJobId(id, lastMs ?? 0)))?.state;
  return state === 'waiting' || state === 'admitted' || state === 'blocked';
}
