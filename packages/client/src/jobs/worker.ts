/**
 * The queue worker. Processes the jobs that the cluster dispatches to it, until it is closed.
 *
 * Rule: the cluster reassigns a worker's jobs only when the worker's key is gone, and every operation that ends a job
 *   includes its claim.
 * Why: a worker that was paused, and is unaware that its jobs were taken over, cannot complete any of them.
 */
import { getEventListeners } from 'node:events';
import {
  countedAttempt,
  hasValidOptions,
  isIsolated,
  isQuotaError,
  closeTimeoutOf,
  type JobRecord,
  KvdError,
  LAST_WORKER_GONE,
  type QueueKeys,
  STRICT_QUEUES_LEVEL,
  WORKER_GONE,
} from '@kvd/protocol';
import { awaitingTaskName, newTaskName, runNamedTask } from '../awaiters.js';
import type { HeldResources } from '../held-resources.js';
import { bad } from '../checks.js';
import { onAbort } from '../abort.js';
import type { CloseOptions } from '../options.js';
import { settlesWithin } from '../timeouts.js';
import type { ClusterVersion } from './cluster-version.js';
import { runIsolated } from './isolation.js';
import { recordIn } from './job-view.js';
import { type WorkerContext, Job } from './job.js';
import { type AssignedJob, requeueStalledJobs, claimJobs } from './legacy-claiming.js';
import type { QueryJobs, Operations } from './operations.js';
import { isTransientError, pause, retryTransient, LINEARIZABLE } from './retry.js';
import { WorkerSession } from './worker-session.js';
import { TransactionBatcher } from './transaction-batcher.js';
import { warn } from './warn.js';

export type Handler<Data> = (job: Job<Data>) => unknown;

export interface WorkOptions<Data = unknown> {
  /** How many jobs are processed concurrently. Default: 1. */
  readonly concurrency?: number;
  /**
   * The TTL in ms, after which the stalled jobs of an unreachable worker are reassigned to other workers. Default:
   * 10,000.
   */
  readonly ttlMs?: number;
  /** Called when the last attempt of a job has failed. Default: emits a process warning. */
  readonly onFailed?: (job: Job<Data>, error: unknown) => unknown;
  /** Closes the worker. */
  readonly signal?: AbortSignal;
}

/** The work on one job, from its delivery to the end of `onFailed`. */
interface Task<Data> {
  /** The application's callbacks run under this name, by which close() recognizes its caller. */
  readonly name: string;
  done: Promise<void>;
  job?: Job<Data>;
  /** Its handler or `onFailed` awaits close(), so that call cannot wait for it. */
  isClosing?: boolean;
}

export interface QueueContext {
  readonly kv: Operations;
  readonly ask: QueryJobs;
  readonly keys: QueueKeys;
  readonly belongings: HeldResources;
  readonly keepMs: number;
  readonly version: ClusterVersion;
}

const RETRY_MS = 250;
/** A worker whose token has no quota left for the worker's own keys retries after this delay. */
const QUOTA_RETRY_MS = 1_000;
/** The polling interval for a cluster that does not dispatch jobs. */
const POLL_INTERVAL_MS = 100;
const POLLS_PER_VERSION_CHECK = 50;
/** The timeout of one long poll for jobs. */
const LONG_POLL_MS = 30_000;
/** Once no job runs, close() waits for the cluster for the rest of its timeout, within these bounds. */
const LEAVE_MS_MIN = 1_000;
const LEAVE_MS_MAX = 5_000;
/** After these errors, the worker starts a new session with a new lease and continues. */
const SESSION_RESTART_CODES: ReadonlySet<string> = new Set([
  'KVD_LOCK_LOST',
  'KVD_LEASE_NOT_FOUND',
  'KVD_SESSION_EXPIRED',
  'KVD_FENCED',
  'KVD_COMPACTED',
]);

export class Worker<Data = unknown> {
  /**
   * Fires when the worker cannot continue, as when its token was revoked. Its reason is the KvdError. If there is no
   * listener, a process warning is emitted.
   */
  readonly signal: AbortSignal;
  private readonly failure = new AbortController();
  private readonly closing = new AbortController();
  /** Fires when close() stops waiting for the cluster. */
  private readonly abandoned = new AbortController();
  /** The jobs that this worker holds, with their claims. */
  private readonly jobs = new Map<Job<Data>, number>();
  /** One task for each job assigned to this worker that has not yet ended, by task name. */
  private readonly tasks = new Map<string, Task<Data>>();
  /**
   * The number of running handlers. A handler may continue after job.finish(), while the cluster dispatches the next
   * job.
   */
  private handlers = 0;
  /** Jobs that wait for a handler to return. */
  private readonly turns: (() => void)[] = [];
  private readonly closedError = new KvdError('KVD_CLOSED', 'the worker is closed', 'unknown');
  /** The jobs that were running when the last lease expired, and why it did. */
  private expired: { readonly ids: ReadonlySet<string>; readonly reason: KvdError } | undefined;
  private hasWarnedOfResult = false;
  private hasWarnedOfQuota = false;
  private readonly ended: Promise<void>;

