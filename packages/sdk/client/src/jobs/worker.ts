/**
 * The queue worker. Processes the jobs that the cluster dispatches to it, until it is closed. The worker registers by
 * starting a session: a lease, and a "worker's key" attached to it (worker-session.ts). It then long-polls for its
 * jobs. If the session is lost, the worker starts a new one.
 *
 * Rule: the cluster reassigns a worker's jobs only when the worker's key is gone, and every operation that ends a job
 *   includes its claim (the revision at which the job was dispatched, which acts as a fencing token).
 * Why: a worker that was paused, and is unaware that its jobs were taken over, cannot complete any of them.
 */
import { getEventListeners } from 'node:events';
import {
  closeTimeoutOf,
  countedAttempt,
  hasLostWorker,
  hasValidOptions,
  isIsolated,
  isQuotaError,
  type JobRecord,
  KvdError,
  LAST_WORKER_GONE,
  type QueueKeys,
  type QueueOptions,
  TRIAL_JOBS_QUERY,
  WORKER_PAGE,
} from '@kvd/store-protocol';
import { clearTimeout, performance, setTimeout } from '@kvd/socket';
import { awaitingTaskName, TaskRunner } from '../awaiters.js';
import type { HeldResources } from '../held-resources.js';
import { badRequest } from '../checks.js';
import { onAbort } from '../abort.js';
import type { CloseOptions } from '../options.js';
import { settlesWithin } from '../timeouts.js';
import { untraced } from '../tracing.js';
import type { OperationDone } from '../txn.js';
import { announceRegistration } from './announce-registration.js';
import type { ClusterVersionCache } from './cluster-version.js';
import { type AssignedJob, attemptTimeoutError, Dispatch, type WorkerContext } from './dispatch.js';
import { HandlerCache } from './handler-cache.js';
import { HandlerRun, type RunEnd } from './handler-run.js';
import { runSuspect } from './isolation.js';
import { parseRecord } from './job-view.js';
import { Job } from './job.js';
import type { Jsonified } from './json-types.js';
import type { QueryJobs, QueueClient } from './operations.js';
import { postpone } from './postponement.js';
import { NO_RECORD } from './replay/execution.js';
import { MissingCalls } from './replay/missing-calls.js';
import { isTransientError, pause, retryTransient, LINEARIZABLE } from './retry.js';
import { StartGate } from './start-gate.js';
import { checkStart } from './work-start.js';
import { WorkerSession } from './worker-session.js';
import { TransactionBatcher } from './transaction-batcher.js';
import { warn } from './warn.js';
import type { WorkerSettings } from './worker-options.js';

/**
 * A function that processes one job. What it returns or resolves with is the job's result, and must be JSON. If it
 * throws or rejects, the attempt fails.
 */
export type Handler<Data, Result = unknown, Parsed = Jsonified<Data>> = (
  job: Job<Data, Result, Parsed>,
) => HandlerReturn<Result> | PromiseLike<HandlerReturn<Result>>;

/**
 * A handler that ends its job itself returns nothing, or the results of `job.finish()`.
 *
 * @hidden
 */
type HandlerReturn<Result> = Result | void | readonly OperationDone[];

/** A call of the handler, with the job that it was given. */
interface RunningHandler<Data> {
  readonly run: HandlerRun;
  readonly job: Job<Data>;
}

/** The work on one job, from its delivery to the end of `onFailed`. */
interface JobTask<Data> {
  /**
   * Runs the handler and `onFailed` inside a function with a unique name, so close() can tell from the async stack
   * which task is awaiting it (awaiters.ts).
   */
  runner: TaskRunner;
  done: Promise<void>;
  dispatch?: Dispatch;
  handler?: RunningHandler<Data>;
  /** The notes that arrived before the job itself, which was being fetched. */
  readonly earlyNotes: Uint8Array[];
  /** True if the handler stays in memory after the task, and keeps the runner. */
  isCached?: boolean;
  /** True while this task's handler or `onFailed` awaits close(). If close() waited for the task, it would deadlock. */
  isAwaitingClose?: boolean;
}

