/**
 * Answers the request `queues`: lists the queues with the number of jobs in each state. The numbers are the sizes of the
 * in-memory indexes, so no key is read.
 *
 * Rule: the answer depends only on the keys and the time, so a replica that has just restarted gives the same one.
 */
import {
  QUEUE_PAGE_MAX,
  type QueuesPage,
  type QueuesRequest,
  type QueueSummary,
  rowsOfQueue,
  WITH_CANCELED_JOBS,
} from '@kvd/store-protocol';
import type { StateModel } from '../apply/state-model.js';
import { isDue } from './indexed-job.js';
import type { QueueIndex } from './queue-index.js';
import { fromKeyString, isQueueName, toKeyString } from './queue-keys.js';

/** `mayRead` says whether the client may read the queue with this name. */
export function queuesPage(
  { queues: table, revision }: StateModel,
  { name, after }: Pick<QueuesRequest, 'name' | 'after'>,
  wallMs: number,
  mayRead: (name: string) => boolean,
): QueuesPage {
  const queues: QueueSummary[] = [];
  for (const queue of name === null ? table.after(toKeyString(after)) : [table.get(toKeyString(name))]) {
    if (queue === undefined || !isListed(queue) || !mayRead(fromKeyString(queue.name))) continue;
    if (queues.length === QUEUE_PAGE_MAX) return { type: 'queues', queues, more: true, revision };
    const canceled = name !== null && after === WITH_CANCELED_JOBS ? queue.canceledCount : 0;
    queues.push(...rowsOfQueue(summaryOf(queue, wallMs), canceled));
  }
  return { type: 'queues', queues, more: false, revision };
}

/** A key that is not indexed, such as a stray `job/ID`, leaves an empty index, which a restart would not rebuild. */
export function isListed(queue: QueueIndex): boolean {
  return !queue.isEmpty && isQueueName(queue.name);
}

export function summaryOf(queue: QueueIndex, wallMs: number): QueueSummary {
  const { delayed } = queue.pending;
  // The timers promote these jobs in a moment, except those of 0.3.0 clients, which may stay under `later/`.
  const due = delayed.countWhile((job) => isDue(job, wallMs));
  return {
    name: fromKeyString(queue.name),
    waiting: queue.ready.inOrder.size + due + queue.groups.blocked.size,
    delayed: delayed.size - due,
    running: queue.running.size,
    suspended: queue.suspended.size,
    failed: queue.failed.size - queue.canceledCount,
  };
}
