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
 */
import { STRICT_QUEUES_VERSION } from '@kvd/protocol';
import {
  parseDoneRecord,
  type ModelEntry,
  type ModelEvent,
  parseJsonRecord,
  type MvccModel,
  nonNegativeInteger,
} from './versions.js';
import { digits, putEntry } from './txn-model.js';

export interface ModelTime {
  readonly clusterMs: number;
  readonly wallMs: number;
  /** The cluster version of the slot. */
  readonly clusterVersion: number;
}

/** The range of all queue keys: `0` is the character after `/`. */
const QUEUES = { from: 'kvd/queue/', to: 'kvd/queue0' };

/**
 * Computes one revision. It starts from the stored keys (`versions`) plus the changes that a command made (`events`),
 * and adds the queues' own changes. In private methods, `queue` is the key prefix `kvd/queue/NAME/`.
 */
export class QueueModel {
  /** The new entry of each key changed in this revision, or null if the key is deleted. */
  private readonly changed: Map<string, ModelEntry | null>;

  constructor(
    private readonly versions: MvccModel,
    events: readonly ModelEvent[],
    private readonly time: ModelTime,
  ) {
    this.changed = new Map(events.map(({ key, after }) => [key, after]));
  }

  get events(): readonly ModelEvent[] {
    return [...this.changed].map(([key, after]) => ({ key, before: this.versions.get(key), after }));
  }

  /** True if the cluster version has the newer queue features: crash tracking, steps, `offline/` and `started/`. */
  private get isStrict(): boolean {
    return this.time.clusterVersion >= STRICT_QUEUES_VERSION;
  }

