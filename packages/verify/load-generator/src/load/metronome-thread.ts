/**
 * The worker thread of the load generator's high-resolution timer (metronome.ts). It sleeps until the next tick and
 * posts a message, unless the main thread has not yet handled the previous tick. The threads share two flags in
 * `state`: the main thread sets `STOPPED` to end this thread, and clears `TICK_IN_FLIGHT` when it receives a tick.
 */
import { parentPort, workerData } from 'node:worker_threads';
import { hrtimeMs, type MetronomeOptions, STOPPED, TICK_IN_FLIGHT } from './metronome.js';

const { state, firstMs, periodMs } = workerData as MetronomeOptions;

for (let dueMs = firstMs; sleepUntil(dueMs); dueMs = nextDueMs(dueMs)) {
  if (Atomics.compareExchange(state, TICK_IN_FLIGHT, 0, 1) === 0) parentPort?.postMessage(null);
}

/** Returns false when it was stopped. */
function sleepUntil(dueMs: number): boolean {
  const remainingMs = dueMs - hrtimeMs();
  return remainingMs <= 0
    ? Atomics.load(state, STOPPED) === 0
    : Atomics.wait(state, STOPPED, 0, remainingMs) === 'timed-out';
}

/** Skips ticks that are already in the past. */
function nextDueMs(dueMs: number): number {
  return dueMs + periodMs * Math.max(1, Math.ceil((hrtimeMs() - dueMs) / periodMs));
}