/** What a worker gets from the queue that created it. */
export interface QueueContext {
  readonly kv: QueueClient;
  readonly queryJobs: QueryJobs;
  readonly keys: QueueKeys;
  /** What the client closes when it is closed itself. */
  readonly resources: HeldResources;
  readonly defaults: QueueOptions;
  readonly versionCache: ClusterVersionCache;
}

const RETRY_MS = 250;
const HANDLER_WAIT_MS_MAX = 1_000;
/** The delay before retrying when the auth token's storage quota is too full for the worker's own keys. */
const QUOTA_RETRY_MS = 1_000;
/** The timeout of one long poll for jobs. */
const LONG_POLL_MS = 30_000;
/**
 * Once no job runs, close() waits for the cluster to end the session (to deregister the worker). That wait lasts for
 * what remains of close()'s timeout, clamped to these bounds.
 */
const DEREGISTER_MS_MIN = 1_000;
const DEREGISTER_MS_MAX = 5_000;
/**
 * After these errors, the worker starts a new session with a new lease and continues. In queues, KVD_LOCK_LOST means
 * that a session or a job was lost.
 */
const SESSION_RESTART_CODES: ReadonlySet<string> = new Set([
  'KVD_LOCK_LOST',
  'KVD_LEASE_NOT_FOUND',
  'KVD_SESSION_EXPIRED',
  'KVD_FENCED',
  'KVD_COMPACTED',
]);

/** The workers of each client, which its `resources` identify. */
const workersByClient = new WeakMap<HeldResources, Set<Pick<Worker, 'stopAttempts'>>>();

/**
 * Fires the signal of a job that had failed by `revision`, if a worker of this client still runs it. The worker would
 * learn of the failure from its own long poll, but perhaps only after `result()` has reported it.
 */
export async function stopFailedJob(
  resources: HeldResources,
  queue: string,
  id: string,
  revision: number,
): Promise<void> {
  const workers = [...(workersByClient.get(resources) ?? [])];
  await Promise.all(workers.flatMap((worker) => worker.stopAttempts(queue, id, revision)));
}

/** A worker, as `queue.work()` and `queue.workflow()` return it. It processes jobs until it or its client is closed. */
export class Worker<Data = unknown> {
  /**
   * Fires when the worker cannot continue, as when its token was revoked. Its reason is the KvdError. If there is no
   * listener, a process warning is emitted.
   */
  readonly signal: AbortSignal;
  /** Aborts `signal`. */
  private readonly failure = new AbortController();
  /** Fires when close() is called, or the client is closed. */
  private readonly closing = new AbortController();
  /** Fires when close() stops waiting for the cluster. */
  private readonly abandoned = new AbortController();
  /** One task for each job assigned to this worker that has not yet ended, by "CLAIM ID". */
  private readonly tasks = new Map<string, JobTask<Data>>();
  private readonly cache: HandlerCache<RunningHandler<Data>>;
  /** When close() was called, and when it stops waiting. */
  private closeTimes: { readonly beganMs: number; readonly deadlineMs: number } | undefined;
  /**
   * The number of running handlers. A handler may continue after job.finish(), while the cluster dispatches the next
   * job.
   */
  private runningHandlers = 0;
  /** A FIFO queue of the jobs that wait for `runningHandlers` to fall below the concurrency. Each entry wakes one. */
  private readonly waitingForHandler: (() => void)[] = [];
  private readonly closedError = new KvdError('KVD_CLOSED', 'the worker is closed', 'unknown');
  /** The ids of the jobs that were running when this worker's lease last expired, and the error that reported it. */
  private lastLeaseExpiry: { readonly ids: ReadonlySet<string>; readonly reason: KvdError } | undefined;
  private readonly startGate: StartGate;
  private readonly warnedSubjects = new Set<string>();
  /** Settles when the main loop, run(), has returned. */
  private readonly mainLoopDone: Promise<void>;

