/** Lists the queues, and counts the jobs of one queue: `kv.queues()` and `queue.status()`. */
import {
  KvdError,
  type QueueKeys,
  type QueuesPage,
  type QueuesRequest,
  type QueueSummary,
  type Response,
  sortableDigits,
} from '@kvd/protocol';
import type { ReadOptions } from '../options.js';
import { type Caller, rethrowAsVersionTooLow, unexpectedResponse } from '../requests/caller.js';
import type { QueueClient } from './operations.js';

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
  /** Jobs that have exhausted their attempts. */
  readonly failed: number;
}

export async function listQueues(caller: Caller, options: ReadOptions | undefined): Promise<QueueSummary[]> {
  const all: QueueSummary[] = [];
  for (;;) {
    const { queues, more } = await readPage(caller, { name: null, after: all.at(-1)?.name ?? '' }, options);
    all.push(...queues);
    if (!more) return all;
  }
}

export async function countJobs(
  caller: Caller,
  kv: QueueClient,
  keys: QueueKeys,
  options: ReadOptions,
): Promise<QueueStatus> {
  try {
    const { queues } = await readPage(caller, { name: keys.queue, after: '' }, options);
    const { waiting = 0, delayed = 0, running = 0, suspended = 0, failed = 0 } = queues[0] ?? {};
    return { waiting, delayed, running, suspended, failed };
  } catch (error) {
    if (error instanceof KvdError && error.code === 'KVD_LEVEL_TOO_LOW') return countKeys(kv, keys, options);
    throw error;
  }
}

/** For a cluster that is too old for the request `queues`. It has neither groups nor suspended jobs. */
async function countKeys(kv: QueueClient, keys: QueueKeys, options: ReadOptions): Promise<QueueStatus> {
  const revision = await kv.revision(options);
  const count = (range: { prefix?: string; from?: string; to?: string }): Promise<number> =>
    kv.count({ ...options, ...range, revision });
  // Keys under `later/` sort by start time. Those before `nowKey` are due, and count as waiting.
  const nowKey = keys.keyOf('later', sortableDigits(Date.now()));
  const [ready, due, delayed, running, failed] = await Promise.all([
    count({ prefix: keys.keyOf('ready') }),
    count({ from: keys.keyOf('later'), to: nowKey }),
    count({ prefix: keys.keyOf('later'), from: nowKey }),
    count({ prefix: keys.keyOf('running') }),
    count({ prefix: keys.keyOf('failed') }),
  ]);
  return { waiting: ready + due, delayed, running, suspended: 0, failed };
}

function readPage(
  caller: Caller,
  query: Pick<QueuesRequest, 'name' | 'after'>,
  options: ReadOptions | undefined,
): Promise<QueuesPage> {
  const task = { type: 'queues', consistency: caller.consistency(options), ...query } as const;
  return caller.submit(task, asPage, options).catch(rethrowAsVersionTooLow);
}

function asPage(response: Response): QueuesPage {
  if (response.type !== 'queues') throw unexpectedResponse(response, 'not-done');
  return response;
}
