/**
 * An in-memory index of the keys of one queue.
 *
 * Rule: the index depends only on the current keys, not on the order in which they were written.
 * Why: a restarted replica rebuilds it from the keys, and must dispatch jobs exactly as the others do.
 */
import { type JobState, journalDigits, type QueueLimit } from '@kvd/protocol';
import { keyText } from '@kvd/storage';
import { type KvRecord, leaseOf, modRevisionOf, valueOf } from '../kv/kv-record.js';
import type { JobStartMarks } from './rate-limit.js';
import { JobExtrasIndex } from './job-extras.js';
import { stepIn } from './queue-keys.js';
import {
  type DoneRecord,
  isWaitingPosition,
  parseJobStartMarks,
  parseCount,
  parseCrashes,
  parseDone,
  parseFailed,
  parseLimit,
  parseRunning,
  parseSchedule,
  parseWorker,
  type RunningRecord,
  type ScheduleRecord,
} from './records.js';
import { SortedStringSet } from './sorted-string-set.js';
import { WorkerPool } from './worker-pool.js';

/** Where a job is. */
export interface JobLocation {
  readonly state: JobState;
  /** The key, relative to the queue's prefix. */
  readonly key: string;
  /** The job's position in queue order. Empty if unknown. */
  readonly order: string;
  /** For a running job, when the attempt started. */
  readonly startMs?: number | undefined;
}

/** The job that is dispatched next, and the worker that gets it. */
export interface Assignment {
  readonly id: string;
  readonly order: string;
  readonly worker: string;
}

/** Digits of a time in a key or in an entry of a list. */
export const TIME_DIGITS = journalDigits(0).length;
/** Length of `later/TIME-`. */
const LATER_LENGTH = 'later/'.length + TIME_DIGITS + 1;

/** Splits a list entry into its sort key and the id. */
export function splitEntry(entry: string): readonly [position: string, id: string] {
  const at = entry.indexOf(' ');
  return [entry.slice(0, at), entry.slice(at + 1)];
}

export class QueueIndex {
  /** Entries `ORDER ID`; in `delayed` `TIME-ORDER ID`, and in `done` `UNTIL ID`. */
  readonly lists: Readonly<Record<JobState, SortedStringSet>> = {
    waiting: new SortedStringSet(),
    delayed: new SortedStringSet(),
    running: new SortedStringSet(),
    failed: new SortedStringSet(),
    done: new SortedStringSet(),
  };
  readonly extras = new JobExtrasIndex();
  readonly workers = new WorkerPool((id) => this.isIsolated(id));
  readonly schedules = new Map<string, ScheduleRecord>();
  /** Entries `TIME ID` for the schedules that have a next run. */
  readonly nextRuns = new SortedStringSet();
  isPaused = false;
  limit: QueueLimit | null = null;
  begun: JobStartMarks = [];
  private readonly running = new Map<string, RunningRecord & JobLocation>();
  private readonly failed = new Map<string, string>();
  private readonly done = new Map<string, DoneRecord>();
  /** The `ready` and `later` keys by job id. A job has only one, unless others were written by hand. */
  private readonly waiting = new Map<string, string | SortedStringSet>();

  constructor(readonly name: string) {}

  get isEmpty(): boolean {
    const { lists, workers, schedules, extras, isPaused, limit, begun } = this;
    if (isPaused || limit !== null || workers.size + schedules.size + extras.size + begun.length > 0)
      return false;
    return Object.values(lists).every(({ size }) => size === 0);
  }

  /** An isolated job waits at the head of the queue until a worker is idle. The rate limit is not considered here. */
  get nextAssignment(): Assignment | undefined {
    const entry = this.lists.waiting.first;
    const worker = this.workers.leastLoaded;
    if (entry === undefined || worker === undefined || this.isPaused) return undefined;
    const [order, id] = splitEntry(entry);
    if (this.isIsolated(id) && this.workers.get(worker)?.jobs.size !== 0) return undefined;
    return { id, order, worker };
  }

  /** True if the job's current or next attempt has to run alone on its worker. */
  isIsolated(id: string): boolean {
    const { crashes, tries } = this.extras.of(id);
    return crashes !== null && crashes.isolatedAttempt === (tries ?? 0) + 1;
  }

  locationOf(id: string): JobLocation | undefined {
    const running = this.running.get(id);
    if (running !== undefined) return running;
    const waits = this.waiting.get(id);
    const key = typeof waits === 'object' ? waits.first : waits;
    if (key !== undefined) {
      const state = key.startsWith('ready/') ? 'waiting' : 'delayed';
      return { state, key, order: key.slice(state === 'waiting' ? 'ready/'.length : LATER_LENGTH) };
    }
    const failed = this.failed.get(id);
    if (failed !== undefined) return { state: 'failed', key: `failed/${id}`, order: failed };
    return this.done.has(id) ? { state: 'done', key: `done/${id}`, order: '' } : undefined;
  }

  workerOf(id: string): string | undefined {
    return this.running.get(id)?.worker;
  }

  claimOf(id: string): number {
    return this.workers.get(this.running.get(id)?.worker ?? '')?.jobs.get(id) ?? 0;
  }

  /** True if no job is waiting at this position. */
  isFree(order: string): boolean {
    return this.lists.waiting.firstWith(`${order} `) === undefined;
  }

  /** True if the job is done and its id can be reused. */
  isOver(id: string, wallMs: number): boolean {
    return (this.done.get(id)?.freeMs ?? Number.POSITIVE_INFINITY) <= wallMs;
  }

  hasKeysOf(id: string): boolean {
    return this.extras.has(id) || this.locationOf(id) !== undefined;
  }

