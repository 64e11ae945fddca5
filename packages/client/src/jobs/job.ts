/**
 * A running job, as passed to the handler of `queue.work()`: steps, waits, progress, completion and release. The worker
 * drives it through the `@internal` methods: run(), then complete(), suspend() or fail().
 *
 * A worker "holds" a job from its dispatch until a "transition", the transaction that moves the job to its next state
 * (done, failed, delayed, suspended or waiting). The hold is identified by a claim, the revision of the dispatch. Every
 * write for the job is conditional on that claim, so a worker that has lost the job to another worker cannot change it.
 */
import {
  type AttemptEnd,
  attemptEnd,
  type AttemptReference,
  attemptTimeoutMessage,
  type Capability,
  checkNoOptions,
  checkOptionNames,
  countedAttempt,
  type EnqueueOptions,
  errorMessage,
  errorReport,
  failWithinQuota,
  hasChangedJob,
  hasLostWorker,
  isQuotaError,
  JOB_DATA_BYTES_MAX,
  jobDataOf,
  type JobRecord,
  KvdError,
  moveOf,
  needsStartReport,
  type QueueKeys,
  type QueueOptions,
  stateAfter,
  supports,
  type TxnOperation,
  type WaitTarget,
  writeJson,
} from '@kvd/protocol';
import type { TaskRunner } from '../awaiters.js';
import { badRequest } from '../checks.js';
import { TIMER_MS_MAX } from '../timeouts.js';
import type { OperationDone, TxnResult } from '../txn.js';
import type { ClusterVersionCache } from './cluster-version.js';
import { JobStore } from './job-store.js';
import type { Jsonified, StepResult } from './json-types.js';
import { type AssignedJob, transitionOperations } from './legacy/claiming.js';
import { commit, type QueueClient } from './operations.js';
import { isPermanent } from './permanent-error.js';
import { retryTransient, commitResolvingOutcome, isTransientError } from './retry.js';
import type { WorkerSession } from './worker-session.js';
import { type StepHost, Steps } from './steps.js';
import type { TransactionBatcher } from './transaction-batcher.js';
import {
  callOperation,
  type ChildQueue,
  sleepOperation,
  type WaitForOptions,
  waitForOperation,
  type WaitKind,
  type WaitOperation,
} from './wait-requests.js';
import { WaitStore } from './wait-store.js';
import { Waits } from './waits.js';
import { warn } from './warn.js';

/** What a job needs from its worker. */
export interface WorkerContext {
  readonly kv: QueueClient;
  readonly keys: QueueKeys;
  /** The worker's registration with the queue. Its signal aborts all retries. */
  readonly session: WorkerSession;
  /**
   * True if the cluster is too old to dispatch jobs, so that clients claim jobs themselves. An upgrade may make it false
   * while a job runs.
   */
  readonly isLegacyCluster: boolean;
  /**
   * A lower bound of the cluster version (the feature level that all replicas support), or 0 if the cluster is older
   * than version 7 and cannot report it. It may increase while a job runs.
   */
  readonly clusterVersion: number;
  readonly versionCache: ClusterVersionCache;
  /** The options of the worker's queue. Its `keepMs` applies to the jobs that have none of their own. */
  readonly defaults: QueueOptions;
  /** Combines the transitions of several jobs into one transaction. */
  readonly completions: TransactionBatcher;
}

/** What a committed transition tells the job. `results` are those of the handler's own operations. */
interface Transitioned {
  readonly results: readonly OperationDone[];
  readonly hasFailed: boolean;
}

/** Options of `job.release()`. */
export interface ReleaseOptions {
  /** The job is not restarted until this many ms have passed. Default: 0. */
  readonly delayMs?: number | undefined;
}

/**
 * A running job, as a worker passes it to the handler of `queue.work()`. The job completes when the handler returns,
 * and the attempt fails when the handler throws.
 */
