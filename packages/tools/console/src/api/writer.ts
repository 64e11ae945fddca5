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

interface Unresolved {
  readonly request: WriteRequest;
  /** The attempts that are pending, or have ended with an unknown outcome. */
  attemptsInDoubt: number;
}

const ADVICE = 'The change may have been made. It is safe to try again: it will be made only once.';

export class Writer {
  /** True while a write may or may not have been applied. */
  readonly isInDoubt = signal(false);
  readonly #unresolved = new Map<string, Unresolved>();

  /**
   * @param intent what the user has asked for, such as the name and the data of a signal
   * @throws ApiError whose message gives one outcome for all attempts with this intent
   */
  async send(intent: readonly unknown[], request: WriteRequest): Promise<Response> {
    const id = JSON.stringify(intent);
    const write = this.#unresolved.get(id) ?? { request: withIdempotencyKey(request), attemptsInDoubt: 0 };
    write.attemptsInDoubt += 1;
    this.#unresolved.set(id, write);
    this.isInDoubt.value = true;
    try {
      const response = await call(write.request.path, write.request);
      this.#resolve(id);
      return response;
    } catch (error) {
      if (error instanceof ApiError && error.outcome === 'not-done') write.attemptsInDoubt -= 1;
      if (!(error instanceof ApiError) || isRefusal(error) || write.attemptsInDoubt === 0) {
        this.#resolve(id);
        throw error;
      }
      // The replica's message would say that nothing was done, which holds only for this attempt.
      const cause =
        error.outcome === 'unknown'
          ? error.message
          : `The cluster cannot say now what became of the earlier attempt (${error.code})`;
      throw new ApiError(error.code, `${cause}. ${ADVICE}`, error.status);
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
