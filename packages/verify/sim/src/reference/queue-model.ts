/**
 * The simulator's reference model of what job queues do by themselves (JOBS.md): dispatching jobs, firing timers and
 * requeuing the jobs of dead workers. The replicas are compared with it. It scans all keys every time, so it has no
 * index that could become stale.
 *
 * A queue is a set of keys under `kvd/queue/NAME/`. `job/ID` holds a job's data. One more key gives the job's state:
 * `ready/ORDER` (waiting) or `later/TIME-ORDER` (delayed), whose value is the job id, or else `running/ID`, `failed/ID`
 * or `done/ID`. ORDER is an optional priority prefix plus a 16-digit sequence number, so key order is dispatch order.
 * In stored JSON, `order` is ORDER and `place` is the sequence number alone.
 *
 * A job may also have `tries/ID` (attempts used), `error/ID` (last error), `notes/ID` (progress), `step/ID/…` (saved
 * results of completed steps) and `crashes/ID` (workers that died while running it).
 *
 * `worker/NAME` registers a worker for as long as its lease lasts; its field `room` is the worker's concurrency. A
 * claim identifies one dispatch of a job: it is the mod revision of `running/ID`. `started/NAME` holds the highest
 * claim that the worker has started. A worker with an `offline/NAME` key gets no jobs.
 *
 * group-model.ts and wait-model.ts add the groups and the waits of WORKFLOWS.md.
 */
import { LAST_WORKER_GONE, supports } from '@kvd/store-protocol';
import { digits, NUMBER_DIGITS, utf8 } from './entries.js';
import { admitBlockedJobs, admittedJobs, revokeAdmission } from './group-model.js';
import {
  type CachedAt,
  cachedAt,
  compareText,
  concurrencyLimitsOf,
  memberOf,
  orderFieldsOf,
  stateOf,
  subkeyPrefix,
  isRetained,
  suspendedOrderOf,
  timedSuspensionsOf,
  withdrawnKeysOf,
  workflowKeysOf,
} from './job-records.js';
import {
  attemptsCountedOf,
  failureSuffixOf,
  hasNoFurtherAttempt,
  jobOptionsOf,
  retryDelayOf,
  skipsDelay,
} from './life-cycle-model.js';
import { QueueDraft } from './queue-draft.js';
import type { ModelTxnResult } from './txn-model.js';
import {
  parseDoneRecord,
  type ModelEntry,
  type ModelEvent,
  parseJsonRecord,
  type MvccModel,
  nonNegativeInteger,
} from './versions.js';
import { WaitModel } from './wait-model.js';

export interface ModelTime {
  /** Cluster time: a clock in the replicated log that only the leader advances. */
  readonly clusterMs: number;
  readonly wallMs: number;
  /** The cluster version (feature level) in force in the log slot that is being applied. */
  readonly clusterVersion: number;
}

/** An entry of a queue's key `begun`, which lists its recent dispatches for the rate limit. */
type DispatchCount = [clusterMs: number, count: number, wallMs?: number];

interface RunningJob {
  readonly id: string;
  readonly claim: number;
  readonly worker: string;
  readonly order: string;
  readonly startMs: number | undefined;
  /** When the attempt times out. */
  readonly untilMs: number;
}

interface ReadyJob {
  readonly id: string;
  readonly order: string;
  /** Absent for an admitted job of a group. */
  readonly readyKey?: string;
}

interface FreeWorker {
  readonly name: string;
  readonly runningCount: number;
}

/** A queue's rate limit, as of the current cluster time. */
interface RateWindow {
  /** The length of the sliding window. */
  readonly perMs: number;
  /** The dispatches within the window, oldest first. */
  readonly recentDispatches: readonly DispatchCount[];
  readonly dispatchesLeft: number;
}

/**
 * Computes one revision. It starts from the stored keys (`versions`) plus the changes that a command made (`events`),
 * and adds the queues' own changes. In private methods, `queue` is the key prefix `kvd/queue/NAME/`.
 */
export class QueueModel {
  private readonly draft: QueueDraft;