  /**
   * Runs the automatic transitions that follow the events (cleanup, timers, requeuing, dispatch), and returns all
   * events of the revision. `due` lists the queues to process even if unchanged; their due timers are processed too.
   * `added` maps the key of each new job to the key under which the job waits.
   */
  settle(due: readonly string[] = [], added: ReadonlyMap<string, string> = new Map()): readonly ModelEvent[] {
    const changed = [...this.changed];
    const touched = changed.flatMap(([key]) => /^kvd\/queue\/([^/]+)\//.exec(key)?.[1] ?? []);
    // A new job may reuse an id, so remove what the previous job with that id left behind.
    if (this.isStrict) for (const [job, waiting] of added) this.deleteJobKeys(job, waiting);
    for (const [key, after] of changed) if (after === null) this.deleteJobKeys(key);
    for (const queue of due) this.processDueTimers(`kvd/queue/${queue}/`);
    for (const queue of new Set([...touched, ...due])) {
      this.requeueLostJobs(`kvd/queue/${queue}/`);
      this.dispatch(`kvd/queue/${queue}/`);
    }
    return this.events;
  }

  /** If `key` is a job's `job/ID` key, deletes the job's other keys, except `exceptKey`. */
  private deleteJobKeys(key: string, exceptKey = ''): void {
    const [, queue = '', id] = /^(kvd\/queue\/[^/]+\/)job\/(.+)$/.exec(key) ?? [];
    if (id === undefined) return;
    const worker = parseJsonRecord(this.get(`${queue}running/${id}`)?.value)['worker'];
    if (this.isStrict) this.delete(`${queue}crashes/${id}`);
    for (const kind of ['done', 'error', 'notes']) this.delete(`${queue}${kind}/${id}`);
    const steps = `${queue}step/${id.replaceAll('%', '%25').replaceAll('/', '%2F')}/`;
    if (this.isStrict) for (const step of this.keys(steps)) this.delete(step);
    this.delete(`${queue}tries/${id}`);
    for (const place of [...this.keys(`${queue}later/`), ...this.keys(`${queue}ready/`)])
      if (this.get(place)?.value === id && place !== exceptKey) this.delete(place);
    this.delete(`${queue}running/${id}`);
    this.delete(`${queue}failed/${id}`);
    // If the job was running, rewrite its worker's key unchanged. The new mod revision signals that it lost a job.
    const own = this.get(`${queue}worker/${String(worker)}`);
    if (worker !== undefined && own !== null && (own.lease !== 0 || !this.isStrict))
      this.put(own.key, own.value, own.lease);
  }

  /** Moves due delayed jobs to `ready/`, and deletes finished jobs whose retention has ended. */
  private processDueTimers(queue: string): void {
    const { wallMs } = this.time;
    for (const key of this.keys(`${queue}later/`)) {
      const [, time, order = ''] = /later\/(\d{16})-(.*)$/.exec(key) ?? [];
      if (time === undefined || Number(time) > wallMs) continue;
      const id = this.get(key)?.value ?? '';
      this.delete(key);
      this.put(`${queue}ready/${order}`, id);
    }
    const expired = this.keys(`${queue}done/`)
      .map((key) => ({ key, untilMs: Number(parseDoneRecord(this.get(key)?.value)['untilMs']) }))
      .filter(({ untilMs }) => untilMs <= wallMs)
      .sort((a, b) => a.untilMs - b.untilMs || (a.key < b.key ? -1 : 1));
    for (const { key } of expired) {
      const job = key.replace('/done/', '/job/');
      this.delete(job);
      this.deleteJobKeys(job);
    }
  }

  /** Requeues the running jobs of workers whose lease has ended. */
  private requeueLostJobs(queue: string): void {
    const reported = this.isStrict
      ? [...this.names(`${queue}offline/`), ...this.names(`${queue}started/`)]
      : [];
    const workers = new Set([...this.running(queue).map(({ worker }) => worker), ...reported]);
    for (const name of [...workers].sort()) {
      if ((this.get(`${queue}worker/${name}`)?.lease ?? 0) !== 0) continue;
      const lost = this.running(queue).filter(({ worker }) => worker === name);
      // Only a job that the worker had started uses up an attempt. Without a `started/` key, all jobs count as started.
      const mark = this.isStrict ? this.get(`${queue}started/${name}`) : null;
      const started = lost.filter(
        ({ claim }) => mark === null || claim <= nonNegativeInteger(Number(mark.value)),
      );
      for (const job of lost) {
        const attempt = this.triesOf(queue, job.id) + 1;
        const isStarted = started.includes(job);
        if (isStarted && this.isStrict) this.recordCrash(queue, job.id, attempt, started.length === 1);
        this.delete(`${queue}running/${job.id}`);
        if (isStarted) this.put(`${queue}tries/${job.id}`, String(attempt));
        this.put(`${queue}ready/${job.order}`, job.id);
      }
      if (this.isStrict) for (const kind of ['offline', 'started']) this.delete(`${queue}${kind}/${name}`);
    }
  }

  /**
   * Records that a job's worker died during this attempt. `wasAlone` is true if the worker had started no other job. In
   * the record, `count` is the number of such deaths, and `excused` the number not held against the job because other
   * jobs ran there too. `isolatedAttempt` is the attempt that must run alone on a worker, or 0 for none.
   */
  private recordCrash(queue: string, id: string, attempt: number, wasAlone: boolean): void {
    const before = parseJsonRecord(this.get(`${queue}crashes/${id}`)?.value);
    // The job's maximum number of attempts. The pattern finds the field after the job's data, which may be any text.
    const attempts = Number(
      /"attempts":(\d+)[^{}]*\}$/.exec(this.get(`${queue}job/${id}`)?.value ?? '')?.[1] ?? 3,
    );
    const count = nonNegativeInteger(before['count']) + 1;
    const excused = wasAlone ? 0 : nonNegativeInteger(before['excused']) + 1;
    const attemptsLeft = attempts - attempt;
    // Isolate after repeated deaths or for the last attempt, unless the job ran alone and has no attempts left.
    const isIsolated = (count > 1 || attemptsLeft <= 1) && (attemptsLeft > 0 || !wasAlone);
    this.put(
      `${queue}crashes/${id}`,
      JSON.stringify({ count, excused, isolatedAttempt: isIsolated ? attempt + 1 : 0 }),
    );
  }

  private triesOf(queue: string, id: string): number {
    return nonNegativeInteger(Number(this.get(`${queue}tries/${id}`)?.value));
  }

  /** True if this attempt must run alone on its worker, because the job is suspected of crashing workers. */
  private isIsolated(queue: string, id: string): boolean {
    const { isolatedAttempt } = parseJsonRecord(this.get(`${queue}crashes/${id}`)?.value);
    return this.isStrict && isolatedAttempt === this.triesOf(queue, id) + 1;
  }

