/**
 * The in-memory index of one job queue.
 *
 * A queue is stored as ordinary keys `kvd/queue/NAME/KIND/REST` (JOBS.md, "Keys"). Commands cannot scan the disk, so
 * every change to one of them is passed to `update()`, which parses it into the records below. The index then answers
 * the dispatcher's questions: which job is next, which worker is free, and what state a job is in. It never writes a
 * key.
 *
 * Rule: the index depends only on the current keys, not on the order in which they were written.
 * Why: a restarted replica rebuilds it from the keys, and must dispatch jobs exactly as the others do.
 *
 * A job's data is in `job/ID`, which is not indexed. Its state is given by one more key: `ready/POSITION` (waiting),
 * `later/TIME-POSITION` (delayed), `running/ID`, `suspended/ID`, `failed/ID` or `done/ID`. POSITION is its place in the
 * queue order.
 */
import {
  CANCEL_REQUEST,
  DEFAULT_QUEUE_CONCURRENCY,
  needsStartReport,
  type QueueConcurrency,
  type QueueLimit,
  type WaitRecord,
  WORKER_CONCURRENCY_MAX,
} from '@kvd/store-protocol';
import { crc32Of, keyText } from '@kvd/storage';
import { compareText } from '../kv/compare-text.js';
import { type KvRecord, leaseOf, modRevisionOf, valueOf } from '../kv/kv-record.js';
import {
  type BlockedJob,
  type DelayedJob,
  type DoneJob,
  dueMsOf,
  isDue,
  NEVER_MS,
  type FailedJob,
  type IndexedJob,
  type RunningJob,
  stateKeyOf,
  type SuspendedJob,
  type Suspension,
} from './indexed-job.js';
import { JobExtrasIndex } from './job-extras.js';
import { JobGroups } from './job-groups.js';
import { byExpiry, byPosition, JobList, PendingJobs, type ReadyJob, ReadyJobs } from './job-lists.js';
import { JobWaits } from './job-waits.js';
import { type QueueKey, parseStepKey } from './queue-keys.js';
import type { FinalRequest } from './life-cycle.js';
import type { QueuePosition } from './queue-position.js';
import type { QueueRules, RulesHolder } from './queue-rules.js';
import type { JobStartMarks } from './rate-limit.js';
import {
  headOfStep,
  parseCount,
  parseCrashes,
  parseDone,
  parseFailed,
  parseGroupMember,
  parseJobStartMarks,
  parseJsonFields,
  parseLimit,
  parsePendingKey,
  parseQueueConcurrency,
  parseRunning,
  parseSchedule,
  parseSuspended,
  parseWorker,
  type ScheduleRecord,
  suspensionIn,
} from './records.js';
import { ResumingJobs } from './resuming-jobs.js';
import { SortedSet } from './sorted-set.js';
import {
  parseParent,
  parseSentMs,
  parseSignalKey,
  parseWait,
  parseWaitKey,
  parseWithdrawnWait,
  type EndedWait,
} from './wait-records.js';
import { type AvailableWorker, hasStarted, type Worker, WorkerPool } from './worker-pool.js';

/** The job that is dispatched next, and the name of the worker that gets it. */
export interface Assignment {
  readonly job: ReadyJob;
  readonly worker: string;
}

type TimedJob = RunningJob | SuspendedJob | FailedJob;

/** A time of a schedule. */
export interface ScheduleEntry {
  readonly scheduleId: string;
  readonly atMs: number;
}

