import { type KvRecord, valueOf } from '../../kv/kv-record.js';
import type { QueueIndex } from '../queue-index.js';
import { keyIn } from '../queue-keys.js';
import { isJobOfOldRelease } from '../records.js';

/**
 * True if the queue's first delayed job was written by release 0.3.0, no registered worker can take a job, and there
 * are no lost workers or done jobs to clean up. The job then stays delayed, so that an upgrade alone changes no key.
 */
export function hasOnlyV5DelayedJob(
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