  /** Returns all of the job's keys except `job`, relative to the queue's prefix. */
  keysOf(id: string): readonly string[] {
    const waits = this.waiting.get(id) ?? [];
    return [
      ...this.extras.keysOf(id),
      ...(waits instanceof SortedStringSet ? waits.from('') : [waits].flat()),
      ...(this.running.has(id) ? [`running/${id}`] : []),
      ...(this.failed.has(id) ? [`failed/${id}`] : []),
    ];
  }

  /** Indexes the new record of the key `KIND/REST`. A null record means that the key was deleted. */
  note(kind: string, rest: string, record: KvRecord | null): void {
    const exists = record !== null;
    const parsed = <T>(parse: (value: Uint8Array) => T): T | null => (exists ? parse(valueOf(record)) : null);
    switch (kind) {
      case 'ready':
      case 'later':
        if (isWaitingPosition(kind, rest)) this.noteWaiting(kind, rest, parsed(keyText));
        return;
      case 'running':
        return this.noteRunning(rest, parsed(parseRunning), exists ? modRevisionOf(record) : 0);
      case 'failed':
        return this.noteFailed(rest, parsed(parseFailed));
      case 'done':
        this.noteDone(rest, parsed(parseDone));
        return this.extras.update(rest, { hasDone: exists });
      case 'error':
        return this.extras.update(rest, { hasError: exists });
      case 'notes':
        return this.extras.update(rest, { hasNotes: exists });
      case 'tries':
        this.extras.update(rest, { tries: parsed(parseCount) });
        return this.onIsolationChanged(rest);
      case 'crashes':
        this.extras.update(rest, { crashes: parsed(parseCrashes) });
        return this.onIsolationChanged(rest);
      case 'step':
        return this.noteStep(rest, exists ? valueOf(record).length : null);
      case 'worker':
        return this.workers.update(rest, (worker) => {
          worker.isThere = exists && leaseOf(record) !== 0;
          worker.room = parsed(parseWorker) ?? 0;
          worker.touched = exists ? modRevisionOf(record) : 0;
        });
      case 'started':
        return this.workers.update(rest, (worker) => {
          worker.startedThrough = parsed(parseCount);
        });
      case 'offline':
        return this.workers.update(rest, (worker) => {
          worker.isOffline = exists;
        });
      case 'schedule':
        return this.noteSchedule(rest, parsed(parseSchedule));
      case 'paused':
        if (rest === '') this.isPaused = exists;
        return;
      case 'limit':
        if (rest === '') this.limit = parsed(parseLimit);
        return;
      case 'begun':
        if (rest === '') this.begun = parsed(parseJobStartMarks) ?? [];
    }
  }

  private noteWaiting(kind: 'ready' | 'later', position: string, id: string | null): void {
    const list = this.lists[kind === 'ready' ? 'waiting' : 'delayed'];
    const key = `${kind}/${position}`;
    const before = list.firstWith(`${position} `);
    if (before !== undefined) {
      list.delete(before);
      this.removeWaitingKey(before.slice(position.length + 1), key);
    }
    if (id === null) return;
    list.add(`${position} ${id}`);
    this.addWaitingKey(id, key);
  }

  private addWaitingKey(id: string, key: string): void {
    const others = this.waiting.get(id);
    if (typeof others === 'object') others.add(key);
    else this.waiting.set(id, others === undefined ? key : SortedStringSet.of(others, key));
  }

  private removeWaitingKey(id: string, key: string): void {
    const keys = this.waiting.get(id);
    if (typeof keys === 'object') keys.delete(key);
    if (typeof keys !== 'object' || keys.size === 0) this.waiting.delete(id);
  }

  private noteRunning(id: string, record: RunningRecord | null, claim: number): void {
    const before = this.running.get(id);
    if (before !== undefined) {
      this.lists.running.delete(`${before.order} ${id}`);
      this.running.delete(id);
      this.workers.update(before.worker, ({ jobs }) => jobs.delete(id));
    }
    if (record === null) return;
    const { worker, order, startMs } = record;
    this.running.set(id, { state: 'running', key: `running/${id}`, order, worker, startMs });
    this.lists.running.add(`${order} ${id}`);
    this.workers.update(worker, ({ jobs }) => jobs.set(id, claim));
  }

  private onIsolationChanged(id: string): void {
    const worker = this.workerOf(id);
    if (worker !== undefined) this.workers.update(worker, () => undefined);
  }

  private noteFailed(id: string, order: string | null): void {
    const before = this.failed.get(id);
    if (before !== undefined) this.lists.failed.delete(`${before} ${id}`);
    this.failed.delete(id);
    if (order === null) return;
    this.failed.set(id, order);
    this.lists.failed.add(`${order} ${id}`);
  }

  private noteDone(id: string, record: DoneRecord | null): void {
    const before = this.done.get(id);
    if (before !== undefined) this.lists.done.delete(`${journalDigits(before.untilMs)} ${id}`);
    this.done.delete(id);
    if (record === null) return;
    this.done.set(id, record);
    this.lists.done.add(`${journalDigits(record.untilMs)} ${id}`);
  }

  private noteStep(rest: string, bytes: number | null): void {
    const step = stepIn(rest);
    if (step !== null) this.extras.updateStep(step.id, step.number, bytes);
  }

  private noteSchedule(id: string, record: ScheduleRecord | null): void {
    const beforeMs = this.schedules.get(id)?.nextMs ?? null;
    if (beforeMs !== null) this.nextRuns.delete(`${journalDigits(beforeMs)} ${id}`);
    this.schedules.delete(id);
    if (record === null) return;
    this.schedules.set(id, record);
    if (record.nextMs !== null) this.nextRuns.add(`${journalDigits(record.nextMs)} ${id}`);
  }
}