export class Job<Data = unknown> {
  /** The id of the job. It is the same in every attempt. */
  readonly id: string;
  /** The data after a JSON round trip: a `Date` that was added is a string here. */
  readonly data: Jsonified<Data>;
  /** The number of this attempt, starting at 1. */
  readonly attempt: number;
  /** The job's group, or undefined if it has none. */
  readonly group: string | undefined;
  /** @internal The handler awaits a pending wait, and has been abandoned. Its further calls have no effect. */
  isSuspended = false;
  /** @internal The worker no longer holds the job. */
  isEnded = false;
  /** @internal The transaction that completes, fails or releases the job is in flight. */
  isTransitioning = false;
  /** @internal stop() was called. The same as `signal.aborted`, but does not create the signal, which is slow. */
  isStopped = false;
  private readonly deliveredMs = performance.now();
  private readonly stopController = new AbortController();
  /** Rejects the promise of run(), so that the worker stops waiting for the handler. */
  private rejectRun: (reason: unknown) => void = () => undefined;
  /** Resolves the promise of run(), for the same purpose. */
  private resolveRun: (returned: unknown) => void = () => undefined;
  /** The latest transition. Settles when it is known whether the transition was applied. */
  private pendingTransition: Promise<unknown> = Promise.resolve();
  /** Names this attempt in operations. */
  private readonly reference: AttemptReference;
  /** Persists the job's progress and step results. */
  private readonly store: JobStore;
  /** Created by the first step or wait. */
  private steps: Steps | undefined;
  /** Created by the first wait. */
  private waits: Waits | undefined;
  /** An error that makes any further attempt pointless. */
  private fatalError: KvdError | undefined;
  /** A step or a wait could not be stored, which has ended the attempt. */
  private hasLostWrite = false;
  private hasWarnedOfProgress = false;

  /** @internal */
  constructor(
    private readonly context: WorkerContext,
    private readonly assigned: AssignedJob,
    private readonly record: JobRecord,
    /**
     * Runs the handler in a named function. `worker.close()` looks for that name in the async stack
     * trace, to avoid waiting for a handler that is itself awaiting close() (awaiters.ts).
     */
    private runner: TaskRunner | null,
  ) {
    this.id = assigned.id;
    this.data = record.data as Jsonified<Data>;
    this.attempt = assigned.attempt;
    this.group = typeof record.group === 'string' ? record.group : undefined;
    this.reference = {
      queue: context.keys.queue,
      id: assigned.id,
      required: false,
      claim: assigned.claim,
      byWorker: true,
    };
    this.store = new JobStore(context, this.reference, assigned.notes, (operations) =>
      retryTransient(() => this.commitIfHeld(operations), context.session.signal),
    );
  }

  /**
   * Fires when the job was canceled, the attempt timed out, another worker may have taken the job over, or the worker
   * has stopped waiting for it.
   */
  get signal(): AbortSignal {
    return this.stopController.signal;
  }

  /** The data as it was sent: JSON text, whose numbers may exceed the precision of JavaScript. */
  text(): string {
    return jobDataOf(this.assigned.record).text;
  }

  /**
   * Runs a durable step: a part of the job whose result is stored, so that later attempts do not repeat it. The result
   * is stored as JSON, and every attempt gets its own copy of it: a `Date` becomes a string, and `undefined` becomes
   * `null`. Calls with the same name are numbered in call order, except that the call after one that threw is its
   * retry. `task` may run again if the process died before its result was stored, so pass `job.id` and the step name to
   * other systems as an idempotency key.
   *
   * @throws KvdError KVD_LOCK_LOST: this worker no longer holds the job. KVD_BAD_REQUEST, KVD_TOO_LARGE: the result is
   *   not JSON, or exceeds 1 MiB. KVD_FORBIDDEN: it exceeds the token's quota. In these three cases the job fails
   *   immediately, without further attempts.
   */
  step<T>(name: string, task: () => T): Promise<StepResult<Awaited<T>>> {
    if (this.isSuspended) return never();
    if (typeof name !== 'string' || typeof task !== 'function')
      throw badRequest("a step has a name and a function: job.step('charge', () => …)");
    checkNoOptions('step', arguments[2]);
    // An async stack trace ends at a promise with two listeners, and `result` has two: the handler's await, and the
    // catch() below. Run the step with the runner again, so that a worker.close() inside the step still finds that
    // name in its stack trace.
    const result = this.ensureSteps().run(name, () =>
      this.runner === null ? task() : this.runner.run(task),
    );
    // Prevents an unhandled rejection: a handler that has started several steps may stop awaiting after one fails.
    result.catch(() => undefined);
    return result as Promise<StepResult<Awaited<T>>>;
  }

