/**
 * Decides whether the deletion of a job would drop a compensation (WORKFLOWS.md, "Effects"). It reads only the indexes.
 *
 * Rule J22: a job with a compensation due is deleted only by an operation that has `force`. One is due if the job's worker says so, or if
 *   the job has begun, was asked to cancel, and has neither completed nor ended with a clean cancellation.
 * Why in apply: a client may not be allowed to read the job, and a request to cancel can arrive after its check.
 */
import { COMPENSATION_RECORD, compensationDueMessage, type JobName } from '@kvd/store-protocol';
import { errorResult, type ErrorResult } from '../apply/batches.js';
import type { QueueIndex } from './queue-index.js';
import { toKeyString } from './queue-keys.js';
import type { QueueTable } from './queue-table.js';
import type { JobRef } from './wait-records.js';

/** Covers the job, these `descendants`, and the unfinished children that are deleted with any of them (rule J5). */
export function refusalOfDeletion(
  queues: QueueTable,
  job: JobName,
  descendants: readonly JobName[] = [],
): ErrorResult | null {
  if (!queues.rules.keepsDueCompensations) return null;
  // A Map's iterator also visits the entries that are added meanwhile. Links that a client wrote directly can form a cycle.
  const jobs = new Map<string, JobRef>();
  const add = (each: JobRef): unknown => jobs.set(JSON.stringify([each.queue, each.id]), each);
  for (const { queue, id } of [job, ...descendants]) add({ queue: toKeyString(queue), id: toKeyString(id) });
  for (const { queue: name, id } of jobs.values()) {
    const queue = queues.get(name);
    if (queue === undefined) continue;
    if (hasCompensationDue(queue, id)) return errorResult('KVD_BAD_REQUEST', compensationDueMessage(job));
    for (const wait of queue.waits.pendingOf(id))
      if (wait.child !== null && queues.links.childQueueOf(queue, wait) !== undefined) add(wait.child);
  }
  return null;
}

function hasCompensationDue(queue: QueueIndex, id: string): boolean {
  const job = queue.findJob(id);
  if (job === undefined || job.state === 'done' || (job.state === 'failed' && job.isCanceled)) return false;
  if (queue.waits.hasCallRecord(id, COMPENSATION_RECORD)) return true;
  if (queue.cancelRequestOf(id) === undefined) return false;
  // A workflow has no history while it is in its first step, or has been cut off in that.
  const { tries, crashes } = queue.extras.get(id);
  const mayBeInFirstStep =
    job.state === 'running' || (job.state !== 'failed' && (tries !== null || crashes !== null));
  return mayBeInFirstStep || queue.hasHistory(id);
}