  /** @internal */
  constructor(
    private readonly place: QueueContext,
    private readonly handler: Handler<Data>,
    private readonly options: Required<Pick<WorkOptions, 'concurrency' | 'ttlMs'>> &
      Pick<WorkOptions<Data>, 'onFailed'>,
  ) {
    this.signal = this.failure.signal;
    const unregister = place.belongings.add(() => this.shutDown(performance.now(), undefined));
    this.ended = this.run().finally(unregister);
  }

  /**
   * Shuts down gracefully: accepts no more jobs, and resolves when the running jobs have ended. After `timeoutMs` it
   * stops waiting: the signals of the jobs that are still running fire, and the jobs are returned to the queue. If the
   * cluster does not respond, it resolves at most a second later, and other workers get the jobs after `ttlMs`.
   *
   * A handler or `onFailed` may await it. It then waits only for the other jobs, and the worker stops after the
   * caller's job.
   */
  async close(options: CloseOptions = {}): Promise<void> {
    // Other queue libraries accept close(true) or close(5000). Ignoring such an argument would mean waiting without a
    // limit.
    if (typeof options === 'boolean' || typeof options === 'number')
      throw bad('close takes its timeout as an option: close({ timeoutMs: 5_000 })');
    const untilMs = performance.now() + closeTimeoutOf('close', options);
    this.closing.abort();
    const caller = this.tasks.size === 0 ? undefined : this.tasks.get((await awaitingTaskName()) ?? '');
    await this.shutDown(untilMs, caller);
  }

  /** Waits for all tasks but `caller`, and stops those that still run at `untilMs`. */
  private async shutDown(untilMs: number, caller: Task<Data> | undefined): Promise<void> {
    this.closing.abort();
    if (caller !== undefined) caller.isClosing = true;
    const others = [...this.tasks.values()].filter((task) => caller === undefined || !task.isClosing);
    const othersDone = Promise.all(others.map(({ done }) => done));
    if (!(await settlesWithin(othersDone, untilMs - performance.now())))
      for (const task of this.tasks.values()) if (task !== caller) task.job?.stop(this.closedError);
    const leaveMs = Math.min(Math.max(untilMs - performance.now(), LEAVE_MS_MIN), LEAVE_MS_MAX);
    if (caller === undefined) {
      if (!(await settlesWithin(this.ended, leaveMs))) this.abandoned.abort(this.closedError);
      return;
    }
    await settlesWithin(othersDone, leaveMs);
    caller.isClosing = false;
    // The rest of the shutdown happens after the caller's job.
    void caller.done.then(() => this.close());
  }

  private async run(): Promise<void> {
    const closed = this.closing.signal;
    const abandoned = this.abandoned.signal;
    const onAbandoned = new Promise<void>((resolve) => onAbort(abandoned, resolve));
    while (!closed.aborted) {
      try {
        const isOld = await this.isOld();
        if (closed.aborted) return;
        const { kv, keys, version } = this.place;
        const { concurrency, ttlMs } = this.options;
        const room = isOld ? null : concurrency;
        const reportsStarts = !isOld && version.known >= STRICT_QUEUES_LEVEL;
        const session = await WorkerSession.begin(kv, keys, { ttlMs, room, reportsStarts }, abandoned);
        const context: WorkerContext = {
          ...this.place,
          shift: session,
          isOld,
          ends: new TransactionBatcher(kv, () => session.signal),
          get clusterVersion(): number {
            return version.known;
          },
        };
        onAbort(session.signal, () => this.loseAll(session.signal.reason as KvdError));
        try {
          await (isOld ? this.takeAll(context) : this.receiveJobs(context));
          await Promise.race([Promise.all([...this.tasks.values()].map(({ done }) => done)), onAbandoned]);
        } catch (error) {
          await session.end(error);
          throw error;
        }
        await session.end();
      } catch (error) {
        // Requests aborted by close() are not failures.
        if (closed.aborted && error instanceof KvdError && error.code === 'KVD_CLOSED') return;
        if (isQuotaError(error)) {
          await this.waitForQuota(error);
          continue;
        }
        const isOver =
          !isTransientError(error) && !(error instanceof KvdError && SESSION_RESTART_CODES.has(error.code));
        if (isOver) {
          this.stopForGood(error);
          return;
        }
        await pause(RETRY_MS, closed);
      }
    }
  }

