/**
 * Runs recurring job schedules (cron or interval). When a schedule is due, it adds a job, once per scheduled time, and
 * advances to the next time that the leader computed.
 *
 * Rule: a run takes effect only if its time is still the schedule's next run time.
 * Why: two leaders may propose the same run.
 *
 * The key `schedule/ID` holds a schedule's timetable and job options, and `scheduled/ID` the data of its jobs.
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
  /** The quota accounts of the keys `schedule/ID` and `scheduled/ID`. */
  readonly accounts: { readonly schedule: number; readonly data: number };
  /** Returns the put that stores the next run time. `skipped` is the reason why the job was not added. */
  advance(skipped?: SkipReason): TxnOperation;
}

/** Returns null if the schedule is not due at this time. */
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
  const isRun = atMs > 0 && !isCoalescedWhilePaused(queue, id, schedule.lastMs);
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
    const members = jsonMembers(record === null ? '' : valueOf(record).toString());
    if (isRun && skipped === undefined) members.set('lastMs', String(atMs));
    members.set('nextMs', nextMs === 0 ? 'null' : String(nextMs));
    if (skipped !== undefined) members.set('skipped', JSON.stringify(skipped));
    else if (isRun && table.isStrict) members.delete('skipped');
    const text = joinJsonMembers(members);
    // 0.4.0 parses the record and serializes it again, and replicas must store the same bytes.
    const value = table.isStrict ? text : (canonicalJson(text) as string);
    return op.put(`kvd/queue/${name}/schedule/${id}`, value, { keepLease: true });
  };
  const accounts = {
    schedule: record === null ? 0 : accountOf(record),
    data: data === null ? 0 : accountOf(data),
  };
  return { job: isRun ? job : null, accounts, advance };
}

/**
 * True if the job's record would exceed the value size limit. That happens only if a client wrote the data key
 * directly.
 */
export function isTooLarge({ data }: Enqueue): boolean {
  return data.length > JOB_DATA_BYTES_MAX;
}

/** After a pause the schedule should run once, not once for every missed time. */
function isCoalescedWhilePaused(queue: QueueIndex, id: string, lastMs: number | undefined): boolean {
  return queue.isPaused && queue.findJob(toKeyString(scheduledJobId(id, lastMs ?? 0)))?.state === 'waiting';
}
