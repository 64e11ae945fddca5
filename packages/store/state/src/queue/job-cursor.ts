/**
 * Pagination of job listings. A cursor is the sort key and the id of the first job of the next page, as text that sorts
 * in the order of the listing. It remains valid when that job is gone, and on any replica, so its form must not change.
 */
import { type JobState, WITH_SUSPENDED_CURSOR } from '@kvd/protocol';
import type { IndexedJob } from './indexed-job.js';
import type { QueueIndex } from './queue-index.js';
import { formatKeyNumber, formatPosition } from './queue-position.js';

/** In a listing of both delayed and suspended jobs, this sorts the latter after the former. */
const SUSPENDED_PREFIX = '~';

/** The jobs of a listing from a cursor on, and the cursor with which the listing continues at one of them. */
export interface Listing {
  readonly jobs: Iterable<IndexedJob>;
  readonly cursorOf: (job: IndexedJob) => string;
}

/** An empty cursor means from the beginning. */
export function listingOf(queue: QueueIndex, state: JobState, cursor: string): Listing {
  if (state !== 'delayed' || !cursor.startsWith(WITH_SUSPENDED_CURSOR))
    return { jobs: jobsFrom(queue, state, cursor), cursorOf };
  const jobs = delayedAndSuspendedFrom(queue, cursor.slice(WITH_SUSPENDED_CURSOR.length));
  // Without suspended jobs, the next page may be served by a replica of 0.4.0, which needs an ordinary cursor.
  if (queue.suspended.size === 0) return { jobs, cursorOf };
  return {
    jobs,
    cursorOf: (job) =>
      WITH_SUSPENDED_CURSOR + (job.state === 'suspended' ? SUSPENDED_PREFIX : '') + cursorOf(job),
  };
}

function* delayedAndSuspendedFrom(queue: QueueIndex, cursor: string): Iterable<IndexedJob> {
  yield* jobsFrom(queue, 'delayed', cursor);
  yield* jobsFrom(
    queue,
    'suspended',
    cursor.startsWith(SUSPENDED_PREFIX) ? cursor.slice(SUSPENDED_PREFIX.length) : '',
  );
}

function cursorOf(job: IndexedJob): string {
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
      return `~${job.group}\x01${formatKeyNumber(job.position.sequence)} ${job.id}`;
    case 'delayed':
      return `${formatKeyNumber(job.dueMs)}-${formatPosition(job.position)} ${job.id}`;
    case 'done':
      return `${formatKeyNumber(job.untilMs)} ${job.id}`;
  }
}

/** Yields the jobs in a state, in order, from the cursor on. An empty cursor means from the beginning. */
function* jobsFrom(queue: QueueIndex, state: JobState, cursor: string): Iterable<IndexedJob> {
  const jobs =
    state === 'delayed' ? queue.pending.delayed : queue[state === 'waiting' ? 'ready' : state].inOrder;
  const isBefore = (job: IndexedJob): boolean => cursorOf(job) < cursor;
  yield* jobs.skipWhile(isBefore);
  if (state === 'waiting') yield* queue.groups.blocked.skipWhile(isBefore);
}
