/** Decides when the queue timers (queue-timers.ts) skip a job or a schedule, for compatibility with old releases. */
import { JSON_DEPTH_MAX, QUEUE_RECORD_BYTES_MAX } from '@kvd/protocol';
import { type KvRecord, valueOf } from '../../kv/kv-record.js';
import { areInRange } from '../malformed-records.js';
import type { QueueIndex } from '../queue-index.js';
import { keyIn } from '../queue-keys.js';
import { isJobOfOldRelease, type ScheduleRecord } from '../records.js';

/**
 * True if the queue's first delayed job was written by release 0.3.0, no registered worker can take a job, and there
 * are no lost workers or done jobs to clean up. The job then stays delayed, so that an upgrade alone changes no key.
 */
export function hasOnlyLegacyDelayedJob(
  queue: QueueIndex,
  keys: { lookup(key: string): KvRecord | null },
): boolean {
  const { pending, done, workers } = queue;
  const job = pending.delayed.first;
  if (job === undefined || workers.leastLoaded !== undefined || workers.lost.size + done.size > 0)
    return false;
  if (queue.groups.size > 0 || !queue.waits.isEmpty || queue.hasDeadlines) return false;
  const record = keys.lookup(keyIn(queue, `job/${job.id}`));
  return record !== null && isJobOfOldRelease(valueOf(record));
}

/**
 * True if a cluster without capability `strict-queues` can run the schedule. Such a cluster ignores no record, and may
 * have replicas of release 0.4.0. A run there serializes the record again, which can make it several times as long, and
 * overflows the stack of 0.4.0 if it is deeply nested. Options that are out of range can make the job too large to read.
 */
export function isSafeInOldCluster({ bytes, depth, job }: ScheduleRecord): boolean {
  return bytes <= QUEUE_RECORD_BYTES_MAX && depth <= JSON_DEPTH_MAX && areInRange(job);
}
