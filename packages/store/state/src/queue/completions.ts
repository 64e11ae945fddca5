/**
 * Records the outcome of the jobs that complete and are deleted at once.
 *
 * Rule J10: the revision that deletes a completed job also lists its sequence number in `completed/WORKER`.
 * Why: `result()` may ask later, and finds that revision in the history. Without the record, it could not tell the
 *   completion from a cancellation. One key for all of a worker's completions costs far less than one for each job.
 */
import type { EndedAttempt } from './job-events.js';
import type { QueueIndex } from './queue-index.js';
import { isId, keyIn } from './queue-keys.js';
import type { RevisionDraft } from './revision-draft.js';

export function recordCompletions(draft: RevisionDraft, attempts: readonly EndedAttempt[]): void {
  if (attempts.length === 0) return;
  const byQueue = new Map<QueueIndex, Map<string, bigint[]>>();
  for (const { queue, job, isDeleted } of attempts) {
    if (!isDeleted) continue;
    const byWorker = byQueue.get(queue) ?? new Map<string, bigint[]>();
    const sequences = byWorker.get(job.worker) ?? [];
    sequences.push(job.position.sequence);
    byQueue.set(queue, byWorker.set(job.worker, sequences));
  }
  for (const [queue, byWorker] of byQueue) {
    for (const [worker, sequences] of byWorker) {
      // The key is attached to the worker's lease, so it leaves nothing behind.
      const lease = isId(worker) ? draft.leaseOf(keyIn(queue, `worker/${worker}`)) : 0;
      if (lease !== 0) draft.put(keyIn(queue, `completed/${worker}`), `[${sequences.join()}]`, lease);
    }
  }
}
