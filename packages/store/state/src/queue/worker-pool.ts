/**
 * The workers of one queue: the jobs assigned to each, which workers can take another job, and which have been lost.
 *
 * The pool is part of the queue's in-memory index, and mirrors keys below `kvd/queue/QUEUE/`. A worker registers by
 * writing `worker/NAME` with a lease, and is lost when that lease ends. The job dispatcher gives each job to
 * `leastLoaded`, and requeues the jobs of the workers in `lost`.
 */
import { compareText } from '../kv/compare-text.js';
import type { RunningJob } from './indexed-job.js';
import { SortedSet } from './sorted-set.js';

/** What a worker says about itself in `worker/NAME`. */
export interface WorkerSettings {
  /** The number of jobs that it runs at a time. */
  concurrency: number;
  /** True if it follows the rules of capability `job-life-cycle`: J7, and timeouts that the state machine decides. */
  isCurrent: boolean;
  /** True if its process has other workers too. */
  sharesProcess: boolean;
}

/** What the keys `worker/NAME`, `offline/NAME` and `started/NAME` say about a worker. */
interface WorkerStatus extends WorkerSettings {
  /** True while `worker/NAME` exists and is attached to a lease. */
  isRegistered: boolean;
  /** The `modRevision` of `worker/NAME`. The dispatcher rewrites that key when it takes a job away from the worker. */
  modRevision: number;
  /** True if its connection has closed and it has not reconnected. */
  isOffline: boolean;
  /**
   * The worker has started the handlers of all its jobs up to this claim (the revision at which a job was dispatched).
   * Null if the worker does not report this, in which case all its jobs count as started.
   */
  startedThrough: number | null;
}

export interface Worker extends WorkerStatus {
  readonly name: string;
  /** The jobs assigned to it, by id. */
  readonly jobs: Map<string, RunningJob>;
  /** Its entry in `WorkerPool.available`, or null if it cannot take a job. */
  availability: AvailableWorker | null;
}

/** A worker that can take another job. */
export interface AvailableWorker {
  readonly name: string;
  readonly jobCount: number;
}

/** True if the cluster knows that the job's handler has started. A worker that reports no starts has started all its jobs. */
export function hasStarted(
  { startedThrough }: Pick<Worker, 'startedThrough'>,
  { claim }: RunningJob,
): boolean {
  return startedThrough === null || claim <= startedThrough;
}

export class WorkerPool {
  /** The names of the workers that run an isolated job, and therefore take no other. */
  readonly isolating = new Set<string>();
  /** The names of workers that are no longer registered, but have left jobs or keys behind. */
  readonly lost = new SortedSet(compareText);
  private readonly available = new SortedSet<AvailableWorker>(
    (a, b) => a.jobCount - b.jobCount || compareText(a.name, b.name),
  );
  private readonly byName = new Map<string, Worker>();

  /** @param isIsolated returns true if the job has to run alone, because it is suspected of crashing workers */
  constructor(private readonly isIsolated: (id: string) => boolean) {}

  get size(): number {
    return this.byName.size;
  }

  get(name: string): Readonly<Worker> | undefined {
    return this.byName.get(name);
  }

  values(): Iterable<Readonly<Worker>> {
    return this.byName.values();
  }

  /** The worker with the fewest jobs among those that can take one. Ties are broken by name. */
  get leastLoaded(): AvailableWorker | undefined {
    return this.available.first;
  }

  /** The worker that would be `leastLoaded` without that one. */
  get secondLeastLoaded(): AvailableWorker | undefined {
    const [, second] = this.available;
    return second;
  }

  /** Must also be called when `isIsolated` may have changed for one of the worker's jobs. */
  update(name: string, status: Partial<WorkerStatus>): void {
    this.reindex(Object.assign(this.getOrAdd(name), status));
  }

  assign(job: RunningJob): void {
    const worker = this.getOrAdd(job.worker);
    worker.jobs.set(job.id, job);
    this.reindex(worker);
  }

  unassign(job: RunningJob): void {
    const worker = this.getOrAdd(job.worker);
    worker.jobs.delete(job.id);
    this.reindex(worker);
  }

  /** Updates `available` and `lost` after a change to the worker, and drops the worker if nothing is left of it. */
  private reindex(worker: Worker): void {
    const { name, isRegistered, isOffline, startedThrough, jobs } = worker;
    if (jobs.size === 1 && this.isIsolated(jobs.keys().next().value as string)) this.isolating.add(name);
    else this.isolating.delete(name);
    if (worker.availability !== null) this.available.delete(worker.availability);
    worker.availability = this.canTakeJob(worker) ? { name, jobCount: jobs.size } : null;
    if (worker.availability !== null) this.available.add(worker.availability);

    const hasLeftovers = jobs.size > 0 || isOffline || startedThrough !== null;
    if (!isRegistered && hasLeftovers) this.lost.add(name);
    else this.lost.delete(name);
    if (!isRegistered && !hasLeftovers) this.byName.delete(name);
  }

  private canTakeJob({ name, isRegistered, isOffline, concurrency, jobs }: Worker): boolean {
    return isRegistered && !isOffline && jobs.size < concurrency && !this.isolating.has(name);
  }

  private getOrAdd(name: string): Worker {
    const existing = this.byName.get(name);
    if (existing !== undefined) return existing;
    const worker: Worker = {
      name,
      isRegistered: false,
      concurrency: 0,
      isCurrent: false,
      sharesProcess: false,
      modRevision: 0,
      isOffline: false,
      startedThrough: null,
      jobs: new Map(),
      availability: null,
    };
    this.byName.set(name, worker);
    return worker;
  }
}
