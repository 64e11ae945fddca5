/**
 * Judges a trial by what the handlers did, what the operator was told, and the states of the jobs. It states the four rules for repair
 * of docs/guide/WORKFLOWS.md:
 *
 * 1. A cancellation is final. No unprotected effect of its scope begins, unless a retry has revoked it. The scope ends as
 *    soon as none of its steps is running or has attempts left, and plain retries complete its compensations.
 * 2. Time does not stop for a failed job. It accepts a request to cancel, and compensates. No effect begins in a race that a signal or a
 *    deadline had decided when the job was dispatched. No signal has to be sent twice.
 * 3. A tree is repaired from its root. `retryAll()` runs no child whose parent has received its failure, except to compensate. A retry is
 *    refused if and only if it cannot help, and the retries that the refusals recommend complete the job. A deployment alone fails no job.
 * 4. An effect happens under one idempotency key, and a transaction commits once, unless a `from` names its success. A job that has undone nothing
 *    needs no `from`, and no job completes with a step that it has undone.
 */
import type { JobHistoryEvent, RetryOptions } from '@kvd/client';
import { baseNameOf } from '@kvd/store-protocol';
import type { Jobs, ObservedJob } from './jobs.js';
import { isWithin } from './programs.js';

export interface Violation {
  /** 5 is the promise about effects (effects/effect-trial.ts). */
  readonly rule: 1 | 2 | 3 | 4 | 5;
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
  /** The sleeps and the waits for signals that have not settled. */
  readonly waits: Set<string>;
  /** The sagas that it has completed, although their first steps have been undone. */
  readonly brokenSagas: Set<string>;
  /** The branches of each race. */
  readonly races: Map<string, readonly string[]>;
  /** The effects that it has begun. */
  readonly begun: Set<string>;
  /** The branches that each fork has canceled, and the calls that were pending in those. */
  readonly losers: Map<string, readonly string[]>;
  readonly lostCalls: Set<string>;
  /** True from a patch that is false after the loss of a worker, until a step has ended. That worker may have had the old code (rule H18). */
  mayFollowOldCode: boolean;
}

export type AttemptEnd = 'succeeded' | 'failed' | 'will be retried';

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
  hasAudited: boolean;
  /** What `job.patched()` has returned, by path. */
  readonly patches: Map<string, boolean>;
  /** The keys of the first steps of the sagas that it has begun and not completed, by path. */
  readonly openSagas: Map<string, string>;
  /** The steps that an interrupted run has begun, or was about to. The manual says that they run again despite a cancellation. */
  readonly interrupted: Set<string>;
  /** The steps whose last attempt has failed, and was not their last. A cancellation leaves them their other attempts. */
  readonly retrying: Set<string>;
  /** The steps whose latest attempt has failed. */
  readonly failed: Set<string>;
  /** True if the latest attempt of the job has ended without its handler. */
  isInterrupted: boolean;
  /** Any of its runs has been interrupted. */
  wasInterrupted: boolean;
}

export class Oracle {
  violation: Violation | undefined;
  /** True once the operator has chosen a `from` or a `force` of their own, which may leave a compensated step undone. */
  hasArbitraryRetry = false;
  /** How many effects have begun. */
  effects = 0;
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

  report(rule: Violation['rule'], message: string): void {
    this.violation ??= { rule, message };
  }

  private of(job: ObservedJob): Facts {
    const facts = this.facts.get(job) ?? {
      isRequested: false,
      isCanceledByParent: false,
      isCanceled: false,
      dispatchesBefore: 0,
      isDetached: false,
      hasCompensated: false,
      hasAudited: false,
      patches: new Map<string, boolean>(),
      openSagas: new Map<string, string>(),
      interrupted: new Set<string>(),
      retrying: new Set<string>(),
      failed: new Set<string>(),
      isInterrupted: false,
      wasInterrupted: false,
    };
    this.facts.set(job, facts);
    return facts;
  }

  // What the handlers do

