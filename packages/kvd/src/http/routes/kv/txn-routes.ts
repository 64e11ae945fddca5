/**
 * POST /v1/txn runs a transaction written in JSON. POST /v1/outcome reports whether an earlier write, identified by its
 * operation id or idempotency key, was executed. See docs/TRANSACTIONS.md and docs/ERRORS.md.
 */
import { parseOperationId, parseTxnBody, readTxnJson, rejectField, REQUEST_BYTES_MAX } from '@kvd/protocol';
import type { HttpCall } from '../../call.js';
import { prepareMutation, sendIdempotent } from '../../mutations.js';
import type { HttpResponse } from '../../respond.js';

/** The JSON is larger than the encoded request, which has its own limit. */
const TXN_BODY_BYTES_MAX = 2 * REQUEST_BYTES_MAX;

export async function postTxn(call: HttpCall): Promise<HttpResponse> {
  const mutate = prepareMutation(call);
  const parts = readTxnJson(await call.json(TXN_BODY_BYTES_MAX, parseTxnBody));
  return mutate({ type: 'txn', ...parts });
}

/** The body has `idempotencyKey`, or `operation`: the write's client session and sequence number, SESSION.NUMBER. */
export async function postOutcome(call: HttpCall): Promise<HttpResponse> {
  const fields = await call.fields();
  const idempotencyKey = fields.hasBytes('idempotencyKey') ? fields.bytes('idempotencyKey') : null;
  // take() marks a field as read, and end() rejects unread fields. A body with both fields is therefore rejected.
  const operation = idempotencyKey ?? fields.take('operation');
  fields.end('operation or idempotencyKey');
  if (idempotencyKey !== null) return sendIdempotent(call, { type: 'keyed-outcome', idempotencyKey });
  const id = typeof operation === 'string' ? parseOperationId(operation) : null;
  if (id === null) rejectField('operation', 'must be SESSION.NUMBER, unless idempotencyKey is specified');
  return sendIdempotent(call, { type: 'outcome', ...id });
}
