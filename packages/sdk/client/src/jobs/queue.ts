/**
 * The job queue API: `kv.queue(name)`. A job is never lost, and is completed exactly once.
 *
 * A queue is a set of ordinary keys under `kvd/queue/NAME/` (JOBS.md, "Keys"). `job/ID` holds a job's data and options,
 * and a key under `ready/`, `later/` (delayed), `running/`, `suspended/`, `failed/` or `done/` gives its state.
 * `schedule/ID` defines a recurring job, whose data is in `scheduled/ID`. `QueueKeys` builds these keys and the
 * transactions that change them.
 */
import {
  cancellationReason,
  checkOptionNames,
  checkNotUndefined,
  checkOptions,
  clearJobs,
  type EnqueueDone,
  type EnqueueOptions,
  hasCancelRequest,
  hasChangedJob,
  hasScheduleEnded,
  historyJson,
  isCanceled,
  isJobId,
  JOB_OPTION_NAMES,
  type JobChanged,
  type JobCommand,
  jobDataOf,
  type JobHistoryEvent,
  type JobsPage,
  type JobState,
  KvdError,
  LISTED_STATES,
  prepareRetry,
  type RetryMode,
  retryModeOf,
  QUEUE_OPTION_NAMES,
  type QueueAccess,
  type QueueConcurrency,
  QueueKeys,
  type QueueLimit,
  type QueueOptions,
  readHistory,
  retryInOrder,
  scheduleJson,
  type ScheduleOptions,
  type Timetable,
  type TxnParts,
} from '@kvd/store-protocol';
import type { HeldResources } from '../held-resources.js';
import { badRequest, checkFlag, checkObject } from '../checks.js';
import { onAbort } from '../abort.js';
import type { EraseResult, EraseResultOf, ErasureCount } from '../erasures.js';
import type { EraseJobOptions } from './erase-job.js';
import type { MutationOptions, OperationOptions, ReadOptions } from '../options.js';
import { traceCall } from '../tracing.js';
import { op, type OperationDone } from '../txn.js';
import type { ClusterVersionCache } from './cluster-version.js';
import type { DeletedJobs } from './deleted-jobs.js';
import { withDefaults } from './job-defaults.js';
import {
  parseIdFromKey,
  type JobView,
  parseJsonFields,
  parseRecord,
  type Schedule,
  viewOf,
  integerFieldOrZero,
  withJson,
} from './job-view.js';
import type { Jsonified } from './json-types.js';
import type { QueueStatus } from './list-queues.js';
import { type QueryJobs, commit, type QueueClient } from './operations.js';
import { OrderedAdds } from './ordered-adds.js';
import type {
  ClearOptions,
  DeleteJobOptions,
  FailedJob,
  FailedOptions,
  QueueSettings,
  RetryAllOptions,
  RetryOptions,
  TypedQueueOptions,
} from './queue-options.js';
import { historyReader } from './history-reader.js';
import { pause, LINEARIZABLE } from './retry.js';
import { waitForResult, type ResultOptions } from './result.js';
import { DataSchema, isPromise } from './schema.js';
import { TransactionBatcher } from './transaction-batcher.js';
import { warn } from './warn.js';
import { type WorkerSettings, workerSettingsOf, type WorkOptions } from './worker-options.js';
import { type Handler, stopFailedJob, Worker } from './worker.js';

/** After a lost response, add() keeps querying for this long whether the job was added. */
const OUTCOME_TIMEOUT_MS = 10_000;
const outcomeTimeout = (): AbortSignal => AbortSignal.timeout(OUTCOME_TIMEOUT_MS);
/** How long schedule() waits for the leader to compute the next run, and how often it polls. */
const NEXT_RUN_TIMEOUT_MS = 10_000;
const NEXT_RUN_POLL_MS = 25;
const MUTATION_OPTIONS: readonly string[] = ['timeoutMs', 'signal', 'principal', 'reason'];

/**
 * A job queue, as `kv.queue(name)` returns it. A job is never lost, and is completed exactly once. `Data` is the type
 * of the jobs' data, `Result` that of their results, and `Parsed` that of `job.data` in a handler. Every method rejects as described for KvdClient. See docs/guide/JOBS.md for a guide.
 *
 *     const emails = kv.queue('emails');
 *     emails.work(async (job) => console.log(job.data), { concurrency: 4 });
 *     await emails.add({ to: 'ops@example.com' });
 */
