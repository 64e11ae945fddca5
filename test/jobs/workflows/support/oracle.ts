/**
 * Checks the promise of workflows from the outside: it knows what steps did, what was sent, and what handlers observed.
 * Each run of a step returns or throws a unique *token*, `<PATH:NUMBER>`. The data of a signal is `NAME!NUMBER`.
 */
import type { JobView, Queue } from '@kvd/client';
import { describe } from './errors.js';
import { SIGNAL_NAMES } from './program.js';

export type Rule =
  | 'same-observations'
  | 'own-outcome'
  | 'faithful-error'
  | 'runs-once'
  | 'signals-in-order'
  | 'no-signal-lost'
  | 'stays-canceled'
  | 'scope-is-protected'
  | 'scope-ends'
  | 'ends'
  | 'first-decides'
  | 'branches-end'
  | 'pool'
  | 'waits-are-canceled'
  | 'step-signal-fires'
  | 'step-is-not-interrupted'
  | 'steps-end-first'
  | 'children-end-first'
  | 'failed-compensation'
  | 'overlap-fails';

export interface Violation {
  readonly rule: Rule;
  readonly message: string;
}

/** Belongs to one call of a handler. */
export interface RunObserver {
  onOutcome(path: string, how: 'value' | 'error', outcome: unknown): void;
  onEnd(): void;
  /** A function of `job.nonCancelable()` begins. Returns what to call when it has ended. */
  onScope(path: string): () => void;
  /** True once the handler has received KVD_JOB_CANCELED. */
  isCanceled(): boolean;
}

interface ObservedJob {
  readonly id: string;
  /** What the run that got furthest has observed. */
  readonly observations: string[];
  /** How much of that each run had observed when it ended. */
  readonly ends: number[];
  /** Whether a run has reached the end of each scope that the job has to wait for, by path. */
  readonly scopes: Map<string, boolean>;
}

const TOKEN = /<([^<>:]*):\w+>/g;
const SIGNAL = /(\w+)!\d+/g;
/** The errors with which the steps of a handler reject when its worker has given it up. */
const GIVEN_UP = /KVD_(CLOSED|LOCK_LOST|LEASE_NOT_FOUND)/;

export function isCancellation(outcome: unknown): boolean {
  return (outcome as { code?: unknown } | null | undefined)?.code === 'KVD_JOB_CANCELED';
}

export class Oracle {
  violation: Violation | undefined;
  /** Everything that has happened, for the report of a violation. */
  readonly trace: string[] = [];
  hasLostWorker = false;
  /** True once a structured handler has let a wait overlap another call. */
  hasOverlap = false;
  /** The number of observations that no run had made before. */
  progress = 0;
  /** By path. */
  private readonly jobs = new Map<string, ObservedJob>();
  /** The tokens of each attempt of each step. */
  private readonly stepRuns = new Map<string, string[]>();
  private readonly thrown = new Map<string, string>();
  private readonly sent: string[] = [];
  private lastNumber = 0;

  constructor(private readonly queue: Queue) {}

  report(rule: Rule, message: string): void {
    this.violation ??= { rule, message };
  }

  /** True if the child at this path has run a step or received an outcome, and its handler has not ended. */
  isUnfinished(path: string): boolean {
    const job = this.jobs.get(path);
    if (job === undefined || job.ends.length > 0) return false;
    return (
      job.observations.length > 0 || [...this.stepRuns.keys()].some((step) => step.startsWith(`${path}/`))
    );
  }

