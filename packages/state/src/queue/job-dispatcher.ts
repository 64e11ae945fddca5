/**
 * The job dispatcher. When a revision's changes touch a queue, it appends the changes that follow from them, so that
 * everything commits as one revision (JOBS.md).
 *
 * Rule: jobs are dispatched in queue order to workers that are registered and have spare concurrency, and a job is in
 *   only one place at a time.
 * Rule: only the keys and the batch are read, and the number of job moves per revision is bounded. The leader detects
 *   any remaining work and proposes a command to continue it.
 */
import { JOB_ATTEMPTS, journalDigits, LEVEL } from '@kvd/protocol';
import type { ClockReading } from '@kvd/replica';
import { type JournalTable, SequenceAllocator } from '../journal/journal-table.js';
import type { KeySpace } from '../kv/key-space.js';
import type { QuotaOwner } from '../auth/quota-owner.js';
import type { Change } from '../kv/kv-record.js';
import { remainingJobStarts, withJobStarts } from './rate-limit.js';
import { afterCrash } from './crashes.js';
import { RevisionDraft } from './draft.js';
import { freeOrder } from './free-order.js';
import { type QueueIndex, splitEntry, TIME_DIGITS } from './queue-index.js';
import { prefixOf, queueKeyOf } from './queue-keys.js';
import type { QueueTable } from './queue-table.js';
import { parseAttempts } from './records.js';
import type { Worker } from './worker-pool.js';

/** The maximum number of jobs that a revision moves, in addition to those that its commands name. */
export const MOVES_MAX = 1_024;
/** A larger job is not read when its worker is lost, because that worker may have had a thousand of them. */
const READ_JOB_BYTES_MAX = 64 * 1024;
/** The quota owner used to allocate a new sequence number for a job whose position is occupied. */
const STATE_MACHINE_OWNER: QuotaOwner = { owner: '', isReplica: true, level: LEVEL };

/** The keys `job/ID` that now belong to new jobs, each with the key under which its new job waits. */
export type ReplacedJobs = ReadonlyMap<string, string>;

export interface DispatchTriggers {
  /** Queues whose timers have fired. */
  readonly due?: readonly QueueIndex[];
  readonly replaced?: ReplacedJobs | undefined;
}

export class JobDispatcher {
  private movesLeft = 0;

  constructor(
    private readonly space: KeySpace,
    private readonly journals: JournalTable,
    private readonly table: QueueTable,
  ) {}

  /**
   * Returns the changes together with all that follow from them. They are already indexed in the queue table, so the
   * caller must commit them.
   */
  settle(
    changes: readonly Change[],
    moment: ClockReading,
    { due = [], replaced }: DispatchTriggers,
  ): readonly Change[] {
    const draft = new RevisionDraft(this.space, this.table, changes);
    for (const [job, waiting] of replaced ?? []) this.forget(draft, job, waiting);
    for (const { key, after } of changes) if (after === null) this.forget(draft, key);
    this.movesLeft = MOVES_MAX;
    for (const queue of due) this.processDueJobs(draft, queue, moment);
    // Reset the budget, so that workers do not stay idle while very many jobs become due.
    if (this.table.isStrict) this.movesLeft = MOVES_MAX;
    for (const queue of new Set([...draft.queues, ...due])) {
      this.takeBack(draft, queue);
      this.deal(draft, queue, moment);
    }
    return draft.list;
  }

  /** How many stored steps settle() would delete together with their jobs. */
  deletedSteps(changes: readonly Change[], replaced: ReplacedJobs | undefined): number {
    let steps = 0;
    for (const { key, after } of changes) {
      const found = after === null || replaced?.has(key) === true ? queueKeyOf(key) : null;
      if (found?.kind === 'job') steps += this.table.get(found.queue)?.extras.of(found.rest).steps?.size ?? 0;
    }
    return steps;
  }

  /**
   * Deletes the other keys of a deleted or replaced job, except for `kept`. If the job is running, its worker is
   * notified.
   */
  private forget(draft: RevisionDraft, key: string, kept?: string): void {
    const found = queueKeyOf(key);
    if (found?.kind !== 'job') return;
    const { queue: name, rest: id } = found;
    const queue = this.table.get(name);
    if (queue === undefined) return;
    const prefix = prefixOf(name);
    const worker = queue.workerOf(id);
    for (const each of queue.keysOf(id)) if (prefix + each !== kept) draft.delete(prefix + each);
    if (worker === undefined || (this.table.isStrict && queue.workers.get(worker)?.isThere !== true)) return;
    draft.touch(`${prefix}worker/${worker}`);
  }

