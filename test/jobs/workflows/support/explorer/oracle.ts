/**
 * Judges a trial by what the handlers did, what the operator was told, and the states of the jobs. It states the promises of
 * docs/guide/GUARANTEES.md:
 *
 * 1. After a cancellation was accepted, no unprotected effect of that scope begins, unless a later `retry(id)` revives it.
 * 2. An effect happens under one idempotency key, and a transaction commits once, unless a `from` has asked to repeat it.
 * 3. A canceled scope ends as soon as none of its code is running.
 * 4. A job that has failed can be completed by the retry that the manual or the error recommends.
 */
import type { Jobs, ObservedJob } from './jobs.js';
import { isWithin } from './programs.js';

export interface Violation {
  readonly promise: 1 | 2 | 3 | 4;
  readonly message: string;
}

/** One call of a handler. */
export interface Run {
  readonly job: ObservedJob;
  /** True once its worker has given it up. */
  readonly isAbandoned: () => boolean;
  /** The calls and forks that have not settled, and the compensations among them. */
  readonly pending: Set<string>;
  readonly compensations: Set<string>;
  /** The effects that it has begun. */
  readonly begun: Set<string>;
  /** The branches that each fork has canceled, and the calls that were pending in those. */
  readonly losers: Map<string, readonly string[]>;
  readonly lostCalls: Set<string>;
}

/** What the oracle remembers of a job. */
interface Facts {
  run?: Run;
  /** The operator has asked it to cancel. A plain job may ignore that until it has failed. */
  isRequested: boolean;
  /** The cancellation of its parent or its branch has reached it. */
  isCanceledByParent: boolean;
  isCanceled: boolean;
  /** How often it had been dispatched when it was canceled. */
  dispatchesBefore: number;
  /** The operator has retried this child by itself, so it is in no scope until its parent calls it again. */
  isDetached: boolean;
  hasCompensated: boolean;
  /** The steps that an interrupted run has begun, or was about to. The manual says that they run again despite a cancellation. */
  readonly interrupted: Set<string>;
}

export class Oracle {
  violation: Violation | undefined;
  /** True once the operator has chosen a `from` of their own, which may leave a compensated step undone. */
  hasArbitraryFrom = false;
  private readonly facts = new Map<ObservedJob, Facts>();
  /** By path, and then by input. */
  private readonly keys = new Map<string, Map<string, string>>();
  private readonly committed = new Set<string>();
  private readonly superseded = new Set<ObservedJob>();
  private readonly undoneKeys = new Set<string>();

  constructor(
    private readonly jobs: Jobs,
    private readonly trace: string[],
  ) {
    jobs.onCalled = (child) => {
      Object.assign(this.of(child), { isDetached: false, isCanceledByParent: false });
      this.update(child);
    };
  }

  report(promise: Violation['promise'], message: string): void {
    this.violation ??= { promise, message };
  }

  private of(job: ObservedJob): Facts {
    const facts = this.facts.get(job) ?? {
      isRequested: false,
      isCanceledByParent: false,
      isCanceled: false,
      dispatchesBefore: 0,
      isDetached: false,
      hasCompensated: false,
      interrupted: new Set<string>(),
    };
    this.facts.set(job, facts);
    return facts;
  }

  // What the handlers do

  onRunBegun(job: ObservedJob, isAbandoned: () => boolean): Run {
    const sets = {
      pending: new Set<string>(),
      compensations: new Set<string>(),
      begun: new Set<string>(),
      lostCalls: new Set<string>(),
    };
    const run: Run = { job, isAbandoned, ...sets, losers: new Map() };
    this.of(job).run = run;
    return run;
  }

  async observeCall<T>(run: Run, path: string, call: Promise<T>): Promise<T> {
    run.pending.add(path);
    try {
      return await call;
    } finally {
      if (this.isLive(run)) run.pending.delete(path);
    }
  }

  observeCompensation(run: Run, path: string, compensation: Promise<unknown>): Promise<unknown> {
    run.compensations.add(path);
    return compensation.finally(() => this.isLive(run) && run.compensations.delete(path));
  }

  private isLive(run: Run): boolean {
    return !run.isAbandoned() && run.job.state === 'running' && this.of(run.job).run === run;
  }

  /** A branch of the fork has ended in a way that cancels the others. */
  onDecided(run: Run, fork: string, others: readonly string[]): void {
    if (!this.isLive(run) || run.losers.has(fork)) return;
    run.losers.set(fork, others);
    for (const path of run.pending)
      if (others.some((branch) => isWithin(path, branch))) run.lostCalls.add(path);
  }

  /** A step or a plain child starts, or a worker sends the transaction that adds a child. */
  onEffectBegun(run: Run, path: string): void {
    const facts = this.of(run.job);
    this.trace.push(`  ${path} begins`);
    run.begun.add(path);
    const wasInterrupted = facts.interrupted.delete(path);
    if (path.endsWith('.undo')) facts.hasCompensated = true;
    else if ((facts.isCanceled || isInLoser(run, path)) && !wasInterrupted)
      this.report(1, `${path} begins after its cancellation`);
  }

  onChildSent(job: ObservedJob, path: string): void {
    this.onEffectBegun(this.of(job).run as Run, path);
  }

  /** The manual says that a transaction is committed if its branch had called it before losing. */
  onTransactionSent(job: ObservedJob, path: string): void {
    const { run, isCanceled } = this.of(job);
    if (isCanceled || (isInLoser(run as Run, path) && !run?.lostCalls.has(path)))
      this.report(1, `transaction ${path} begins after its cancellation`);
  }