  /**
   * A durable step that applies `operations`. The step and the operations are one transaction, so they take effect
   * exactly once, and later runs of the handler skip them.
   *
   * @throws KvdError KVD_LOCK_LOST: this worker no longer holds the job. KVD_BAD_REQUEST, KVD_TOO_LARGE, KVD_FORBIDDEN:
   *   the transaction was refused, and the job fails without further attempts. KVD_LEVEL_TOO_LOW: it requires cluster
   *   version 7. Other errors are those of `kv.txn().commit()`.
   */
  transact(name: string, ...operations: readonly TxnOperation[]): Promise<void> {
    if (this.isSuspended) return never();
    if (
      typeof name !== 'string' ||
      operations.some((each) => typeof each !== 'object' || each === null || Array.isArray(each))
    ) {
      const error = badRequest(
        "transact takes a name and operations: job.transact('record', op.put(…), op.add(…))",
      );
      this.failPermanently(error);
      return handled(Promise.reject(error));
    }
    return handled(
      this.hasEndedItself ? this.rejectAsEnded() : this.ensureSteps().transact(name, operations),
    );
  }

  /**
   * Sleeps durably for `ms`, up to 366 days, counted from the first time that the handler gets here. Awaiting it
   * suspends the job, which frees the worker and uses no attempt. Afterward the handler runs again from its beginning,
   * and skips the steps and waits that it has completed. Names are numbered like those of steps. See docs/WORKFLOWS.md.
   *
   * @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE, KVD_FORBIDDEN: an argument is invalid, the call is inside a step,
   *   or it exceeds a limit or the token's permissions. The job then fails without further attempts.
   *   KVD_LEVEL_TOO_LOW: it requires cluster version 7. The attempt fails.
   */
  sleep(name: string, ms: number): Promise<void> {
    const options: unknown = arguments[2];
    return this.wait('sleep', name, (target) => sleepOperation(target, ms, options));
  }

  /**
   * Waits durably for the signal `name`, which `queue.signal()` or `op.signal()` sends. Resolves with its data, or with
   * undefined after `timeoutMs`. Each call receives one signal, which may have been sent earlier. It suspends the job,
   * and rejects, as sleep() does.
   */
  waitFor<T = unknown>(name: string, options: WaitForOptions = {}): Promise<T | undefined> {
    return this.wait('waitFor', name, (target) => waitForOperation(target, name, options));
  }

  /**
   * Adds a child job to `queue` exactly once, and waits durably for its result. `options` are those of `queue.add()`.
   * Canceling this job cancels the child. It suspends the job, and rejects, as sleep() does.
   *
   * @throws KvdError KVD_JOB_FAILED: the child has failed or was canceled, or its id was taken. If the handler does not
   *   catch this error, the job fails without further attempts.
   */
  call<T = unknown>(
    name: string,
    queue: ChildQueue,
    data: unknown = null,
    options: EnqueueOptions = {},
  ): Promise<T> {
    const parent = { group: this.group, defaults: this.context.defaults };
    return this.wait('call', name, (target) => callOperation(target, parent, queue, data, options));
  }

  private wait<T>(kind: WaitKind, name: string, build: (target: WaitTarget) => WaitOperation): Promise<T> {
    if (this.isSuspended) return never();
    if (this.hasEndedItself) return handled(this.rejectAsEnded());
    return this.ensureWaits().begin(kind, name, build) as Promise<T>;
  }