  /** Waits before retrying. Quota usage falls when results expire or jobs are dropped. */
  private async waitForQuota(error: unknown): Promise<void> {
    if (!this.hasWarnedOfQuota)
      warn(`the worker of queue '${this.place.keys.queue}' is waiting for quota`, error, 'KVD_FORBIDDEN');
    this.hasWarnedOfQuota = true;
    await pause(QUOTA_RETRY_MS, this.closing.signal);
  }

  private stopForGood(error: unknown): void {
    if (!this.closing.signal.aborted && getEventListeners(this.signal, 'abort').length === 0) {
      const code = error instanceof KvdError ? error.code : undefined;
      warn(`the worker of queue '${this.place.keys.queue}' has stopped`, error, code);
    }
    this.failure.abort(error);
  }

  private loseAll(reason: KvdError): void {
    const lost = [...this.jobs.keys()].filter((job) => !job.isOver);
    for (const job of lost) job.lose(reason);
    if (lost.length === 0 || reason.code !== 'KVD_LEASE_NOT_FOUND') return;
    this.expired = { ids: new Set(lost.map(({ id }) => id)), reason };
    const which = `job '${lost[0]?.id}'${lost.length > 1 ? ` and ${lost.length - 1} more` : ''}`;
    warn(`${which} of queue '${this.place.keys.queue}' may run again`, reason, 'KVD_LOCK_LOST');
  }

  /** Returns whether the cluster is too old to dispatch jobs. Also refreshes the cluster version. */
  private async isOld(): Promise<boolean> {
    const { version, ask } = this.place;
    const { signal } = this.closing;
    await version.refresh({ signal });
    try {
      // This also shows whether the token may use the queue.
      await ask({ of: 'waiting', limit: 1 }, { ...LINEARIZABLE, signal });
      return false;
    } catch (error) {
      if (error instanceof KvdError && error.code === 'KVD_LEVEL_TOO_LOW') return true;
      throw error;
    }
  }

  /** Long-polls for the jobs that the cluster dispatches and starts them, until the worker is closed. */
  private async receiveJobs(context: WorkerContext): Promise<void> {
    const { shift: session } = context;
    const { ask, version } = this.place;
    const over = AbortSignal.any([this.closing.signal, session.signal]);
    let after = session.since - 1;
    const longPoll = async (consistency: 'stale' | 'linearizable', signal: AbortSignal): Promise<void> => {
      const asked = { of: 'worker', name: session.name, after } as const;
      const { jobs, next, revision } = await retryTransient(
        () => ask(asked, { consistency, timeoutMs: LONG_POLL_MS, signal }),
        signal,
      );
      if (next === WORKER_GONE) throw new KvdError('KVD_LOCK_LOST', "the worker's key was deleted");
      if (jobs.length > 0) await version.refreshIfStale({ signal });
      // The worker was touched, so the response lists all jobs that it still holds.
      if (next === null) this.loseOthers(new Set(jobs.map(({ id, claim }) => `${claim} ${id}`)));
      for (const job of jobs) if (job.claim > after) this.begin(context, job);
      after = Math.max(after, revision);
    };
    while (!over.aborted)
      await longPoll('stale', over).catch((error: unknown) => {
        if (!over.aborted) throw error;
      });
    if (session.signal.aborted) return;
    await retryTransient(() => session.make(0), session.signal);
    await longPoll('linearizable', session.signal);
  }

  private loseOthers(held: ReadonlySet<string>): void {
    for (const [job, claim] of this.jobs)
      if (!held.has(`${claim} ${job.id}`) && !job.isLeaving && !job.isOver) job.lose();
  }

  /** Polls for jobs and claims them, until the cluster is upgraded to a version that dispatches jobs. */
  private async takeAll(context: WorkerContext): Promise<void> {
    const { kv, keys, shift: session } = context;
    const over = AbortSignal.any([this.closing.signal, session.signal]);
    for (let look = 1; !over.aborted; look += 1) {
      const free = this.options.concurrency - this.tasks.size;
      const jobs = free > 0 ? await claimJobs(kv, keys, session, free) : [];
      for (const job of jobs) this.begin(context, job);
      if (jobs.length > 0) continue;
      if (look % POLLS_PER_VERSION_CHECK === 0 && !(await this.isOld())) return;
      await requeueStalledJobs(kv, keys);
      await pause(POLL_INTERVAL_MS, over);
    }
  }

