/**
 * The job dispatcher: assigns waiting jobs to workers, and requeues the jobs of workers that were lost (JOBS.md).
 *
 * Workers do not compete for jobs. Whenever a command changes a queue's keys, for example by adding a job, finishing
 * one or expiring a worker's lease, the dispatcher adds the changes that follow from it to the same revision. A worker
 * learns of its jobs through a long poll (jobs-page.ts).
 *
 * The dispatcher reads a queue through its index and writes keys to a draft of the revision. Each write updates the
 * index at once, which is how the loops below make progress.
 *
 * Rule: jobs are dispatched in queue order to workers that are registered and have spare concurrency, and a job is in
 *   only one state at a time.
 * Rule: only the keys and the log entry are read, and a revision makes a bounded number of job moves (changes of a
 *   job's state). The leader detects any remaining work and proposes a command to continue it (queue-timers.ts).
 *
 * A queue's keys are below `kvd/queue/NAME/`. `job/ID` holds a job's data, and a state key such as `ready/POSITION` or
 * `running/ID` gives its state. `worker/NAME` is attached to a worker's lease; the worker is lost when that lease ends.
 * POSITION is the job's place in the queue order. `tries/ID` counts the job's attempts that have ended.
 */
import { ISOLATION_WAIT_MS_MAX } from '@kvd/store-protocol';
import type { ClockReading } from '@kvd/store-service';
import type { JournalTable } from '../journal/journal-table.js';
import { SequenceAllocator } from '../journal/sequence-allocator.js';
import type { KeySpace } from '../kv/key-space.js';
import { type KeyRecordChange, type KvRecord, valueOf } from '../kv/kv-record.js';
import { recordCompletions } from './completions.js';
import { freePosition, STATE_MACHINE_OWNER } from './free-position.js';
import { GroupAdmitter } from './group-admitter.js';
import { type DelayedJob, type RunningJob, stateKeyOf, type SuspendedJob } from './indexed-job.js';
import { resumeValue } from './job-changes.js';
import type { EndedAttempt } from './job-events.js';
import { attemptTimeoutOf } from './job-record.js';
import { AT_ONCE } from './job-waits.js';
import { LostAttempts } from './lost-attempts.js';
import type { Assignment, QueueIndex } from './queue-index.js';
import { keyIn, parseQueueKey } from './queue-keys.js';
import { positionFields } from './queue-position.js';
import type { QueueTable } from './queue-table.js';
import { remainingJobStarts, withJobStarts } from './rate-limit.js';
import { changesWithReadyTimes } from './ready-times.js';
import { RevisionDraft } from './revision-draft.js';
import { WaitResolver } from './wait-resolver.js';

/** The maximum number of jobs that a revision moves between states, in addition to those that its command names. */
export const MOVES_MAX = 1_024;
/** Reading this many bytes of a job's record costs as much as one move. */
const READ_BYTES_PER_MOVE = 64 * 1024;

/** The jobs whose ids a transaction has reused. Maps each key `job/ID` to the other keys of the new job. */
export type ReplacedJobs = ReadonlyMap<string, ReadonlySet<string>>;

/** What the dispatcher has to act on besides the changed keys. */
export interface DispatchTriggers {
  /** Queues whose timers have fired. */
  readonly due?: readonly QueueIndex[];
  readonly replaced?: ReplacedJobs | undefined;
  readonly endedAttempts?: readonly EndedAttempt[];
}

export class JobDispatcher {
  /** What is left of MOVES_MAX in the current revision. */
  private movesLeft = 0;
  private readonly admitter: GroupAdmitter;
  private readonly waitResolver: WaitResolver;
  private readonly lostAttempts: LostAttempts;

  constructor(
    private readonly keySpace: KeySpace,
    private readonly journals: JournalTable,
    private readonly queues: QueueTable,
  ) {
    this.admitter = new GroupAdmitter(journals, queues);
    this.waitResolver = new WaitResolver(queues.links, this);
    this.lostAttempts = new LostAttempts(queues, this.admitter, this);
  }