  /** Assigns waiting jobs to the least loaded workers, within their concurrency and the queue's rate limit. */
  private dispatch(queue: string): void {
    if (this.get(`${queue}paused`) !== null) return;
    const { clusterMs, wallMs } = this.time;
    // The rate limit allows `jobs` dispatches in `perMs`. The key `begun` lists recent dispatches as [time, count]
    // pairs.
    const limit = parseJsonRecord(this.get(`${queue}limit`)?.value);
    const perMs = nonNegativeInteger(limit['perMs']);
    const hasLimit = perMs > 0 && nonNegativeInteger(limit['jobs']) > 0;
    const jobs = hasLimit ? nonNegativeInteger(limit['jobs']) : Number.POSITIVE_INFINITY;
    const begun = Object.values(parseJsonRecord(this.get(`${queue}begun`)?.value)).filter(
      (mark): mark is [number, number] => Array.isArray(mark) && mark.length === 2,
    );
    const recentDispatches = begun.filter(([ms]) => ms <= clusterMs && ms > clusterMs - perMs);
    const allowed = recentDispatches.reduce((left, [, count]) => left - count, jobs);
    let dispatched = 0;
    for (const place of this.keys(`${queue}ready/`).filter((key) => /\d{16}$/.test(key))) {
      const running = this.running(queue);
      const [freeWorker] = this.keys(`${queue}worker/`)
        .map((key) => key.slice(`${queue}worker/`.length))
        .map((name) => ({ name, jobs: running.filter(({ worker }) => worker === name).length }))
        .filter(({ name, jobs: own }) => own < this.concurrencyOf(queue, name))
        .filter(
          ({ name }) => !running.some(({ worker, id }) => worker === name && this.isIsolated(queue, id)),
        )
        .sort((a, b) => a.jobs - b.jobs || (a.name < b.name ? -1 : 1));
      if (freeWorker === undefined || dispatched >= allowed) break;
      const id = this.get(place)?.value ?? '';
      if (freeWorker.jobs > 0 && this.isIsolated(queue, id)) break;
      const order = place.slice(`${queue}ready/`.length);
      const own = {
        worker: freeWorker.name,
        place: Number(order.slice(-16)),
        ...(order.length > 16 && { order }),
      };
      this.delete(place);
      this.put(`${queue}running/${id}`, JSON.stringify({ ...own, startMs: wallMs }));
      dispatched += 1;
    }
    if (!hasLimit || dispatched === 0) return;
    // Record the dispatches. Those in the same sixteenth of the window share one pair, which keeps the list short.
    const last = recentDispatches.at(-1);
    const bucketMs = perMs / 16;
    if (last !== undefined && Math.floor(last[0] / bucketMs) === Math.floor(clusterMs / bucketMs))
      recentDispatches.splice(-1, 1, [clusterMs, last[1] + dispatched]);
    else recentDispatches.push([clusterMs, dispatched]);
    this.put(`${queue}begun`, JSON.stringify(recentDispatches));
  }

  private concurrencyOf(queue: string, worker: string): number {
    const { lease = 0, value = '' } = this.get(`${queue}worker/${worker}`) ?? {};
    const isOffline = this.isStrict && this.get(`${queue}offline/${worker}`) !== null;
    return lease === 0 || isOffline ? 0 : nonNegativeInteger(parseJsonRecord(value)['room']);
  }

  private running(queue: string) {
    return this.keys(`${queue}running/`)
      .filter((key) => typeof parseJsonRecord(this.get(key)?.value)['worker'] === 'string')
      .map((key) => {
        const { worker, place, order = digits(Number(place)) } = parseJsonRecord(this.get(key)?.value);
        const claim = this.get(key)?.modRevision ?? 0;
        return {
          id: key.slice(`${queue}running/`.length),
          claim,
          worker: String(worker),
          order: String(order),
        };
      });
  }

  private names(prefix: string): readonly string[] {
    return this.keys(prefix).map((key) => key.slice(prefix.length));
  }

  private keys(prefix: string): readonly string[] {
    const keys = new Set([...this.versions.keysIn(QUEUES), ...this.changed.keys()]);
    return [...keys].filter((key) => key.startsWith(prefix) && this.get(key) !== null).sort();
  }

  private get(key: string): ModelEntry | null {
    return this.changed.has(key) ? (this.changed.get(key) ?? null) : this.versions.get(key);
  }

  private put(key: string, value: string, lease = 0): void {
    this.changed.set(key, putEntry(this.versions, key, value, lease));
  }

  private delete(key: string): void {
    if (this.versions.get(key) === null) this.changed.delete(key);
    else this.changed.set(key, null);
  }
}
