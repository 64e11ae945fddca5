/** Polling and timeouts. */
import { setTimeout as sleep } from 'node:timers/promises';
import { messageOf } from '@kvd/store-protocol';

/**
 * Polls until `probe` returns something other than undefined or false. A probe that throws is retried.
 * @throws Error after `timeoutMs`
 */
export async function waitFor<T>(
  what: string,
  probe: () => T | undefined | false | Promise<T | undefined | false>,
  { intervalMs = 20, timeoutMs = 60_000 } = {},
): Promise<T> {
  const deadlineMs = performance.now() + timeoutMs;
  let lastError = '';
  for (;;) {
    try {
      const result = await probe();
      if (result !== undefined && result !== false) return result;
    } catch (error) {
      lastError = ` (${messageOf(error)})`;
    }
    if (performance.now() > deadlineMs)
      throw new Error(`timed out after ${timeoutMs / 1000} s waiting for ${what}${lastError}`);
    await sleep(intervalMs);
  }
}

/** Settles like `promise`, but rejects if that takes longer than `timeoutMs`. */
export async function withTimeout<T>(timeoutMs: number, what: string, promise: Promise<T>): Promise<T> {
  let timer: NodeJS.Timeout | undefined;
  const timeout = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(new Error(`${what} timed out after ${timeoutMs / 1000} s`)), timeoutMs);
  });
  try {
    return await Promise.race([promise, timeout]);
  } finally {
    clearTimeout(timer);
  }
}
