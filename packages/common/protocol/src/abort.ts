/**
 * Shares one AbortSignal listener among all waiters. An application may pass the same signal to a thousand operations. With a
 * listener for each, Node.js would warn of a leak, and adding and removing them would take quadratic time.
 */

const waiting = new WeakMap<
  AbortSignal,
  { readonly tasks: Set<() => void>; readonly listener: () => void }
>();

/** Calls `task` once when the signal fires. It must not have fired yet. Returns a function that cancels this. */
export function onAbort(signal: AbortSignal, task: () => void): () => void {
  const { tasks, listener } = waiting.get(signal) ?? listen(signal);
  tasks.add(task);
  return () => {
    if (!tasks.delete(task) || tasks.size > 0) return;
    // A listener left on a long-lived signal would keep alive every signal that AbortSignal.any() derived from it.
    signal.removeEventListener('abort', listener);
    waiting.delete(signal);
  };
}

function listen(signal: AbortSignal) {
  const tasks = new Set<() => void>();
  const listener = (): void => {
    waiting.delete(signal);
    for (const task of tasks) task();
  };
  waiting.set(signal, { tasks, listener });
  signal.addEventListener('abort', listener, { once: true });
  return { tasks, listener };
}