export class QueueIndex {
  private readonly readyJobs = new ReadyJobs();
  /** The jobs under `ready/` and `later/`. */
  readonly pending = new PendingJobs(this.readyJobs);
  readonly running = new JobList<RunningJob>(byPosition);
  readonly suspended = new JobList<SuspendedJob>(byPosition);
  readonly failed = new JobList<FailedJob>(byPosition);
  /** How many of the failed jobs are clean cancellations. */
  canceledCount = 0;
  readonly done = new JobList<DoneJob>(byExpiry);
  /** The running, suspended and failed jobs that have a deadline, earliest first. */
  private readonly timedSuspensions = new SortedSet<SuspendedJob>(byDeadline);
  private readonly timedAttempts = new SortedSet<RunningJob>(byDeadline);
  private readonly expiringFailures = new SortedSet<FailedJob>(byDeadline);
  /** The failed jobs for which no worker has called `onFailed` yet, oldest first. */
  readonly unreported = new SortedSet<FailedJob>(
    (a, b) => a.revision - b.revision || compareText(a.id, b.id),
  );
  /** Each job's attempt count, crashes, last error, progress and steps. */
  readonly extras = new JobExtrasIndex();
  readonly groups = new JobGroups(this.readyJobs, (id) => this.findByStateKey(id)?.state);
  readonly waits: JobWaits;
  private readonly resuming = new ResumingJobs((id) => this.pending.get(id));

  readonly workers = new WorkerPool((id) => this.isIsolated(id));

  /** The recurring jobs, by schedule id. */
  readonly schedules = new Map<string, ScheduleRecord>();
  /** Earliest first. A schedule that will never run again has no entry. */
  readonly nextRuns = new SortedSet<ScheduleEntry>(
    (a, b) => a.atMs - b.atMs || compareText(a.scheduleId, b.scheduleId),
  );
  /** The same schedules, each with its `plannedMs`. Latest first. */
  readonly plannings = new SortedSet<ScheduleEntry>(
    (a, b) => b.atMs - a.atMs || compareText(a.scheduleId, b.scheduleId),
  );

  isPaused = false;
  concurrency: QueueConcurrency = DEFAULT_QUEUE_CONCURRENCY;
  /** Null if the queue has no rate limit. */
  rateLimit: QueueLimit | null = null;
  /** The recent job starts that count against the rate limit. */
  recentStarts: JobStartMarks = [];

  constructor(
    readonly name: string,
    private readonly table: RulesHolder,
  ) {
    this.waits = new JobWaits((id) => this.done.get(id) !== undefined, table);
  }

  /** The rules of the cluster version in effect. They change what the index answers, never what it holds. */
  get rules(): QueueRules {
    return this.table.rules;
  }

  /** True if nothing is indexed, so that the index can be dropped. */
  get isEmpty(): boolean {
    const hasJobs =
      this.pending.size + this.running.size + this.suspended.size + this.failed.size + this.done.size > 0;
    const hasOtherJobKeys =
      this.extras.size + this.groups.size + this.resuming.size > 0 || !this.waits.isEmpty;
    const hasSettings =
      this.isPaused ||
      this.rateLimit !== null ||
      this.recentStarts.length > 0 ||
      this.concurrency !== DEFAULT_QUEUE_CONCURRENCY;
    return (
      !hasJobs && !hasOtherJobKeys && !hasSettings && this.workers.size === 0 && this.schedules.size === 0
    );
  }

  /** The jobs that can start as soon as a worker is available. */
  get ready(): ReadyJobs {
    this.groups.refresh();
    return this.readyJobs;
  }

  /** Pairs the first waiting job with the least loaded worker, if it can start there. Ignores the rate limit. */
  get nextAssignment(): Assignment | undefined {
    return this.assignmentOf(this.ready.inOrder.first);
  }

  /** Like `nextAssignment`, among the jobs that resume after a suspension. The rate limit does not apply to them. */
  get nextResumption(): Assignment | undefined {
    const job = this.rules.tracksHandlers ? this.resuming.first : undefined;
    return job === undefined || this.isIsolated(job.id) ? undefined : this.assignmentOf(job);
  }

  /** Returns where the job's handler is, if the job is about to resume. */
  suspensionOf(id: string): Suspension | undefined {
    return this.rules.tracksHandlers && this.resuming.size > 0 ? this.resuming.get(id) : undefined;
  }