export class Queue<Data = unknown, Result = unknown, Parsed = Jsonified<Data>> {
  /** @internal This and the next are also read by `op.enqueue()`. */
  readonly defaults: QueueOptions;
  /** @internal */
  readonly schema: DataSchema | undefined;
  private readonly keys: QueueKeys;
  private readonly addBatcher: TransactionBatcher;

  /** @internal */
  constructor(
    private readonly kv: QueueClient,
    private readonly queryJobs: QueryJobs,
    private readonly countJobs: (keys: QueueKeys, options: ReadOptions) => Promise<QueueStatus>,
    private readonly eraseJob: (
      id: string,
      options: EraseJobOptions<boolean>,
    ) => Promise<EraseResult | ErasureCount>,
    private readonly deletedJobs: DeletedJobs,
    private readonly resources: HeldResources,
    private readonly versionCache: ClusterVersionCache,
    /** The name of the queue. */
    readonly name: string,
    options: TypedQueueOptions<Data, Parsed>,
  ) {
    const { schema, ...defaults } = checkOptionNames('a queue', checkObject('options', options), [
      ...(QUEUE_OPTION_NAMES as readonly (keyof QueueOptions)[]),
      'schema',
    ]);
    this.keys = new QueueKeys(name);
    this.defaults = defaults;
    this.schema = schema === undefined ? undefined : new DataSchema(name, schema);
    this.addBatcher = new TransactionBatcher(kv, outcomeTimeout);
  }

  /**
   * Adds a job with JSON data, and resolves with its id. `added` is false if a job with this id already exists
   * (deduplication). Unlike in BullMQ, a job has no name: the data is the first argument, and there is no third. Jobs
   * with a `group` are added in the order of this client's calls, even if the calls are not awaited.
   *
   * If an add with a group fails because the cluster is unavailable, the grouped adds that were waiting behind it fail
   * too, so that they do not overtake it. An add that the cluster refuses, for example because it is too large, does
   * not affect the others.
   *
   * @throws KvdError KVD_BAD_REQUEST: the data is not JSON or does not match the schema, or an option is unknown or invalid
   */
  async add(
    data: Data,
    options: EnqueueOptions & MutationOptions = {},
    ...extraArguments: readonly never[]
  ): Promise<{ readonly id: string; readonly added: boolean }> {
    this.rejectNamedJob(data, options, extraArguments.length);
    const jobOptions: Record<string, unknown> & EnqueueOptions = {};
    const mutationOptions: Record<string, unknown> & MutationOptions = {};
    for (const [name, value] of Object.entries(checkObject('options', options))) {
      const isJobOption = (JOB_OPTION_NAMES as readonly string[]).includes(name);
      (isJobOption ? jobOptions : mutationOptions)[name] = value;
    }
    const enqueueOptions = withDefaults(jobOptions, this.defaults);
    let stored: unknown = data;
    if (this.schema !== undefined) {
      stored = this.schema.toStored(data);
      if (enqueueOptions.group !== undefined)
        stored = OrderedAdds.of(this.kv, outcomeTimeout).inTurn(this.name, enqueueOptions.group, stored);
      if (isPromise(stored)) stored = await stored;
    }
    const enqueue = op.enqueue(this.name, stored, enqueueOptions);
    // Concurrent adds share one transaction, unless the call has its own timeout, signal, principal or reason.
    const canBatch = Object.values(mutationOptions).every((value) => value === undefined);
    let enqueueResult: OperationDone | undefined;
    if (enqueue.group)
      enqueueResult = await OrderedAdds.of(this.kv, outcomeTimeout).add(
        enqueue,
        canBatch ? undefined : mutationOptions,
      );
    else if (canBatch) enqueueResult = await this.addBatcher.add(enqueue);
    else [enqueueResult] = (await this.kv.txn().then(enqueue).commit(mutationOptions)).results;
    const { id, added } = enqueueResult as EnqueueDone;
    return { id, added };
  }