  /** @internal */
  constructor(
    private readonly queue: QueueContext,
    private readonly handler: Handler<Data>,
    private readonly options: WorkerSettings<Data>,
  ) {
    this.signal = this.failure.signal;
    this.startGate = new StartGate(options.concurrency);
    this.cache = new HandlerCache(options.maxCachedJobs);
    const unregister = queue.resources.add(() => this.shutDown(performance.now(), undefined));
    const workers = workersByClient.get(queue.resources) ?? new Set();
    workersByClient.set(queue.resources, workers.add(this));
    this.mainLoopDone = untraced(() => this.run()).finally(() => {
      workers.delete(this);
      unregister();
    });
  }

  /** @internal Stops the attempts of a job that were dispatched by `revision`, at which the job had failed. */
  stopAttempts(queue: string, id: string, revision: number): Promise<void>[] {
    if (queue !== this.queue.keys.queue) return [];
    return this.dispatches
      .filter(
        ({ reference, isRunningAttempt }) =>
          reference.id === id && reference.claim <= revision && isRunningAttempt,
      )
      .map((dispatch) => dispatch.markTaken());
  }

  private get dispatches(): Dispatch[] {
    return [...this.tasks.values()].flatMap(({ dispatch }) => dispatch ?? []);
  }

  /**
   * Shuts down gracefully: accepts no more jobs, and resolves when the running jobs have ended. After `timeoutMs` it
   * stops waiting: the signals of the jobs that are still running fire, and the jobs return to the queue without losing
   * an attempt. If the cluster does not respond, it resolves at most a second later, and other workers get the jobs
   * after `ttlMs`.
   *
   * A job with steps is handed over to another worker between two steps:
   *
   * - A workflow starts no further step. The exception is a step that races a running one, which might not end until it
   *   loses.
   * - A job of `queue.work()` goes on during the first half of `timeoutMs`. It is handed over earlier if its longest
   *   step so far might not fit into the remaining time.
   *
   * A handler or `onFailed` may await this call. It then waits only for the other jobs, and the worker stops after the
   * caller's job.
   */
  async close(options: CloseOptions = {}): Promise<void> {
    // Other queue libraries accept close(true) or close(5000). Ignoring such an argument would mean waiting without a
    // limit.
    if (typeof options === 'boolean' || typeof options === 'number')
      throw badRequest('close takes its timeout as an option: close({ timeoutMs: 5_000 })');
    const deadlineMs = performance.now() + closeTimeoutOf('close', options);
    this.closing.abort();
    const name = this.tasks.size === 0 ? undefined : await awaitingTaskName();
    const callingTask = [...this.tasks.values()].find(({ runner }) => runner.name === name);
    await this.shutDown(deadlineMs, callingTask);
  }

  /** Calls `close()`, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  /**
   * Waits for the tasks to end, and stops the jobs that still run at `deadlineMs`. `callingTask` is the task whose
   * handler or `onFailed` called close(), if any; it is neither awaited nor stopped.
   */
  private async shutDown(deadlineMs: number, callingTask: JobTask<Data> | undefined): Promise<void> {
    this.closing.abort();
    if (deadlineMs < (this.closeTimes?.deadlineMs ?? Infinity))
      this.closeTimes = { beganMs: performance.now(), deadlineMs };
    if (callingTask !== undefined) callingTask.isAwaitingClose = true;
    // A task that calls close() waits for no task that is also inside close(), since they would wait for each other.
    const otherTasks = [...this.tasks.values()].filter(
      (task) => callingTask === undefined || !task.isAwaitingClose,
    );
    const otherTasksDone = Promise.all(otherTasks.map(({ done }) => done));
    const haveEndedInTime = await settlesWithin(otherTasksDone, deadlineMs - performance.now());
    if (!haveEndedInTime)
      for (const task of this.tasks.values())
        if (task !== callingTask) task.handler?.run.failAttempt(this.closedError);
    const deregisterMs = Math.min(
      Math.max(deadlineMs - performance.now(), DEREGISTER_MS_MIN),
      DEREGISTER_MS_MAX,
    );
    if (callingTask === undefined) {
      const hasDeregistered = await settlesWithin(this.mainLoopDone, deregisterMs);
      if (!hasDeregistered) this.abandoned.abort(this.closedError);
      return;
    }
    await settlesWithin(otherTasksDone, deregisterMs);
    callingTask.isAwaitingClose = false;
    // The rest of the shutdown happens after the caller's job.
    void callingTask.done.then(() => this.close());
  }

