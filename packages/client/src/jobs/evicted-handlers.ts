/**
 * Lets evicted workflow handlers release what others are waiting for, such as a slot of a limiter that they hold across a wait.
 * Their waits normally never settle, because a rejection would run `catch` blocks although nothing has failed. But a workflow
 * does its I/O in steps. So if one makes no call for a while, it is probably deadlocked, and those waits are rejected.
 */
import { warn } from './warn.js';

export interface RunningHandler {
  /** `blocked`: it waits for something other than its calls. */
  readonly activity: 'step' | 'busy' | 'blocked';
}

const CHECK_INTERVAL_MS = 500;
/** For how many checks a handler must be blocked. While steps are running, it may be waiting for a limiter around them. */
const BLOCKED_CHECKS = { whileIdle: 2, whileStepsRun: 20 };
/** This bounds the memory that is kept. */
const EVICTED_MAX = 1_000;

/** For how many checks each handler has been blocked. A limiter can be shared by all workers of the process. */
const running = new Map<RunningHandler, number>();
/** For each evicted handler, oldest first, the function that rejects its waits. */
const evicted: (() => void)[] = [];
let hasDropped = false;
let timer: NodeJS.Timeout | undefined;

/** Returns the function to call when the handler has ended or is suspended. */
export function watchForDeadlock(handler: RunningHandler): () => void {
  running.set(handler, 0);
  scheduleCheck();
  return () => running.delete(handler);
}

export function keepEvicted(unwind: () => void): void {
  evicted.push(unwind);
  if (evicted.length > EVICTED_MAX) hasDropped = evicted.shift() !== undefined;
  scheduleCheck();
}

function scheduleCheck(): void {
  if (running.size > 0 && (evicted.length > 0 || hasDropped))
    timer ??= setTimeout(check, CHECK_INTERVAL_MS).unref();
}

function check(): void {
  const isStepRunning = [...running.keys()].some(({ activity }) => activity === 'step');
  const checksMax = isStepRunning ? BLOCKED_CHECKS.whileStepsRun : BLOCKED_CHECKS.whileIdle;
  for (const [handler, checks] of running)
    running.set(handler, handler.activity === 'blocked' ? checks + 1 : 0);
  const isDeadlocked = [...running.values()].some((checks) => checks >= checksMax);
  if (isDeadlocked && evicted.length === 0) {
    hasDropped = false;
    warn(
      'a workflow is waiting for something other than its steps and waits',
      'if that is a limiter, an evicted handler may be holding it across a wait; release it when job.signal fires',
    );
  }
  if (isDeadlocked) {
    for (const handler of running.keys()) running.set(handler, 0);
    for (const unwind of evicted.splice(0)) unwind();
  }
  timer = undefined;
  scheduleCheck();
}