  /**
   * Returns a command's changes together with all that follow from them. The queue indexes already reflect the result,
   * so the caller must commit it.
   */
  completeRevision(
    changes: readonly KeyRecordChange[],
    now: ClockReading,
    { due = [], replaced, endedAttempts = [] }: DispatchTriggers,
  ): readonly KeyRecordChange[] {
    const draft = new RevisionDraft(this.keySpace, this.queues, changes);

    // Clean up after the jobs that the command replaced, deleted or ended.
    for (const [jobKey, newKeys] of replaced ?? []) this.cleanUpJob(draft, jobKey, newKeys);
    for (const { key, after } of changes) {
      if (after === null) this.cleanUpJob(draft, key);
      else this.admitter.revokeIfEnded(draft, key);
    }

    // Each step has a budget of its own. The later ones see the jobs that fail in the first.
    const { rules } = this.queues;
    const { wallMs } = now;
    if (rules.endsAttemptsFirst) this.endAttempts(draft, due, wallMs, endedAttempts);
    // Waits end before finished jobs expire, so that their parents and children see how they ended.
    this.resolveWaits(draft, due, wallMs);
    this.renewBudget();
    for (const queue of due) this.runTimers(draft, queue, wallMs);
    // Release 0.4.0 dispatches with the budget that its timers have left.
    if (rules.hasGroups) {
      this.renewBudget();
      for (const queue of new Set([...draft.queues, ...due])) this.admitBlockedJobs(draft, queue, wallMs);
      // Workers must not stay idle while very many jobs become due.
      this.renewBudget();
    }
    for (const queue of new Set([...draft.queues, ...due])) {
      if (!rules.endsAttemptsFirst) this.lostAttempts.requeueJobsOfLostWorkers(draft, queue, wallMs);
      this.dispatchWaitingJobs(draft, queue, now);
    }
    return rules.endsAttemptsFirst ? changesWithReadyTimes(draft, wallMs) : draft.allChanges;
  }

  /** Records completions, and ends the attempts that no worker will end. */
  private endAttempts(
    draft: RevisionDraft,
    due: readonly QueueIndex[],
    wallMs: number,
    endedAttempts: readonly EndedAttempt[],
  ): void {
    recordCompletions(draft, endedAttempts);
    // Rewriting a worker's key wakes its long poll, and it aborts the handlers of the jobs that it no longer has.
    for (const { queue, job, isByWorker } of endedAttempts)
      if (!isByWorker) draft.touch(keyIn(queue, `worker/${job.worker}`));
    this.renewBudget();
    for (const queue of new Set([...draft.queues, ...due]))
      this.lostAttempts.requeueJobsOfLostWorkers(draft, queue, wallMs);
    for (const queue of due) this.lostAttempts.timeOut(draft, queue, wallMs);
  }

  /** Moves the delayed and suspended jobs that are due to the waiting list, and deletes the jobs whose retention has expired. */
  private runTimers(draft: RevisionDraft, queue: QueueIndex, wallMs: number): void {
    for (const job of this.withinBudget(() => queue.dueDelayedJobs(wallMs))) {
      draft.delete(keyIn(queue, stateKeyOf(job)));
      this.addToWaiting(draft, queue, job);
    }
    for (const job of this.withinBudget(() => queue.dueSuspensions(wallMs))) this.resume(draft, queue, job);
    for (const { id } of this.withinBudget(() => queue.expiredJobs(wallMs))) {
      // Each step is another key to delete.
      this.movesLeft -= queue.subkeyCount(id);
      this.deleteJob(draft, queue, id);
    }
  }

  /** Yields the first of `jobs()` again and again, for one move each. The caller must move that job, which changes the index. */
  private *withinBudget<Job>(jobs: () => Iterable<Job>): Generator<Job> {
    for (let [job] = jobs(); job !== undefined && this.tryConsumeMove(); [job] = jobs()) yield job;
  }

  /**
   * Returns how many steps, waits and signals `completeRevision()` would delete together with their jobs. A step is an
   * intermediate result that a handler has stored under its own key. Changes nothing.
   */
  countDeletedSteps(changes: readonly KeyRecordChange[], replaced: ReplacedJobs | undefined): number {
    let steps = 0;
    for (const { key, after } of changes) {
      if (after !== null && replaced?.has(key) !== true) continue;
      const queueKey = parseQueueKey(key);
      if (queueKey?.kind === 'job') steps += this.queues.get(queueKey.queue)?.subkeyCount(queueKey.rest) ?? 0;
    }
    return steps;
  }

