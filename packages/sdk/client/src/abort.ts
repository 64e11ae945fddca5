/**
 * Shares one AbortSignal listener among all waiters. An application may pass the same signal to a thousand operations,
 * and Node.js warns of a leak at the eleventh listener.
 */
import { isError } from '@kvd/store-protocol';

const waiting = new WeakMap<AbortSignal, Set<() => void>>();

/**
 * Calls `task` once when the signal fires. It must not have fired yet. Returns a function that cancels this.
 */
export function onAbort(signal: AbortSignal, task: () => void): () => void {
  const tasks = waiting.get(signal) ?? listen(signal);
  tasks.add(task);
  return () => {
    if (!tasks.delete(task) || tasks.size > 0) return;
    // A listener left on a long-lived signal would keep alive every signal that AbortSignal.any() derived from it.
    signal.removeEventListener('abort', onAbortEvent);
    waiting.delete(signal);
  };
}

/** Whether the signal fired because of a timeout, as with AbortSignal.timeout(). */
export function isTimeout({ reason }: AbortSignal): boolean {
  return isError(reason) && reason.name === 'TimeoutError';
}

function listen(signal: AbortSignal): Set<() => void> {
  const tasks = new Set<() => void>();
  waiting.set(signal, tasks);
  signal.addEventListener('abort', onAbortEvent, { once: true });
  return tasks;
}

function onAbortEvent(event: Event): void {
  const signal = event.target as AbortSignal;
  const tasks = waiting.get(signal) ?? [];
  waiting.delete(signal);
  for (const task of tasks) task();
}
