/**
 * Sends the console's writes, so that a click that is repeated after a lost response writes once.
 *
 * Rule: every write has an Idempotency-Key. While its outcome is unknown, the same intent sends the same request with the
 *   same key, and so gets the result of the first attempt.
 * Why the whole request is kept: its preconditions come from the page, which may show the effect of the write by then.
 */
import { signal } from '@preact/signals';
import { fromArray, hexOf } from './bytes.js';
import { ApiError, type CallOptions, call } from './call.js';

export interface WriteRequest extends Pick<CallOptions, 'body' | 'headers'> {
  readonly method: 'PUT' | 'POST' | 'DELETE';
  readonly path: string;
}

export class Writer {
  /** True while a write may or may not have been applied. */
  readonly isInDoubt = signal(false);
  readonly #unresolved = new Map<string, WriteRequest>();

  /**
   * @param intent what the user has asked for, such as the name and the data of a signal
   * @throws ApiError
   */
  async send(intent: readonly unknown[], request: WriteRequest): Promise<Response> {
    const id = JSON.stringify(intent);
    const keyed = this.#unresolved.get(id) ?? withIdempotencyKey(request);
    this.#unresolved.set(id, keyed);
    this.isInDoubt.value = true;
    try {
      const response = await call(keyed.path, keyed);
      this.#resolve(id);
      return response;
    } catch (error) {
      if (!(error instanceof ApiError) || isRefusal(error)) {
        this.#resolve(id);
        throw error;
      }
      const advice = 'The change may have been made. It is safe to try again: it will be made only once';
      throw new ApiError(error.code, `${error.message}. ${advice}.`, error.status);
    }
  }

  #resolve(id: string): void {
    this.#unresolved.delete(id);
    this.isInDoubt.value = this.#unresolved.size > 0;
  }
}

function withIdempotencyKey(request: WriteRequest): WriteRequest {
  // Browsers have randomUUID() only with TLS and on localhost.
  const key = hexOf(fromArray(crypto.getRandomValues(new Uint8Array(16))));
  return { ...request, headers: { ...request.headers, 'Idempotency-Key': key } };
}

/** A replica that is unavailable or overloaded says nothing about an earlier attempt. 507 means that there is no space. */
function isRefusal({ code, status }: ApiError): boolean {
  return code !== 'KVD_UNREACHABLE' && status !== 429 && (status < 500 || status === 507);
}
