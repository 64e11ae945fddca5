/**
 * Runs recurring job schedules (cron or interval). When a schedule is due, it adds a job, once per scheduled time, and
 * advances to the next time that the leader computed.
 *
 * Rule: a run takes effect only if its time is still the schedule's next run time.
 * Why: two leaders may propose the same run.
 *
 * The key `schedule/ID` holds a schedule's timetable and job options, and `scheduled/ID` the data of its jobs.
 *
 * Both keys are below `kvd/queue/NAME/`. This file only builds the operations of a run; apply-queue-timers.ts commits
 * them.
 */
import {
  canonicalJson,
  type Enqueue,
  JOB_DATA_BYTES_MAX,
  joinJsonMembers,
  jsonMembers,
  op,
  scheduledJobId,
  type ScheduleTime,
  type SkipReason,
  type TxnOperation,
} from '@kvd/protocol';
import type { KeySpace } from '../kv/key-space.js';
import { accountOf, valueOf } from '../kv/kv-record.js';
import type { QueueIndex } from './queue-index.js';
import { toKeyString, prefixOf } from './queue-keys.js';
import type { QueueTable } from './queue-table.js';

/** One run of a schedule. */
export interface ScheduledRun {
  /**
   * Null if only the next run time is stored, because the schedule is new or its last job is still waiting in a paused
   * queue.
   */
  readonly job: Enqueue | null;
  /** The accounts whose storage quotas the keys `schedule/ID` and `scheduled/ID` count against. 0 means none. */
  readonly accounts: { readonly schedule: number; readonly data: number };
  /** Returns the put that stores the next run time. `skipped` is the reason why the job was not added. */
  advance(skipped?: SkipReason): TxnOperation;
}

/**
 * Builds the run that the leader proposed for the time `atMs`, or returns null if the schedule is not due at that time.
 * `atMs` is 0 for a new schedule, which only gets its first run time. `nextMs` is the following run time, or 0 if there
 * is none.
 */
export function scheduledRunOf(
  { queue: name, id, atMs, nextMs }: ScheduleTime,
  table: QueueTable,
  keySpace: KeySpace,
  wallMs: number,
): ScheduledRun | null {
  const queue = table.get(toKeyString(name));
  const schedule = queue?.schedules.get(toKeyString(id));
  if (queue === undefined || schedule?.nextMs !== atMs || atMs > wallMs) return null;
  const record = keySpace.lookup(`${prefixOf(queue.name)}schedule/${toKeyString(id)}`);
  const data = keySpace.lookup(`${prefixOf(queue.name)}scheduled/${toKeyString(id)}`);
  const addsJob = atMs > 0 && !isCoalescedWhilePaused(queue, id, schedule.lastMs);
  const { attempts, backoffMs, priority, attemptTimeoutMs, keepMs } = schedule.job;
  const job: Enqueue = {
    type: 'enqueue',
    queue: name,
    id: scheduledJobId(id, atMs),
    data: data === null ? Buffer.from('null') : valueOf(data),
    delayMs: 0,
    attempts,
    backoffMs,
    terms: { priority, startMs: 0, attemptTimeoutMs, keepMs },
  };
  const advance = (skipped?: SkipReason): TxnOperation => {
    // Edit the stored JSON field by field, so that all other fields keep their text.
    const members = jsonMembers(record === null ? '' : valueOf(record).toString());
    if (addsJob && skipped === undefined) members.set('lastMs', String(atMs));
    members.set('nextMs', nextMs === 0 ? 'null' : String(nextMs));
    if (skipped !== undefined) members.set('skipped', JSON.stringify(skipped));
    else if (addsJob && table.isStrict) members.delete('skipped');
    const text = joinJsonMembers(members);
    // Clusters older than STRICT_QUEUES_VERSION (`isStrict` is false) may have replicas of release 0.4.0, which parse
    // the record and serialize it again. All replicas must store the same bytes.
    const value = table.isStrict ? text : (canonicalJson(text) as string);
    return op.put(`kvd/queue/${name}/schedule/${id}`, value, { keepLease: true });
  };
  const accounts = {
    schedule: record === null ? 0 : accountOf(record),
    data: data === null ? 0 : accountOf(data),
  };
  return { job: addsJob ? job : null, accounts, advance };
}

/**
 * True if the job's record would exceed the value size limit. That happens only if a client wrote the data key
 * directly.
 */
export function isTooLarge({ data }: Enqueue): boolean {
  return data.length > JOB_DATA_BYTES_MAX;
}

/**
 * True if the queue is paused and the job of the previous run (at `lastMs`) is still waiting. No further job is added
 * then, so that after a pause the schedule runs once, not once for every missed time.
 */
function isCoalescedWhilePaused(queue: QueueIndex, id: string, lastMs: number | undefined): boolean {
  return queue.isPaused && queue.findJob(toKeyString(scheduledJobId(id, lastMs ?? 0)))?.state === 'waiting';
}