  /** The main loop. Each iteration is one session: register, process jobs, deregister. */
  private async run(): Promise<void> {
    const closingSignal = this.closing.signal;
    const whenAbandoned = new Promise<void>((resolve) => onAbort(this.abandoned.signal, resolve));
    while (!closingSignal.aborted) {
      const endRegistration = announceRegistration();
      try {
        await this.checkCluster(closingSignal);
        if (closingSignal.aborted) return endRegistration();
        const session = await this.beginSession();
        endRegistration();
        const context = this.contextOf(session);
        onAbort(session.signal, () => this.markAllLost(session.signal.reason as KvdError));
        try {
          await this.receiveJobs(context);
          const tasksDone = Promise.all([...this.tasks.values()].map(({ done }) => done));
          await Promise.race([tasksDone, whenAbandoned]);
        } catch (error) {
          // A request that was aborted because the session had ended only says KVD_CLOSED.
          const isAborted =
            session.signal.aborted && error instanceof KvdError && error.code === 'KVD_CLOSED';
          const reason: unknown = isAborted ? session.signal.reason : error;
          await session.end(error);
          throw reason;
        }
        await session.end();
      } catch (error) {
        endRegistration();
        // Requests aborted by close() are not failures.
        if (closingSignal.aborted && error instanceof KvdError && error.code === 'KVD_CLOSED') return;
        // Quota usage falls when results expire or jobs are dropped, and the cluster version rises with an upgrade.
        const isTooOld = error instanceof KvdError && error.code === 'KVD_LEVEL_TOO_LOW';
        if (isQuotaError(error) || isTooOld) {
          const subject = isTooOld ? 'an upgrade' : 'quota';
          this.warnOnce(
            subject,
            `the worker of queue '${this.queue.keys.queue}' is waiting for ${subject}`,
            error,
          );
          await pause(QUOTA_RETRY_MS, closingSignal);
          continue;
        }
        if (isFatal(error)) {
          this.stopPermanently(error);
          return;
        }
        await pause(RETRY_MS, closingSignal);
      }
    }
  }

  /** Registers this worker with the cluster. */
  private beginSession(): Promise<WorkerSession> {
    const { kv, keys, versionCache } = this.queue;
    const { concurrency, ttlMs } = this.options;
    const sessionOptions = { ttlMs, concurrency, clusterVersion: versionCache.known };
    return WorkerSession.begin(kv, keys, sessionOptions, this.abandoned.signal);
  }

  /** Builds the context that all jobs of one session share. */
  private contextOf(session: WorkerSession): WorkerContext {
    const { kv } = this.queue;
    return {
      ...this.queue,
      session,
      completions: new TransactionBatcher(kv, () => session.signal),
      missingCalls: new MissingCalls(),
      warnOnce: this.warnOnce,
    };
  }

  private readonly warnOnce = (subject: string, what: string, reason: unknown): void => {
    const code = subject === 'quota' ? 'KVD_FORBIDDEN' : 'KVD_BAD_REQUEST';
    if (!this.warnedSubjects.has(subject)) warn(what, reason, code);
    this.warnedSubjects.add(subject);
  };