  /** A `from` has asked to repeat all that a superseded job does, so its effects do not count as those of its successor. */
  inputOf(job: ObservedJob): string {
    return this.superseded.has(job) ? `superseded ${job.number}` : job.input;
  }

  /** A compensation for another key is another effect. */
  onEffect({ job }: Run, path: string, key: string, undoes = ''): void {
    const input = this.inputOf(job) + undoes;
    const keys = this.keys.get(path) ?? new Map<string, string>();
    if ((keys.get(input) ?? key) !== key) this.report(2, `${path} happens under a second idempotency key`);
    this.keys.set(path, keys.set(input, key));
  }

  /** `effect` is the path of the transaction, followed by the input of its job. */
  onCommitted(effect: string): void {
    if (this.committed.has(effect)) this.report(2, `transaction ${effect} commits twice`);
    this.committed.add(effect);
  }

  onUndone(key: string): void {
    this.undoneKeys.add(key);
  }

  onSagaCompleted(run: Run, path: string, key: string): void {
    if (this.isLive(run) && this.undoneKeys.has(key) && !this.hasArbitraryFrom)
      this.report(4, `${path} completes, although its first step has been undone`);
  }

  // What happens to the jobs

  /** The job's attempt has ended without its handler. */
  onInterrupted(job: ObservedJob): void {
    const { run, interrupted, isCanceled, dispatchesBefore } = this.of(job);
    if (job.queue === 'plain') return;
    const wasCanceledEarlier = isCanceled && dispatchesBefore < job.dispatches;
    for (const path of run?.pending ?? [])
      if (!wasCanceledEarlier || run?.begun.has(path)) interrupted.add(path);
  }

  onCancelAccepted(job: ObservedJob): void {
    this.of(job).isRequested = true;
    this.update(job);
  }

  /** `repeated` are the calls whose outcomes a `from` has forgotten. Only `retry(id)` revives. */
  onRetried(job: ObservedJob, method: 'retry' | 'retryAll', repeated: readonly string[] = []): void {
    const isRepeated = (path: string): boolean => repeated.some((call) => isWithin(path, call));
    for (const path of this.keys.keys()) if (isRepeated(path)) this.keys.delete(path);
    for (const each of this.jobs.all) if (isRepeated(each.path)) this.superseded.add(each);
    for (const effect of this.committed) if (isRepeated(effect)) this.committed.delete(effect);
    this.of(job).isDetached = true;
    if (method === 'retryAll') return;
    this.of(job).isCanceledByParent = false;
    for (const each of this.jobs.all.filter(({ path }) => isWithin(path, job.path))) {
      const facts = this.of(each);
      facts.isRequested = false;
      facts.isCanceled = facts.isCanceledByParent;
    }
  }

  wasRetriedAlone(job: ObservedJob): boolean {
    return this.of(job).isDetached;
  }

  /** The manual asks for `from` only after a compensation. */
  onRetryRefused(job: ObservedJob, error: unknown): void {
    if (!this.of(job).hasCompensated)
      this.report(
        4,
        `the retry of ${job.path} is refused, although it has not compensated: ${String(error)}`,
      );
  }

  private update(job: ObservedJob): void {
    const facts = this.of(job);
    const isHeeded = job.queue !== 'plain' || job.state === 'failed' || facts.isCanceled;
    if (!facts.isCanceled) facts.dispatchesBefore = job.dispatches;
    facts.isCanceled = facts.isCanceledByParent || (facts.isRequested && isHeeded);
  }

  /**
   * Called between two events. A parent's worker passes a cancellation on, so that reaches a child once the worker has nothing left to
   * do. `isBusy` says whether it has.
   */
  propagate(isBusy: (job: ObservedJob) => boolean): void {
    for (const job of this.jobs.all) {
      const { parent, path, state } = job;
      const facts = this.of(job);
      if (state === 'suspended') facts.interrupted.clear();
      if (parent !== undefined && !facts.isDetached) {
        const { isCanceled, run } = this.of(parent);
        const hasLost = run?.lostCalls.has(path) === true && (job.isAwaited || state === 'failed');
        if (isCanceled && state === 'failed') facts.isCanceledByParent = true;
        if (((isCanceled && job.isAwaited) || hasLost) && !isBusy(parent)) facts.isCanceledByParent = true;
      }
      this.update(job);
    }
  }

  /** Called when no worker has anything to do. `running` are the paths of all activities. */
  checkCanceledScopes(running: readonly string[]): void {
    const active = [...running];
    const scopes: string[] = [];
    for (const job of this.jobs.all) {
      const { run, isCanceled, isCanceledByParent } = this.of(job);
      if (job.state === 'failed' || job.state === 'done' || job.state === 'deleted') continue;
      active.push(...(run?.compensations ?? []));
      // The manual says that only a parent ends the delay of a job, and not one that the job has begun after its cancellation.
      const mayWait = !isCanceledByParent || job.dispatchesAtFinalRequest < job.dispatches;
      if (job.state === 'delayed' && mayWait) active.push(job.path);
      else if (isCanceled) scopes.push(job.path);
      else if (run !== undefined)
        for (const fork of run.losers.keys())
          if (run.pending.has(fork) && !isInLoser(run, fork)) scopes.push(fork);
    }
    for (const scope of scopes)
      if (!active.some((path) => isWithin(path, scope)))
        this.report(3, `${scope} is canceled and none of its code is running, but it has not ended`);
  }
}

function isInLoser({ losers }: Run, path: string): boolean {
  return [...losers.values()].flat().some((branch) => isWithin(path, branch));
}
