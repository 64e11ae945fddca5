/**
 * Finds the start report that a replica may write for a worker (rule J7). This is a local read: apply sees only the write.
 *
 * Rule J7: a job that has lost a worker before, or is on its last attempt, starts only after its worker has committed a
 *   start report. Any other job starts at once, and its replica writes the report later.
 * Why poison jobs are still found: if a worker is lost before the report, the job is marked as having lost a worker.
 * Why no innocent job fails: the replica never reports a job that waits for its worker's own report.
 */
import type { StateModel } from '../apply/state-model.js';
import { valueOf } from '../kv/kv-record.js';
import { parseJobOptions } from './job-record.js';
import { keyIn, toKeyString } from './queue-keys.js';
import { hasStarted } from './worker-pool.js';

/**
 * Returns the highest claim that can be reported as started, or null if there is nothing to report. The worker has
 * received the jobs that were dispatched up to `receivedRevision`.
 */
export function unreportedStartOf(
  model: StateModel,
  queueName: string,
  workerName: string,
  receivedRevision: number,
): number | null {
  const queue = model.queues.get(toKeyString(queueName));
  const worker = queue?.workers.get(toKeyString(workerName));
  if (queue === undefined || worker?.isCurrent !== true || !queue.rules.defersStartReports) return null;
  const received = [...worker.jobs.values()].filter(
    (job) => !hasStarted(worker, job) && job.claim <= receivedRevision,
  );
  let firstHeldBack = Number.POSITIVE_INFINITY;
  for (const { id, claim } of received) {
    const record = model.keySpace.lookup(keyIn(queue, `job/${id}`));
    const { attempts } = parseJobOptions(record && valueOf(record));
    if (queue.needsStartReport(id, attempts)) firstHeldBack = Math.min(firstHeldBack, claim);
  }
  const claims = received.map(({ claim }) => claim).filter((claim) => claim < firstHeldBack);
  return claims.length === 0 ? null : claims.reduce((a, b) => Math.max(a, b));
}