  /** Rejects BullMQ-style calls, add(name, data, options), whose second argument would be lost here. */
  private rejectNamedJob(data: unknown, options: object, extraArguments: number): void {
    const knownOptions = [...JOB_OPTION_NAMES, ...MUTATION_OPTIONS];
    const unknownOption = Object.keys(options ?? {}).find((name) => !knownOptions.includes(name));
    if (typeof data === 'string' && (extraArguments > 0 || unknownOption !== undefined))
      throw badRequest(
        `add('${data}', { … }): a job has no name here, so the data comes first. Write ` +
          `kv.queue('${data}').add({ … }), or queue.add({ name: '${data}', … })`,
      );
    if (unknownOption !== undefined)
      throw badRequest(
        `add has no option '${unknownOption}'; expected one of ${JOB_OPTION_NAMES.join(', ')}`,
      );
  }

  /**
   * Starts a worker that passes jobs to a handler, by priority and then in the order in which they were added. A job is
   * complete when the handler returns; if it throws, the job is retried later. A handler may run more than once for a
   * job, as when its process dies: anything that must happen only once belongs in `job.finish()` or `job.step()`.
   *
   * @throws KvdError KVD_BAD_REQUEST: an option is unknown or invalid
   */
  work(handler: Handler<Data, Result, Parsed>, options: WorkOptions<Data, Parsed> = {}): Worker<Data> {
    return this.startWorker('work', handler, options);
  }

  /**
   * Like `work()`, but retries steps instead of the job. Each step has its own attempts and backoff, and the handler sees
   * only its last error. If the handler throws, the job fails and is not run again by itself. The handler must be
   * deterministic: side effects, and anything that can differ between runs, go into steps. It can sleep, wait for signals and
   * call child jobs (docs/guide/WORKFLOWS.md).
   *
   * @throws KvdError KVD_BAD_REQUEST: an option is unknown or invalid
   */
  workflow(handler: Handler<Data, Result, Parsed>, options: WorkOptions<Data, Parsed> = {}): Worker<Data> {
    return this.startWorker('workflow', handler, options);
  }

  /** @internal For `kvctl queue work --workflow`: a deterministic handler that may wait, and whose job is retried as in `work()`. */
  workWithWaits(handler: Handler<Data, Result, Parsed>, options: WorkOptions<Data, Parsed>): Worker<Data> {
    return this.startWorker('work', handler, options, { mayWait: true, wasStructured: true });
  }

  private startWorker(
    method: 'work' | 'workflow',
    handler: Handler<Data, Result, Parsed>,
    options: WorkOptions<Data, Parsed>,
    overrides: Partial<WorkerSettings<Data>> = {},
  ): Worker<Data> {
    const settings = { ...workerSettingsOf(method, options as WorkOptions<Data>), ...overrides };
    const { signal } = options;
    if (typeof handler !== 'function') throw badRequest(`${method}: expected a function`);
    const { kv, queryJobs, keys, resources, defaults, versionCache } = this;
    const context = { kv, queryJobs, keys, resources, defaults, versionCache };
    const worker = new Worker<Data>(context, this.withSchema(handler as Handler<Data>, settings), settings);
    if (signal?.aborted) void worker.close();
    else if (signal !== undefined) onAbort(signal, () => void worker.close());
    return worker;
  }

  private withSchema(handler: Handler<Data>, settings: WorkerSettings<Data>): Handler<Data> {
    const { schema } = this;
    if (schema === undefined) return handler;
    return async (job) => {
      const data = await schema.toOutput(job.id, job.text());
      if (settings.isWorkflow) await schema.checkDeterminism(job.id, job.text(), data);
      // oxlint-disable-next-line typescript/return-await -- The async stack trace must reach the worker at once.
      return await handler(Object.assign(job, { data }));
    };
  }

  /** Returns the job with this id, in any state, or undefined if there is none. */
  async get(id: string, options?: ReadOptions): Promise<JobView<Data, Result> | undefined> {
    const { jobs } = await traceCall('queue.get', () =>
      this.queryJobs({ type: 'job', id, waitsForEnd: false }, options),
    );
    return jobs[0] && viewOf<Data, Result>(jobs[0]);
  }