  /**
   * If `key` is a `job/ID`, deletes all other keys of that job except `keptKeys`. If a worker has the job's handler,
   * notifies that worker, which aborts it.
   */
  private cleanUpJob(draft: RevisionDraft, key: string, keptKeys?: ReadonlySet<string>): void {
    const queueKey = parseQueueKey(key);
    if (queueKey?.kind !== 'job') return;
    const queue = this.queues.get(queueKey.queue);
    if (queue === undefined) return;
    const id = queueKey.rest;
    const worker = queue.running.get(id)?.worker ?? this.workerWithHandlerOf(queue, id);
    // A job that has completed and is replaced by its successor was not canceled, so its children continue.
    if (keptKeys !== undefined && queue.waits.abandoned.size > 0 && queue.done.get(id) !== undefined) {
      for (const wait of queue.waits.pendingOf(id)) this.waitResolver.unlinkChild(draft, queue, wait);
    }
    for (const relativeKey of queue.keysOf(id)) {
      const otherKey = keyIn(queue, relativeKey);
      if (keptKeys?.has(otherKey) !== true) draft.delete(otherKey);
    }
    if (worker === null) return;
    if (queue.rules.notifiesOnlyRegisteredWorkers && queue.workers.get(worker)?.isRegistered !== true) return;
    // Rewriting the worker's key wakes its long poll, which then lists the jobs that it still has.
    draft.touch(keyIn(queue, `worker/${worker}`));
  }

  private workerWithHandlerOf(queue: QueueIndex, id: string): string | null {
    return queue.rules.tracksHandlers
      ? ((queue.suspended.get(id) ?? queue.suspensionOf(id))?.worker ?? null)
      : null;
  }

  resume(draft: RevisionDraft, queue: QueueIndex, job: SuspendedJob): void {
    draft.delete(keyIn(queue, stateKeyOf(job)));
    this.addToWaiting(draft, queue, job);
    if (queue.rules.tracksHandlers) draft.put(keyIn(queue, `resume/${job.id}`), resumeValue(job));
  }

  deleteJob(draft: RevisionDraft, queue: QueueIndex, id: string): void {
    const jobKey = keyIn(queue, `job/${id}`);
    draft.delete(jobKey);
    // This revision may have requeued the job already. Released clients would take that order for a completion.
    if (queue.rules.deletesRunningKeyLast) draft.moveToEnd(keyIn(queue, `running/${id}`));
    this.cleanUpJob(draft, jobKey);
  }

  /**
   * Ends the waits that can end. Only the queues whose timers have fired (`due`) also end waits by their timeout. Work in
   * one queue can cause work in another, so this repeats until none is left.
   */
  private resolveWaits(draft: RevisionDraft, due: readonly QueueIndex[], wallMs: number): void {
    this.renewBudget();
    let movesBefore: number;
    do {
      movesBefore = this.movesLeft;
      for (const queue of due) this.resolveWaitsOf(draft, queue, wallMs, wallMs);
      for (const queue of draft.queues) this.resolveWaitsOf(draft, queue, AT_ONCE, wallMs);
    } while (this.movesLeft < movesBefore);
  }

  private resolveWaitsOf(draft: RevisionDraft, queue: QueueIndex, dueMs: number, wallMs: number): void {
    while (this.movesLeft > 0) {
      const cost = this.waitResolver.step(draft, queue, dueMs, wallMs);
      if (cost === 0) return;
      this.movesLeft -= cost;
    }
  }

  /** Rule J1: only the first blocked job of a group is admitted, and only into a free slot of that group. */
  admitBlockedJobs(draft: RevisionDraft, queue: QueueIndex, wallMs: number): void {
    for (let job = queue.nextToAdmit; job !== undefined && this.tryConsumeMove(); job = queue.nextToAdmit)
      this.admitter.admit(draft, queue, job, wallMs);
  }

