/** Lists the queues, and counts the jobs of one queue: `kv.queues()` and `queue.status()`. */
import {
  countsInRows,
  type QueueKeys,
  type QueuesPage,
  type QueuesRequest,
  type QueueSummary,
  type Response,
  WITH_CANCELED_JOBS,
} from '@kvd/store-protocol';
import type { ReadOptions } from '../options.js';
import { type Caller, unexpectedResponse } from '../requests/caller.js';

export type { QueueSummary };

/** The number of jobs in each state, as `queue.status()` returns it. */
export interface QueueStatus {
  /** Jobs that wait for a worker, or for earlier jobs of their group. */
  readonly waiting: number;
  /** Jobs that wait for their start time or for their next attempt. */
  readonly delayed: number;
  /** Jobs that a worker holds. */
  readonly running: number;
  /** Jobs that sleep, or wait for a signal or a child job. */
  readonly suspended: number;
  /** Jobs that have failed and need a person, including canceled ones whose compensation has failed or was skipped. */
  readonly failed: number;
  /** Jobs that have ended with a clean cancellation. Missing if there are none. */
  readonly canceled?: number;
}

export async function listQueues(caller: Caller, options: ReadOptions | undefined): Promise<QueueSummary[]> {
  const all: QueueSummary[] = [];
  for (;;) {
    const { queues, more } = await readPage(caller, { name: null, after: all.at(-1)?.name ?? '' }, options);
    all.push(...queues);
    if (!more) return all;
  }
}

export async function countJobs(caller: Caller, keys: QueueKeys, options: ReadOptions): Promise<QueueStatus> {
  const { queues } = await readPage(caller, { name: keys.queue, after: WITH_CANCELED_JOBS }, options);
  const {
    waiting = 0,
    delayed = 0,
    running = 0,
    suspended = 0,
    failed = 0,
    canceled,
  } = countsInRows(queues) ?? {};
  return { waiting, delayed, running, suspended, failed, ...(canceled !== undefined && { canceled }) };
}

function readPage(
  caller: Caller,
  query: Pick<QueuesRequest, 'name' | 'after'>,
  options: ReadOptions | undefined,
): Promise<QueuesPage> {
  const task = { type: 'queues', consistency: caller.consistency(options), ...query } as const;
  return caller.submit(task, asPage, options);
}

function asPage(response: Response): QueuesPage {
  if (response.type !== 'queues') throw unexpectedResponse(response, 'not-done');
  return response;
}