  /** Promotes delayed jobs that are due, and deletes finished jobs whose retention has expired. */
  private processDueJobs(draft: RevisionDraft, queue: QueueIndex, { wallMs }: ClockReading): void {
    const { name, lists } = queue;
    const end = journalDigits(wallMs + 1);
    for (let next = lists.delayed.first; next !== undefined && next < end; next = lists.delayed.first) {
      if (!this.consumeMove()) return;
      const [position, id] = splitEntry(next);
      draft.delete(`${prefixOf(name)}later/${position}`);
      this.wait(draft, queue, id, position.slice(TIME_DIGITS + 1));
    }
    for (let next = lists.done.first; next !== undefined && next < end; next = lists.done.first) {
      if (!this.consumeMove()) return;
      const [, id] = splitEntry(next);
      const job = `${prefixOf(name)}job/${id}`;
      this.movesLeft -= queue.extras.of(id).steps?.size ?? 0;
      draft.delete(job);
      this.forget(draft, job);
    }
  }

  /** Requeues the jobs of workers that are gone. */
  takeBack(draft: RevisionDraft, queue: QueueIndex): void {
    const { workers } = queue;
    for (let name = workers.gone.first; name !== undefined; name = workers.gone.first) {
      const worker = workers.get(name) as Worker;
      const ids = [...worker.jobs.keys()].sort();
      if (this.table.isStrict) {
        if (!this.consumeMove()) return;
        // Requeue them all at once: whether a job ran alone can be determined only while the others are still assigned.
        this.requeueWorkerJobs(draft, queue, name, ids.slice(0, MOVES_MAX));
        continue;
      }
      for (const id of ids) {
        if (!this.consumeMove()) return;
        this.requeue(draft, queue, id, true);
      }
    }
  }

  /** An attempt counts only if its handler had started. */
  private requeueWorkerJobs(
    draft: RevisionDraft,
    queue: QueueIndex,
    name: string,
    ids: readonly string[],
  ): void {
    const prefix = prefixOf(queue.name);
    const { jobs, startedThrough, isOffline } = queue.workers.get(name) as Worker;
    const started = new Set(ids.filter((id) => (jobs.get(id) as number) <= (startedThrough ?? Infinity)));
    for (const id of ids) {
      if (started.has(id)) this.recordCrash(draft, queue, id, started.size > 1);
      this.requeue(draft, queue, id, started.has(id));
    }
    this.movesLeft -= ids.length;
    if (jobs.size > 0) return;
    if (isOffline) draft.delete(`${prefix}offline/${name}`);
    if (startedThrough !== null) draft.delete(`${prefix}started/${name}`);
  }

  recordCrash(draft: RevisionDraft, queue: QueueIndex, id: string, isShared: boolean): void {
    const prefix = prefixOf(queue.name);
    const { tries, crashes } = queue.extras.of(id);
    const job = draft.valueOf(`${prefix}job/${id}`, READ_JOB_BYTES_MAX);
    const attempts = job === null ? JOB_ATTEMPTS : parseAttempts(job);
    const record = afterCrash(crashes, { attempt: (tries ?? 0) + 1, attempts, isShared });
    draft.put(`${prefix}crashes/${id}`, JSON.stringify(record));
  }

  /** Moves a running job back to its position in the queue. */
  requeue(draft: RevisionDraft, queue: QueueIndex, id: string, isCounted: boolean): void {
    const prefix = prefixOf(queue.name);
    const order = queue.locationOf(id)?.order ?? '';
    const tries = queue.extras.of(id).tries ?? 0;
    draft.delete(`${prefix}running/${id}`);
    if (isCounted) draft.put(`${prefix}tries/${id}`, String(tries + 1));
    this.wait(draft, queue, id, order);
  }

  deal(draft: RevisionDraft, queue: QueueIndex, { clusterMs, wallMs }: ClockReading): void {
    const { name, limit } = queue;
    if (queue.nextAssignment === undefined) return;
    const prefix = prefixOf(name);
    const allowedStarts = remainingJobStarts(limit, queue.begun, clusterMs);
    let dispatched = 0;
    while (dispatched < allowedStarts) {
      const next = queue.nextAssignment;
      if (next === undefined || !this.consumeMove()) break;
      const { id, order, worker } = next;
      draft.delete(`${prefix}ready/${order}`);
      // This key was written by hand: the job does not exist, or is also in another state.
      if (queue.locationOf(id) !== undefined || !draft.has(`${prefix}job/${id}`)) continue;
      const place = Number(order.slice(-16));
      const rank = order.length > 16 ? { order } : {};
      draft.put(`${prefix}running/${id}`, JSON.stringify({ worker, place, ...rank, startMs: wallMs }));
      dispatched += 1;
    }
    if (limit !== null && dispatched > 0)
      draft.put(`${prefix}begun`, JSON.stringify(withJobStarts(limit, queue.begun, clusterMs, dispatched)));
  }

  /** Puts the job in the waiting list at its old position, or at the end if another job has that position. */
  wait(draft: RevisionDraft, queue: QueueIndex, id: string, order: string): void {
    const numbers = new SequenceAllocator(this.journals, STATE_MACHINE_OWNER);
    const free = freeOrder(queue, order, numbers);
    if (typeof free === 'string')
      draft.put(`${prefixOf(queue.name)}ready/${free}`, Buffer.from(id, 'latin1'));
    numbers.commit(0);
  }

  private consumeMove(): boolean {
    this.movesLeft -= 1;
    return this.movesLeft >= 0;
  }
}
