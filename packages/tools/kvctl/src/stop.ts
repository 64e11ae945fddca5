/**
 * Signal handling and cancellation for long-running commands, which stop on SIGINT, SIGTERM, SIGHUP or SIGQUIT, or when
 * `kvctl shell` aborts them.
 */
import { constants } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ExitCode } from './errors.js';

const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT'] as const;
export type StopSignal = (typeof SIGNALS)[number];

/** Handles the signals from construction until dispose(). During that time they do not terminate the process. */
export class StopHandler {
  readonly signal: AbortSignal;
  private readonly controller = new AbortController();
  private stoppedBy: StopSignal | null = null;
  private readonly listeners = new Set<(name: StopSignal) => void>();
  private readonly onSignal = (name: NodeJS.Signals): void => this.stop(name as StopSignal);
  private readonly onParent = (): void => this.stop('SIGINT');

  /** `parent` is how `kvctl shell` aborts a command. Its abort counts as SIGINT. */
  constructor(private readonly parent?: AbortSignal) {
    this.signal = this.controller.signal;
    for (const name of SIGNALS) process.on(name, this.onSignal);
    if (parent?.aborted) this.onParent();
    parent?.addEventListener('abort', this.onParent);
  }

  /** The first signal received, or null. */
  get receivedSignal(): StopSignal | null {
    return this.stoppedBy;
  }

  /** 128 plus the signal number, as in a shell. */
  get exitCode(): number {
    return exitCodeOfSignal(this.stoppedBy ?? 'SIGINT');
  }

  /**
   * Calls `task` for every signal, and immediately if one has already arrived. Returns a function that unsubscribes.
   */
  subscribe(task: (name: StopSignal) => void): () => void {
    this.listeners.add(task);
    if (this.stoppedBy !== null) task(this.stoppedBy);
    return () => this.listeners.delete(task);
  }

  dispose(): void {
    for (const name of SIGNALS) process.off(name, this.onSignal);
    this.parent?.removeEventListener('abort', this.onParent);
  }

  private stop(name: StopSignal): void {
    this.stoppedBy ??= name;
    this.controller.abort();
    for (const task of this.listeners) task(name);
  }
}

/**
 * Runs `work` until it finishes or is stopped. Once it is stopped, its errors are ignored and the signal determines the
 * exit code.
 */
export async function stoppable(
  parent: AbortSignal | undefined,
  work: (stop: StopHandler) => Promise<ExitCode>,
): Promise<ExitCode> {
  const stop = new StopHandler(parent);
  try {
    return await work(stop);
  } catch (error) {
    if (stop.receivedSignal !== null) return stop.exitCode;
    throw error;
  } finally {
    stop.dispose();
  }
}

export function exitCodeOfSignal(name: NodeJS.Signals): number {
  return 128 + constants.signals[name];
}

/**
 * Waits for `work` until `signal` aborts. The work itself is not canceled, so it must be read-only.
 * @throws Error if the signal aborts first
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

/** Polls until `isDone` returns true. Returns false on timeout. */
export async function pollUntil(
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
