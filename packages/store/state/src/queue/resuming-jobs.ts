/**
 * Indexes the keys `resume/ID`. A job has one from the end of its suspension until its next dispatch. It then bypasses the
 * queue's rate limit, and goes back to the worker that has its handler in memory, if that worker is free.
 */
import type { IndexedJob, Suspension } from './indexed-job.js';
import { byPosition, type ReadyJob } from './job-lists.js';
import { SortedSet } from './sorted-set.js';

export class ResumingJobs {
  private readonly ready = new SortedSet<ReadyJob>(byPosition);
  private readonly byId = new Map<
    string,
    { readonly suspension: Suspension; readonly job: ReadyJob | null }
  >();

  /** @param jobOf returns the waiting or delayed job with this id */
  constructor(private readonly jobOf: (id: string) => IndexedJob | undefined) {}

  get size(): number {
    return this.byId.size;
  }

  /** The first that is ready, in the order of the queue. */
  get first(): ReadyJob | undefined {
    return this.ready.first;
  }

  get(id: string): Suspension | undefined {
    return this.byId.get(id)?.suspension;
  }

  /** Null means that the key was deleted. */
  set(id: string, suspension: Suspension | null): void {
    const previous = this.byId.get(id)?.job;
    if (previous) this.ready.delete(previous);
    this.byId.delete(id);
    if (suspension === null) return;
    const indexed = this.jobOf(id);
    const job = indexed?.state === 'waiting' ? (indexed as ReadyJob) : null;
    if (job !== null) this.ready.add(job);
    this.byId.set(id, { suspension, job });
  }

  /** Must be called when the job's keys under `ready/` or `later/` have changed. */
  onStateChanged(id: string | null | undefined): void {
    const entry = id && this.byId.size > 0 ? this.byId.get(id) : undefined;
    if (entry !== undefined) this.set(id as string, entry.suspension);
  }
}