  /** `lastNumbers` holds the last sequence number of each queue, by key prefix. The model advances them. */
  constructor(
    private readonly versions: MvccModel,
    private readonly commandEvents: readonly ModelEvent[],
    private readonly time: ModelTime,
    lastNumbers: Map<string, number>,
  ) {
    this.draft = new QueueDraft(versions, commandEvents, lastNumbers, this.hasStrictQueues);
  }

  /** True from capability `strict-queues` on, which added crash tracking, steps, `offline/` and `started/`. */
  private get hasStrictQueues(): boolean {
    return supports(this.time.clusterVersion, 'strict-queues');
  }

  private get hasLifeCycle(): boolean {
    return supports(this.time.clusterVersion, 'job-life-cycle');
  }

  /**
   * Runs the automatic transitions that follow the events (cleanup, waits, timers, admission, requeuing, dispatch), and
   * returns all events of the revision. `dueQueueNames` names the queues to process even if unchanged; their due timers
   * are processed too. `addedJobs` maps the `job/ID` key of each new job to the other keys that it begins with.
   */
  settle(
    dueQueueNames: readonly string[] = [],
    addedJobs: ReadonlyMap<string, ReadonlySet<string>> = new Map(),
    completed: ModelTxnResult['completed'] = new Map(),
    overruled: ModelTxnResult['overruled'] = [],
  ): readonly ModelEvent[] {
    const { draft, hasStrictQueues } = this;
    const { wallMs } = this.time;
    const dueQueues = dueQueueNames.map((name) => `kvd/queue/${utf8(name)}/`);
    const queuesToProcess = (): ReadonlySet<string> => new Set([...draft.affectedQueues, ...dueQueues]);
    const waits = new WaitModel(draft, wallMs, this.time.clusterVersion, (jobKey) => this.deleteJob(jobKey));
    // A new job may reuse an id, so remove what the previous job with that id left behind.
    for (const [jobKey, newKeys] of hasStrictQueues ? addedJobs : []) {
      waits.releaseChildren(jobKey);
      this.deleteJobKeys(jobKey, newKeys);
    }
    for (const { key, after } of this.commandEvents) {
      if (after === null) this.deleteJobKeys(key);
      else if (hasStrictQueues) revokeAdmission(draft, key);
    }
    if (this.hasLifeCycle) {
      // Rule J10.
      for (const [workerKey, numbers] of completed) {
        const lease = this.get(workerKey)?.lease ?? 0;
        if (lease !== 0)
          this.put(workerKey.replace('/worker/', '/completed/'), JSON.stringify(numbers), lease);
      }
      for (const workerKey of overruled) this.touch(workerKey);
      for (const queue of queuesToProcess()) this.requeueLostJobs(queue);
      for (const queue of dueQueues) this.timeOutAttempts(queue);
    }
    if (hasStrictQueues) waits.settle(dueQueues);
    for (const queue of dueQueues) this.processDueTimers(queue);
    if (hasStrictQueues) for (const queue of queuesToProcess()) admitBlockedJobs(draft, queue, wallMs);
    for (const queue of queuesToProcess()) {
      if (!this.hasLifeCycle) this.requeueLostJobs(queue);
      this.dispatch(queue);
    }
    return draft.events;
  }

  private deleteJob(jobKey: string): void {
    this.delete(jobKey);
    if (this.hasLifeCycle) this.draft.moveToEnd(jobKey.replace('/job/', '/running/'));
    this.deleteJobKeys(jobKey);
  }