  /** True if the job was completed or released, as opposed to being taken from this worker. */
  private get hasEndedItself(): boolean {
    return this.isEnded && !this.isStopped;
  }

  private rejectAsEnded(): Promise<never> {
    return Promise.reject(badRequest(`job '${this.id}' is already finished`));
  }

  private ensureSteps(): Steps {
    this.steps ??= new Steps(this.store, this.stepHost());
    return this.steps;
  }

  private ensureWaits(): Waits {
    if (this.waits !== undefined) return this.waits;
    const { context, id, store } = this;
    const waitStore = new WaitStore(context, id, store, async (operations) => {
      await this.requireCapability('workflows', 'waiting in a job');
      await retryTransient(() => this.commitIfHeld(operations), context.session.signal);
    });
    this.waits = new Waits(waitStore, this.ensureSteps(), {
      ...this.stepHost(),
      target: { queue: context.keys.queue, id, claim: this.assigned.claim },
      writesInFlight: () => {
        if (this.isTransitioning) return this.waitForTransition();
        return store.pendingWrites > 0 ? store.flush() : null;
      },
      suspend: () => {
        this.isSuspended = true;
        this.resolveRun(undefined);
      },
    });
    return this.waits;
  }

  private stepHost(): StepHost {
    return {
      signal: this.signal,
      failPermanently: (error) => this.failPermanently(error),
      failAttempt: (error) => this.failAttempt(error),
      commitOnce: (operations) => this.commitOnce(operations),
      onStepsSettled: () => this.waits?.scheduleCheck(),
    };
  }

  private failPermanently(error: KvdError): void {
    this.fatalError ??= error;
    this.failAttempt(error);
  }

  private failAttempt(error: unknown): void {
    this.hasLostWrite = true;
    this.stop(error);
  }

  /**
   * Reports the job's progress as any JSON value. `queue.get(id)` returns it. The call need not be awaited: reports
   * that arrive faster than they can be stored are coalesced, and a report made after the job has ended or was lost is
   * ignored. A report that exceeds the token's quota only emits a process warning.
   *
   * @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE: it is not JSON, or exceeds 1 MiB. This also emits a process
   *   warning, and never causes an unhandled rejection.
   */
  setProgress(progress: unknown): Promise<void> {
    if (this.isSuspended) return never();
    const stored = this.storeProgress(progress, arguments[1]);
    stored.catch((error: unknown) => this.warnProgressNotStored(error));
    return stored;
  }

  private warnProgressNotStored(error: unknown): void {
    if (!this.hasWarnedOfProgress)
      warn(`the progress of job '${this.id}' is not stored`, error, 'KVD_BAD_REQUEST');
    this.hasWarnedOfProgress = true;
  }

  private async storeProgress(progress: unknown, options: unknown): Promise<void> {
    checkNoOptions('setProgress', options);
    const json = writeJson(progress, 'progress');
    if (this.isTransitioning) await this.waitForTransition();
    if (this.isEnded) return;
    try {
      await this.store.saveProgress(json);
    } catch (error) {
      const isClosed = error instanceof KvdError && error.code === 'KVD_CLOSED';
      if (isQuotaError(error)) this.warnProgressNotStored(error);
      else if (!this.isEnded && !isClosed) throw error;
    }
  }

  /**
   * Completes the job and applies `operations` atomically, in the same transaction. Resolves with their results. A
   * handler that returns without calling this also completes the job.
   *
   * @throws KvdError KVD_LOCK_LOST: this worker no longer holds the job. Nothing was done.
   */
  async finish(...operations: readonly TxnOperation[]): Promise<readonly OperationDone[]> {
    if (this.isSuspended) return never();
    if (this.hasEndedItself) return this.rejectAsEnded();
    return (await this.transition(this.completion(''), operations, 'handler')).results;
  }