  private assignmentOf(job: ReadyJob | undefined): Assignment | undefined {
    const worker = this.workers.leastLoaded;
    if (job === undefined || worker === undefined || this.isPaused) return undefined;
    const { total } = this.concurrency;
    if (total !== null && this.running.size >= total) return undefined;
    if (!this.isIsolated(job.id)) {
      const former = this.suspensionOf(job.id)?.worker;
      return { job, worker: ((former ? this.workers.get(former)?.availability : null) ?? worker).name };
    }
    if (this.rules.overtakesSuspects) return this.assignmentBesideSuspect(job, worker);
    return worker.jobCount > 0 ? undefined : { job, worker: worker.name };
  }

  /**
   * Rule J9: a job that has to run alone takes one worker out of service at a time, and the jobs behind it go to the others.
   * Why it does not starve: the least loaded worker gets no job until it is idle.
   */
  private assignmentBesideSuspect(suspect: ReadyJob, worker: AvailableWorker): Assignment | undefined {
    const { isolating, secondLeastLoaded } = this.workers;
    const job = this.firstUnsuspectedJob();
    const isSuspectsTurn = isolating.size === 0 || job === undefined;
    if (isSuspectsTurn && worker.jobCount === 0) return { job: suspect, worker: worker.name };
    const other = isSuspectsTurn ? secondLeastLoaded : worker;
    return job && other && { job, worker: other.name };
  }

  /** Looks past at most as many suspects as one crash can leave, to bound the work of a dispatch. */
  private firstUnsuspectedJob(): ReadyJob | undefined {
    let suspects = 0;
    for (const job of this.readyJobs.inOrder) {
      if (!this.isIsolated(job.id)) return job;
      if (++suspects > WORKER_CONCURRENCY_MAX) break;
    }
    return undefined;
  }

  /** The attempts that have timed out. One whose handler may not have started is left to its worker's lease. */
  timedOutAttempts(wallMs: number): IteratorObject<RunningJob> {
    return this.pastDeadline(this.timedAttempts, wallMs).filter((job) =>
      hasStarted(this.workers.get(job.worker) as Worker, job),
    );
  }

  /** The delayed jobs that may start. */
  dueDelayedJobs(wallMs: number): Generator<DelayedJob> {
    return this.pending.delayed.takeWhile((job) => isDue(job, wallMs));
  }

  /** The done jobs whose retention has ended, and then the failed ones. */
  *expiredJobs(wallMs: number): Generator<DoneJob | FailedJob> {
    yield* this.done.inOrder.takeWhile((job) => isDue(job, wallMs));
    yield* this.pastDeadline(this.expiringFailures, wallMs);
  }

  /** The suspended jobs that resume now, although no wait has ended. */
  dueSuspensions(wallMs: number): Generator<SuspendedJob> {
    return this.pastDeadline(this.timedSuspensions, wallMs);
  }

  private pastDeadline<Job extends TimedJob>(jobs: SortedSet<Job>, wallMs: number): Generator<Job> {
    return jobs.takeWhile(({ untilMs }) => this.rules.enforcesDeadlines && (untilMs as number) <= wallMs);
  }

  /** The wall-clock time of the first timer of each kind: delays, retention, schedules, waits and deadlines. */
  get timersMs(): number[] {
    const timed = [this.timedAttempts.first, this.timedSuspensions.first, this.expiringFailures.first];
    return [
      ...[this.pending.delayed.first, this.done.inOrder.first].map((job) => job && dueMsOf(job)),
      this.nextRuns.first?.atMs,
      this.waits.due.first?.dueMs,
      ...(this.rules.enforcesDeadlines ? timed.map((job) => job?.untilMs) : []),
    ].flatMap((ms) => ms ?? []);
  }

  get hasDeadlines(): boolean {
    return this.timedAttempts.size + this.timedSuspensions.size + this.expiringFailures.size > 0;
  }

  /** A blocked job whose group has a free slot. */
  get nextToAdmit(): BlockedJob | undefined {
    return this.groups.size === 0 ? undefined : this.groups.nextToAdmit(this.concurrency.perGroup);
  }