  /** If `key` is a job's `job/ID` key, deletes the job's other keys, except `keptKeys`. */
  private deleteJobKeys(key: string, keptKeys: ReadonlySet<string> = new Set()): void {
    const [, queue = '', id] = /^(kvd\/queue\/[^/]+\/)job\/(.+)$/.exec(key) ?? [];
    if (id === undefined) return;
    const { draft } = this;
    const resumption = this.resumptionOf(queue, id);
    const cached = this.hasLifeCycle ? (cachedAt(draft, `${queue}suspended/${id}`) ?? resumption) : null;
    const { worker: runningOn } = parseJsonRecord(this.get(`${queue}running/${id}`)?.value);
    const worker = typeof runningOn === 'string' ? runningOn : cached?.worker;
    const keyOf = (kind: string): string => `${queue}${kind}/${id}`;
    const ifStrict = (keys: readonly string[]): readonly string[] => (this.hasStrictQueues ? keys : []);
    const waitingKeys = [...this.keysUnder(`${queue}later/`), ...this.keysUnder(`${queue}ready/`)];
    // Watchers receive the deletions in this order.
    const jobKeys = [
      ...ifStrict([keyOf('crashes')]),
      ...['done', 'error', 'notes'].map(keyOf),
      ...ifStrict(this.keysUnder(subkeyPrefix(queue, 'step', id))),
      keyOf('tries'),
      ...ifStrict(workflowKeysOf(draft, queue, id)),
      ...(this.hasLifeCycle ? withdrawnKeysOf(draft, queue, id) : []),
      ...(resumption === null ? [] : [keyOf('resume')]),
      ...waitingKeys.filter((waitingKey) => this.get(waitingKey)?.value === id),
      keyOf('running'),
      ...ifStrict(suspendedOrderOf(draft, queue, id) === null ? [] : [keyOf('suspended')]),
      keyOf('failed'),
      ...ifStrict(memberOf(draft, queue, id) === null ? [] : [keyOf('group')]),
    ];
    for (const jobKey of jobKeys) if (!keptKeys.has(jobKey)) this.delete(jobKey);
    // If a worker has the handler, rewrite its key unchanged. The new mod revision signals that it lost a job.
    const workerEntry = this.get(`${queue}worker/${String(worker)}`);
    if (worker !== undefined && workerEntry !== null && (workerEntry.lease !== 0 || !this.hasStrictQueues))
      this.put(workerEntry.key, workerEntry.value, workerEntry.lease);
  }

  /** Null unless the job has left a suspension, and has not been dispatched since. */
  private resumptionOf(queue: string, id: string): CachedAt | null {
    return this.hasLifeCycle ? cachedAt(this.draft, `${queue}resume/${id}`) : null;
  }

  /** Moves due delayed and suspended jobs to `ready/`, and deletes finished jobs whose retention has ended. */
  private processDueTimers(queue: string): void {
    const { wallMs } = this.time;
    for (const key of this.keysUnder(`${queue}later/`)) {
      const [, time, order = ''] = /later\/(\d{16})-(.*)$/.exec(key) ?? [];
      if (time === undefined || Number(time) > wallMs) continue;
      const id = this.get(key)?.value ?? '';
      this.delete(key);
      this.draft.addToWaiting(queue, id, order);
    }
    for (const { id, untilMs } of this.hasLifeCycle ? timedSuspensionsOf(this.draft, queue) : [])
      if (untilMs <= wallMs) this.draft.resume(queue, id, true);
    for (const kind of this.hasLifeCycle ? ['done', 'failed'] : ['done']) {
      const parse = kind === 'done' ? parseDoneRecord : parseJsonRecord;
      const expired = this.keysUnder(`${queue}${kind}/`)
        .map((key) => ({ key, untilMs: Number(parse(this.get(key)?.value)['untilMs']) }))
        .filter(
          ({ key, untilMs }) =>
            untilMs <= wallMs && !isRetained(this.draft, queue, key.slice(`${queue}${kind}/`.length)),
        )
        .sort((a, b) => a.untilMs - b.untilMs || (a.key < b.key ? -1 : 1));
      for (const { key } of expired) this.deleteJob(key.replace(`/${kind}/`, '/job/'));
    }
  }

