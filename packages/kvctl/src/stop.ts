/**
 * Tells a command that runs until it is stopped when to end: at SIGINT, SIGTERM, SIGHUP, SIGQUIT, or when its
 * shell says so.
 */
import { constants } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ExitCode } from './errors.js';

const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT'] as const;
export type StopSignal = (typeof SIGNALS)[number];

/** Listens from its construction until end(). Until then the signals do not end the process. */
export class Stop {
  readonly signal: AbortSignal;
  private readonly controller = new AbortController();
  private stoppedBy: StopSignal | null = null;
  private readonly tasks = new Set<(name: StopSignal) => void>();
  private readonly onSignal = (name: NodeJS.Signals): void => this.stop(name as StopSignal);
  private readonly onParent = (): void => this.stop('SIGINT');

  constructor(private readonly parent?: AbortSignal) {
    this.signal = this.controller.signal;
    for (const name of SIGNALS) process.on(name, this.onSignal);
    if (parent?.aborted) this.onParent();
    parent?.addEventListener('abort', this.onParent);
  }

  /** The first signal. Null: there was none. */
  get by(): StopSignal | null {
    return this.stoppedBy;
  }

  /** 128 and the number of the signal, as in a shell. */
  get exitCode(): number {
    return exitCodeOfSignal(this.stoppedBy ?? 'SIGINT');
  }

  /** Calls `task` for every signal, and at once if one came already. Returns a function that ends this. */
  each(task: (name: StopSignal) => void): () => void {
    this.tasks.add(task);
    if (this.stoppedBy !== null) task(this.stoppedBy);
    return () => this.tasks.delete(task);
  }

  end(): void {
    for (const name of SIGNALS) process.off(name, this.onSignal);
    this.parent?.removeEventListener('abort', this.onParent);
  }

  private stop(name: StopSignal): void {
    this.stoppedBy ??= name;
    this.controller.abort();
    for (const task of this.tasks) task(name);
  }
}

/**
 * Runs `work` until it ends or is stopped. Once it is stopped, its errors do not count, and the signal
 * decides.
 */
export async function stoppable(
  parent: AbortSignal | undefined,
  work: (stop: Stop) => Promise<ExitCode>,
): Promise<ExitCode> {
  const stop = new Stop(parent);
  try {
    return await work(stop);
  } catch (error) {
    if (stop.by !== null) return stop.exitCode;
    throw error;
  } finally {
    stop.end();
  }
}

export function exitCodeOfSignal(name: NodeJS.Signals): number {
  return 128 + constants.signals[name];
}

/**
 * Waits for `work` until `signal` fires. The work itself goes on, so it must not change anything. @throws
 * Error when the signal fires first
 */
export function unlessAborted<T>(work: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (signal === undefined) return work;
  const aborted = anyAborted(signal).then(() => Promise.reject(new Error('interrupted')));
  return Promise.race([work, aborted]);
}

/** Resolves when any of the signals fires. */
export function anyAborted(...signals: readonly AbortSignal[]): Promise<void> {
  return new Promise((resolve) => {
    const all = AbortSignal.any([...signals]);
    if (all.aborted) resolve();
    else all.addEventListener('abort', () => resolve(), { once: true });
  });
}

/** Asks again and again until `isDone` says yes. False when the time was over first. */
export async function until(
  timeoutMs: number,
  isDone: () => boolean | Promise<boolean>,
  pollMs = 50,
): Promise<boolean> {
  const deadlineMs = performance.now() + timeoutMs;
  while (!(await isDone())) {
    if (performance.now() > deadlineMs) return false;
    await sleep(pollMs);
  }
  return true;
}