  /**
   * Returns the outcomes of a job's steps and waits, in the order in which its handler receives them. Each has a method
   * `json()`, which returns it with no number rounded.
   *
   * @throws KvdError KVD_NOT_FOUND: no job has this id
   */
  async history(
    id: string,
    options: ReadOptions = {},
  ): Promise<readonly (JobHistoryEvent & { json(): string })[]> {
    const { jobs, revision } = await this.queryJobs({ type: 'job', id, waitsForEnd: false }, options);
    if (jobs.length === 0)
      throw new KvdError('KVD_NOT_FOUND', `queue '${this.name}' has no job '${id}'`, 'not-done');
    const history = await readHistory(historyReader(this.kv, { ...options, revision }), this.keys, id);
    return historyJson(history).map((json) => withJson(json));
  }

  /**
   * Lists the jobs in a state, in FIFO order. Default: all jobs. As in `status()`, the state `failed` leaves out clean cancellations, which
   * `failed({ canceled: true })` lists.
   */
  async *jobs({
    state,
    ...options
  }: { readonly state?: JobState } & ReadOptions = {}): AsyncGenerator<JobView<Data, Result>, void, void> {
    if (state !== undefined && !LISTED_STATES.includes(state))
      throw badRequest(`state: '${state}' is not one of ${LISTED_STATES.join(', ')}`);
    for (const listedState of state === undefined ? LISTED_STATES : [state])
      for (let cursor: string | null = ''; cursor !== null;) {
        const page: Pick<JobsPage, 'jobs' | 'next'> = await this.queryJobs(
          { type: 'list', state: listedState, cursor, limit: 0 },
          options,
        );
        for (const job of page.jobs)
          if (state === undefined || !isCanceled(job)) yield viewOf<Data, Result>(job);
        cursor = page.next;
      }
  }

  /**
   * Waits for the job to finish, and resolves with its handler's return value. A result is retained for a minute or for
   * `keepMs`, whichever is longer. A job that returned nothing and has no `keepMs` is deleted at once, and its outcome
   * is known for as long as the history retains it.
   *
   * @throws KvdError KVD_JOB_FAILED: its last attempt failed, with that error as the message; or it was canceled.
   *   KVD_NOT_FOUND: no job has this id, or its outcome is no longer retained. KVD_TIMEOUT: it did not finish in time.
   *   KVD_RESULT_LOST: the job is done, but its return value could not be stored.
   */
  async result(id: string, options: ResultOptions = {}): Promise<Jsonified<Result>> {
    checkOptions(options);
    return traceCall('queue.result', () =>
      waitForResult(this.deletedJobs, this.queryJobs, this.keys, id, options, (revision) =>
        stopFailedJob(this.resources, this.keys.queue, id, revision),
      ),
    ) as Promise<Jsonified<Result>>;
  }

  /**
   * Removes a job from the queue, whatever its state. Returns false if there is no such job, or if it has completed. If
   * the job is running, its `signal` fires and it can no longer complete. Its child jobs are canceled too.
   *
   * @throws KvdError KVD_BAD_REQUEST: the job or a descendant has a compensation due, and `force` is not set
   */
  async cancel(id: string, options: DeleteJobOptions = {}): Promise<boolean> {
    return this.deleteJob('cancel', id, { ...options, reason: cancellationReason(options.reason) });
  }

  /**
   * Asks a job to cancel itself. Its handler receives KVD_JOB_CANCELED from the wait that it awaits or from its next
   * step or wait, and can then compensate (see `job.nonCancelable()`). Returns false if there is no such job, or if it has completed.
   * A failed job of `workflow()` runs again to compensate.
   *
   * A handler that makes no further call does not notice the request, and runs to its end. A job of `work()` starts no new attempt,
   * so one that is failed or in its backoff does not compensate: compensations need `workflow()`. Its cancellation is clean only if it has never run.
   *
   * A step that has begun runs to its end, unless it is `interruptible`. If it was the last, the job is done, and `get()` still shows the request.
   *
   * The history records the request as `kvd:cancel`. If the handler reacts to the cancellation with steps, transactions or children outside of
   * `job.nonCancelable()`, the request keeps them from starting, and if the job fails, a final entry `kvd:skipped` has their names as its value.
   */
  async requestCancel(id: string, options: MutationOptions = {}): Promise<boolean> {
    return this.changeJob('request-cancel', id, options);
  }