  /** Fails the started attempts whose deadline has passed. */
  private timeOutAttempts(queue: string): void {
    const { draft } = this;
    const { wallMs } = this.time;
    const timedOut = this.runningJobs(queue)
      .filter((job) => job.untilMs <= wallMs && this.isStarted(queue, job))
      .sort((a, b) => a.untilMs - b.untilMs || compareText(a.id, b.id));
    for (const job of timedOut) {
      const { id, worker, order } = job;
      const error = `"the attempt took longer than ${jobOptionsOf(draft, queue, id).attemptTimeoutMs} ms"`;
      const backoffMs = retryDelayOf(draft, queue, id, wallMs);
      const delayMs = backoffMs && skipsDelay(draft, queue, id, this.time.clusterVersion) ? 0 : backoffMs;
      this.delete(`${queue}running/${id}`);
      if (delayMs === null || hasNoFurtherAttempt(draft, queue, id, this.time.clusterVersion)) {
        this.fail(queue, job, error, this.get(`${queue}started/${worker}`) === null ? undefined : 'timeout');
      } else {
        this.put(`${queue}tries/${id}`, String(this.attemptsUsed(queue, id) + 1));
        this.put(`${queue}error/${id}`, error);
        this.put(`${queue}later/${digits(wallMs + Math.max(1, delayMs))}-${order}`, id);
      }
      this.touch(`${queue}worker/${worker}`);
    }
  }

  private fail(
    queue: string,
    { id, order, startMs }: RunningJob,
    error: string,
    unreported: string | undefined,
  ): void {
    const { wallMs } = this.time;
    const fields = JSON.stringify({ failedMs: wallMs, ...orderFieldsOf(order), startMs }).slice(1, -1);
    const suffix = failureSuffixOf(this.draft, queue, id, this.time, unreported);
    this.put(`${queue}failed/${id}`, `{"error":${error},${fields}${suffix}}`);
    revokeAdmission(this.draft, `${queue}failed/${id}`);
  }

  /** Without a `started/` key, all jobs of a worker count as started. */
  private isStarted(queue: string, { worker, claim }: RunningJob): boolean {
    const highestStarted = this.hasStrictQueues ? this.get(`${queue}started/${worker}`) : null;
    return highestStarted === null || claim <= nonNegativeInteger(Number(highestStarted.value));
  }

  /** Requeues the running jobs of workers whose lease has ended. */
  private requeueLostJobs(queue: string): void {
    const workersWithState = this.hasStrictQueues
      ? [...this.namesUnder(`${queue}offline/`), ...this.namesUnder(`${queue}started/`)]
      : [];
    const workers = new Set([...this.runningJobs(queue).map(({ worker }) => worker), ...workersWithState]);
    for (const name of [...workers].sort()) {
      // A worker whose key still exists and has a lease is alive.
      if ((this.get(`${queue}worker/${name}`)?.lease ?? 0) !== 0) continue;
      const lostJobs = this.runningJobs(queue).filter(({ worker }) => worker === name);
      // Only a job that the worker had started uses up an attempt.
      const startedJobs = lostJobs.filter((job) => this.isStarted(queue, job));
      // The worker's record is known only in the revision that deletes it.
      const workerKey = `${queue}worker/${name}`;
      const record = this.draft.hasChanged(workerKey) ? this.versions.get(workerKey) : null;
      const { version = record === null ? this.time.clusterVersion : 0, shared } = parseJsonRecord(
        record?.value,
      );
      // Rule J7: a job for which a crash does not matter yet may have started without a report.
      const unconfirmedJobs = lostJobs.filter(
        (job) =>
          this.hasLifeCycle &&
          supports(nonNegativeInteger(version), 'job-life-cycle') &&
          !startedJobs.includes(job) &&
          this.get(`${queue}crashes/${job.id}`) === null &&
          retryDelayOf(this.draft, queue, job.id, 0) !== null,
      );
      for (const job of lostJobs) {
        const { id } = job;
        const attempt = this.attemptsUsed(queue, id) + 1;
        const isStarted = startedJobs.includes(job);
        const hadProcessToItself = !this.hasLifeCycle || shared !== true || this.isIsolated(queue, id);
        const wasAlone = startedJobs.length + unconfirmedJobs.length === 1 && hadProcessToItself;
        if (isStarted && this.hasStrictQueues) this.recordCrash(queue, id, attempt, wasAlone);
        if (unconfirmedJobs.includes(job))
          this.put(`${queue}crashes/${id}`, '{"count":0,"excused":0,"isolatedAttempt":0}');
        this.delete(`${queue}running/${id}`);
        if (isStarted) this.put(`${queue}tries/${id}`, String(attempt));
        const isExhausted =
          attemptsCountedOf(this.draft, queue, id) >= jobOptionsOf(this.draft, queue, id).attempts;
        if (this.hasLifeCycle && isExhausted)
          this.fail(queue, job, JSON.stringify(LAST_WORKER_GONE), 'crash');
        else this.draft.addToWaiting(queue, id, job.order);
      }
      if (this.hasStrictQueues)
        for (const kind of ['offline', 'started']) this.delete(`${queue}${kind}/${name}`);
    }
  }