  /**
   * Like `finish()`, and also stores the job's result, which may be any JSON value.
   *
   * @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE: the result is not JSON, or exceeds 1 MiB. KVD_LOCK_LOST: this worker
   *   no longer holds the job. In all cases, nothing was done.
   */
  async finishWith(
    result: unknown,
    ...operations: readonly TxnOperation[]
  ): Promise<readonly OperationDone[]> {
    if (this.isSuspended) return never();
    if (this.hasEndedItself) return this.rejectAsEnded();
    return (await this.transition(this.completion(resultJsonOf(result)), operations, 'handler')).results;
  }

  private completion(result: string, resultError = ''): AttemptEnd {
    return attemptEnd.complete(this.reference, result, this.context.defaults.keepMs, resultError);
  }

  /** @internal */
  get attemptTimeoutMs(): number | undefined {
    return this.record.attemptTimeoutMs;
  }

  /** @internal Rule J7. */
  get needsStartReport(): boolean {
    return needsStartReport(
      hasLostWorker(this.assigned),
      countedAttempt(this.assigned),
      this.record.attempts,
    );
  }

  /**
   * @internal Resolves with what the handler returns, or when `isSuspended` has been set. Rejects when the job is
   *   stopped, whatever the handler does.
   */
  async run(handler: (job: this) => unknown): Promise<unknown> {
    const { attemptTimeoutMs } = this.record;
    // The cluster times the attempt too. This timer stops the handler on time, and also without a connection.
    const onTimeout = (): void => this.stop(attemptTimeoutError(this.record));
    const timer =
      attemptTimeoutMs === undefined
        ? undefined
        : setTimeout(onTimeout, Math.min(Math.max(0, attemptTimeoutMs - this.timeUsedMs), TIMER_MS_MAX));
    try {
      return await new Promise((resolve, reject) => {
        this.resolveRun = resolve;
        this.rejectRun = reject;
        this.callHandler(handler).then(resolve, reject);
      });
    } finally {
      clearTimeout(timer);
    }
  }

  /**
   * How much of its timeout the attempt has used before the handler starts. The cluster counts from the dispatch, and the
   * signal must fire before the cluster reports the failure. It allows a job that has lost a worker to start late.
   */
  private get timeUsedMs(): number {
    const isTimedFromDispatch = this.context.session.isCurrent && !hasLostWorker(this.assigned);
    return isTimedFromDispatch ? performance.now() - this.deliveredMs : 0;
  }

  /**
   * Calls the handler, and calls it again if it threw a step's error that was replayed from an earlier attempt. A
   * replayed error has lost its class, so the handler may have failed to recognize it (`Steps.restartAfter()`).
   */
  private async callHandler(handler: (job: this) => unknown): Promise<unknown> {
    for (;;) {
      try {
        const returned = await handler(this);
        this.waits?.close();
        // A call or a transaction that the handler did not await may still be refused, which fails the job.
        if (this.steps !== undefined && this.store.pendingWrites > 0) await this.store.flush();
        return returned;
      } catch (error) {
        this.waits?.close();
        const isOver = this.isStopped || this.isEnded || this.isSuspended || isPermanent(error);
        if (isOver || this.steps === undefined) throw error;
        if (this.waits !== undefined && (await this.steps.failsAttempt(error))) throw error;
        if (!this.steps.restartAfter(error)) throw error;
        this.waits = undefined;
      }
    }
  }

  /**
   * @internal Completes the job after its handler has returned, retrying until that is confirmed. If the result cannot
   *   be stored, the job completes with the reason in its place, which `onResultDropped` also receives.
   */
  async complete(returned: unknown, onResultDropped: (reason: unknown) => void): Promise<void> {
    if (await this.waitForTransition()) return;
    const { signal } = this.context.session;
    const completeWithout = async (reason: unknown): Promise<void> => {
      const resultError = `its result cannot be stored: ${errorMessage(reason)}`;
      await retryTransient(() => this.transition(this.completion('', resultError)), signal);
      onResultDropped(reason);
    };
    let result: string;
    try {
      result = resultJsonOf(returned);
    } catch (error) {
      return completeWithout(error);
    }
    try {
      await retryTransient(() => this.transition(this.completion(result)), signal);
    } catch (error) {
      if (result === '' || !isQuotaError(error)) throw error;
      // The result exceeds the token's quota. Another attempt would only repeat the work.
      await completeWithout(error);
    }
  }

