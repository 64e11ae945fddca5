/**
 * Implements `kv.outcome()`: asks whether a write whose response was lost has been applied. The cluster knows because a
 * client numbers its writes within a session, and an HTTP request can carry an Idempotency-Key header. The query also
 * fences the write: if the write has not been applied yet, it never will be (PROTOCOL, "Exactly once").
 */
import {
  checkOptionNames,
  type CommandResult,
  KvdError,
  type OperationOutcome as WireOutcome,
  parseOperationId,
  type Response,
} from '@kvd/store-protocol';
import { type Bytes, toBytes } from './bytes.js';
import { type Caller, unexpectedResponse } from './requests/caller.js';
import type { OperationOptions } from './options.js';
import { badRequest } from './checks.js';
import { type OperationDone, toOperationResult } from './txn.js';

/** The result of an operation that was applied. */
export type AppliedResult =
  | { readonly type: 'put'; readonly revision: number }
  | { readonly type: 'deleted'; readonly revision: number; readonly deleted: number }
  | {
      readonly type: 'txn';
      readonly revision: number;
      readonly succeeded: boolean;
      readonly results: readonly OperationDone[];
    }
  | { readonly type: 'lease'; readonly lease: number; readonly ttlMs: number }
  | { readonly type: 'erased'; readonly id: number; readonly revision: number; readonly erased: number }
  | { readonly type: 'done' };

/**
 * The outcome of an operation:
 * - applied: it was applied, with this result.
 * - never: it was not applied and never will be. For an Idempotency-Key this is certain only within an hour of the
 *   request, on the cluster's clock: after that the key is discarded, whatever the outcome was.
 * - answered: its client has confirmed receiving the response, so the cluster has discarded the result. This is also
 *   the status of an applied transaction whose result contained a value that has been erased since.
 * - forgotten: its session is gone, because its client has closed or has not been heard from for ten minutes.
 *   It can no longer be applied; whether it was applied is unknown.
 */
export type OperationOutcome =
  | { readonly status: 'applied'; readonly result: AppliedResult }
  | { readonly status: 'never' }
  | { readonly status: 'answered' }
  | { readonly status: 'forgotten' };

/**
 * Identifies an operation: SESSION.SEQUENCE, as in `error.operationId` and in the history, or the Idempotency-Key of an
 * HTTP request.
 */
export type OperationName = string | { readonly idempotencyKey: Bytes };

export async function queryOutcome(
  caller: Caller,
  operation: OperationName,
  options: OperationOptions | undefined,
): Promise<OperationOutcome> {
  if (typeof operation !== 'string') {
    const idempotencyKey = toBytes(checkOptionNames('outcome', operation, ['idempotencyKey']).idempotencyKey);
    return caller.submitIdempotent({ type: 'keyed-outcome', idempotencyKey }, asOutcome, options);
  }
  const id = parseOperationId(operation);
  if (id === null) throw badRequest(`'${operation}' is not a valid operation id: expected SESSION.SEQUENCE`);
  const outcome = await caller.submitIdempotent({ type: 'outcome', ...id }, asOutcome, options);
  // If the write was this client's own, its session need not keep the result any longer.
  caller.driver.markResolved(id.session, id.sequence);
  return outcome;
}

function asOutcome(response: Response): OperationOutcome {
  if (response.type !== 'result' || response.result.type !== 'outcome')
    throw unexpectedResponse(response, 'unknown');
  const outcome: WireOutcome = response.result.outcome;
  return outcome.status === 'applied' ? { status: 'applied', result: toApplied(outcome.result) } : outcome;
}

function toApplied(result: CommandResult): AppliedResult {
  switch (result.type) {
    case 'txn':
      return { ...result, results: result.results.map(toOperationResult) };
    case 'put':
    case 'deleted':
    case 'lease':
    case 'erased':
    case 'done':
      return result;
    case 'applied':
      return { type: 'done' };
    default:
      throw new KvdError('KVD_INTERNAL', `unexpected operation result of type '${result.type}'`, 'not-done');
  }
}
