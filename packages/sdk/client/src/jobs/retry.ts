/** Retry helpers for job queue operations that must eventually succeed, however long the cluster is unavailable. */
import { ERRORS, KvdError } from '@kvd/store-protocol';
import { clearTimeout, setTimeout } from '@kvd/socket';
import type { QueueClient } from './operations.js';
import { onAbort } from '../abort.js';
import type { TxnResult } from '../txn.js';

const RETRY_DELAY_MS = 250;
/** Queue reads must not be stale, whatever default consistency the application has chosen. */
export const LINEARIZABLE = { consistency: 'linearizable' } as const;

/** Whether a retry can succeed after this error. */
export function isTransientError(error: unknown): boolean {
  return error instanceof KvdError && ERRORS[error.code].retry;
}

/** Resolves after a delay, or when the signal fires. */
export async function pause(ms: number, signal: AbortSignal): Promise<void> {
  if (signal.aborted) return;
  await new Promise<void>((resolve) => {
    const end = (): void => {
      clearTimeout(timer);
      removeAbortListener();
      resolve();
    };
    const timer = setTimeout(end, ms);
    const removeAbortListener = onAbort(signal, end);
  });
}

/**
 * Retries a task until it succeeds, fails permanently, or the signal fires. The task must be idempotent, unless
 * `mayRetry` accepts only errors after which it has had no effect.
 */
export async function retryTransient<T>(
  task: () => Promise<T>,
  signal: AbortSignal,
  mayRetry: (error: unknown) => boolean = isTransientError,
): Promise<T> {
  for (;;) {
    try {
      return await task();
    } catch (error) {
      if (signal.aborted || !mayRetry(error)) throw error;
    }
    await pause(RETRY_DELAY_MS, signal);
  }
}

/**
 * Commits a transaction. If the response is lost, queries the outcome until it is known, and resends the transaction
 * only if it was definitely not applied. `signal` is called after each lost response; when the signal that it returns
 * fires, the queries stop and the original error is thrown.
 */
export async function commitResolvingOutcome(
  kv: QueueClient,
  commitOnce: () => Promise<TxnResult>,
  signal: () => AbortSignal,
): Promise<TxnResult> {
  for (;;) {
    try {
      return await commitOnce();
    } catch (error) {
      if (!(error instanceof KvdError) || error.outcome !== 'unknown') throw error;
      const { operationId } = error;
      if (operationId === undefined) throw error;
      const known = await retryTransient(() => kv.outcome(operationId), signal()).catch(() => null);
      if (known === null) throw error;
      if (known.status === 'applied' && known.result.type === 'txn') return known.result as TxnResult;
      if (known.status !== 'never') throw error;
    }
  }
}