  private stopPermanently(error: unknown): void {
    if (!this.closing.signal.aborted && getEventListeners(this.signal, 'abort').length === 0) {
      const code = error instanceof KvdError ? error.code : undefined;
      warn(`the worker of queue '${this.queue.keys.queue}' has stopped`, error, code);
    }
    this.failure.abort(error);
  }

  /** Called when the session has ended. Marks all unfinished jobs as lost, and warns if the lease has expired. */
  private markAllLost(reason: KvdError): void {
    this.cache.clear();
    const held = this.dispatches.filter(({ isEnded }) => !isEnded);
    for (const dispatch of held) dispatch.markLost(reason);
    const lost = held.map(({ reference }) => reference);
    if (lost.length === 0 || reason.code !== 'KVD_LEASE_NOT_FOUND') return;
    this.lastLeaseExpiry = { ids: new Set(lost.map(({ id }) => id)), reason };
    const lostJobsText = `job '${lost[0]?.id}'${lost.length > 1 ? ` and ${lost.length - 1} more` : ''}`;
    warn(`${lostJobsText} of queue '${this.queue.keys.queue}' may run again`, reason, 'KVD_LOCK_LOST');
  }

  /** Fails if the auth token may not use the queue, or the cluster is too old. Also refreshes the cluster version. */
  private async checkCluster(signal: AbortSignal): Promise<void> {
    const { versionCache, queryJobs } = this.queue;
    await Promise.all([
      queryJobs(TRIAL_JOBS_QUERY, { ...LINEARIZABLE, signal }),
      versionCache.refresh({ signal }),
    ]);
  }

  /** Long-polls for the jobs that the cluster dispatches and starts them, until the worker is closed. */
  private async receiveJobs(context: WorkerContext): Promise<void> {
    const { session } = context;
    const { queryJobs, versionCache } = this.queue;
    const stopSignal = AbortSignal.any([this.closing.signal, session.signal]);
    // The revision up to which dispatches have been seen. A job with a higher claim is new.
    let seenRevision = session.createRevision - 1;
    const longPoll = async (consistency: 'stale' | 'linearizable', signal: AbortSignal): Promise<void> => {
      const query = { type: 'worker', worker: session.name, seenRevision } as const;
      const { jobs, next, revision } = await retryTransient(
        () => queryJobs(query, { consistency, timeoutMs: LONG_POLL_MS, signal }),
        signal,
      );
      if (next === WORKER_PAGE.workerGone)
        throw new KvdError('KVD_LOCK_LOST', "the worker's key was deleted");
      if (jobs.length > 0) await versionCache.refreshIfStale({ signal });
      if (next === WORKER_PAGE.allJobs) {
        this.markUnlistedJobsLost(new Set(jobs.map(taskKeyOf)));
        void this.cache.evictDeleted(stopSignal);
      }
      for (const job of jobs) {
        if (job.claim > seenRevision) this.startTask(context, job);
        else if (job.notes.length > 0) this.passNotes(job);
      }
      seenRevision = Math.max(seenRevision, revision);
    };
    while (!stopSignal.aborted)
      await longPoll('stale', stopSignal).catch((error: unknown) => {
        if (!stopSignal.aborted) throw error;
      });
    if (session.signal.aborted) return;
    // The worker is closing. Set its concurrency to 0 to stop dispatch, then collect the jobs already dispatched to it.
    await retryTransient(() => session.writeKey(0), session.signal);
    await longPoll('linearizable', session.signal);
    // A job that is canceled or timed out from now on must still be interrupted, or close() would wait for it.
    if (this.tasks.size === 0) return;
    const tasksDone = new AbortController();
    void Promise.all([...this.tasks.values()].map(({ done }) => done)).then(() => tasksDone.abort());
    const drainedSignal = AbortSignal.any([tasksDone.signal, session.signal]);
    while (!drainedSignal.aborted)
      await longPoll('stale', drainedSignal).catch((error: unknown) => {
        if (!drainedSignal.aborted) throw error;
      });
  }

