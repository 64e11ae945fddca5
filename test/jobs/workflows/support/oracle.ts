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
  | 'ends';

export interface Violation {
  readonly rule: Rule;
  readonly message: string;
}

/** Belongs to one call of a handler. */
export interface RunObserver {
  onOutcome(path: string, how: 'value' | 'error', outcome: unknown): void;
  onEnd(): void;
}

interface ObservedJob {
  readonly id: string;
  /** What the run that got furthest has observed. */
  readonly observations: string[];
  /** How much of that each run had observed when it ended. */
  readonly ends: number[];
}

const TOKEN = /<([^<>:]*):\w+>/g;
const SIGNAL = /(\w+)!\d+/g;
/** The errors with which the steps of a handler reject when its worker has given it up. */
const GIVEN_UP = /KVD_(CLOSED|LOCK_LOST|LEASE_NOT_FOUND)/;

export class Oracle {
  violation: Violation | undefined;
  /** Everything that has happened, for the report of a violation. */
  readonly trace: string[] = [];
  hasLostWorker = false;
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

  onRun(id: string, jobPath: string): RunObserver {
    const job = this.jobs.get(jobPath) ?? { id, observations: [], ends: [] };
    this.jobs.set(jobPath, job);
    if (job.id !== id) this.report('runs-once', `the child at ${jobPath} was added twice`);
    const run = `run ${++this.lastNumber}`;
    this.trace.push(`${run} starts at '${jobPath}'`);
    let count = 0;
    let isGivenUp = false;
    return {
      onOutcome: (path, how, outcome) => {
        const observation = `${path} ${how} ${describe(outcome)}`;
        isGivenUp ||= GIVEN_UP.test(observation);
        if (isGivenUp) return;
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
      },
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
    const { observations = [], ends = [] } = this.jobs.get('') ?? {};
    if (ends.length === 0)
      this.report('ends', `the job is ${state}, but its handler has not ended: ${error}`);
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
