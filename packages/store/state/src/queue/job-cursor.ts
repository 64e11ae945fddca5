/**
 * Pagination of job listings. A cursor is the sort key and the id of the first job of the next page, as text that sorts
 * in the order of the listing. It remains valid when that job is gone, and on any replica, so its form must not change.
 */
import { type JobState, sortableDigits } from '@kvd/store-protocol';
import type { IndexedJob } from './indexed-job.js';
import type { QueueIndex } from './queue-index.js';
import { formatPosition } from './queue-position.js';

export function cursorOf(job: IndexedJob): string {
  switch (job.state) {
    case 'waiting':
    case 'running':
    case 'suspended':
    case 'failed':
      return `${formatPosition(job.position)} ${job.id}`;
    // This sorts after a job under `ready/` with the same position.
    case 'admitted':
      return `${formatPosition(job.position)}!${job.id}`;
    // Blocked jobs are listed after the other waiting jobs. No name contains U+0001, so shorter names sort first.
    case 'blocked':
      return `~${job.group}\x01${sortableDigits(job.position.sequence)} ${job.id}`;
    case 'delayed':
      return `${sortableDigits(job.dueMs)}-${formatPosition(job.position)} ${job.id}`;
    case 'done':
      return `${sortableDigits(job.untilMs)} ${job.id}`;
  }
}

/** Yields the jobs in a state, in order, from the cursor on. An empty cursor means from the beginning. */
export function* jobsFrom(queue: QueueIndex, state: JobState, cursor: string): Iterable<IndexedJob> {
  const jobs =
    state === 'delayed' ? queue.pending.delayed : queue[state === 'waiting' ? 'ready' : state].inOrder;
  const isBefore = (job: IndexedJob): boolean => cursorOf(job) < cursor;
  yield* jobs.skipWhile(isBefore);
  if (state === 'waiting') yield* queue.groups.blocked.skipWhile(isBefore);
}
