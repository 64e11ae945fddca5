/**
 * The worker thread of metronome.ts. It sleeps until the next tick and posts it, unless the main thread has not yet
 * handled the previous one.
 */
import { parentPort, workerData } from 'node:worker_threads';
import { hrtimeMs, type MetronomePlan, STOPPED, TICK_IN_FLIGHT } from './metronome.js';

const { state, firstMs, periodMs } = workerData as MetronomePlan;

for (let dueMs = firstMs; sleptUntil(dueMs); dueMs = nextDueMs(dueMs)) {
  if (Atomics.compareExchange(state, TICK_IN_FLIGHT, 0, 1) === 0) parentPort?.postMessage(null);
}

/** Returns false when it was stopped. */
function sleptUntil(dueMs: number): boolean {
  const restMs = dueMs - hrtimeMs();
  return restMs <= 0
    ? Atomics.load(state, STOPPED) === 0
    : Atomics.wait(state, STOPPED, 0, restMs) === 'timed-out';
}

/** Skips ticks that are already in the past. */
function nextDueMs(dueMs: number): number {
  return dueMs + periodMs * Math.max(1, Math.ceil((hrtimeMs() - dueMs) / periodMs));
}
