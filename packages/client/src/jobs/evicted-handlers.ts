/**
 * Lets evicted workflow handlers release what others are waiting for, such as a slot of a limiter that they hold across a wait.
 * Their waits normally never settle, because a rejection would run `catch` blocks although nothing has failed. But a workflow
 * does its I/O in steps. So if one makes no call while no step is running, it is deadlocked, and those waits are rejected.
 */
import { warn } from './warn.js';

export interface RunningHandler {
  /** `blocked`: it waits for something other than its calls. */
  readonly activity: 'step' | 'busy' | 'blocked';
}

const CHECK_INTERVAL_MS = 500;
/** This bounds the memory that is kept. */
const EVICTED_MAX = 1_000;

/** A limiter can be shared by all workers of the process, so these are too. */
const running = new Set<RunningHandler>();
/** For each evicted handler, oldest first, the function that rejects its waits. */
const evicted: (() => void)[] = [];
let hasDropped = false;
let timer: NodeJS.Timeout | undefined;

/** Returns the function to call when the handler has ended or is suspended. */
export function watchForDeadlock(handler: RunningHandler): () => void {
  running.add(handler);
  scheduleCheck([]);
  return () => running.delete(handler);
}

export function keepEvicted(unwind: () => void): void {
  evicted.push(unwind);
  if (evicted.length > EVICTED_MAX) hasDropped = evicted.shift() !== undefined;
  scheduleCheck([]);
}

function scheduleCheck(blocked: readonly RunningHandler[]): void {
  if (running.size > 0 && (evicted.length > 0 || hasDropped))
    timer ??= setTimeout(() => check(blocked), CHECK_INTERVAL_MS).unref();
}

function check(blockedBefore: readonly RunningHandler[]): void {
  const handlers = [...running];
  const isStepRunning = handlers.some(({ activity }) => activity === 'step');
  const blocked = isStepRunning ? [] : handlers.filter(({ activity }) => activity === 'blocked');
  const isDeadlocked = blockedBefore.some((handler) => blocked.includes(handler));
  if (isDeadlocked && evicted.length === 0) {
    hasDropped = false;
    warn(
      'a workflow is waiting for something other than its steps and waits',
      'if that is a limiter, an evicted handler may be holding it across a wait; release it when job.signal fires',
    );
  }
  if (isDeadlocked) for (const unwind of evicted.splice(0)) unwind();
  timer = undefined;
  scheduleCheck(isDeadlocked ? [] : blocked);
}
