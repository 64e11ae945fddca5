/**
 * Idempotency keys for the requests that are not one fixed command: they read before they write, or write several times.
 *
 * Rule: the key is stored once, with the fingerprint of the HTTP request. It holds the result of the transaction that concludes
 *   the request, or the response if there is no such transaction. Every attempt responds with what the key holds.
 * Why: a concluding transaction is atomic with its key, so it is applied once, whatever each attempt has read. A handler
 *   without one must be safe to run again after an interruption.
 *
 * A stored response must contain no values of users, because an erasure would not find them.
 */
import { type HttpResponse, OK } from '@kvd/host';
import { encodeCommand, ERRORS, KvdError, type TxnParts } from '@kvd/store-protocol';
import type { HttpCall } from './call.js';
import {
  type CommandKey,
  sendMutation,
  sendQuery,
  successOf,
  type SuccessResult,
  type TxnResult,
} from './mutations.js';

export class KeyedRequest {
  isConcluded = false;

  private constructor(
    private readonly call: HttpCall,
    private readonly key: CommandKey,
  ) {}

  /** Undefined if the request has no key. */
  static of(call: HttpCall): KeyedRequest | undefined {
    const { idempotencyKey } = call.headers;
    if (idempotencyKey === undefined) return undefined;
    return new KeyedRequest(call, { idempotencyKey, fingerprint: call.fingerprint() });
  }

  /** Returns what the key holds, if anything. @throws KvdError KVD_IDEMPOTENCY_CONFLICT, KVD_FENCED */
  lookUp(): Promise<SuccessResult | undefined> {
    return this.send(null).catch((error: unknown) => {
      if (error instanceof KvdError && error.code === 'KVD_NOT_FOUND') return undefined;
      throw error;
    });
  }

  /** Stores a response, unless another attempt was faster, and returns what the key holds. @throws KvdError */
  store(text: string): Promise<SuccessResult> {
    return this.send(text);
  }

  /** Commits the transaction that concludes the request, unless another attempt has. */
  async conclude(parts: TxnParts): Promise<TxnResult> {
    const result = successOf(await sendMutation(this.call, { type: 'txn', ...parts }, this.key));
    if (result.type !== 'txn')
      throw new KvdError('KVD_IDEMPOTENCY_CONFLICT', 'another attempt has answered this request');
    this.isConcluded = true;
    return result;
  }

  private async send(text: string | null): Promise<SuccessResult> {
    const command = encodeCommand({ type: 'store-response', text });
    return sendQuery(this.call, { type: 'keyed', ...this.key, command });
  }
}

/**
 * Runs a handler, unless an attempt with the same Idempotency-Key has ended.
 * @param respond builds the response from the concluding transaction, if the handler has one
 */
export async function once(
  call: HttpCall,
  handler: (keyed: KeyedRequest | undefined) => Promise<HttpResponse>,
  respond?: (result: TxnResult) => Promise<HttpResponse> | HttpResponse,
): Promise<HttpResponse> {
  const keyed = KeyedRequest.of(call);
  if (keyed === undefined) return handler(undefined);
  const responseOf = (held: SuccessResult): Promise<HttpResponse> | HttpResponse => {
    if (held.type === 'response') return { ...OK, body: held.text };
    if (held.type === 'txn' && respond !== undefined) return respond(held);
    throw new Error(`unexpected result under an idempotency key: "${held.type}"`);
  };
  const earlier = await keyed.lookUp();
  if (earlier !== undefined) return responseOf(earlier);
  try {
    const response = await handler(keyed);
    if (keyed.isConcluded || response.status !== 200) return response;
    // The work is done, so a response that cannot be stored is still the one to send.
    return await keyed.store(response.body.toString()).then(responseOf, () => response);
  } catch (error) {
    // A concurrent attempt may be the reason for a conflict, as when it has finished the job.
    const concurrent = isConflict(error) ? await keyed.lookUp() : undefined;
    if (concurrent === undefined) throw error;
    return responseOf(concurrent);
  }
}

export function isConflict(error: unknown): boolean {
  return error instanceof KvdError && ERRORS[error.code].httpStatus === 409;
}
