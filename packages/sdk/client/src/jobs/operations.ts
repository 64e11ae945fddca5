/** The client operations that queues and workers use, and the query for the jobs of a queue. */
import { type JobsPage, type JobsQuery, type TxnParts, wireFieldsOf } from '@kvd/store-protocol';
import type { Bytes } from '../bytes.js';
import { type Caller, unexpectedResponse } from '../requests/caller.js';
import type { Entry } from '../entry.js';
import type { Leases } from '../lease.js';
import type { GetOptions, MutationOptions, ReadOptions } from '../options.js';
import type { OperationOutcome } from '../outcome.js';
import type { Reads } from '../reads.js';
import type { TxnResult } from '../txn.js';
import type { Writes } from '../writes.js';

/** The subset of the client that queues use. It is an interface to avoid an import cycle: the client imports queues. */
export interface QueueClient
  extends Pick<Reads, 'count' | 'history' | 'now' | 'scan'>,
    Pick<Writes, 'put' | 'txn'> {
  readonly lease: Leases;
  get(key: Bytes, options?: GetOptions): Promise<Entry | undefined>;
  delete(key: Bytes, options?: MutationOptions): Promise<unknown>;
  revision(options?: ReadOptions): Promise<number>;
  outcome(operationId: string): Promise<OperationOutcome>;
}

export function commit(
  kv: QueueClient,
  { compares, success, failure }: TxnParts,
  options?: MutationOptions,
): Promise<TxnResult> {
  return kv
    .txn()
    .if(...compares)
    .then(...success)
    .else(...failure)
    .commit(options);
}

/** Queries the jobs of a queue. */
export type QueryJobs = (query: JobsQuery, options?: ReadOptions) => Promise<JobsPage>;

export function jobQueryFor(caller: Caller, queue: string): QueryJobs {
  return (query, options) =>
    caller.submit(
      { type: 'jobs', queue, ...wireFieldsOf(query), consistency: caller.consistency(options) },
      (response) => {
        if (response.type === 'jobs') return response;
        throw unexpectedResponse(response, 'not-done');
      },
      options,
    );
}
