/**
 * Implements `queue.result()`: waits for a job's result by long polling. A finished job is deleted at once, unless it
 * returned a result or has `keepMs`. For a deleted job, the history of its keys shows how it ended.
 */
import { CANCELLED, type JobsPage, jsonMembers, KvdError, type QueueKeys } from '@kvd/protocol';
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
 * Finds out how a deleted job ended. A job has a `job` key, and also a `running` key while a worker holds it. If one
 * revision deleted both keys, and the reason recorded for it is not a cancellation, the job completed. An erasure
 * also deletes both, but leaves no previous value in the history.
 */
async function outcomeFromHistory(kv: QueueClient, keys: QueueKeys, id: string): Promise<undefined> {
  const [jobDeletion, runningDeletion] = await Promise.all(
    (['job', 'running'] as const).map(async (kind) => {
      let last: HistoryRevision | undefined;
      for await (const change of kv.history({ ...LINEARIZABLE, key: keys.keyOf(kind, id) }))
        if (change.events.some(({ type }) => type === 'delete')) last = change;
      return last;
    }),
  );
  if (jobDeletion?.reason.startsWith(CANCELLED)) throw jobFailedError(id, jobDeletion.reason);
  const isErased = jobDeletion?.events.some(
    ({ type, previous }) => type === 'delete' && previous === undefined,
  );
  if (isErased === false && jobDeletion?.revision === runningDeletion?.revision) return undefined;
  const message = `queue '${keys.queue}' has no job '${id}': it never existed, or its outcome is no longer retained`;
  throw new KvdError('KVD_NOT_FOUND', message, 'not-done');
}

function jobFailedError(id: string, reason: string): KvdError {
  return new KvdError('KVD_JOB_FAILED', `job '${id}' has failed: ${reason}`, 'not-done');
}