  /** @internal Frees the worker after the handler was abandoned. The cluster resumes the job when a wait ends. */
  async suspend(): Promise<void> {
    if (await this.waitForTransition()) return;
    await retryTransient(
      () => this.transition(attemptEnd.suspend(this.reference)),
      this.context.session.signal,
    );
  }

  /** @internal Records a failed attempt. Returns true if it was the last one, which it is in any case with `isFinal`. */
  async fail(error: unknown, isFinal = false): Promise<boolean> {
    if (await this.waitForTransition()) return false;
    const permanent = isFinal || this.fatalError !== undefined || isPermanent(error);
    const { hasFailed } = await failWithinQuota(errorReport(this.fatalError ?? error), (text) =>
      retryTransient(
        () => this.transition(attemptEnd.fail(this.reference, text, permanent)),
        this.context.session.signal,
      ),
    );
    return hasFailed;
  }

  /**
   * Returns the job to the queue. This attempt does not count, and completed steps stay completed. The job restarts
   * immediately, or after `delayMs`.
   *
   * @throws KvdError KVD_LEVEL_TOO_LOW: `delayMs` requires cluster version 7. This worker still holds the job.
   */
  async release(options: ReleaseOptions = {}): Promise<void> {
    if (this.isSuspended) return never();
    const release = attemptEnd.release(
      this.reference,
      checkOptionNames('release', options, ['delayMs']).delayMs,
    );
    if (this.isTransitioning) await this.waitForTransition();
    if (!this.isEnded) await this.transition(release);
  }

  /** Waits for any in-flight transaction that ends the hold on the job, then returns whether the hold has ended. */
  private async waitForTransition(): Promise<boolean> {
    while (this.isTransitioning) await this.pendingTransition.catch(() => undefined);
    return this.isEnded;
  }

  /** @internal The worker's task has ended, and its runner may go to another job. Late steps run without it. */
  detachRunner(): void {
    this.runner = null;
  }

  /** @internal Signals the handler to stop. */
  stop(reason: unknown): void {
    this.isStopped = true;
    this.stopController.abort(reason);
    this.rejectRun(reason);
  }

  /** @internal False once the job has ended or is being moved, and if it was delivered only for `onFailed`. */
  get isRunningAttempt(): boolean {
    return this.assigned.state !== 'failed' && !this.isTransitioning && !this.isEnded;
  }

  /** @internal The cluster has taken the job away, because it was canceled or its attempt has timed out. */
  async markTaken(): Promise<void> {
    const { kv, session } = this.context;
    const { attemptTimeoutMs } = this.record;
    const nowMs =
      attemptTimeoutMs && session.isCurrent ? await kv.now({ signal: session.signal }).catch(() => 0) : 0;
    if (this.isEnded) return;
    const hasTimedOut = attemptTimeoutMs !== undefined && nowMs >= this.assigned.startMs + attemptTimeoutMs;
    this.markLost(hasTimedOut ? attemptTimeoutError(this.record) : undefined);
  }

  /** @internal Marks the job as lost: another worker may hold it. */
  markLost(
    reason = new KvdError('KVD_LOCK_LOST', `job '${this.id}' is no longer held by this worker`, 'not-done'),
  ): KvdError {
    this.isEnded = true;
    this.stop(reason);
    return reason;
  }

  /**
   * Moves the job to its next state, which ends this worker's hold on it, and applies `operations` in the same
   * transaction.
   */
  private transition(
    end: AttemptEnd,
    operations: readonly TxnOperation[] = [],
    caller: 'handler' | 'worker' = 'worker',
  ): Promise<Transitioned> {
    this.isTransitioning = true;
    const committed = this.commitTransition(end, operations, caller).finally(() => {
      this.isTransitioning = false;
    });
    this.pendingTransition = committed;
    return committed;
  }

