/**
 * The result types of mutations, and the functions that extract them from a replica's response. A response of the wrong
 * type throws with the outcome 'unknown', because the mutation may have been applied.
 */
import type { Response } from '@kvd/protocol';
import { unexpectedResponse } from './requests/caller.js';
import { toOperationResult, type TxnResult } from './txn.js';

/** Result of a put. `revision` is the one that the put made. */
export interface PutResult {
  readonly revision: number;
}

/**
 * The result of a deletion. `deleted` is the number of keys deleted; if it is 0, `revision` is the current revision.
 */
export interface DeleteResult {
  readonly revision: number;
  readonly deleted: number;
}

/** Result of `kv.add()`, which increments a counter. `value` is the counter's new value. */
export interface AddResult {
  readonly revision: number;
  readonly value: bigint;
}

export function asPut(response: Response): PutResult {
  if (response.type === 'result' && response.result.type === 'put')
    return { revision: response.result.revision };
  throw unexpectedResponse(response, 'unknown');
}

export function asDeleted(response: Response): DeleteResult {
  if (response.type !== 'result' || response.result.type !== 'deleted')
    throw unexpectedResponse(response, 'unknown');
  return { revision: response.result.revision, deleted: response.result.deleted };
}

export function asTxn(response: Response): TxnResult {
  if (response.type !== 'result' || response.result.type !== 'txn')
    throw unexpectedResponse(response, 'unknown');
  const { revision, succeeded, results } = response.result;
  return { revision, succeeded, results: results.map(toOperationResult) };
}

export function asDone(response: Response): void {
  if (response.type !== 'result' || response.result.type !== 'done')
    throw unexpectedResponse(response, 'unknown');
}
