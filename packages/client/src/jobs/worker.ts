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
import type { Belongings } from '../belongings.js';
import { bad } from '../checks.js';
import { onAbort } from '../dispatch/abort.js';
import type { CloseOptions } from '../options.js';
import { settlesWithin } from '../timeouts.js';
import type { ClusterVersion } from './cluster-version.js';
import { runIsolated } from './isolation.js';
import { recordIn } from './job-view.js';
import { type Employer, Job } from './job.js';
import { type GivenJob, takeBackJobs, takeJobs } from './old-clusters.js';
import type { AskJobs, Operations } from './operations.js';
import { mayPass, pause, persist, PRESENT } from './persist.js';
import { Shift } from './shift.js';
import { Together } from './together.js';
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

export interface Workplace {
  readonly kv: Operations;
  readonly ask: AskJobs;
  readonly keys: QueueKeys;
  readonly belongings: Belongings;
  readonly keepMs: number;
  readonly version: ClusterVersion;
}

const RETRY_MS = 250;
/** A worker whose token has no quota left for the worker's own keys retries after this delay. */
const QUOTA_RETRY_MS = 1_000;
/** The polling interval for a cluster that does not dispatch jobs. */
const LOOK_MS = 100;
const LOOKS_PER_UPGRADE = 50;
/** The timeout of one long poll for jobs. */
const ASK_MS = 30_000;
/** Once no job runs, close() waits for the cluster for the rest of its timeout, within these bounds. */
const LEAVE_MS_MIN = 1_000;
const LEAVE_MS_MAX = 5_000;
/** After these errors, the worker starts a new session with a new lease and continues. */
const BEGINS_ANEW: ReadonlySet<string> = new Set([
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
  private readonly givenUp = new KvdError('KVD_CLOSED', 'the worker is closed', 'unknown');
  /** The jobs that were running when the last lease expired, and why it did. */
  private expired: { readonly ids: ReadonlySet<string>; readonly reason: KvdError } | undefined;
  private hasWarnedOfResult = false;
  private hasWarnedOfQuota = false;
  private readonly ended: Promise<void>;

  /** @internal */
  constructor(
    private readonly place: Workplace,
    private readonly handler: Handler<Data>,
    private readonly options: Required<Pick<WorkOptions, 'concurrency' | 'ttlMs'>> &
      Pick<WorkOptions<Data>, 'onFailed'>,
  ) {
    this.signal = this.failure.signal;
    const keep = place.belongings.add(() => this.shutDown(performance.now(), undefined));
    this.ended = this.run().finally(keep);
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
      for (const task of this.tasks.values()) if (task !== caller) task.job?.stop(this.givenUp);
    const leaveMs = Math.min(Math.max(untilMs - performance.now(), LEAVE_MS_MIN), LEAVE_MS_MAX);
    if (caller === undefined) {
      if (!(await settlesWithin(this.ended, leaveMs))) this.abandoned.abort(this.givenUp);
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
        const shift = await Shift.begin(kv, keys, { ttlMs, room, reportsStarts }, abandoned);
        const employer: Employer = {
          ...this.place,
          shift,
          isOld,
          ends: new Together(kv, () => shift.signal),
          get clusterVersion(): number {
            return version.known;
          },
        };
        onAbort(shift.signal, () => this.loseAll(shift.signal.reason as KvdError));
        try {
          await (isOld ? this.takeAll(employer) : this.hearAll(employer));
          await Promise.race([Promise.all([...this.tasks.values()].map(({ done }) => done)), onAbandoned]);
        } catch (error) {
          await shift.end(error);
          throw error;
        }
        await shift.end();
      } catch (error) {
        // Requests aborted by close() are not failures.
        if (closed.aborted && error instanceof KvdError && error.code === 'KVD_CLOSED') return;
        if (isQuotaError(error)) {
          await this.waitForQuota(error);
          continue;
        }
        const isOver = !mayPass(error) && !(error instanceof KvdError && BEGINS_ANEW.has(error.code));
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
      warn(`the worker of queue '${this.place.keys.queue}' waits for quota`, error, 'KVD_FORBIDDEN');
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
      await ask({ of: 'waiting', limit: 1 }, { ...PRESENT, signal });
      return false;
    } catch (error) {
      if (error instanceof KvdError && error.code === 'KVD_LEVEL_TOO_LOW') return true;
      throw error;
    }
  }

  /** Long-polls for the jobs that the cluster dispatches and starts them, until the worker is closed. */
  private async hearAll(employer: Employer): Promise<void> {
    const { shift } = employer;
    const { ask, version } = this.place;
    const over = AbortSignal.any([this.closing.signal, shift.signal]);
    let after = shift.since - 1;
    const hear = async (consistency: 'stale' | 'linearizable', signal: AbortSignal): Promise<void> => {
      const asked = { of: 'worker', name: shift.name, after } as const;
      const { jobs, next, revision } = await persist(
        () => ask(asked, { consistency, timeoutMs: ASK_MS, signal }),
        signal,
      );
      if (next === WORKER_GONE) throw new KvdError('KVD_LOCK_LOST', 'the key of the worker is gone');
      if (jobs.length > 0) await version.refreshIfStale({ signal });
      // The worker was touched, so the response lists all jobs that it still holds.
      if (next === null) this.loseOthers(new Set(jobs.map(({ id, claim }) => `${claim} ${id}`)));
      for (const job of jobs) if (job.claim > after) this.begin(employer, job);
      after = Math.max(after, revision);
    };
    while (!over.aborted)
      await hear('stale', over).catch((error: unknown) => {
        if (!over.aborted) throw error;
      });
    if (shift.signal.aborted) return;
    await persist(() => shift.make(0), shift.signal);
    await hear('linearizable', shift.signal);
  }

  private loseOthers(held: ReadonlySet<string>): void {
    for (const [job, claim] of this.jobs)
      if (!held.has(`${claim} ${job.id}`) && !job.isLeaving && !job.isOver) job.lose();
  }

  /** Polls for jobs and claims them, until the cluster is upgraded to a version that dispatches jobs. */
  private async takeAll(employer: Employer): Promise<void> {
    const { kv, keys, shift } = employer;
    const over = AbortSignal.any([this.closing.signal, shift.signal]);
    for (let look = 1; !over.aborted; look += 1) {
      const free = this.options.concurrency - this.tasks.size;
      const jobs = free > 0 ? await takeJobs(kv, keys, shift, free) : [];
      for (const job of jobs) this.begin(employer, job);
      if (jobs.length > 0) continue;
      if (look % LOOKS_PER_UPGRADE === 0 && !(await this.isOld())) return;
      await takeBackJobs(kv, keys);
      await pause(LOOK_MS, over);
    }
  }

  private begin(employer: Employer, given: GivenJob): void {
    const name = newTaskName();
    const task: Task<Data> = { name, done: Promise.resolve() };
    this.tasks.set(name, task);
    task.done = this.doJob(employer, given, task)
      .catch(async (error: unknown) => {
        // Otherwise the job would stay assigned to this worker forever.
        if (!(error instanceof KvdError && error.code === 'KVD_LOCK_LOST')) await employer.shift.end(error);
      })
      .finally(() => this.tasks.delete(name));
  }

  /** Fetches a job that was too large to be delivered in a batch. Returns undefined if it was cancelled. */
  private async whole({ id, claim }: GivenJob, { signal }: Shift): Promise<GivenJob | undefined> {
    const { jobs } = await persist(
      () => this.place.ask({ of: 'one', name: id }, { ...PRESENT, signal }),
      signal,
    );
    return jobs.find((job) => job.claim === claim);
  }

  private async doJob(employer: Employer, told: GivenJob, task: Task<Data>): Promise<void> {
    const given = told.record.length > 0 ? told : await this.whole(told, employer.shift);
    if (given === undefined || employer.shift.signal.aborted) return;
    const { record, problem } = readJob(
      given,
      this.expired?.ids.has(given.id) ? this.expired.reason : undefined,
    );
    const job = new Job<Data>(employer, given, record, task.name);
    this.jobs.set(job, given.claim);
    task.job = job;
    try {
      await (problem === undefined
        ? this.attempt(job, employer, given, task)
        : this.fail(job, problem, task));
    } finally {
      this.jobs.delete(job);
    }
  }

  private async attempt(
    job: Job<Data>,
    employer: Employer,
    given: GivenJob,
    task: Task<Data>,
  ): Promise<void> {
    let returned: unknown;
    try {
      const run = (): Promise<unknown> => this.runInTurn(job, employer, given.claim, task);
      returned = await (isIsolated(given) ? runIsolated(run, [this.closing.signal, job.signal]) : run());
    } catch (error) {
      return error === this.givenUp ? job.release() : this.fail(job, error, task);
    }
    await job.end(returned, (why) => {
      if (!this.hasWarnedOfResult)
        warn(`job '${job.id}' is done, but its result is not kept`, why, 'KVD_BAD_REQUEST');
      this.hasWarnedOfResult = true;
    });
  }

  /** Runs the handler as soon as fewer than `concurrency` handlers are running. */
  private async runInTurn(
    job: Job<Data>,
    employer: Employer,
    claim: number,
    task: Task<Data>,
  ): Promise<unknown> {
    if (this.handlers < this.options.concurrency) this.handlers += 1;
    else await new Promise<void>((resolve) => this.turns.push(resolve));
    try {
      if (this.closing.signal.aborted || job.isOver) throw this.givenUp;
      if (!employer.isOld && employer.clusterVersion >= STRICT_QUEUES_LEVEL) {
        const { shift } = employer;
        await shift.starts.report(claim).catch((error: unknown) => shift.end(error));
        if (job.signal.aborted) throw this.givenUp;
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
  given: GivenJob,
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