  /** Rule J7. `attempts` is the job's option. */
  needsStartReport(id: string, attempts: number): boolean {
    return needsStartReport(this.extras.get(id).crashes !== null, this.extras.countedAttempt(id), attempts);
  }

  /** True if the job is suspected of crashing workers, so its current or next attempt has to run alone (crashes.ts). */
  isIsolated(id: string): boolean {
    const { crashes, tries } = this.extras.get(id);
    // `tries` counts the attempts that have ended, so `tries + 1` is the current or next attempt.
    return crashes !== null && crashes.isolatedAttempt === (tries ?? 0) + 1;
  }

  /**
   * Returns the job in its current state. A client that writes keys directly can put a job in several states at once.
   * The order of the lookups below then decides.
   */
  findJob(id: string): IndexedJob | undefined {
    return this.findByStateKey(id) ?? this.groups.jobOf(id);
  }

  /** Like `findJob()`, but does not find a blocked or an admitted job. */
  findByStateKey(id: string): IndexedJob | undefined {
    return this.running.get(id) ?? this.pending.get(id) ?? this.suspended.get(id) ?? this.endOf(id);
  }

  /** Returns the job if it has failed or is done. */
  endOf(id: string): FailedJob | DoneJob | undefined {
    return this.failed.get(id) ?? this.done.get(id);
  }

  /** True if there is no key under `ready/` with this position. */
  isPositionFree(position: QueuePosition): boolean {
    return this.readyJobs.get({ state: 'waiting', position }) === undefined;
  }

  /** True if the job is done, and is no longer retained to deduplicate its id. */
  isIdReusable(id: string, wallMs: number): boolean {
    const job = this.done.get(id);
    return job !== undefined && job.reusableFromMs <= wallMs;
  }

  /** The number of the job's steps, waits and signals. Each is a key. */
  subkeyCount(id: string): number {
    return this.extras.stepCount(id) + this.waits.keyCount(id);
  }

  cancelRequestOf(id: string): EndedWait | undefined {
    return this.waits.isEmpty ? undefined : this.waits.getEnded({ id, name: CANCEL_REQUEST });
  }

  /** True if the job has a step, or a wait other than a request to cancel. Otherwise it has nothing to undo. */
  hasHistory(id: string): boolean {
    const requests = this.cancelRequestOf(id) === undefined ? 0 : 1;
    return this.extras.stepCount(id) + this.waits.waitCount(id) > requests;
  }

  /** Who has canceled this job, or a child for which it has waited. A client counts before a parent. */
  cancelerOf(id: string): WaitRecord['canceledBy'] {
    const { request } = this.cancelRequestOf(id) ?? {};
    if (request && (request.isDirect || !request.isFinal)) return 'client';
    if (this.waits.endedOf(id).some(({ isCanceledByClient }) => isCanceledByClient)) return 'client';
    return request ? 'parent' : undefined;
  }

  /** Rule J12. */
  finalRequestOf(id: string): FinalRequest | null {
    const wait = this.rules.hasFinalCancellation ? this.cancelRequestOf(id) : undefined;
    return wait?.request?.isFinal ? { revision: wait.revision, hasHistory: this.hasHistory(id) } : null;
  }

  /** True if `keysOf()` would return any key. */
  hasKeysOf(id: string): boolean {
    return (
      this.extras.has(id) ||
      this.waits.hasKeysOf(id) ||
      (this.findJob(id) ?? this.suspensionOf(id)) !== undefined
    );
  }

  /** Returns all of the job's keys except `job/ID`, relative to the queue's prefix. */
  keysOf(id: string): readonly string[] {
    // The extras include `done/ID`, even if its value is malformed.
    const entries = [
      ...this.pending.getAll(id),
      this.running.get(id),
      this.suspended.get(id),
      this.failed.get(id),
      this.groups.jobOf(id),
    ];
    return [
      ...this.extras.keysOf(id),
      ...this.waits.keysOf(id),
      ...(this.suspensionOf(id) === undefined ? [] : [`resume/${id}`]),
      ...entries.filter((job) => job !== undefined).map(stateKeyOf),
    ];
  }