  /**
   * Removes all jobs, or those in one state, however many there are, and resolves with their number. Unfinished jobs are
   * canceled. Jobs that are added during the call stay. It takes several transactions, so call it again after an error.
   *
   * The queue's schedules and settings stay too.
   *
   * @throws KvdError KVD_BAD_REQUEST: a job has a compensation due, and `force` is not set. Other jobs may have been removed
   */
  async clear(options: ClearOptions = {}): Promise<number> {
    const { state, force, ...mutationOptions } = checkObject('options', options);
    checkOptions(mutationOptions);
    checkNotUndefined(options, 'state', 'to remove the jobs in every state');
    const reason = cancellationReason(mutationOptions.reason);
    const access: QueueAccess = {
      queue: this.name,
      force: await this.versionCache.needsForce(force, options),
      read: (query) => this.queryJobs(query, { ...waitOptionsOf(mutationOptions), ...LINEARIZABLE }),
      commit: async (success) =>
        (await commit(this.kv, { compares: [], success, failure: [] }, { ...mutationOptions, reason }))
          .results as readonly JobChanged[],
    };
    return clearJobs(access, state);
  }

  /**
   * Sends a signal to a job, which receives it from `job.waitFor(name)`, now or later. `data` is any JSON value, and
   * null if it is left out. Returns false if there is no such job, or if it has completed.
   *
   * @throws KvdError KVD_TOO_LARGE: the job has 10,000 signals that it has not received
   */
  async signal(id: string, name: string, data?: unknown, options?: MutationOptions): Promise<boolean> {
    const txn = this.kv.txn().then(op.signal(this.name, id, name, data));
    const { results } = await traceCall('queue.signal', () => txn.commit(options));
    return results[0]?.type === 'job-signaled' && results[0].signaled;
  }

  /**
   * Runs a delayed job now, or ends the earliest sleep of a suspended job. A job of a group still waits for the jobs
   * before it. Returns false for any other job, including one that waits only for a signal or a child.
   *
   * The backoff of a job counts as a delay, and that of a step as a sleep.
   */
  async runNow(id: string, options: MutationOptions = {}): Promise<boolean> {
    return this.changeJob('run-now', id, options);
  }

  /**
   * Erases a job with its data, steps, progress, result and errors, also from the history, as `kv.erase()` does for
   * keys. The job may be in any state, or long gone. If it is running, its `signal` fires and it can no longer
   * complete. Its descendants are erased too, and so is its parent's copy of its result. If it has failed, so are the errors of its ancestors, which
   * may quote its own. The ids stay on record.
   *
   * The job's signals, its waits and its group's name are erased with it. A job has several keys, and `erased` counts keys,
   * as does `wouldErase` with `dryRun`. Afterward, `result()` throws KVD_NOT_FOUND, and the parent's `job.call()` rejects as for a canceled
   * child. Each descendant gets its own record, and a later job that has reused a child's id is left alone. A parent with
   * a `keepMs` keeps the links to the children that it has awaited, so they are found even without the history.
   *
   * @throws KvdError KVD_BAD_REQUEST: the job or a descendant has a compensation due, and `force` is not set
   */
  async erase<DryRun extends boolean = false>(
    id: string,
    options: EraseJobOptions<DryRun> = {},
  ): Promise<EraseResultOf<DryRun>> {
    return (await this.eraseJob(id, options)) as EraseResultOf<DryRun>;
  }

  /** Stops dispatching jobs to workers until resume() is called. Running jobs continue. */
  async pause(options?: MutationOptions): Promise<void> {
    await this.commitParts(this.keys.pause(true), options);
  }

  /** Resumes dispatching jobs after pause(). */
  async resume(options?: MutationOptions): Promise<void> {
    await this.commitParts(this.keys.pause(false), options);
  }

  /** Sets a rate limit on job starts, across all workers. Null removes the limit. */
  async setLimit(limit: QueueLimit | null, options?: MutationOptions): Promise<void> {
    await this.commitParts(this.keys.limit(limit), options);
  }