  /** Assigns waiting jobs to workers, until there are no more of either or the rate limit is reached. */
  dispatchWaitingJobs(draft: RevisionDraft, queue: QueueIndex, now: ClockReading): void {
    if ((queue.nextAssignment ?? queue.nextResumption) === undefined) return;
    const { rateLimit } = queue;
    const allowedStarts = remainingJobStarts(queue, now);
    let dispatched = 0;
    for (;;) {
      const assignment = dispatched < allowedStarts ? queue.nextAssignment : queue.nextResumption;
      if (assignment === undefined || !this.tryConsumeMove()) break;
      const { job, worker } = assignment;
      const suspension = queue.suspensionOf(job.id);
      if (job.state === 'waiting') draft.delete(keyIn(queue, stateKeyOf(job)));
      if (suspension !== undefined) draft.delete(keyIn(queue, `resume/${job.id}`));
      // A client may have written the `ready/` key by hand. If its job is also in another state, or does not exist, the
      // key is only deleted.
      if (queue.findByStateKey(job.id) !== undefined) continue;
      const jobKey = keyIn(queue, `job/${job.id}`);
      if (!draft.has(jobKey)) {
        // Otherwise the job would still count as admitted, or be admitted again.
        if (queue.groups.memberOf(job.id) !== undefined) draft.delete(keyIn(queue, `group/${job.id}`));
        continue;
      }
      const { place, order } = positionFields(job.position);
      const untilMs = this.deadlineOf(draft, queue, assignment, jobKey, now.wallMs);
      const resumes = suspension?.worker === worker ? suspension.claim : undefined;
      draft.putNewStateKey(
        keyIn(queue, `running/${job.id}`),
        JSON.stringify({ worker, place, order, startMs: now.wallMs, untilMs, resumes }),
      );
      if (suspension === undefined) dispatched += 1;
    }
    if (rateLimit !== null && dispatched > 0) {
      const recentStarts = withJobStarts(queue, rateLimit, now, dispatched);
      // The key `begun` stores the recent job starts (rate-limit.ts).
      draft.put(keyIn(queue, 'begun'), JSON.stringify(recentStarts));
    }
  }

  /** When the attempt that begins now times out. Undefined if it does not, or if its worker is one that times it alone. */
  private deadlineOf(
    draft: RevisionDraft,
    queue: QueueIndex,
    { job, worker: name }: Assignment,
    jobKey: string,
    wallMs: number,
  ): number | undefined {
    const worker = queue.workers.get(name);
    if (!queue.rules.enforcesDeadlines || worker?.isCurrent !== true) return undefined;
    const record = valueOf(draft.recordOf(jobKey) as KvRecord);
    this.spendMovesForReading(record);
    const attemptTimeoutMs = attemptTimeoutOf(record);
    if (attemptTimeoutMs === 0) return undefined;
    const mayBeHeldBack = worker.startedThrough !== null && queue.extras.get(job.id).crashes !== null;
    return wallMs + attemptTimeoutMs + (mayBeHeldBack ? ISOLATION_WAIT_MS_MAX : 0);
  }

  /** Puts the job in the waiting list at its old position, or at the end if another job has that position. */
  addToWaiting(
    draft: RevisionDraft,
    queue: QueueIndex,
    { id, position: oldPosition }: DelayedJob | RunningJob | SuspendedJob,
  ): void {
    const sequenceNumbers = new SequenceAllocator(this.journals, STATE_MACHINE_OWNER);
    const position = freePosition(queue, oldPosition, sequenceNumbers);
    // `freePosition()` returns a position, which has a `rank`, or an error if no sequence number could be allocated.
    if ('rank' in position) {
      draft.put(keyIn(queue, stateKeyOf({ state: 'waiting', id, position })), Buffer.from(id, 'latin1'));
    }
    // Stores the sequence number, if one was allocated. Queues share the allocator with journals (append-only logs).
    // The argument is a time that only journals use, for their retention.
    sequenceNumbers.commit(0);
  }

  private renewBudget(): void {
    this.movesLeft = MOVES_MAX;
  }

  /** Takes one move from the revision's budget. Returns false if the budget is exhausted. */
  tryConsumeMove(): boolean {
    this.movesLeft -= 1;
    return this.movesLeft >= 0;
  }

  spendMoves(count: number): void {
    this.movesLeft -= count;
  }

  spendMovesForReading(record: Uint8Array | null): void {
    this.movesLeft -= Math.floor((record?.length ?? 0) / READ_BYTES_PER_MOVE);
  }
}
