/**
 * A handler may leave an async function running in the background, such as a loop that listens for a signal, without
 * expecting it to fail. When kvd rejects its calls, because the job is canceled or evicted, that rejection is unhandled and
 * would end the process, with all its other jobs. So those errors, and errors that wrap them, are ignored during the turn in
 * which kvd rejects with them.
 */
import { isError, sharedAcrossCopies } from '@kvd/store-protocol';
import { setImmediate } from '@kvd/socket';

/** With a listener of its own, each copy of this package would take the other's for that of the application. */
const ignored = sharedAcrossCopies('ignoredRejections', new Set<unknown>());

/** Returns its argument. */
export function ignoreIfUnhandled<T>(reason: T): T {
  if (ignored.size === 0) {
    process.on('unhandledRejection', onUnhandledRejection);
    setImmediate(stopIgnoring);
  }
  ignored.add(reason);
  return reason;
}

function onUnhandledRejection(reason: unknown): void {
  const isIgnored = [reason, isError(reason) && reason.cause].some(
    (each) => ignored.has(each) || isCancellation(each),
  );
  if (isIgnored || process.listenerCount('unhandledRejection') > 1) return;
  // This listener has kept Node.js from reporting a rejection of the application's own.
  setImmediate(() => void Promise.reject(reason));
}

/** An interrupted step rejects with a copy of the error. */
export function isCancellation(error: unknown): boolean {
  return isError(error) && (error as { code?: unknown }).code === 'KVD_JOB_CANCELED';
}

function stopIgnoring(): void {
  ignored.clear();
  process.off('unhandledRejection', onUnhandledRejection);
}
