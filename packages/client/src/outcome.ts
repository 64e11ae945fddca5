/**
 * Asks what became of an operation whose answer was lost. Asking fences the operation: if it was not done
 * before, it never will be (PROTOCOL, "Exactly once").
 */
import {
  checkOptionNames,
  type CommandResult,
  KvdError,
  type OperationOutcome as WireOutcome,
  parseOperationId,
  type Response,
} from '@kvd/protocol';
import { type Bytes, toBytes } from './bytes.js';
import { type Caller, unexpected } from './dispatch/caller.js';
import type { OperationOptions } from './options.js';
import { bad } from './checks.js';
import { type OperationDone, toDone } from './txn.js';

/** Result of an operation that was done. */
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
  | { readonly type: 'done' };

/**
 * What became of an operation:
 * - applied: it was done, with this result.
 * - never: it was not done and never will be. For an Idempotency-Key this is certain only within an hour of
 *   the request, on the cluster's clock: later the key is forgotten, whatever was done.
 * - answered: its client has had the answer, which is forgotten.
 * - forgotten: its session is gone. It will not be done any more; whether it was done is not known.
 */
export type OperationOutcome =
  | { readonly status: 'applied'; readonly result: AppliedResult }
  | { readonly status: 'never' }
  | { readonly status: 'answered' }
  | { readonly status: 'forgotten' };

/**
 * Names an operation: SESSION.SEQUENCE, as in `error.operationId` and in the history, or the Idempotency-Key
 * of an HTTP request.
 */
export type OperationName = string | { readonly idempotencyKey: Bytes };

export async function askOutcome(
  caller: Caller,
  operation: OperationName,
  options: OperationOptions | undefined,
): Promise<OperationOutcome> {
  if (typeof operation !== 'string') {
    const idempotencyKey = toBytes(checkOptionNames('outcome', operation, ['idempotencyKey']).idempotencyKey);
    return caller.repeat({ type: 'keyed-outcome', idempotencyKey }, asOutcome, options);
  }
  const id = parseOperationId(operation);
  if (id === null) throw bad(`'${operation}' is not the id of an operation, SESSION.SEQUENCE`);
  const outcome = await caller.repeat({ type: 'outcome', ...id }, asOutcome, options);
  caller.dispatcher.resolved(id.session, id.sequence);
  return outcome;
}

function asOutcome(response: Response): OperationOutcome {
  if (response.type !== 'result' || response.result.type !== 'outcome') throw unexpected(response, 'unknown');
  const outcome: WireOutcome = response.result.outcome;
  return outcome.status === 'applied' ? { status: 'applied', result: toApplied(outcome.result) } : outcome;
}

function toApplied(result: CommandResult): AppliedResult {
  switch (result.type) {
    case 'txn':
      return { ...result, results: result.results.map(toDone) };
    case 'put':
    case 'deleted':
    case 'lease':
    case 'done':
      return result;
    case 'applied':
      return { type: 'done' };
    default:
      throw new KvdError('KVD_INTERNAL', `an operation with a result of type '${result.type}'`, 'not-done');
  }
}
