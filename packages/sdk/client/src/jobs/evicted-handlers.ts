/**
 * Ends the deadlocks that evicted handlers can cause, for example by holding a slot of a limiter across a wait.
 *
 * Their waits normally never settle, because a rejection would run `catch` blocks although nothing has failed. But a workflow
 * does its I/O in steps. So if one makes no call for a while, it is probably deadlocked, and those waits are rejected. If an
 * evicted handler is out of reach, the attempt of a handler that stays blocked fails instead.
 */
import { setTimeout } from '@kvd/socket';

export interface WatchedHandler {
  /** `blocked`: it waits for something other than its calls. `unknown`: it may be blocked, or doing work outside of steps. */
  readonly activity: 'step' | 'busy' | 'blocked' | 'unknown';
  /** A handler of `work()` may also do I/O outside of steps. */
  readonly options: { readonly isWorkflow: boolean };
  onDeadlock(blockedMs: number): void;
}

const CHECK_INTERVAL_MS = 500;
/** How long a handler must be blocked. While steps are running, it may be waiting for a limiter around them. */
const UNWIND_AFTER_MS = { whileIdle: 1_000, whileStepsRun: 10_000, inWork: 80_000 };
/** Longer than a handler stays in the cache, where it holds its slot by right. */
const FAIL_AFTER_MS_MIN = 90_000;
/** A handler that is only slow is not blocked for this many times as long as the evicted ones ran. */
const FAIL_AFTER_RUN_TIMES = 10;
const FAIL_FACTOR_WHILE_STEPS_RUN = 40;
/** This bounds the memory that is kept. */
const EVICTED_MAX = 1_000;

/** For how long each handler has been blocked. A limiter can be shared by all workers of the process. */
const watched = new Map<WatchedHandler, number>();
/** The evicted handlers whose waits can still be rejected, oldest first. */
const evicted: { readonly unwind: () => void; readonly runMs: number }[] = [];
/** Set once an evicted handler has been dropped with whatever it holds. */
let failAfterMs: number | undefined;
let msWithoutStep = 0;
let timer: NodeJS.Timeout | undefined;

/** Returns the function to call when the handler has ended or is suspended. */
export function watchForDeadlock(handler: WatchedHandler): () => void {
  watched.set(handler, 0);
  scheduleCheck();
  return () => watched.delete(handler);
}

/** `unwind` rejects the handler's waits. `runMs` is the longest time that it has run without a suspension. */
export function keepEvicted(unwind: () => void, runMs: number): void {
  evicted.push({ unwind, runMs });
  if (evicted.length > EVICTED_MAX) dropEvicted(evicted.shift()?.runMs ?? 0);
  scheduleCheck();
}

export function unwindEvicted(): void {
  for (const { unwind } of evicted.splice(0)) unwind();
}

export function dropEvicted(runMs: number): void {
  failAfterMs = Math.max(failAfterMs ?? FAIL_AFTER_MS_MIN, FAIL_AFTER_RUN_TIMES * runMs);
  scheduleCheck();
}

function scheduleCheck(): void {
  if (watched.size > 0 && (evicted.length > 0 || failAfterMs !== undefined))
    timer ??= setTimeout(check, CHECK_INTERVAL_MS).unref();
}

function check(): void {
  const isStepRunning = [...watched.keys()].some(({ activity }) => activity === 'step');
  msWithoutStep = isStepRunning ? 0 : msWithoutStep + CHECK_INTERVAL_MS;
  for (const [handler, blockedMs] of watched)
    watched.set(handler, ['step', 'busy'].includes(handler.activity) ? 0 : blockedMs + CHECK_INTERVAL_MS);
  const unwindAfterMs = isStepRunning ? UNWIND_AFTER_MS.whileStepsRun : UNWIND_AFTER_MS.whileIdle;
  const isDeadlocked = [...watched].some(
    ([{ options }, blockedMs]) => blockedMs >= (options.isWorkflow ? unwindAfterMs : UNWIND_AFTER_MS.inWork),
  );
  if (isDeadlocked) unwindEvicted();
  if (failAfterMs !== undefined)
    failBlocked(msWithoutStep >= failAfterMs ? failAfterMs : FAIL_FACTOR_WHILE_STEPS_RUN * failAfterMs);
  timer = undefined;
  scheduleCheck();
}

function failBlocked(limitMs: number): void {
  for (const [handler, blockedMs] of watched) if (blockedMs >= limitMs) handler.onDeadlock(blockedMs);
}