  /** Indexes the new record of the key `KIND/REST`. A null record means that the key was deleted. */
  update({ kind, rest }: QueueKey, record: KvRecord | null): void {
    const revision = record === null ? 0 : modRevisionOf(record);
    switch (kind) {
      // REST is a position, and the value is a job id.
      case 'ready':
      case 'later': {
        const key = parsePendingKey(kind, rest);
        if (key === null) return;
        const id = parseValue(record, keyText);
        const previousId = this.pending.set(key, id, revision);
        this.resuming.onStateChanged(previousId);
        this.resuming.onStateChanged(id);
        this.groups.onStateChanged(previousId);
        return this.groups.onStateChanged(id ?? undefined);
      }

      // REST is a job id.
      case 'running':
        this.groups.onStateChanged(rest);
        return this.updateRunning(rest, record && parseRunning(rest, valueOf(record), revision));
      case 'suspended':
        this.groups.onStateChanged(rest);
        return this.updateSuspended(rest, record && parseSuspended(rest, valueOf(record)));
      case 'resume':
        return this.resuming.set(rest, record && suspensionIn(parseJsonFields(valueOf(record))));
      case 'failed':
        this.groups.onStateChanged(rest);
        return this.updateFailed(rest, record && parseFailed(rest, valueOf(record), revision));
      case 'done':
        this.done.set(rest, record && parseDone(rest, valueOf(record)));
        this.refreshRetention(rest);
        this.groups.onStateChanged(rest);
        this.waits.onDoneChanged(rest);
        return this.extras.update(rest, { hasDone: record !== null });
      case 'group':
        return this.groups.set(rest, record && parseGroupMember(rest, valueOf(record)), revision);
      case 'parent':
        this.waits.setLink(rest, record && parseParent(valueOf(record), revision));
        return this.refreshRetention(rest);
      case 'error':
        return this.extras.update(rest, { hasError: record !== null });
      // The job's progress, as reported by its worker.
      case 'notes':
        return this.extras.update(rest, { hasNotes: record !== null });
      case 'tries':
        this.extras.update(rest, { tries: parseValue(record, parseCount) });
        return this.onIsolationChanged(rest);
      case 'crashes':
        this.extras.update(rest, { crashes: parseValue(record, parseCrashes) });
        return this.onIsolationChanged(rest);

      // REST is a job id and a step number.
      case 'step': {
        const step = parseStepKey(rest);
        const indexed = parseValue(record, (value) => ({
          bytes: value.length,
          nameHash: crc32Of(headOfStep(value)),
        }));
        if (step !== null) this.extras.updateStep(step.id, step.number, indexed);
        return;
      }

      // REST is a job id and a name.
      case 'wait': {
        const key = parseWaitKey(rest);
        if (key === null) return;
        const wait = record && parseWait(key, valueOf(record), revision);
        this.waits.setWait(key, wait);
        return this.waits.setWithdrawn(key, wait === null && parseValue(record, parseWithdrawnWait) !== null);
      }
      case 'signal': {
        const key = parseSignalKey(rest, this.rules);
        if (key !== null) this.waits.setSignal(key, parseValue(record, parseSentMs));
        return;
      }

      // REST is a worker's name.
      case 'worker':
        return this.workers.update(rest, {
          isRegistered: record !== null && leaseOf(record) !== 0,
          ...parseWorker(record && valueOf(record)),
          modRevision: revision,
        });
      // The worker has started the handlers of all jobs dispatched to it up to this revision.
      case 'started':
        return this.workers.update(rest, { startedThrough: parseValue(record, parseCount) });
      case 'offline':
        return this.workers.update(rest, { isOffline: record !== null });

      // REST is a schedule id.
      case 'schedule':
        return this.updateSchedule(rest, parseValue(record, parseSchedule));

      // One key per queue, without a REST.
      case 'paused':
        if (rest === '') this.isPaused = record !== null;
        return;
      case 'limit':
        if (rest === '') this.rateLimit = parseValue(record, parseLimit);
        return;
      case 'concurrency':
        if (rest === '')
          this.concurrency = parseValue(record, parseQueueConcurrency) ?? DEFAULT_QUEUE_CONCURRENCY;
        return;
      // The recent job starts, for the rate limit.
      case 'begun':
        if (rest === '') this.recentStarts = parseValue(record, parseJobStartMarks) ?? [];
        return;
    }
  }

