/**
 * The real timers and the real monotonic clock. Code that runs in an application's process imports these instead of
 * using the globals, which the application's tests may replace with fake timers. The cluster runs in real time, so a
 * client that followed fake timers would stop sending, and lose its leases.
 *
 * The functions are captured when this module is loaded. If fake timers are already enabled then:
 * - Jest has replaced only the globals of its sandbox, and not `node:timers`.
 * - Vitest and Sinon have replaced both, but their functions lead to the originals.
 * - `node:test` offers no way to the originals, which requireRealTimers() reports.
 */
import perfHooks from 'node:perf_hooks';
import timers from 'node:timers';
import { KvdError } from '@kvd/protocol';

export const performance: { readonly timeOrigin: number; now(): number } = perfHooks.performance;
export let setTimeout: typeof globalThis.setTimeout;
export let clearTimeout: typeof globalThis.clearTimeout;
export let setInterval: typeof globalThis.setInterval;
export let clearInterval: typeof globalThis.clearInterval;
export let setImmediate: typeof globalThis.setImmediate;
export let clearImmediate: typeof globalThis.clearImmediate;
captureTimers();
export const queueMicrotask: (task: () => void) => void = originalOf(globalThis, 'queueMicrotask');
export const nextTick: (task: () => void) => void = originalOf(process, 'nextTick');

/** Resolves after a delay. */
export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

/** Resolves in the next turn of the event loop, after the sockets have been read. */
export function nextTurn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

/**
 * Called by each entry point before it needs a timer.
 * @throws KvdError KVD_BAD_REQUEST: the mock timers of node:test have been enabled since before this module was loaded
 */
export function requireRealTimers(): void {
  if (!hasCapturedMocks()) return;
  captureTimers();
  if (hasCapturedMocks())
    throw new KvdError(
      'KVD_BAD_REQUEST',
      'the mock timers of node:test were enabled before kvd was loaded: import kvd before you call mock.timers.enable()',
    );
}

/** The mocks of node:test are bound methods, such as `bound #createTimer`. */
function hasCapturedMocks(): boolean {
  return [setTimeout, setInterval, setImmediate].some(({ name }) => name.startsWith('bound #'));
}

/** Takes the functions that `node:timers` has now. */
export function captureTimers(): void {
  setTimeout = originalOf(timers, 'setTimeout');
  clearTimeout = originalOf(timers, 'clearTimeout');
  setInterval = originalOf(timers, 'setInterval');
  clearInterval = originalOf(timers, 'clearInterval');
  setImmediate = originalOf(timers, 'setImmediate');
  clearImmediate = originalOf(timers, 'clearImmediate');
}

/** A function of @sinonjs/fake-timers, which Jest and Vitest use, has a `clock` that holds the original as `_NAME`. */
function originalOf<Owner, Name extends keyof Owner & string>(owner: Owner, name: Name): Owner[Name] {
  const { clock } = owner[name] as { readonly clock?: Readonly<Record<string, Owner[Name]>> };
  return clock?.[`_${name}`] ?? owner[name];
}