  private begin(context: WorkerContext, given: AssignedJob): void {
    const name = newTaskName();
    const task: Task<Data> = { name, done: Promise.resolve() };
    this.tasks.set(name, task);
    task.done = this.doJob(context, given, task)
      .catch(async (error: unknown) => {
        // Otherwise the job would stay assigned to this worker forever.
        if (!(error instanceof KvdError && error.code === 'KVD_LOCK_LOST')) await context.shift.end(error);
      })
      .finally(() => this.tasks.delete(name));
  }

  /** Fetches a job that was too large to be delivered in a batch. Returns undefined if it was cancelled. */
  private async whole(
    { id, claim }: AssignedJob,
    { signal }: WorkerSession,
  ): Promise<AssignedJob | undefined> {
    const { jobs } = await retryTransient(
      () => this.place.ask({ of: 'one', name: id }, { ...LINEARIZABLE, signal }),
      signal,
    );
    return jobs.find((job) => job.claim === claim);
  }

  private async doJob(context: WorkerContext, delivered: AssignedJob, task: Task<Data>): Promise<void> {
    const given = delivered.record.length > 0 ? delivered : await this.whole(delivered, context.shift);
    if (given === undefined || context.shift.signal.aborted) return;
    const { record, problem } = readJob(
      given,
      this.expired?.ids.has(given.id) ? this.expired.reason : undefined,
    );
    const job = new Job<Data>(context, given, record, task.name);
    this.jobs.set(job, given.claim);
    task.job = job;
    try {
      await (problem === undefined ? this.attempt(job, context, given, task) : this.fail(job, problem, task));
    } finally {
      this.jobs.delete(job);
    }
  }

  private async attempt(
    job: Job<Data>,
    context: WorkerContext,
    given: AssignedJob,
    task: Task<Data>,
  ): Promise<void> {
    let returned: unknown;
    try {
      const run = (): Promise<unknown> => this.runWithinConcurrency(job, context, given.claim, task);
      returned = await (isIsolated(given) ? runIsolated(run, [this.closing.signal, job.signal]) : run());
    } catch (error) {
      return error === this.closedError ? job.release() : this.fail(job, error, task);
    }
    await job.end(returned, (why) => {
      if (!this.hasWarnedOfResult)
        warn(`job '${job.id}' is done, but its result is not kept`, why, 'KVD_BAD_REQUEST');
      this.hasWarnedOfResult = true;
    });
  }

  /** Runs the handler as soon as fewer than `concurrency` handlers are running. */
  private async runWithinConcurrency(
    job: Job<Data>,
    context: WorkerContext,
    claim: number,
    task: Task<Data>,
  ): Promise<unknown> {
    if (this.handlers < this.options.concurrency) this.handlers += 1;
    else await new Promise<void>((resolve) => this.turns.push(resolve));
    try {
      if (this.closing.signal.aborted || job.isOver) throw this.closedError;
      if (!context.isOld && context.clusterVersion >= STRICT_QUEUES_LEVEL) {
        const { shift: session } = context;
        await session.starts.report(claim).catch((error: unknown) => session.end(error));
        if (job.signal.aborted) throw this.closedError;
      }
      const { handler } = this;
      return await job.run(() => runNamedTask(task.name, () => handler(job)));
    } finally {
      const next = this.turns.shift();
      if (next === undefined) this.handlers -= 1;
      else next();
    }
  }

  private async fail(job: Job<Data>, error: unknown, task: Task<Data>): Promise<void> {
    if (!(await job.fail(error))) return;
    const { onFailed } = this.options;
    try {
      if (onFailed === undefined)
        warn(`job '${job.id}' of queue '${this.place.keys.queue}' has failed`, error);
      else await runNamedTask(task.name, () => onFailed(job, error));
    } catch (thrown) {
      warn(`onFailed has failed for job '${job.id}'`, thrown);
    }
  }
}

/**
 * Parses a job's record. `problem`: why the job must fail without another attempt. `cause`: why this worker lost the
 * job earlier, if it did.
 */
function readJob(
  given: AssignedJob,
  cause: KvdError | undefined,
): {
  readonly record: JobRecord;
  readonly problem?: unknown;
} {
  try {
    const key = `job '${given.id}'`;
    const record = recordIn<JobRecord>({ key, value: given.record });
    // Without its notes, a job would repeat the steps that it has completed.
    if (given.notes.length > 0) recordIn({ key, value: given.notes });
    if (!hasValidOptions(record))
      throw new Error(`${key} has options that are not valid: was it edited by hand?`);
    return {
      record,
      ...(countedAttempt(given) > record.attempts && {
        problem: new Error(LAST_WORKER_GONE, cause && { cause }),
      }),
    };
  } catch (problem) {
    return { record: { data: null, attempts: 0, backoffMs: 0 }, problem };
  }
}