  private async commitTransition(
    end: AttemptEnd,
    operations: readonly TxnOperation[],
    caller: 'handler' | 'worker',
  ): Promise<Transitioned> {
    if (end.type === 'release-job' && end.delayMs > 0)
      await this.requireCapability('strict-queues', 'release({ delayMs })');
    // Progress and steps that the handler did not await are stored first.
    if (this.store.pendingWrites > 0) await this.store.flush();
    // If one of them has failed, finish() must not complete the job without it.
    if (caller === 'handler' && this.hasLostWrite) throw this.signal.reason;
    // Read only now: either wait above may have revealed that the cluster has been upgraded.
    const { keys, isLegacyCluster, clusterVersion, completions } = this.context;
    const change = supports(clusterVersion, 'job-life-cycle') ? end : moveOf(end, this.assigned, this.record);
    let changed: OperationDone | undefined;
    let results: readonly OperationDone[] = [];
    // An operation on its own checks the claim itself, so it can share a transaction with those of other jobs.
    if (!isLegacyCluster && operations.length === 0) {
      changed = await completions.add(change);
      if (!hasChangedJob({ succeeded: true, results: [changed] })) throw this.markLost();
    } else {
      const changes =
        isLegacyCluster && change.type === 'move-job'
          ? transitionOperations(keys, this.assigned, change)
          : [change];
      const committed = await this.commitIfHeld([...changes, ...operations]);
      changed = committed.results[0];
      results = committed.results.slice(changes.length);
    }
    this.isEnded = true;
    return { results, hasFailed: stateAfter(change, changed) === 'failed' };
  }

  /** @throws KvdError KVD_LEVEL_TOO_LOW */
  private requireCapability(capability: Capability, feature: string): Promise<void> {
    const { versionCache, session } = this.context;
    const { signal } = session;
    return retryTransient(() => versionCache.refresh({ signal }), signal).then(() =>
      versionCache.check(capability, feature),
    );
  }

  /** Like commitIfHeld(), and retries, but only while the operations have definitely not been applied. */
  private async commitOnce(operations: readonly TxnOperation[]): Promise<void> {
    await this.requireCapability('workflows', 'job.transact()');
    await retryTransient(
      () => this.commitIfHeld(operations),
      this.context.session.signal,
      (error) => isTransientError(error) && (error as KvdError).outcome === 'not-done',
    );
  }

  /** Applies the operations if this worker still holds the job. */
  private async commitIfHeld(operations: readonly TxnOperation[]): Promise<TxnResult> {
    const { kv, keys, session } = this.context;
    const guardedTxn = keys.ifClaimed(this.id, this.assigned.claim, ...operations);
    const txnResult = await commitResolvingOutcome(
      kv,
      () => commit(kv, guardedTxn),
      () => session.signal,
    );
    if (txnResult.succeeded) return txnResult;
    throw this.markLost();
  }
}

/** What an abandoned handler gets. Each call has its own promise, so that the handler can be garbage collected. */
function never(): Promise<never> {
  return new Promise(() => undefined);
}

/** Prevents an unhandled rejection. The failure reaches the worker in another way, or no longer matters. */
function handled<T>(promise: Promise<T>): Promise<T> {
  promise.catch(() => undefined);
  return promise;
}

export function attemptTimeoutError({ attemptTimeoutMs = 0 }: JobRecord): KvdError {
  return new KvdError('KVD_TIMEOUT', attemptTimeoutMessage(attemptTimeoutMs), 'unknown');
}

/**
 * Returns a result as JSON, or the empty string for none.
 * @throws KvdError: the value is not JSON, or is too large
 */
function resultJsonOf(returned: unknown): string {
  if (returned === undefined) return '';
  const text = writeJson(returned, 'the result');
  if (Buffer.byteLength(text) <= JOB_DATA_BYTES_MAX) return text;
  throw new KvdError('KVD_TOO_LARGE', `the result has more than ${JOB_DATA_BYTES_MAX} bytes`);
}