  /**
   * Records that a job's worker died during this attempt. `wasAlone` is true if the worker had started no other job. In
   * the record, `count` is the number of such deaths, and `excused` the number not held against the job because other
   * jobs ran there too. `isolatedAttempt` is the attempt that must run alone on a worker, or 0 for none.
   */
  private recordCrash(queue: string, id: string, attempt: number, wasAlone: boolean): void {
    const previousRecord = parseJsonRecord(this.get(`${queue}crashes/${id}`)?.value);
    // The job's maximum number of attempts. The pattern finds the field after the job's data, which may be any text.
    const attemptsMax = this.hasLifeCycle
      ? jobOptionsOf(this.draft, queue, id).attempts
      : Number(/"attempts":(\d+)[^{}]*\}$/.exec(this.get(`${queue}job/${id}`)?.value ?? '')?.[1] ?? 3);
    const count = nonNegativeInteger(previousRecord['count']) + 1;
    const excused = wasAlone ? 0 : nonNegativeInteger(previousRecord['excused']) + 1;
    const attemptsLeft = attemptsMax - attempt;
    // Isolate after repeated deaths or for the last attempt, unless the job ran alone and has no attempts left.
    const isIsolated = (count > 1 || attemptsLeft <= 1) && (attemptsLeft > 0 || !wasAlone);
    this.put(
      `${queue}crashes/${id}`,
      JSON.stringify({ count, excused, isolatedAttempt: isIsolated ? attempt + 1 : 0 }),
    );
  }

  private attemptsUsed(queue: string, id: string): number {
    return nonNegativeInteger(Number(this.get(`${queue}tries/${id}`)?.value));
  }

  /** True if this attempt must run alone on its worker, because the job is suspected of crashing workers. */
  private isIsolated(queue: string, id: string): boolean {
    const { isolatedAttempt } = parseJsonRecord(this.get(`${queue}crashes/${id}`)?.value);
    return this.hasStrictQueues && isolatedAttempt === this.attemptsUsed(queue, id) + 1;
  }

  /** Assigns waiting jobs to the least loaded workers, within their concurrency and the queue's limits. */
  private dispatch(queue: string): void {
    if (this.get(`${queue}paused`) !== null) return;
    const rateWindow = this.rateWindowOf(queue);
    const dispatchesLeft = rateWindow?.dispatchesLeft ?? Number.POSITIVE_INFINITY;
    const total = this.hasStrictQueues
      ? concurrencyLimitsOf(this.draft, queue).total
      : Number.POSITIVE_INFINITY;
    let dispatched = 0;
    for (;;) {
      const next = dispatched < dispatchesLeft ? this.nextAssignment(queue) : this.nextResumption(queue);
      if (next === undefined || this.runningJobs(queue).length >= total) break;
      const {
        job: { id, order, readyKey },
        worker,
      } = next;
      const assignment = {
        worker: worker.name,
        place: Number(order.slice(-NUMBER_DIGITS)),
        // `order` is stored only if it has a priority prefix.
        ...(order.length > NUMBER_DIGITS && { order }),
      };
      const resumption = this.resumptionOf(queue, id);
      if (readyKey !== undefined) this.delete(readyKey);
      if (resumption !== null) this.delete(`${queue}resume/${id}`);
      // Only keys that a client wrote directly lead to a job that has a second state, or does not exist.
      if (stateOf(this.draft, queue, id, this.hasStrictQueues) !== null) continue;
      if (this.get(`${queue}job/${id}`) === null) {
        if (this.hasStrictQueues && memberOf(this.draft, queue, id) !== null)
          this.delete(`${queue}group/${id}`);
        continue;
      }
      this.put(
        `${queue}running/${id}`,
        JSON.stringify({
          ...assignment,
          startMs: this.time.wallMs,
          untilMs: this.deadlineOf(queue, id, worker.name),
          resumes: resumption?.worker === worker.name ? resumption.claim : undefined,
        }),
      );
      if (resumption === null) dispatched += 1;
    }
    if (rateWindow !== null && dispatched > 0) this.recordDispatches(queue, rateWindow, dispatched);
  }

  /** A job that must run alone waits for an idle worker. Rule J9: it takes only one worker from the jobs behind it. */
  private nextAssignment(queue: string): { job: ReadyJob; worker: FreeWorker } | undefined {
    const jobs = this.readyJobs(queue);
    const [worker, secondWorker] = this.freeWorkers(queue);
    const [first] = jobs;
    if (first === undefined || worker === undefined) return undefined;
    if (!this.isIsolated(queue, first.id)) return this.stickyAssignment(queue, first);
    const job = this.hasLifeCycle ? jobs.find(({ id }) => !this.isIsolated(queue, id)) : undefined;
    if (job !== undefined && this.runningJobs(queue).some(({ id }) => this.isIsolated(queue, id)))
      return { job, worker };
    if (worker.runningCount === 0) return { job: first, worker };
    return job && secondWorker && { job, worker: secondWorker };
  }

  /** The rate limit does not hold back a job that resumes, unless it must run alone. */
  private nextResumption(queue: string): { job: ReadyJob; worker: FreeWorker } | undefined {
    const job = this.readyJobs(queue).find(
      ({ id, readyKey }) => readyKey !== undefined && this.resumptionOf(queue, id) !== null,
    );
    return job === undefined || this.isIsolated(queue, job.id)
      ? undefined
      : this.stickyAssignment(queue, job);
  }

  /** The worker that has the job's handler in memory is preferred, if it is free. */
  private stickyAssignment(queue: string, job: ReadyJob): { job: ReadyJob; worker: FreeWorker } | undefined {
    const workers = this.freeWorkers(queue);
    const former = this.resumptionOf(queue, job.id)?.worker;
    const worker = workers.find(({ name }) => name === former) ?? workers[0];
    return worker && { job, worker };
  }

  /** Only the attempts of a worker that knows of deadlines have one. A job that has lost a worker may start a minute late. */
  private deadlineOf(queue: string, id: string, worker: string): number | undefined {
    const { version } = parseJsonRecord(this.get(`${queue}worker/${worker}`)?.value);
    const { attemptTimeoutMs } = jobOptionsOf(this.draft, queue, id);
    if (
      !this.hasLifeCycle ||
      !supports(nonNegativeInteger(version), 'job-life-cycle') ||
      attemptTimeoutMs === 0
    )
      return undefined;
    const mayStartLate =
      this.get(`${queue}started/${worker}`) !== null && this.get(`${queue}crashes/${id}`) !== null;
    return this.time.wallMs + attemptTimeoutMs + (mayStartLate ? 60_000 : 0);
  }

  /** The jobs under `ready/` and the admitted jobs of groups, by ORDER. */
  private readyJobs(queue: string): readonly ReadyJob[] {
    const prefix = `${queue}ready/`;
    const withKeys = this.keysUnder(prefix)
      .filter((key) => /\d{16}$/.test(key))
      .map((readyKey) => ({
        id: this.get(readyKey)?.value ?? '',
        order: readyKey.slice(prefix.length),
        readyKey,
      }));
    const admitted = this.hasStrictQueues ? admittedJobs(this.draft, queue) : [];
    // The sort is stable, which decides between jobs with the same ORDER.
    return [...withKeys, ...admitted].sort((a, b) => compareText(a.order, b.order));
  }

  /** By load, and then by name. Skips workers that are at their concurrency, or run a job that must run alone. */
  private freeWorkers(queue: string): readonly FreeWorker[] {
    const running = this.runningJobs(queue);
    return this.namesUnder(`${queue}worker/`)
      .map((name) => ({ name, runningCount: running.filter(({ worker }) => worker === name).length }))
      .filter(({ name, runningCount }) => runningCount < this.concurrencyOf(queue, name))
      .filter(({ name }) => !running.some(({ worker, id }) => worker === name && this.isIsolated(queue, id)))
      .sort((a, b) => a.runningCount - b.runningCount || (a.name < b.name ? -1 : 1));
  }

  /** The key `limit` allows `jobs` dispatches in any `perMs`. Returns null if the queue has no rate limit. */
  private rateWindowOf(queue: string): RateWindow | null {
    const { clusterMs, wallMs } = this.time;
    const limit = parseJsonRecord(this.get(`${queue}limit`)?.value);
    const perMs = nonNegativeInteger(limit['perMs']);
    const dispatchesPerWindow = nonNegativeInteger(limit['jobs']);
    if (perMs === 0 || dispatchesPerWindow === 0) return null;
    const recentDispatches = Object.values(parseJsonRecord(this.get(`${queue}begun`)?.value))
      .filter(
        (pair): pair is DispatchCount =>
          Array.isArray(pair) && (pair.length === 2 || (pair.length === 3 && this.hasLifeCycle)),
      )
      .filter(
        ([ms, , sinceWallMs = wallMs]) =>
          ms <= clusterMs && ms > clusterMs - perMs && sinceWallMs > wallMs - perMs,
      );
    const dispatchesLeft = recentDispatches.reduce((left, [, count]) => left - count, dispatchesPerWindow);
    return { perMs, recentDispatches, dispatchesLeft };
  }

  /** Adds to the key `begun`. Dispatches in the same sixteenth of the window share an entry, to keep the list short. */
  private recordDispatches(queue: string, { perMs, recentDispatches }: RateWindow, count: number): void {
    const { clusterMs, wallMs } = this.time;
    const bucketOf = (ms: number): number => Math.floor(ms / (perMs / 16));
    const entryOf = (jobs: number): DispatchCount =>
      this.hasLifeCycle ? [clusterMs, jobs, wallMs] : [clusterMs, jobs];
    const last = recentDispatches.at(-1);
    const updated =
      last !== undefined &&
      bucketOf(last[0]) === bucketOf(clusterMs) &&
      wallMs - (last[2] ?? wallMs) <= perMs / 16
        ? [...recentDispatches.slice(0, -1), entryOf(last[1] + count)]
        : [...recentDispatches, entryOf(count)];
    this.put(`${queue}begun`, JSON.stringify(updated));
  }

  private concurrencyOf(queue: string, worker: string): number {
    const { lease = 0, value = '' } = this.get(`${queue}worker/${worker}`) ?? {};
    const isOffline = this.hasStrictQueues && this.get(`${queue}offline/${worker}`) !== null;
    return lease === 0 || isOffline ? 0 : nonNegativeInteger(parseJsonRecord(value)['room']);
  }

  /** The queue's running jobs. Malformed records are skipped. */
  private runningJobs(queue: string): readonly RunningJob[] {
    return this.keysUnder(`${queue}running/`)
      .filter((key) => typeof parseJsonRecord(this.get(key)?.value)['worker'] === 'string')
      .map((key) => {
        const {
          worker,
          place,
          order = digits(Number(place)),
          startMs,
          untilMs,
        } = parseJsonRecord(this.get(key)?.value);
        const claim = this.get(key)?.modRevision ?? 0;
        return {
          id: key.slice(`${queue}running/`.length),
          claim,
          worker: String(worker),
          order: String(order),
          startMs: typeof startMs === 'number' ? startMs : undefined,
          untilMs: typeof untilMs === 'number' ? untilMs : Number.POSITIVE_INFINITY,
        };
      });
  }

  private namesUnder(prefix: string): readonly string[] {
    return this.keysUnder(prefix).map((key) => key.slice(prefix.length));
  }

  private keysUnder(prefix: string): readonly string[] {
    return this.draft.keysUnder(prefix);
  }

  private get(key: string): ModelEntry | null {
    return this.draft.get(key);
  }

  private put(key: string, value: string, lease = 0): void {
    this.draft.put(key, value, lease);
  }

  private touch(key: string): void {
    const entry = this.get(key);
    if (entry !== null) this.put(key, entry.value, entry.lease);
  }

  private delete(key: string): void {
    this.draft.delete(key);
  }
}
