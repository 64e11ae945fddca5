/**
 * The result types of mutations, and the functions that extract them from a replica's response. A response of the wrong
 * type throws with the outcome 'unknown', because the mutation may have been applied.
 */
import type { Response } from '@kvd/store-protocol';
import { unexpectedResponse } from './requests/caller.js';
import { toOperationResult, type TxnResult } from './txn.js';

/** The result of a put. */
export interface PutResult {
  /** The revision that the put created, which is now the key's `modRevision`. */
  readonly revision: number;
}

/** The result of a deletion. */
export interface DeleteResult {
  /** The revision that the deletion created, or the current revision if no key was deleted. */
  readonly revision: number;
  /** The number of keys deleted. */
  readonly deleted: number;
}

/** The result of `kv.add()`, which increments a counter. */
export interface AddResult {
  /** The revision that the addition created. */
  readonly revision: number;
  /** The counter's new value. */
  readonly value: bigint;
}

export function asPut(response: Response): PutResult {
  if (response.type === 'result' && response.result.type === 'put')
    return { revision: response.result.revision };
  throw unexpectedResponse(response, 'unknown');
}

/** The result of a put that was sent as the only operation of a transaction without conditions. */
export function asPutInTxn(response: Response): PutResult {
  if (response.type === 'result' && response.result.type === 'txn')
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
