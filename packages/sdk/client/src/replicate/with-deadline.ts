/** Applies a timeout and an abort signal to work that has no limit of its own. */
import type { KvdError } from '@kvd/store-protocol';
import { clearTimeout, performance, setTimeout } from '@kvd/socket';
import { onAbort } from '../abort.js';
import type { OperationOptions } from '../options.js';

/**
 * Settles like `work`, unless the timeout elapses or the signal fires first. The timeout is measured from `sinceMs`, a
 * performance.now() value.
 * @throws KvdError The error that `makeError` builds from the reason
 */
export async function withDeadline<T>(
  work: Promise<T>,
  { timeoutMs, signal }: OperationOptions,
  makeError: (reason: string) => KvdError,
  sinceMs = performance.now(),
): Promise<T> {
  let timer: NodeJS.Timeout | undefined;
  let removeAbortListener = (): void => undefined;
  const deadline = new Promise<never>((_, reject) => {
    if (timeoutMs !== undefined) {
      const leftMs = Math.max(0, sinceMs + timeoutMs - performance.now());
      timer = setTimeout(() => reject(makeError(`was not available within ${timeoutMs} ms`)), leftMs);
    }
    const onAborted = (): void => {
      const error = makeError('was not available before the signal aborted');
      error.cause = signal?.reason;
      reject(error);
    };
    if (signal?.aborted) onAborted();
    else if (signal !== undefined) removeAbortListener = onAbort(signal, onAborted);
  });
  // If the work fails after the wait has ended, its error is ignored.
  work.catch(() => undefined);
  try {
    return await Promise.race([work, deadline]);
  } finally {
    clearTimeout(timer);
    removeAbortListener();
  }
}