  /** Rule J15: a job neither expires nor frees its id while its parent has its failure, because a retry continues with it. */
  refreshRetention(id: string): void {
    const isRetained = this.waits.linkOf(id)?.outcome === 'failed';
    const failed = this.failed.get(id);
    if (failed !== undefined && failed.untilMs !== null) {
      this.expiringFailures.delete(failed);
      if (!isRetained) this.expiringFailures.add(failed);
    }
    const done = this.done.get(id);
    if (done === undefined || isRetained === (done.unretained !== undefined)) return;
    this.done.set(
      id,
      done.unretained ?? { ...done, untilMs: NEVER_MS, reusableFromMs: NEVER_MS, unretained: done },
    );
  }

  private updateRunning(id: string, job: RunningJob | null): void {
    const previous = this.running.get(id);
    if (previous !== undefined) this.workers.unassign(previous);
    if (previous !== undefined && previous.untilMs !== null) this.timedAttempts.delete(previous);
    this.running.set(id, job);
    if (job !== null) this.workers.assign(job);
    if (job !== null && job.untilMs !== null) this.timedAttempts.add(job);
  }

  private updateSuspended(id: string, job: SuspendedJob | null): void {
    const previous = this.suspended.get(id);
    if (previous !== undefined && previous.untilMs !== null) this.timedSuspensions.delete(previous);
    this.suspended.set(id, job);
    if (job !== null && job.untilMs !== null) this.timedSuspensions.add(job);
  }

  private updateFailed(id: string, job: FailedJob | null): void {
    const previous = this.failed.get(id);
    if (previous !== undefined && previous.untilMs !== null) this.expiringFailures.delete(previous);
    if (previous?.unreported) this.unreported.delete(previous);
    this.canceledCount += (job?.isCanceled ? 1 : 0) - (previous?.isCanceled ? 1 : 0);
    this.failed.set(id, job);
    this.refreshRetention(id);
    if (job?.unreported) this.unreported.add(job);
  }

  /** A worker that runs an isolated job gets no other, so its availability may have changed. */
  private onIsolationChanged(id: string): void {
    const job = this.running.get(id);
    if (job !== undefined) this.workers.update(job.worker, {});
  }

  private updateSchedule(scheduleId: string, schedule: ScheduleRecord | null): void {
    const previous = this.schedules.get(scheduleId);
    if (previous !== undefined && previous.nextMs !== null) {
      this.nextRuns.delete({ scheduleId, atMs: previous.nextMs });
      this.plannings.delete({ scheduleId, atMs: previous.plannedMs });
    }
    this.schedules.delete(scheduleId);
    if (schedule === null) return;
    this.schedules.set(scheduleId, schedule);
    if (schedule.nextMs === null) return;
    this.nextRuns.add({ scheduleId, atMs: schedule.nextMs });
    this.plannings.add({ scheduleId, atMs: schedule.plannedMs });
  }
}

/** Parses the value of a record. Returns null if the key was deleted. */
function parseValue<T>(record: KvRecord | null, parse: (value: Uint8Array) => T): T | null {
  return record === null ? null : parse(valueOf(record));
}

function byDeadline(a: TimedJob, b: TimedJob): number {
  return (a.untilMs as number) - (b.untilMs as number) || compareText(a.id, b.id);
}
