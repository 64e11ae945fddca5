/**
 * The collections in which a queue's index holds its jobs. Each finds a job by id, and iterates in a fixed order.
 *
 * The collections mirror the keys below `kvd/queue/NAME/`. A waiting job has the key `ready/POSITION` and a delayed job
 * `later/TIME-POSITION`, with the job's id as the value. POSITION is its place in the queue order. Jobs in the other
 * states have the keys `running/ID`, `failed/ID` and `done/ID`.
 */
import type { Revision } from '@kvd/store-protocol';
import { compareText } from '../kv/compare-text.js';
import {
  type AdmittedJob,
  type DelayedJob,
  type DoneJob,
  expiryOrderOf,
  type FailedJob,
  type PendingJob,
  type RunningJob,
  type SuspendedJob,
  type WaitingJob,
} from './indexed-job.js';
import { compareBigInts, comparePositions } from './queue-position.js';
import { SortedSet } from './sorted-set.js';

/** What the keys `ready/POSITION` and `later/TIME-POSITION` say about their job. Their value is its id. */
export type WaitingKey = Omit<WaitingJob, 'id'>;
export type DelayedKey = Omit<DelayedJob, 'id'>;
export type PendingKey = WaitingKey | DelayedKey;

/** A job with the revision that made it ready to run: the `modRevision` of its key. */
export type Ready<Job> = Job & { readonly revision: Revision };
export type ReadyJob = Ready<WaitingJob> | Ready<AdmittedJob>;

/** The jobs in a state whose key contains the id: running, suspended, failed or done. */
export class JobList<Job extends RunningJob | SuspendedJob | FailedJob | DoneJob> {
  readonly inOrder: SortedSet<Job>;
  private readonly byId = new Map<string, Job>();

  /** Jobs that compare as equal are ordered by id. */
  constructor(compare: (a: Job, b: Job) => number) {
    this.inOrder = new SortedSet((a, b) => compare(a, b) || compareText(a.id, b.id));
  }

  get size(): number {
    return this.byId.size;
  }

  get(id: string): Job | undefined {
    return this.byId.get(id);
  }

  /** Adds or replaces the job with this id, or removes it if `job` is null. */
  set(id: string, job: Job | null): void {
    const previous = this.byId.get(id);
    if (previous !== undefined) {
      this.inOrder.delete(previous);
      this.byId.delete(id);
    }
    if (job !== null) {
      this.inOrder.add(job);
      this.byId.set(id, job);
    }
  }
}

/** The jobs that can start: those under `ready/`, and the admitted jobs of groups. */
export class ReadyJobs {
  /** In the order in which they start. */
  readonly inOrder = new SortedSet<ReadyJob, WaitingKey | AdmittedJob>(inDispatchOrder);
  /** The same jobs, in the order in which they became ready. Only the metrics use it. */
  private readonly byAge = new SortedSet<ReadyJob>(
    (a, b) => a.revision - b.revision || inDispatchOrder(a, b),
  );

  /** The job that has been ready for the longest time. */
  get oldest(): ReadyJob | undefined {
    return this.byAge.first;
  }

  /** The job of a key `ready/POSITION`. */
  get(key: WaitingKey): Ready<WaitingJob> | undefined {
    return this.inOrder.get(key) as Ready<WaitingJob> | undefined;
  }

  add(job: ReadyJob): void {
    this.inOrder.add(job);
    this.byAge.add(job);
  }

  delete(job: ReadyJob): void {
    this.inOrder.delete(job);
    this.byAge.delete(job);
  }
}

/** The waiting and delayed jobs. Their keys contain a position instead of the id. */
export class PendingJobs {
  /** In the order in which they become due. */
  readonly delayed = new SortedSet<DelayedJob, DelayedKey>(byDueTime);
  /**
   * An id normally maps to one job. But these are ordinary keys, so a client can write several that hold the same id.
   * Only then is a set allocated.
   */
  private readonly byId = new Map<string, PendingJob | SortedSet<PendingJob>>();

  constructor(private readonly ready: ReadyJobs) {}

  /** The number of distinct job ids. */
  get size(): number {
    return this.byId.size;
  }

  /** If the id has several entries, returns the first in key order. */
  get(id: string): PendingJob | undefined {
    const entries = this.byId.get(id);
    return entries instanceof SortedSet ? entries.first : entries;
  }

  /** Returns all entries of the id, in key order. */
  getAll(id: string): readonly PendingJob[] {
    const entries = this.byId.get(id);
    if (entries === undefined) return [];
    return entries instanceof SortedSet ? [...entries] : [entries];
  }

  /** Records that the key holds this id since `revision`, or was deleted if `id` is null. Returns its previous id. */
  set(key: PendingKey, id: string | null, revision: Revision): string | undefined {
    const previous = key.state === 'waiting' ? this.ready.get(key) : this.delayed.get(key);
    if (previous !== undefined) this.remove(previous);
    if (id === null) return previous?.id;
    const { position } = key;
    if (key.state === 'waiting') this.add({ state: 'waiting', id, position, revision });
    else this.add({ state: 'delayed', id, position, dueMs: key.dueMs });
    return previous?.id;
  }

  private add(job: Ready<WaitingJob> | DelayedJob): void {
    if (job.state === 'waiting') this.ready.add(job);
    else this.delayed.add(job);

    const others = this.byId.get(job.id);
    if (others === undefined) {
      this.byId.set(job.id, job);
    } else if (others instanceof SortedSet) {
      others.add(job);
    } else {
      const entries = new SortedSet(inKeyOrder);
      entries.add(others);
      entries.add(job);
      this.byId.set(job.id, entries);
    }
  }

  private remove(job: Ready<WaitingJob> | DelayedJob): void {
    if (job.state === 'waiting') this.ready.delete(job);
    else this.delayed.delete(job);

    const entries = this.byId.get(job.id);
    if (entries instanceof SortedSet && entries.size > 1) entries.delete(job);
    else this.byId.delete(job.id);
  }
}

export function byPosition(a: Pick<WaitingJob, 'position'>, b: Pick<WaitingJob, 'position'>): number {
  return comparePositions(a.position, b.position);
}

/** Jobs share a position only if a client has written their keys directly. The one under `ready/` then comes first. */
function inDispatchOrder(a: WaitingKey | AdmittedJob, b: WaitingKey | AdmittedJob): number {
  return (
    byPosition(a, b) || compareText(a.state === 'admitted' ? a.id : '', b.state === 'admitted' ? b.id : '')
  );
}

export function byExpiry(a: DoneJob, b: DoneJob): number {
  return expiryOrderOf(a) - expiryOrderOf(b);
}

function byDueTime(a: DelayedKey, b: DelayedKey): number {
  return compareBigInts(a.dueMs, b.dueMs) || byPosition(a, b);
}

/** `later/` sorts before `ready/`. */
function inKeyOrder(a: PendingJob, b: PendingJob): number {
  if (a.state === 'delayed') return b.state === 'delayed' ? byDueTime(a, b) : -1;
  return b.state === 'waiting' ? byPosition(a, b) : 1;
}
