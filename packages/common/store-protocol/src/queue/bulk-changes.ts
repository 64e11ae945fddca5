/** Retries or removes any number of jobs, in as many transactions as that takes. The client and the HTTP API share this. */
import { KvdError } from '@kvd/protocol';
import { ifNonNegativeInteger, jsonMembers } from '../json/json-scan.js';
import type { RemoveJob } from '../operations/job-events.js';
import type { JobState } from './job-state.js';
import { hasChanged, type TxnOperationResult } from '../operations/operations.js';
import type { JobsPage } from '../requests/responses.js';
import type { JobsQuery } from './jobs-query.js';

const RETRY_BATCH_SIZE = 512;
const REMOVE_BATCH_SIZE = 256;
/** The jobs that could start go first, or each removal of a running job would let one of them begin. */
const REMOVAL_ORDER: readonly JobState[] = ['delayed', 'waiting', 'suspended', 'running', 'failed', 'done'];

/**
 * Retries failed jobs in the order in which they were added. Returns their number, and why others were refused.
 * Why in order: the first job of a group that is retried runs first.
 *
 * @param failed each job's id with the value of its key `failed/ID`
 * @param prepare is `prepareRetry()` with `skipsCanceled`
 * @param retry returns false if the job is no longer failed
 */
export async function retryInOrder(
  failed: AsyncIterable<{ readonly id: string; readonly record: string }>,
  prepare: (id: string) => Promise<boolean>,
  retry: (id: string) => Promise<boolean>,
): Promise<{ readonly retried: number; readonly refusals: readonly KvdError[] }> {
  const jobs: { readonly id: string; readonly sequence: number }[] = [];
  for await (const { id, record } of failed)
    jobs.push({ id, sequence: Number(ifNonNegativeInteger(jsonMembers(record).get('place')) ?? 0) });
  jobs.sort((a, b) => a.sequence - b.sequence);
  let retried = 0;
  const refusals: KvdError[] = [];
  const onRefusal = (error: unknown): false => {
    if (!(error instanceof KvdError && error.code === 'KVD_BAD_REQUEST')) throw error;
    refusals.push(error);
    return false;
  };
  for (let start = 0; start < jobs.length; start += RETRY_BATCH_SIZE) {
    const ids = jobs.slice(start, start + RETRY_BATCH_SIZE).map(({ id }) => id);
    const isPrepared = await Promise.all(ids.map((id) => prepare(id).catch(onRefusal)));
    const batch = ids.filter((_, i) => isPrepared[i]).map(retry);
    retried += (await Promise.all(batch)).filter(Boolean).length;
  }
  return { retried, refusals };
}

/** How `clearJobs()` reaches a queue. */
export interface QueueAccess {
  readonly queue: string;
  /** True if jobs that have a compensation due are removed too. */
  readonly force: boolean;
  /** A linearizable read. */
  readonly read: (query: JobsQuery) => Promise<JobsPage>;
  /** Applies the operations in one transaction. */
  readonly commit: (operations: readonly RemoveJob[]) => Promise<readonly TxnOperationResult[]>;
}

/**
 * Removes the jobs in one state, or all jobs, and returns their number. Jobs that are added after the call has begun
 * stay, which also makes it end while producers are active. So do those that were added after `lastRevision`.
 */
export async function clearJobs(
  access: QueueAccess,
  state: JobState | undefined,
  lastRevision = Infinity,
): Promise<number> {
  if (state !== undefined && !REMOVAL_ORDER.includes(state))
    throw new KvdError(
      'KVD_BAD_REQUEST',
      `state: '${String(state)}' is not one of ${REMOVAL_ORDER.join(', ')}`,
    );
  let addedByRevision: number | undefined;
  let count = 0;
  // A job can move to a place that the listing has passed, so repeat until nothing is left.
  for (let countBefore = -1; count > countBefore;) {
    countBefore = count;
    for (const listed of state === undefined ? REMOVAL_ORDER : [state]) {
      for (let cursor: string | null = ''; cursor !== null;) {
        const page: JobsPage = await access.read({
          type: 'list',
          state: listed,
          cursor,
          limit: REMOVE_BATCH_SIZE,
        });
        addedByRevision ??= Math.min(page.revision, lastRevision);
        if (addedByRevision === 0) return 0;
        const removal = {
          type: 'remove-job',
          queue: access.queue,
          required: false,
          state: state ?? 'any',
          addedByRevision,
          ...(access.force && { force: true }),
        } as const;
        count += await remove(
          access,
          page.jobs.map(({ id }) => ({ ...removal, id })),
        );
        cursor = page.next;
      }
    }
  }
  return count;
}

/** Halves the transaction if its jobs have too many steps together. */
async function remove(access: QueueAccess, operations: readonly RemoveJob[]): Promise<number> {
  if (operations.length === 0) return 0;
  try {
    return (await access.commit(operations)).filter(hasChanged).length;
  } catch (error) {
    if (!(error instanceof KvdError && error.code === 'KVD_TOO_LARGE') || operations.length === 1)
      throw error;
    const half = Math.ceil(operations.length / 2);
    return (await remove(access, operations.slice(0, half))) + (await remove(access, operations.slice(half)));
  }
}