  /** Marks as lost the jobs that the cluster no longer lists for this worker. `held` has "CLAIM ID" for each job. */
  private markUnlistedJobsLost(held: ReadonlySet<string>): void {
    for (const [key, { dispatch }] of this.tasks)
      if (!held.has(key) && dispatch?.isRunningAttempt === true) void dispatch.markTaken();
  }

  /** A replica announces with a running job's notes that some of its waits have ended. */
  private passNotes(job: AssignedJob): void {
    const task = this.tasks.get(taskKeyOf(job));
    if (task?.dispatch === undefined) task?.earlyNotes.push(job.notes);
    else task.dispatch.onNotes(job.notes);
  }

  private startTask(context: WorkerContext, assigned: AssignedJob): void {
    const key = taskKeyOf(assigned);
    const task: JobTask<Data> = { runner: TaskRunner.acquire(), done: Promise.resolve(), earlyNotes: [] };
    this.tasks.set(key, task);
    task.done = this.processJob(context, assigned, task)
      .catch(async (error: unknown) => {
        // End the session, so that the cluster reassigns the job. It would otherwise stay with this worker forever.
        if (!(error instanceof KvdError && error.code === 'KVD_LOCK_LOST')) await context.session.end(error);
      })
      .finally(() => {
        if (this.tasks.get(key) === task) this.tasks.delete(key);
        if (task.isCached) return;
        if (task.handler !== undefined) task.handler.run.runner = null;
        task.runner.release();
      });
  }

  /** Fetches a job that was delivered without its record. Returns undefined if it was canceled. */
  private async fetchJob(
    { id, claim, state }: AssignedJob,
    { signal }: WorkerSession,
  ): Promise<AssignedJob | undefined> {
    const { jobs } = await retryTransient(
      () => this.queue.queryJobs({ type: 'job', id, waitsForEnd: false }, { ...LINEARIZABLE, signal }),
      signal,
    );
    // The offer of a failure has a claim of its own.
    const [job] = jobs;
    return job !== undefined && (state === 'failed' ? job.state === state : job.claim === claim)
      ? { ...job, claim }
      : undefined;
  }

  /** Runs one attempt of a delivered job, or fails the job at once if it cannot run (readJob()). */
  private async processJob(
    context: WorkerContext,
    delivered: AssignedJob,
    task: JobTask<Data>,
  ): Promise<void> {
    // An empty record has to be fetched, as when the job was too large for the long poll's response.
    const assigned =
      delivered.record.length > 0 ? delivered : await this.fetchJob(delivered, context.session);
    if (assigned === undefined || context.session.signal.aborted) return;
    const { lastLeaseExpiry } = this;
    const earlierLoss = lastLeaseExpiry?.ids.has(assigned.id) ? lastLeaseExpiry.reason : undefined;
    const { record, problem } = readJob(assigned, earlierLoss);
    const dispatch = new Dispatch(context, assigned, record);
    task.dispatch = dispatch;
    for (const notes of task.earlyNotes) dispatch.onNotes(notes);
    // The dispatch can arrive before the response to the suspension that it ends.
    const { resumes } = dispatch.notes;
    if (resumes > 0) await this.tasks.get(taskKeyOf({ id: assigned.id, claim: resumes }))?.done;
    if (problem !== undefined) this.cache.evict(assigned.id);
    const cached = this.cache.take(dispatch);
    if (cached !== undefined) {
      task.runner.release();
      task.runner = cached.run.runner as TaskRunner;
      dispatch.listener = cached.run;
    }
    task.handler = cached ?? this.newHandler(dispatch, task);
    const end: RunEnd =
      problem === undefined
        ? await this.runAttempt(dispatch, task, cached !== undefined)
        : { type: 'failed', error: problem, isPermanent: true, record: NO_RECORD };
    await this.endDispatch(dispatch, task, end);
  }