  onRun(id: string, jobPath: string): RunObserver {
    const job: ObservedJob = this.jobs.get(jobPath) ?? { id, observations: [], ends: [], scopes: new Map() };
    this.jobs.set(jobPath, job);
    if (job.id !== id) this.report('runs-once', `the child at ${jobPath} was added twice`);
    const run = `run ${++this.lastNumber}`;
    this.trace.push(`${run} starts at '${jobPath}'`);
    let count = 0;
    let isGivenUp = false;
    let isCanceled = false;
    let hasEnded = false;
    return {
      onOutcome: (path, how, outcome) => {
        const observation = `${path} ${how} ${describe(outcome)}`;
        isGivenUp ||= GIVEN_UP.test(observation);
        if (isGivenUp) return;
        isCanceled ||= isCancellation(outcome);
        this.trace.push(`${run} observes ${observation}`);
        const earlier = job.observations[count++];
        if (earlier === undefined) this.onNewObservation(job, path, observation);
        else if (earlier !== observation)
          this.report('same-observations', `${run} observes ${observation}, and an earlier one ${earlier}`);
      },
      onEnd: () => {
        if (isGivenUp) return;
        this.trace.push(`${run} ends`);
        job.ends.push(count);
        hasEnded = true;
      },
      onScope: (path) => {
        // After a cancellation, the other branches may get to their compensations only after the end of the handler.
        const isAwaited = !hasEnded || isCanceled;
        if (isAwaited && !isGivenUp) job.scopes.set(path, job.scopes.get(path) ?? false);
        return () => isGivenUp || job.scopes.set(path, true);
      },
      isCanceled: () => isCanceled,
    };
  }

  private onNewObservation(job: ObservedJob, path: string, observation: string): void {
    job.observations.push(observation);
    this.progress += 1;
    for (const [token, origin] of observation.matchAll(TOKEN)) {
      if (!`${origin}/`.startsWith(`${path}/`)) this.report('own-outcome', `${path} receives ${token}`);
      const error = this.thrown.get(token);
      if (error !== undefined && !observation.includes(error))
        this.report('faithful-error', `a step has thrown ${error}, and the handler observes ${observation}`);
    }
  }

  /** Returns the token of this run of a step. A worker that is lost cannot know what another has recorded. */
  async onStep(id: string, path: string, attempt: number, isWorkerLost: boolean): Promise<string> {
    const token = `<${path}:${++this.lastNumber}>`;
    const earlier = this.stepRuns.get(`${path} ${attempt}`) ?? [];
    this.stepRuns.set(`${path} ${attempt}`, [...earlier, token]);
    this.trace.push(`step ${token} starts attempt ${attempt}`);
    if (earlier.length === 0 || isWorkerLost) return token;
    if (!this.hasLostWorker) this.report('runs-once', `step ${path} runs again, although no worker was lost`);
    const history = JSON.stringify(await this.queue.history(id).catch(() => []));
    if (earlier.some((each) => history.includes(each)))
      this.report('runs-once', `step ${path} runs again, although its outcome is recorded`);
    return token;
  }

  onThrow(token: string, error: unknown): unknown {
    this.thrown.set(token, describe(error));
    return error;
  }

  async sendSignal(id: string, name: string): Promise<void> {
    const data = `${name}!${++this.lastNumber}`;
    this.trace.push(`signal ${data} is sent`);
    this.sent.push(data);
    if (!(await this.queue.signal(id, name, data))) this.sent.splice(this.sent.indexOf(data), 1);
  }

  /** Must be called when the first job has ended, and all signals have been sent. */
  onJobEnded({ state, error, unreadSignals = 0 }: JobView): void {
    const { observations = [], ends = [], scopes = [] } = this.jobs.get('') ?? {};
    if (this.hasOverlap && error?.includes('must not overlap')) return;
    if (ends.length === 0)
      this.report('ends', `the job is ${state}, but its handler has not ended: ${error}`);
    for (const [path, hasEnded] of scopes)
      if (!hasEnded) this.report('scope-ends', `the job is ${state} in the middle of ${path}: ${error}`);
    if (new Set(ends).size > 1)
      this.report('same-observations', `runs end after ${ends.join(', ')} outcomes`);
    const received = observations.flatMap((observation) => observation.match(SIGNAL) ?? []);
    const summary = `sent: ${this.sent.join()}; received: ${received.join()}; reported as unread: ${unreadSignals}`;
    // A failed job keeps its signals for a retry, and does not count them.
    if (state === 'done' && received.length + unreadSignals !== this.sent.length)
      this.report('no-signal-lost', summary);
    if (new Set(received).size < received.length) this.report('signals-in-order', summary);
    for (const name of SIGNAL_NAMES) {
      const isNamed = (data: string): boolean => data.startsWith(name);
      const sent = this.sent.filter(isNamed);
      if (received.filter(isNamed).some((data, index) => data !== sent[index]))
        this.report('signals-in-order', summary);
    }
  }
}
