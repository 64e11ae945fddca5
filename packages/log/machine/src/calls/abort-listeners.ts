/**
 * Lets any number of calls wait for one AbortSignal with a single listener. With a listener for each, Node.js would
 * warn of a leak, and adding and removing them would take quadratic time.
 */

interface Abortable {
  abort(reason: unknown): void;
}

/** Has an entry only while a call waits, so that a long-lived signal retains nothing. */
const waitersBySignal = new WeakMap<AbortSignal, Waiters>();

class Waiters extends Set<Abortable> {
  constructor(private readonly signal: AbortSignal) {
    super();
  }

  readonly onAbort = (): void => {
    for (const waiter of this) waiter.abort(this.signal.reason);
  };
}

export function watchSignal(signal: AbortSignal, waiter: Abortable): void {
  let waiters = waitersBySignal.get(signal);
  if (waiters === undefined) {
    waiters = new Waiters(signal);
    waitersBySignal.set(signal, waiters);
    signal.addEventListener('abort', waiters.onAbort);
  }
  waiters.add(waiter);
}

export function unwatchSignal(signal: AbortSignal, waiter: Abortable): void {
  const waiters = waitersBySignal.get(signal);
  if (waiters?.delete(waiter) !== true || waiters.size > 0) return;
  waitersBySignal.delete(signal);
  signal.removeEventListener('abort', waiters.onAbort);
}
