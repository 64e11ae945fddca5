/**
 * Records the outcome of the jobs that complete and are deleted at once.
 *
 * Rule J10: the revision that deletes a completed job also lists its sequence number in `completed/WORKER`.
 * Why: `result()` may ask later, and finds that revision in the history. Without the record, it could not tell the
 *   completion from a cancellation. One key for all of a worker's completions costs far less than one for each job.
 */
import type { EndedAttempt } from './job-events.js';
import { isId, keyIn } from './queue-keys.js';
import type { RevisionDraft } from './revision-draft.js';

export function recordCompletions(draft: RevisionDraft, attempts: readonly EndedAttempt[]): void {
  if (attempts.length === 0) return;
  const deleted = attempts.filter(({ isDeleted }) => isDeleted);
  for (const [queue, ofQueue] of Map.groupBy(deleted, ({ queue }) => queue)) {
    for (const [worker, ofWorker] of Map.groupBy(ofQueue, ({ job }) => job.worker)) {
      const sequences = ofWorker.map(({ job }) => job.position.sequence);
      // The key is attached to the worker's lease, so it leaves nothing behind.
      const lease = isId(worker) ? draft.leaseOf(keyIn(queue, `worker/${worker}`)) : 0;
      if (lease !== 0) draft.put(keyIn(queue, `completed/${worker}`), `[${sequences.join()}]`, lease);
    }
  }
}