  private newHandler(dispatch: Dispatch, task: JobTask<Data>): RunningHandler<Data> {
    const run = new HandlerRun(dispatch, this.options, this.shouldHandOver, task.runner);
    return { run, job: new Job<Data>(run) };
  }

  /** A job of work() gets half of the timeout to finish, as long as its longest step would still fit. */
  private readonly shouldHandOver = (longestStepMs: number): boolean => {
    if (!this.closing.signal.aborted || this.options.isWorkflow) return this.closing.signal.aborted;
    if (this.closeTimes === undefined) return false;
    const { beganMs, deadlineMs } = this.closeTimes;
    return deadlineMs - performance.now() < Math.max((deadlineMs - beganMs) / 2, 1.5 * longestStepMs);
  };

  private async runAttempt(dispatch: Dispatch, task: JobTask<Data>, isCached: boolean): Promise<RunEnd> {
    const { assigned } = dispatch;
    const { run } = task.handler as RunningHandler<Data>;
    if (!this.options.mayWait && (dispatch.notes.hasWaits || dispatch.isCancelRequested)) {
      const end = await checkStart(dispatch);
      if (end !== undefined) return end;
    }
    const start = (): Promise<RunEnd> => this.runWithinConcurrency(dispatch, task, isCached);
    if (isIsolated(assigned) && !isCached)
      this.warnOnce(
        'isolation',
        `job '${dispatch.reference.id}' of queue '${this.queue.keys.queue}' is suspected of crashing its worker, and runs alone`,
        'the other jobs of the queue need a second worker until it ends, also any whose result() it awaits',
      );
    try {
      return await (hasLostWorker(assigned) && !isCached
        ? runSuspect(start, isIsolated(assigned), [this.closing.signal, run.signal])
        : start());
    } catch (error) {
      if (isCached) run.evict();
      return { type: 'failed', error, isPermanent: false, record: NO_RECORD };
    }
  }

  /** Completes, fails, postpones or releases the job according to how its handler has ended, or keeps a waiting handler. */
  private async endDispatch(dispatch: Dispatch, task: JobTask<Data>, end: RunEnd): Promise<void> {
    const handler = task.handler as RunningHandler<Data>;
    if (end.type === 'returned') return dispatch.complete(end.value, this.options.isWorkflow);
    if (end.type === 'suspended') {
      const { session } = dispatch.context;
      task.isCached = !session.signal.aborted && !this.closing.signal.aborted;
      return task.isCached ? this.cache.add(handler) : handler.run.evict();
    }
    await handler.run.flush();
    if (end.type === 'postponed') return postpone(dispatch, end.reason, handler.run.releaseOperations());
    // A job that was interrupted by close() has not failed: it goes back to the queue.
    if (end.type !== 'failed' || end.error === this.closedError)
      return dispatch.release(undefined, handler.run.releaseOperations());
    const { operations, isCanceled } = end.record;
    const isClean = isCanceled && !(await dispatch.hasCallsInDoubt());
    if (await dispatch.fail(end.storedError ?? end.error, end.isPermanent, operations, isClean))
      await this.reportFailure(handler.job, end.error, task);
  }