  /**
   * Limits how many jobs run at a time across all workers: `total` in the queue (default: no limit), and `perGroup` in
   * each group (default: 1, which keeps the group in order). Null, or a field that is left out, restores the default.
   * Jobs that are already in progress continue.
   *
   * That includes jobs that hold their group but have not started. After you lower `perGroup` to 1, the order therefore
   * holds only from the first job that was still waiting for its group.
   *
   * @throws KvdError KVD_BAD_REQUEST: a limit is not a positive integer
   */
  async setConcurrency(
    limits: Partial<QueueConcurrency> | null,
    options: MutationOptions = {},
  ): Promise<void> {
    if (limits === undefined)
      throw badRequest('setConcurrency takes { total, perGroup }, or null for the defaults');
    const txn = this.keys.concurrency(limits);
    await commit(this.kv, txn, options);
  }

  /** Returns whether the queue is paused, its rate limit, and its concurrency limits. */
  async settings(options?: ReadOptions): Promise<QueueSettings> {
    const [paused, limit, concurrency] = await Promise.all(
      ['paused', 'limit', 'concurrency'].map((key) => this.kv.get(this.keys.prefix + key, options)),
    );
    const concurrencyFields = parseJsonFields(concurrency);
    const total = integerFieldOrZero(concurrencyFields, 'total') || null;
    const perGroup = integerFieldOrZero(concurrencyFields, 'perGroup') || 1;
    const limitFields = parseJsonFields(limit);
    const jobs = integerFieldOrZero(limitFields, 'jobs');
    const perMs = integerFieldOrZero(limitFields, 'perMs');
    // The cluster ignores a limit that is not valid.
    return {
      paused: paused !== undefined,
      limit: jobs > 0 && perMs > 0 ? { jobs, perMs } : null,
      ...((total !== null || perGroup !== 1) && { concurrency: { total, perGroup } }),
    };
  }

  /**
   * Schedules a recurring job: `{ cron: '0 7 * * 1-5', timeZone: 'Europe/Berlin' }`, or `{ everyMs }`. One job is added
   * for each scheduled time, however many processes declare the schedule. Calling it again with the same id updates the
   * schedule. If only the data differs, or nothing does, the schedule keeps its next run; one whose times have all
   * passed stays as it is.
   *
   * A job's id consists of the schedule's id and the scheduled time, as in `morning@2040-01-31T06:00:00.000Z`. An
   * interval is counted from the creation of the schedule. There are no options for an end date, a number of runs or an
   * immediate first run: use `unschedule()` and `add()`.
   *
   * - A schedule without a further run stays listed, with `nextMs: null`. A timetable that matches a future time
   *   restarts it.
   * - A run is skipped if the token that declared the schedule has reached its quota.
   * - If the clock is set back by more than a minute, the schedule follows it. It does not repeat its latest run, but
   *   may repeat earlier ones.
   *
   * @throws KvdError KVD_BAD_REQUEST: the expression is invalid or never matches, or the time zone is unknown or
   *   ambiguous
   */
  async schedule(
    id: string,
    timetable: Timetable,
    data: Data = null as Data,
    options: ScheduleOptions = {},
  ): Promise<void> {
    const { kv, keys } = this;
    const jobOptions = withDefaults({ ...options }, this.defaults);
    keys.checkSchedule(id, timetable, data, jobOptions);
    // The data is stored as it is, because a generated default must not be shared by all jobs of the schedule.
    if (this.schema !== undefined) await this.schema.check(data);
    const stored = (await kv.get(keys.keyOf('schedule', id), LINEARIZABLE))?.text();
    // The cluster has ended the schedule by its own clock, which may be ahead of this one.
    const hasEnded = stored !== undefined && hasScheduleEnded(stored);
    const nowMs = hasEnded ? await kv.now({}).catch(() => Date.now()) : Date.now();
    const txns = keys.schedule(id, timetable, data, jobOptions, { stored, nowMs });
    if (txns.length === 0) return;
    for (const txn of txns) await this.commitParts(txn);
    // Waits for the leader to store the next run: `nextMs` is undefined until then, and null if there is none. A
    // schedule that was removed in the meantime counts as 0, which ends the wait.
    for (
      const timeout = AbortSignal.timeout(NEXT_RUN_TIMEOUT_MS);
      !timeout.aborted;
      await pause(NEXT_RUN_POLL_MS, timeout)
    ) {
      const entry = await kv.get(keys.keyOf('schedule', id), LINEARIZABLE);
      const nextMs = entry ? parseRecord<Partial<Schedule>>(entry).nextMs : 0;
      if (nextMs === null)
        throw badRequest(
          `schedule '${id}' is stored, but the leader finds no next run for it. If the leader runs an older release, which may not know the expression or the time zone, upgrade it and call schedule() again`,
        );
      if (nextMs !== undefined) return;
    }
    throw new KvdError(
      'KVD_UNAVAILABLE',
      `schedule '${id}' is stored, but has no next run yet: there is no leader, or the leader does not know the time zone (see its log). It starts as soon as a leader can compute one`,
      'unknown',
    );
  }