  onRunBegun(job: ObservedJob, isAbandoned: () => boolean): Run {
    const sets = {
      pending: new Set<string>(),
      compensations: new Set<string>(),
      waits: new Set<string>(),
      brokenSagas: new Set<string>(),
      begun: new Set<string>(),
      lostCalls: new Set<string>(),
    };
    const run: Run = {
      job,
      isAbandoned,
      ...sets,
      losers: new Map(),
      races: new Map(),
      mayFollowOldCode: false,
    };
    Object.assign(this.of(job), { run, isInterrupted: false });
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

  observeWait(run: Run, path: string, wait: Promise<unknown>): Promise<unknown> {
    run.waits.add(path);
    return wait.finally(() => run.waits.delete(path));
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
    const wasInterrupted = facts.interrupted.delete(path) || facts.retrying.has(path);
    this.effects += 1;
    if (path.endsWith('.undo')) facts.hasCompensated = true;
    else if (path.endsWith('.audit')) facts.hasAudited = true;
    else if (wasInterrupted || run.mayFollowOldCode) return;
    else if (facts.isCanceled || isInLoser(run, path))
      this.report(1, `${path} begins after its cancellation`);
    else this.checkRivals(run, path);
  }

  onAttemptEnded(run: Run, path: string, end: AttemptEnd): void {
    const { retrying, failed } = this.of(run.job);
    run.mayFollowOldCode = false;
    if (end === 'will be retried') retrying.add(path);
    else retrying.delete(path);
    if (end === 'succeeded') failed.delete(path);
    else failed.add(path);
  }

  private checkRivals({ job, races, waits }: Run, path: string): void {
    const rivals = [...races].flatMap(([race, branches]) => (isWithin(path, race) ? branches : []));
    for (const rival of rivals.filter((branch) => waits.has(branch)))
      if ((job.deadlines.get(rival) ?? job.signals.get(rival) ?? Infinity) < job.dispatchedMs)
        this.report(2, `${path} begins, although ${rival} had already won its race`);
  }

  onChildSent(job: ObservedJob, path: string): void {
    this.onEffectBegun(this.of(job).run as Run, path);
  }

  /** The manual says that a transaction is committed if its branch had called it before losing. */
  onTransactionSent(job: ObservedJob, path: string): void {
    const { run, isCanceled } = this.of(job);
    if (isCanceled || (isInLoser(run as Run, path) && !run?.lostCalls.has(path)))
      this.report(1, `transaction ${path} begins after its cancellation`);
    else if (!isInLoser(run as Run, path)) this.checkRivals(run as Run, path);
  }

  /** A `from` has asked to repeat all that a superseded job does, so its effects do not count as those of its successor. */
  inputOf(job: ObservedJob): string {
    return this.superseded.has(job) ? `superseded ${job.number}` : job.input;
  }

  /** A compensation for another key is another effect. */
  onEffect({ job }: Run, path: string, key: string, undoes = ''): void {
    const input = this.inputOf(job) + undoes;
    const keys = this.keys.get(path) ?? new Map<string, string>();
    if ((keys.get(input) ?? key) !== key) this.report(4, `${path} happens under a second idempotency key`);
    this.keys.set(path, keys.set(input, key));
  }

  /** `effect` is the path of the transaction, followed by the input of its job. */
  onCommitted(effect: string): void {
    this.effects += 1;
    if (this.committed.has(effect)) this.report(4, `transaction ${effect} commits twice`);
    this.committed.add(effect);
  }

  onPatched(run: Run, path: string, isPatched: boolean): void {
    const { patches, wasInterrupted } = this.of(run.job);
    run.mayFollowOldCode ||= !isPatched && wasInterrupted;
    if (patches.get(path) === !isPatched) this.report(4, `the patch ${path} changes its answer`);
    patches.set(path, isPatched);
  }

  onUndone(key: string): void {
    this.undoneKeys.add(key);
  }

  onSagaBegun(run: Run, path: string, key: string): void {
    if (this.isLive(run)) this.of(run.job).openSagas.set(path, key);
  }

  /** A job that is asked to cancel may replay past a saga that it has undone, as long as it does not complete. */
  onSagaCompleted(run: Run, path: string, key: string): void {
    if (!this.isLive(run)) return;
    const { openSagas, isCanceled } = this.of(run.job);
    if (!this.undoneKeys.has(key)) openSagas.delete(path);
    else if (isCanceled) run.brokenSagas.add(path);
    else if (!this.hasArbitraryRetry)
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
    Object.assign(this.of(job), { wasInterrupted: true, isInterrupted: true });
  }

  /** A step that postpones its job cuts off the others. It has had no effect itself, unless an earlier run was interrupted. */
  onPostponed(job: ObservedJob, path: string): void {
    const { interrupted, wasInterrupted } = this.of(job);
    this.onInterrupted(job);
    if (!wasInterrupted) interrupted.delete(path);
  }

  onCancelAccepted(job: ObservedJob): void {
    this.of(job).isRequested = true;
    this.update(job);
  }

  /** `forgotten` are the outcomes that a `from` has forgotten. */
  onRetried(job: ObservedJob, forgotten: readonly JobHistoryEvent[] = [], options: RetryOptions = {}): void {
    const { standing = [] } = options;
    // A child that is still pending would have had its outcome later.
    const repeated = [
      ...forgotten
        .filter(({ name, outcome }) => outcome === 'done' && !standing.includes(name))
        .map(({ name }) => baseNameOf(name)),
      ...this.jobs.all
        .filter(({ parent, isAwaited }) => forgotten.length > 0 && parent === job && isAwaited)
        .map(({ path }) => path),
    ];
    const isRepeated = (path: string): boolean => repeated.some((call) => isWithin(path, call));
    for (const path of this.keys.keys()) if (isRepeated(path)) this.keys.delete(path);
    for (const each of this.jobs.all) if (isRepeated(each.path)) this.superseded.add(each);
    for (const effect of this.committed) if (isRepeated(effect)) this.committed.delete(effect);
    // Going back to a wait is a request for another signal.
    if (forgotten[0]?.type === 'signal') job.signals.delete(forgotten[0].name);
    const facts = this.of(job);
    facts.isDetached = true;
    facts.retrying.clear();
    // A failed step has begun. If a retry reopens it after the loss of a worker, it is finished like one that was cut off (rule H4).
    if (facts.isInterrupted) for (const path of facts.failed) facts.interrupted.add(path);
    if (forgotten.length > 0 && !job.hasRequest)
      Object.assign(facts, { isRequested: false, isCanceledByParent: false, isCanceled: false });
  }

  onRetriedWithAll(job: ObservedJob): void {
    if (job.parent !== undefined && !job.hasRequest)
      this.report(3, `retryAll() runs ${job.path}, whose parent has its failure`);
    this.onRetried(job);
  }

  isCanceled(job: ObservedJob): boolean {
    return this.of(job).isCanceled;
  }

  hasCompensated(job: ObservedJob): boolean {
    return this.of(job).hasCompensated;
  }

  /** Every saga that is open in this job, or in a descendant that has failed, must have been undone. */
  checkCompensated(root: ObservedJob, rule: Violation['rule']): void {
    if (this.hasArbitraryRetry) return;
    for (const job of this.jobs.inState('failed').filter(({ path }) => isWithin(path, root.path)))
      for (const [path, key] of this.of(job).openSagas)
        if (!this.undoneKeys.has(key)) this.report(rule, `${path} is canceled, and has not been undone`);
  }

  /** Called when a job has completed. */
  checkNothingUndone(job: ObservedJob): void {
    const [path] = this.of(job).run?.brokenSagas ?? [];
    if (path !== undefined && !this.hasArbitraryRetry)
      this.report(4, `${job.path} completes, although ${path} has been undone`);
  }

  wasRetriedAlone(job: ObservedJob): boolean {
    return this.of(job).isDetached;
  }

  /** A refusal needs a reason in the job's tree: a cancellation, a step in reaction to a failure, a `from` behind an undone step, or a child that is gone. */
  onRetryRefused(job: ObservedJob, { from, force }: RetryOptions, error: unknown): void {
    const hasReason = (each: ObservedJob): boolean => {
      const { hasCompensated, hasAudited, isRequested, isCanceled } = this.of(each);
      if (isWithin(job.path, each.path) && (isRequested || isCanceled || each.hasRequest)) return true;
      if (each === job) return hasCompensated || (!force && from === undefined && hasAudited);
      const isInTheWay = each.state === 'deleted' || (from !== undefined && each.isAwaited);
      return isWithin(each.path, job.path) && (hasCompensated || hasAudited || isRequested || isInTheWay);
    };
    if (!this.jobs.all.some(hasReason))
      this.report(force ? 4 : 3, `the retry of ${job.path} is refused without a reason: ${String(error)}`);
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
      active.push(...(run?.compensations ?? []), ...this.of(job).retrying);
      // The manual says that only a parent ends the delay of a job, and not one that the job has begun after its cancellation.
      const mayWait = !isCanceledByParent || job.dispatchesAtFinalRequest < job.dispatches;
      if (job.state === 'delayed' && (mayWait || job.isPostponed)) active.push(job.path);
      else if (isCanceled) scopes.push(job.path);
      else if (run !== undefined)
        for (const fork of run.losers.keys())
          if (run.pending.has(fork) && !isInLoser(run, fork)) scopes.push(fork);
    }
    for (const scope of scopes)
      if (!active.some((path) => isWithin(path, scope)))
        this.report(1, `${scope} is canceled and none of its code is running, but it has not ended`);
  }
}

function isInLoser({ losers }: Run, path: string): boolean {
  return [...losers.values()].flat().some((branch) => isWithin(path, branch));
}
