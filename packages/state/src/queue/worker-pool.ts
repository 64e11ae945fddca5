/** The workers of one queue: the jobs assigned to each, which workers can take another job, and which are gone. */
import { SortedStringSet } from './sorted-string-set.js';

export interface Worker {
  /** False if the worker's key is gone or is not attached to a lease. */
  isThere: boolean;
  /** The worker's concurrency: the number of jobs it runs at a time. */
  room: number;
  /** `modRevision` of its key. It changes when the worker has lost a job. */
  touched: number;
  /** True if its connection has closed and it has not reconnected. */
  isOffline: boolean;
  /**
   * The worker has started the handlers of its jobs up to this claim. Null if it does not report this, in which case
   * all count as started.
   */
  startedThrough: number | null;
  /** The claims of its jobs, by job id. */
  readonly jobs: Map<string, number>;
  /** Its entry in `available`, or an empty string if it has none. */
  entry: string;
}

/** Enough for WORKER_CONCURRENCY_MAX. */
const LOAD_DIGITS = 4;

export class WorkerPool {
  /** Workers that are gone, and have left jobs or keys behind. */
  readonly gone = new SortedStringSet();
  /** Workers that can take a job, sorted by the number of their jobs, then by name. */
  private readonly available = new SortedStringSet();
  private readonly workers = new Map<string, Worker>();

  /** @param isIsolated returns true if the job has to run alone on its worker */
  constructor(private readonly isIsolated: (id: string) => boolean) {}

  get size(): number {
    return this.workers.size;
  }

  get(name: string): Readonly<Worker> | undefined {
    return this.workers.get(name);
  }

  values(): Iterable<Readonly<Worker>> {
    return this.workers.values();
  }

  /** The name of the worker with the fewest jobs among those that can take one. */
  get leastLoaded(): string | undefined {
    return this.available.first?.slice(LOAD_DIGITS);
  }

  /** Changes a worker, and keeps `available` and `gone` up to date. */
  update(name: string, change: (worker: Worker) => void): void {
    const worker = this.workers.get(name) ?? this.add(name);
    change(worker);
    const { isThere, isOffline, startedThrough, jobs } = worker;
    const entry = this.canTakeJob(worker) ? String(jobs.size).padStart(LOAD_DIGITS, '0') + name : '';
    if (entry !== worker.entry) {
      if (worker.entry !== '') this.available.delete(worker.entry);
      if (entry !== '') this.available.add(entry);
      worker.entry = entry;
    }
    const hasLeftovers = jobs.size > 0 || isOffline || startedThrough !== null;
    if (!isThere && hasLeftovers) this.gone.add(name);
    else this.gone.delete(name);
    if (!isThere && !hasLeftovers) this.workers.delete(name);
  }

  private canTakeJob({ isThere, isOffline, room, jobs }: Worker): boolean {
    if (!isThere || isOffline || jobs.size >= room) return false;
    return jobs.size !== 1 || !this.isIsolated(jobs.keys().next().value as string);
  }

  private add(name: string): Worker {
    const worker: Worker = {
      isThere: false,
      room: 0,
      touched: 0,
      isOffline: false,
      startedThrough: null,
      jobs: new Map(),
      entry: '',
    };
    this.workers.set(name, worker);
    return worker;
  }
}