  /** Lists the schedules of this queue. */
  async schedules(options: ReadOptions = {}): Promise<readonly Schedule<Data>[]> {
    checkOptions(options, ['revision']);
    const { kv, keys } = this;
    const found: Schedule<Data>[] = [];
    for await (const entry of kv.scan({ ...options, prefix: keys.keyOf('schedule') })) {
      const id = parseIdFromKey(entry, keys.keyOf('schedule'));
      if (id === null) continue;
      const data = await kv.get(keys.keyOf('scheduled', id), options);
      found.push(withJson(scheduleJson(id, entry.text(), data?.text())));
    }
    return found;
  }

  /** Removes a schedule. Returns false if there is no such schedule. Jobs that it has already added remain. */
  async unschedule(id: string, options?: MutationOptions): Promise<boolean> {
    return this.commitParts(this.keys.unschedule(id), options);
  }

  /** Counts the jobs in each state, all at one revision. */
  async status(options: ReadOptions = {}): Promise<QueueStatus> {
    return this.countJobs(this.keys, options);
  }

  /** Lists the failed jobs that need a person, including canceled ones whose compensation has failed or was skipped. */
  async *failed(failedOptions: FailedOptions = {}): AsyncGenerator<FailedJob<Data>, void, void> {
    const { canceled: flag, ...options } = checkObject('options', failedOptions);
    checkOptions(options, ['revision']);
    const canceled = checkFlag('canceled', flag);
    const prefix = this.keys.keyOf('failed');
    for await (const entry of this.kv.scan({ ...options, prefix })) {
      const id = parseIdFromKey(entry, prefix);
      const failure = parseJsonFields(entry);
      if (id === null || (failure.get('canceled') === 'true') !== canceled) continue;
      const jobEntry = await this.kv.get(this.keys.keyOf('job', id), options);
      if (jobEntry === undefined) continue;
      const data = jobDataOf(jobEntry.value);
      yield {
        id,
        data: data.parse() as Jsonified<Data>,
        text: () => data.text,
        attempts: integerFieldOrZero(parseJsonFields(jobEntry), 'attempts'),
        error: JSON.parse(failure.get('error') ?? '"its record was edited by hand"') as string,
        failedMs: integerFieldOrZero(failure, 'failedMs'),
        ...((await hasCancelRequest(historyReader(this.kv, options), this.keys, id)) && {
          cancelRequested: true,
        }),
      };
    }
  }

  /**
   * Retries a failed job with a full set of attempts. The step or child that has failed runs again, and so do those
   * that its failure has canceled. Completed steps stay completed. With `from`, the job goes further back. A canceled job
   * stays canceled, and repeats only the compensations that have failed, also in its children.
   *
   * @throws KvdError KVD_NOT_FOUND: no failed job has this id. KVD_BAD_REQUEST: the retry could not change anything, or could repeat or
   *   skip an effect. The message shows the commands that would work.
   */
  async retry(id: string, options: RetryOptions = {}): Promise<void> {
    const { from, force, revoke, undone, standing, ...mutationOptions } = checkObject('options', options);
    const mode = retryModeOf({ from, force, revoke, undone, standing });
    checkOptions(mutationOptions);
    const isRetried =
      (await this.prepareRetry(id, mode, mutationOptions)) &&
      (await this.changeJob('retry', id, mutationOptions));
    if (!isRetried) throw this.noFailedJobError(id);
  }

