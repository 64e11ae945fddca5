/**
 * Merges the protocol steps (events such as proposals and disk writes) of all replicas into one causally ordered stream
 * on a common clock. Replicas report their steps in periodic batches, so steps are buffered briefly.
 */
import { StepOrder } from '@kvd/store-service/order';
import { signal } from '@preact/signals';
import type { Step } from '../protocol/step.js';

const FLUSH_MS = 50;

const order = new StepOrder<Step>();
const listeners = new Set<(steps: readonly Step[]) => void>();
let timer = 0;

/** Calls the listener with steps as they become ready to display. Returns a function that unsubscribes it. */
export function onSteps(listener: (steps: readonly Step[]) => void): () => void {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

/** The steps of elections that took place before the page connected. A step here may also reach `onSteps` listeners. */
export const pastElections = signal<readonly Step[]>([]);

/** Adds steps that a replica has reported. */
export function receiveSteps(steps: readonly Step[]): void {
  order.add(steps, performance.now());
  timer ||= setTimeout(flush, FLUSH_MS);
}

function flush(): void {
  const steps = order.take(performance.now());
  timer = order.isEmpty ? 0 : setTimeout(flush, FLUSH_MS);
  if (steps.length > 0) for (const listener of listeners) listener(steps);
}
