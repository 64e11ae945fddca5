/**
 * Implements `queue.result()`: waits for a job's result by long polling. A finished job is deleted at once, unless it
 * returned a result or has `keepMs`. For a deleted job, the history records how it ended.
 */
import {
  isStillUnfinished,
  type JobsPage,
  jsonMembers,
  KvdError,
  type QueueKeys,
  withCause,
  validJson,
} from '@kvd/store-protocol';
import { clearTimeout, performance, setTimeout } from '@kvd/socket';
import { onAbort } from '../abort.js';
import { checkTimeout } from '../checks.js';
import { TIMER_MS_MAX } from '../timeouts.js';
import type { DeletedJobOutcome, DeletedJobs } from './deleted-jobs.js';
import { viewOf } from './job-view.js';
import type { QueryJobs } from './operations.js';
import { LINEARIZABLE } from './retry.js';

/** Options of `queue.result()`. */
export interface ResultOptions {
  /** How long to wait, in ms, up to an hour. Default: no limit. */
  readonly timeoutMs?: number;
  /** Aborts the wait. The job is not affected. */
  readonly signal?: AbortSignal;
}

const LONG_POLL_MS = 30_000;
/** The response to assume when a long poll times out. A `next` other than null means that the job is still pending. */
const NOT_FINISHED: Pick<JobsPage, 'jobs' | 'next' | 'revision'> = { jobs: [], next: '', revision: 0 };

export async function waitForResult(
  deletedJobs: DeletedJobs,
  queryJobs: QueryJobs,
  keys: QueueKeys,
  id: string,
  { timeoutMs, signal }: ResultOptions,
  beforeFailing: (revision: number) => Promise<void>,
): Promise<unknown> {
  const untilMs =
    performance.now() + (timeoutMs === undefined ? Infinity : checkTimeout('timeoutMs', timeoutMs));
  const timeoutError = (): KvdError =>
    new KvdError('KVD_TIMEOUT', `job '${id}' has not finished after ${timeoutMs} ms`, 'not-done');
  for (;;) {
    const leftMs = Math.min(LONG_POLL_MS, untilMs - performance.now());
    if (leftMs <= 0) throw timeoutError();
    const options = { ...LINEARIZABLE, timeoutMs: leftMs, ...(signal && { signal }) };
    const page = await queryJobs({ type: 'job', id, waitsForEnd: true }, options).catch((error: unknown) => {
      if (error instanceof KvdError && error.code === 'KVD_TIMEOUT') return NOT_FINISHED;
      throw error;
    });
    if (isStillUnfinished(page)) continue;
    const [stored] = page.jobs;
    // The usual case needs none of the other fields of a view.
    const json = stored?.state === 'done' ? validJson(stored.result) : undefined;
    if (json !== undefined) return JSON.parse(json);
    const job = stored && viewOf(stored);
    if (job?.state === 'failed') {
      await beforeFailing(page.revision);
      throw jobFailedError(
        id,
        typeof job.error === 'string' ? job.error : (jsonMembers(job.json()).get('error') ?? ''),
      );
    }
    if (job === undefined) {
      const outcome = await lookUpWithin(untilMs - performance.now(), signal, timeoutError, (isWanted) =>
        deletedJobs.outcomeOf(keys, id, page.revision, isWanted),
      );
      return resultOfDeleted(keys, id, outcome);
    }
    if (job.resultError !== undefined)
      throw new KvdError('KVD_RESULT_LOST', `job '${id}' is done, but ${job.resultError}`);
    return job.result;
  }
}

/** Waits for a lookup until the time is up or the signal fires. Its reads may be shared, so they are not aborted. */
function lookUpWithin(
  leftMs: number,
  signal: AbortSignal | undefined,
  timeoutError: () => KvdError,
  lookUp: (isWanted: () => boolean) => Promise<DeletedJobOutcome>,
): Promise<DeletedJobOutcome> {
  let isWanted = true;
  let timer: NodeJS.Timeout | undefined;
  let stopListening: (() => void) | undefined;
  return new Promise<DeletedJobOutcome>((resolve, reject) => {
    const abort = (): void => reject(withCause(new KvdError('KVD_CLOSED', 'aborted'), signal?.reason));
    if (signal?.aborted) return abort();
    if (signal !== undefined) stopListening = onAbort(signal, abort);
    if (leftMs <= TIMER_MS_MAX) timer = setTimeout(() => reject(timeoutError()), Math.max(0, leftMs));
    lookUp(() => isWanted).then(resolve, reject);
  }).finally(() => {
    isWanted = false;
    clearTimeout(timer);
    stopListening?.();
  });
}

function resultOfDeleted({ queue }: QueueKeys, id: string, outcome: DeletedJobOutcome): undefined {
  if (outcome.type === 'completed') return undefined;
  if (outcome.type === 'canceled') throw jobFailedError(id, outcome.reason);
  const message = `queue '${queue}' has no job '${id}': it never existed, or its outcome is no longer retained`;
  throw new KvdError('KVD_NOT_FOUND', message, 'not-done');
}

function jobFailedError(id: string, reason: string): KvdError {
  return new KvdError('KVD_JOB_FAILED', `job '${id}' has failed: ${reason}`, 'not-done');
}