  private async prepareRetry(id: string, mode: RetryMode, options: MutationOptions): Promise<boolean> {
    const { kv, keys } = this;
    if (!isJobId(id)) return true;
    const read = historyReader(kv, { ...waitOptionsOf(options), ...LINEARIZABLE });
    return prepareRetry(
      {
        keys,
        read,
        commit: async (txn) => (await commit(kv, txn, options)).succeeded,
      },
      id,
      mode,
    );
  }

  /**
   * Like retry(), for all jobs that have failed so far, oldest first. Resolves with their number. A canceled job only repeats its
   * failed compensations, if it has any. It skips other child jobs, which are retried through their parents, and the jobs that retry() would refuse.
   */
  async retryAll(retryOptions: RetryAllOptions = {}): Promise<number> {
    const { onRefused, ...options } = checkObject('options', retryOptions);
    if (onRefused !== undefined && typeof onRefused !== 'function')
      throw badRequest('onRefused: expected a function');
    checkOptions(options);
    const { kv, keys } = this;
    async function* failedJobs(): AsyncGenerator<{ id: string; record: string }> {
      for await (const entry of kv.scan({ ...LINEARIZABLE, prefix: keys.keyOf('failed') })) {
        const id = parseIdFromKey(entry, keys.keyOf('failed'));
        if (id !== null) yield { id, record: entry.text() };
      }
    }
    const { retried, refusals } = await retryInOrder(
      failedJobs(),
      (id) => this.prepareRetry(id, { type: 'all' }, options),
      (id) => this.changeJob('retry', id, options),
    );
    if (onRefused !== undefined) for (const refusal of refusals) onRefused(refusal);
    else if (refusals.length > 0)
      warn(
        `retryAll() has left ${refusals.length === 1 ? '1 job' : `${refusals.length} jobs`} of queue '${this.name}' failed, because a plain retry is refused`,
        refusals[0]?.message,
        'KVD_BAD_REQUEST',
      );
    return retried;
  }

  /**
   * Deletes a job that has ended: one that has failed, or one that is done and still kept. Its id is free again. For a
   * job that has not ended, use cancel().
   * @throws KvdError KVD_NOT_FOUND: no such job has this id. KVD_BAD_REQUEST: it has a compensation due, and `force` is not set
   */
  async drop(id: string, options: DeleteJobOptions = {}): Promise<void> {
    if (await this.deleteJob('drop', id, options)) return;
    const message = `queue '${this.name}' has no failed or finished job '${id}'`;
    throw new KvdError('KVD_NOT_FOUND', message, 'not-done');
  }

  private async deleteJob(
    command: 'cancel' | 'drop',
    id: string,
    options: DeleteJobOptions,
  ): Promise<boolean> {
    const { force, ...others } = checkObject('options', options);
    const deletion = this.keys.change(
      command,
      id,
      undefined,
      await this.versionCache.needsForce(force, options),
    );
    return hasChangedJob(await commit(this.kv, deletion, others));
  }

  /** Returns false if the job does not exist, or its state does not allow the change. */
  private async changeJob(command: JobCommand, id: string, options: MutationOptions): Promise<boolean> {
    return hasChangedJob(await commit(this.kv, this.keys.change(command, id), options));
  }

  private noFailedJobError(id: string): KvdError {
    return new KvdError('KVD_NOT_FOUND', `queue '${this.name}' has no failed job '${id}'`, 'not-done');
  }

  /** Commits a transaction and returns whether its conditions held. */
  private async commitParts(parts: TxnParts, options: MutationOptions = {}): Promise<boolean> {
    return (await commit(this.kv, parts, options)).succeeded;
  }
}

/** The options of a write that also apply to the reads which precede it. */
function waitOptionsOf({ timeoutMs, signal }: MutationOptions): OperationOptions {
  return { ...(timeoutMs !== undefined && { timeoutMs }), ...(signal && { signal }) };
}
