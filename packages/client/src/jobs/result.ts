/**
 * Implements `queue.result()`: waits for a job's result by long polling. A finished job is deleted at once, unless it
 * returned a result or has `keepMs`. For a deleted job, the history of its keys shows how it ended.
 */
import {
  cancellationReason,
  CANCELLED,
  type JobsPage,
  jsonMembers,
  KvdError,
  type QueueKeys,
} from '@kvd/protocol';
import { checkTimeout } from '../checks.js';
import type { HistoryRevision } from '../reads.js';
import { viewOf } from './job-view.js';
import type { QueryJobs, QueueClient } from './operations.js';
import { LINEARIZABLE } from './retry.js';

/** Options of `queue.result()`. */
export interface ResultOptions {
  /** How long to wait, in ms. Default: no limit. */
  readonly timeoutMs?: number;
  /** Aborts the wait. The job is not affected. */
  readonly signal?: AbortSignal;
}

const LONG_POLL_MS = 30_000;
/** The response to assume when a long poll times out. A `next` other than null means that the job is still pending. */
const NOT_FINISHED: Pick<JobsPage, 'jobs' | 'next'> = { jobs: [], next: '' };

export async function waitForResult(
  kv: QueueClient,
  queryJobs: QueryJobs,
  keys: QueueKeys,
  id: string,
  { timeoutMs, signal }: ResultOptions,
): Promise<unknown> {
  const untilMs =
    performance.now() + (timeoutMs === undefined ? Infinity : checkTimeout('timeoutMs', timeoutMs));
  const timeoutError = new KvdError(
    'KVD_TIMEOUT',
    `job '${id}' has not finished after ${timeoutMs} ms`,
    'not-done',
  );
  for (;;) {
    const leftMs = Math.min(LONG_POLL_MS, untilMs - performance.now());
    if (leftMs <= 0) throw timeoutError;
    const options = { ...LINEARIZABLE, timeoutMs: leftMs, ...(signal && { signal }) };
    // The query asks for one job by its id. A nonzero `after` makes it a long poll for the end of that job.
    const { jobs, next } = await queryJobs({ of: 'one', name: id, after: 1 }, options).catch(
      (error: unknown) => {
        if (error instanceof KvdError && error.code === 'KVD_TIMEOUT') return NOT_FINISHED;
        throw error;
      },
    );
    const job = jobs[0] && viewOf(jobs[0]);
    if (job?.state === 'failed')
      throw jobFailedError(
        id,
        typeof job.error === 'string' ? job.error : (jsonMembers(job.json()).get('error') ?? ''),
      );
    if (job !== undefined) return job.result;
    // The job has not ended yet.
    if (next !== null) continue;
    return outcomeFromHistory(kv, keys, id);
  }
}

/**
 * Finds out how a deleted job ended, from the revision that deleted its `job` key. A completion first deletes the
 * `running` key. A cancellation deletes that key afterward, if the job was running at all. If a `done` or `failed` key
 * was deleted too, the job had ended earlier. An erasure leaves no previous value in the history.
 */
async function outcomeFromHistory(kv: QueueClient, keys: QueueKeys, id: string): Promise<undefined> {
  let deletion: HistoryRevision | undefined;
  for await (const change of kv.history({ ...LINEARIZABLE, key: keys.keyOf('job', id) }))
    if (change.events.some(({ type }) => type === 'delete')) deletion = change;
  if (deletion?.reason.startsWith(CANCELLED)) throw jobFailedError(id, deletion.reason);
  if (deletion?.events.every(({ previous }) => previous !== undefined)) {
    const deleted = await keysDeletedBy(kv, keys, deletion.revision);
    const indexOf = (kind: string): number => deleted.indexOf(`${keys.prefix}${kind}/${id}`);
    const wasDeleted = (kind: string): boolean => indexOf(kind) >= 0;
    if (wasDeleted('running') && indexOf('running') < indexOf('job')) return undefined;
    // For any other job that was deleted without the reason of a cancellation, released clients report KVD_NOT_FOUND.
    const wasInProgress = ['running', 'suspended', 'parent'].some(wasDeleted);
    if (wasInProgress && !['done', 'failed'].some(wasDeleted))
      throw jobFailedError(id, cancellationReason(deletion.reason));
  }
  const message = `queue '${keys.queue}' has no job '${id}': it never existed, or its outcome is no longer retained`;
  throw new KvdError('KVD_NOT_FOUND', message, 'not-done');
}

/** The keys of the queue that a revision deleted, in the order of its events. */
async function keysDeletedBy(
  kv: QueueClient,
  { prefix }: QueueKeys,
  revision: number,
): Promise<readonly string[]> {
  for await (const { events } of kv.history({ ...LINEARIZABLE, prefix, fromRevision: revision, limit: 1 }))
    return events.filter(({ type }) => type === 'delete').map((event) => event.keyText());
  return [];
}

function jobFailedError(id: string, reason: string): KvdError {
  return new KvdError('KVD_JOB_FAILED', `job '${id}' has failed: ${reason}`, 'not-done');
}
