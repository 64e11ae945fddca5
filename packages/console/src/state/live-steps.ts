/**
 * The steps of all replicas, on one clock, and none before its cause. Replicas tell their steps now and then, so
 * they are held back for a moment.
 */
import { StepOrder } from '@kvd/replica/order';
import { signal } from '@preact/signals';
import type { Step } from '../protocol/step.js';

const LOOK_MS = 50;

const order = new StepOrder<Step>();
const listeners = new Set<(steps: readonly Step[]) => void>();
let timer = 0;

/** Calls the listener with the steps as they can be shown. Returns what ends that. */
export function onSteps(listener: (steps: readonly Step[]) => void): () => void {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

/** The steps of elections from before the page listened, as they were last told. They may come twice. */
export const pastElections = signal<readonly Step[]>([]);

/** Adds steps that a replica has reported. */
export function hearSteps(steps: readonly Step[]): void {
  order.add(steps, performance.now());
  timer ||= setTimeout(tell, LOOK_MS);
}

function tell(): void {
  const steps = order.take(performance.now());
  timer = order.isEmpty ? 0 : setTimeout(tell, LOOK_MS);
  if (steps.length > 0) for (const listener of listeners) listener(steps);
}