  /** Runs or continues the handler as soon as fewer than `concurrency` handlers are running. */
  private async runWithinConcurrency(
    dispatch: Dispatch,
    task: JobTask<Data>,
    isCached: boolean,
  ): Promise<RunEnd> {
    const { context, record, reference } = dispatch;
    const { session } = context;
    if (this.runningHandlers < this.options.concurrency) this.runningHandlers += 1;
    else await this.waitForFreeHandler(record.attemptTimeoutMs);
    try {
      if (this.closing.signal.aborted || dispatch.isEnded) throw this.closedError;
      if (!dispatch.needsStartReport) await this.startGate.wait();
      else await session.starts.report(reference.claim).catch((error: unknown) => session.end(error));
      let { run, job } = task.handler as RunningHandler<Data>;
      if (run.abandonment !== undefined) throw this.closedError;
      const { handler } = this;
      const start = (given: Job<Data>): Promise<RunEnd> => run.start(() => handler(given));
      let end = await (isCached ? run.resume(dispatch) : start(job));
      while (end.type === 'replay') {
        await run.flush();
        if (dispatch.isEnded) throw this.closedError;
        // The notes that came with the job no longer say what its history has.
        Object.assign(dispatch.notes, { hasStepKeys: true, hasWaits: true });
        run.runner = null;
        task.handler = this.newHandler(dispatch, task);
        ({ run, job } = task.handler);
        end = await start(job);
      }
      return end;
    } finally {
      // A waiting job takes over this handler's place, in which case the count stays the same.
      const wakeWaitingJob = this.waitingForHandler.shift();
      if (wakeWaitingJob === undefined) this.runningHandlers -= 1;
      else wakeWaitingJob();
    }
  }

  /**
   * Waits until an earlier handler, which has outlived its job, returns. The cluster times an attempt from its dispatch, so
   * a job with a timeout waits only for a small part of it. It is then released, and starts afresh with its next dispatch.
   */
  private waitForFreeHandler(attemptTimeoutMs: number | undefined): Promise<void> {
    return new Promise((resolve, reject) => {
      const wake = (): void => {
        clearTimeout(timer);
        resolve();
      };
      const giveUp = (): void => {
        this.waitingForHandler.splice(this.waitingForHandler.indexOf(wake), 1);
        reject(this.closedError);
      };
      const timer =
        attemptTimeoutMs === undefined
          ? undefined
          : setTimeout(giveUp, Math.min(attemptTimeoutMs / 10, HANDLER_WAIT_MS_MAX));
      this.waitingForHandler.push(wake);
    });
  }

  private async reportFailure(job: Job<Data>, error: unknown, task: JobTask<Data>): Promise<void> {
    const { onFailed } = this.options;
    try {
      if (onFailed === undefined)
        warn(`job '${job.id}' of queue '${this.queue.keys.queue}' has failed`, error);
      else await task.runner.run(() => onFailed(job, error));
    } catch (thrown) {
      warn(`onFailed has failed for job '${job.id}'`, thrown);
    }
  }
}

function taskKeyOf({ claim, id }: Pick<AssignedJob, 'claim' | 'id'>): string {
  return `${claim} ${id}`;
}

/** True if the worker cannot recover from this error by starting a new session. */
function isFatal(error: unknown): boolean {
  if (isTransientError(error)) return false;
  return !(error instanceof KvdError && SESSION_RESTART_CODES.has(error.code));
}

/**
 * Parses a job's record: its data and options. Also returns a `problem` if the job must not run: its stored JSON is
 * invalid, or its last attempt has timed out or was lost with a worker, which leaves only `onFailed` to be called (rule
 * J8). The parameter `cause` says why this worker lost the job earlier, if it did.
 */
function readJob(
  assigned: AssignedJob,
  cause: KvdError | undefined,
): {
  readonly record: JobRecord;
  readonly problem?: unknown;
} {
  try {
    const key = `job '${assigned.id}'`;
    const record = parseRecord<JobRecord>({ key, value: assigned.record });
    // Throws if the notes (stored step results and progress) are invalid. A job that ran without its notes would repeat
    // the steps that it has completed.
    if (assigned.notes.length > 0) parseRecord({ key, value: assigned.notes });
    if (!hasValidOptions(record))
      throw new Error(`${key} has options that are not valid: was it edited by hand?`);
    if (countedAttempt(assigned) > record.attempts)
      return { record, problem: new Error(LAST_WORKER_GONE, cause && { cause }) };
    return assigned.state === 'failed' ? { record, problem: attemptTimeoutError(record) } : { record };
  } catch (problem) {
    return { record: { data: null, attempts: 0, backoffMs: 0 }, problem };
  }
}
