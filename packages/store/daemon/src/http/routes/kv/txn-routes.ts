/**
 * POST /v1/txn runs a transaction written in JSON. POST /v1/outcome reports whether an earlier write, identified by its
 * operation id or idempotency key, was executed. See docs/guide/KEYS.md and docs/reference/ERRORS.md.
 */
import type { HttpResponse } from '@kvd/host';
import { parseOperationId, rejectField, type TxnParts } from '@kvd/store-protocol';
import type { HttpCall } from '../../call.js';
import { type BytesField, bytesOf } from '../../check-json.js';
import { prepareMutation, sendIdempotent } from '../../mutations.js';

interface OutcomeRequest extends BytesField<'idempotencyKey'> {
  /** The write's client session and sequence number, SESSION.NUMBER. */
  readonly operation?: string;
}

export function postTxn(call: HttpCall<TxnParts>): Promise<HttpResponse> {
  return prepareMutation(call)({ type: 'txn', ...call.body });
}

export function postOutcome(call: HttpCall<OutcomeRequest>): Promise<HttpResponse> {
  const { body } = call;
  if (body.operation === undefined)
    return sendIdempotent(call, { type: 'keyed-outcome', idempotencyKey: bytesOf(body, 'idempotencyKey') });
  const id = parseOperationId(body.operation) ?? rejectField('operation', 'must be SESSION.NUMBER');
  return sendIdempotent(call, { type: 'outcome', ...id });
}
