/**
 * Takes the client's timers and clocks off real time, so that no schedule depends on the speed of the CPU. A short timer fires when all clients
 * are waiting for the explorer, and a long one never does.
 */
import os from 'node:os';
import timers from 'node:timers';
import { captureTimers } from '../../../../../packages/common/socket/src/timers.js';

const SHORT_MS_MAX = 500;
const NEVER_MS = 2 ** 31 - 1;

const shortTimers = new Map<unknown, () => void>();
const { setTimeout, clearTimeout, setInterval } = timers;

function setVirtualTimeout(
  callback: (...args: unknown[]) => void,
  ms = 0,
  ...args: unknown[]
): NodeJS.Timeout {
  const timer = setTimeout(() => undefined, NEVER_MS).unref();
  if (ms <= SHORT_MS_MAX) shortTimers.set(timer, () => callback(...args));
  return timer;
}

function clearVirtualTimeout(timer: NodeJS.Timeout | undefined): void {
  shortTimers.delete(timer);
  clearTimeout(timer);
}

Object.assign(timers, {
  setTimeout: setVirtualTimeout,
  clearTimeout: clearVirtualTimeout,
  setInterval: (callback: () => void) => setInterval(callback, NEVER_MS).unref(),
});
captureTimers();
Object.assign(timers, { setTimeout, clearTimeout, setInterval });

// Clocks almost stand still, so that no hold-down, cached handler or lease expires. Only a timeout of 0 passes.
let nowMs = performance.now();
const uptime = os.uptime();
performance.now = () => (nowMs += 1e-6);
os.uptime = () => uptime;
AbortSignal.timeout = () => new AbortController().signal;

/** Fires the oldest short timer. Returns false if there is none. */
export function fireShortTimer(): boolean {
  for (const [timer, fire] of shortTimers) {
    clearVirtualTimeout(timer as NodeJS.Timeout);
    fire();
    return true;
  }
  return false;
}
