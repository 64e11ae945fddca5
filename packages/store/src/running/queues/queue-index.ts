/**
 * What the keys of one queue say, in memory.
 *
 * Rule: this depends on the present keys alone, and not on the order in which they were written.
 * Why: a replica that has started again reads the keys, and must hand out jobs as the others do.
 *
 * Texts have one character a byte, as keys in memory do (bytes.ts). A text that a key of a job does not explain is left
 * alone: somebody wrote it by hand.
 */
import {
  type ClusterMs,
  JOB_DELAY_MS_MAX,
  JOB_ROOM_MAX,
  type JobState,
  journalDigits,
  type QueueLimit,
  type Timetable,
} from '@kvd/protocol';
import { asBuffer, keyText } from '../../bytes/bytes.js';
import { type Begun, mayBegin } from './begin-limit.js';
import { SortedTexts } from './sorted-texts.js';

/** Where a job is. */
export interface Place {
  readonly state: JobState;
  /** The key behind the prefix of the queue. */
  readonly key: string;
  /** Its place in the order of the queue; empty: that is not known. */
  readonly order: string;
  /** Of a job that runs: when the attempt began. Clients of 0.3.0 do not note it. */
  readonly startMs?: number | undefined;
}

export interface Worker {
  /** False: the key is gone, or belongs to no lease. */
  isThere: boolean;
  room: number;
  /** `modRevision` of its key. It changes when the worker has lost a job. */
  touched: number;
  /** The claims by the ids of its jobs. */
  readonly jobs: Map<string, number>;
  /** Its text in `free`; empty: it has no room. */
  free: string;
}

export interface Schedule {
  readonly timetable: Timetable;
  /** When it adds the next job; 0: nobody has worked that out yet; null: never. */
  readonly nextMs: number | null;
}

interface Running extends Place {
  readonly worker: string;
}

interface DoneHead {
  /** The job and its result are known until then. */
  readonly untilMs: number;
  /** From then on, another job may have the id. */
  readonly freeMs: number;
}

/** Keys that are kept for a job, and go with it. */
const KEPT = ['tries', 'error', 'notes', 'done'] as const;
/** Only the state writes this, so it always begins so. */
const DONE = /^\{"untilMs":(\d{1,16}),"keepMs":(\d{1,16}),"endMs":(\d{1,16})/;
const ORDER = /^(?:[+:]\d{6}-)?\d{16}$/;
const LATER = /^\d{16}-(.*)$/;

export class QueueIndex {
  /** Texts `ORDER ID`, of `delayed` `TIME-ORDER ID`, and of `done` `UNTIL ID`. */
  readonly lists: Readonly<Record<JobState, SortedTexts>> = {
    waiting: new SortedTexts(),
    delayed: new SortedTexts(),
    running: new SortedTexts(),
    failed: new SortedTexts(),
    done: new SortedTexts(),
  };
  readonly workers = new Map<string, Worker>();
  /** Workers with room: how many jobs they have in 4 digits, and the name. */
  readonly free = new SortedTexts();
  /** Workers that are gone, and have left jobs. */
  readonly gone = new SortedTexts();
  readonly schedules = new Map<string, Schedule>();
  isPaused = false;
  limit: QueueLimit | null = null;
  begun: Begun = [];
  private readonly running = new Map<string, Running>();
  private readonly failed = new Map<string, string>();
  private readonly doneHeads = new Map<string, DoneHead>();
  /** The keys of `ready` and `later` by id. A job has one, unless somebody wrote others by hand. */
  private readonly waiting = new Map<string, string | readonly string[]>();
  private readonly kept = new Map<string, readonly string[]>();

  constructor(readonly name: string) {}

  get isEmpty(): boolean {
    const { lists, workers, schedules, kept, isPaused, limit, begun } = this;
    if (isPaused || limit !== null || workers.size + schedules.size + kept.size + begun.length > 0)
      return false;
    return Object.values(lists).every(({ size }) => size === 0);
  }

  /** True if something is to be done now or at a time. */
  get isLively(): boolean {
    const { lists, schedules, free, gone } = this;
    if (lists.delayed.size + lists.done.size + schedules.size + gone.size > 0) return true;
    return lists.waiting.size > 0 && free.size > 0;
  }

  /** Is there something to do at this time that no change of keys will bring about? */
  hasWork(clusterMs: ClusterMs, wallMs: number): boolean {
    const { lists, free, gone, limit, begun, isPaused } = this;
    const now = journalDigits(wallMs + 1);
    if (gone.size > 0 || (lists.delayed.first ?? '~') < now || (lists.done.first ?? '~') < now) return true;
    const mayDeal = lists.waiting.size > 0 && free.size > 0 && !isPaused;
    return mayDeal && mayBegin(limit, begun, clusterMs) > 0;
  }

  placeOf(id: string): Place | undefined {
    const running = this.running.get(id);
    if (running !== undefined) return running;
    const waits = this.waiting.get(id);
    const key = typeof waits === 'object' ? waits[0] : waits;
    if (key !== undefined) {
      const state = key.startsWith('ready/') ? 'waiting' : 'delayed';
      return { state, key, order: key.slice(state === 'waiting' ? 'ready/'.length : LATER_LENGTH) };
    }
    const failed = this.failed.get(id);
    if (failed !== undefined) return { state: 'failed', key: `failed/${id}`, order: failed };
    return this.doneHeads.has(id) ? { state: 'done', key: `done/${id}`, order: '' } : undefined;
  }

  workerOf(id: string): string | undefined {
    return this.running.get(id)?.worker;
  }

  claimOf(id: string): number {
    return this.workers.get(this.running.get(id)?.worker ?? '')?.jobs.get(id) ?? 0;
  }

  /** Does no job wait there? */
  isFree(order: string): boolean {
    return this.lists.waiting.firstWith(`${order} `) === undefined;
  }

  /** Is the job done, and its id free for another one? */
  isOver(id: string, wallMs: number): boolean {
    return (this.doneHeads.get(id)?.freeMs ?? Number.POSITIVE_INFINITY) <= wallMs;
  }

  /** The keys besides `job`, behind the prefix, that are there because of the job. */
  keysOf(id: string): readonly string[] {
    const { kept, waiting, running, failed } = this;
    return [
      ...(kept.get(id) ?? []).map((kind) => `${kind}/${id}`),
      ...asArray(waiting.get(id)),
      ...(running.has(id) ? [`running/${id}`] : []),
      ...(failed.has(id) ? [`failed/${id}`] : []),
    ];
  }

  has(kind: (typeof KEPT)[number], id: string): boolean {
    return this.kept.get(id)?.includes(kind) === true;
  }

  /**
   * Notes what a key holds from now on; null: it is deleted. `kind` and `rest`: the key behind the prefix of the queue,
   * around its first slash.
   */
  note(kind: string, rest: string, value: Uint8Array | null, { lease = 0, revision = 0 } = {}): void {
    switch (kind) {
      case 'ready':
        return this.noteWaiting('waiting', `ready/${rest}`, rest, ORDER.test(rest) ? value : null);
      case 'later':
        return this.noteWaiting(
          'delayed',
          `later/${rest}`,
          rest,
          ORDER.test(LATER.exec(rest)?.[1] ?? '') ? value : null,
        );
      case 'running':
        return this.noteRunning(rest, value, revision);
      case 'failed':
        return this.noteFailed(rest, value);
      case 'done':
        this.noteDone(rest, value);
        return this.noteKept(kind, rest, value !== null);
      case 'tries':
      case 'error':
      case 'notes':
        return this.noteKept(kind, rest, value !== null);
      case 'worker':
        return this.noteWorker(rest, lease === 0 ? null : value, revision);
      case 'schedule':
        return this.noteSchedule(rest, value);
      case 'paused':
        if (rest === '') this.isPaused = value !== null;
        return;
      case 'limit':
        if (rest === '') this.limit = asLimit(jsonIn(value));
        return;
      case 'begun':
        if (rest === '') this.begun = asBegun(jsonIn(value));
    }
  }

  private noteWaiting(state: JobState, key: string, place: string, value: Uint8Array | null): void {
    const list = this.lists[state];
    const before = list.firstWith(`${place} `);
    if (before !== undefined) {
      list.delete(before);
      const id = before.slice(place.length + 1);
      const rest = asArray(this.waiting.get(id)).filter((each) => each !== key);
      if (rest.length === 0) this.waiting.delete(id);
      else this.waiting.set(id, rest);
    }
    if (value === null) return;
    const id = keyText(value);
    list.add(`${place} ${id}`);
    const others = this.waiting.get(id);
    this.waiting.set(id, others === undefined ? key : [...asArray(others), key].sort());
  }

  private noteRunning(id: string, value: Uint8Array | null, revision: number): void {
    const before = this.running.get(id);
    if (before !== undefined) {
      this.lists.running.delete(`${before.order} ${id}`);
      this.running.delete(id);
      const worker = this.workers.get(before.worker);
      worker?.jobs.delete(id);
      if (worker !== undefined) this.settle(before.worker, worker);
    }
    const record = jsonIn(value);
    const { worker: name, startMs } = record;
    const order = orderIn(record);
    if (typeof name !== 'string' || order === '') return;
    this.running.set(id, {
      state: 'running',
      key: `running/${id}`,
      order,
      worker: name,
      startMs: wholeIn(startMs),
    });
    this.lists.running.add(`${order} ${id}`);
    const worker = this.workerNamed(name);
    worker.jobs.set(id, revision);
    this.settle(name, worker);
  }

  private noteFailed(id: string, value: Uint8Array | null): void {
    const before = this.failed.get(id);
    if (before !== undefined) this.lists.failed.delete(`${before} ${id}`);
    this.failed.delete(id);
    if (value === null) return;
    const order = orderIn(jsonIn(value)) || journalDigits(0);
    this.failed.set(id, order);
    this.lists.failed.add(`${order} ${id}`);
  }

  private noteDone(id: string, value: Uint8Array | null): void {
    const before = this.doneHeads.get(id);
    if (before !== undefined) this.lists.done.delete(`${journalDigits(before.untilMs)} ${id}`);
    this.doneHeads.delete(id);
    const [, until, keep, end] =
      DONE.exec(value === null ? '' : asBuffer(value).toString('latin1', 0, 96)) ?? [];
    if (until === undefined) return;
    const head = { untilMs: Number(until), freeMs: keep === '0' ? 0 : Number(end) + Number(keep) };
    this.doneHeads.set(id, head);
    this.lists.done.add(`${journalDigits(head.untilMs)} ${id}`);
  }

  private noteKept(kind: string, id: string, isThere: boolean): void {
    const others = (this.kept.get(id) ?? []).filter((each) => each !== kind);
    if (isThere) others.push(kind);
    if (others.length === 0) this.kept.delete(id);
    else this.kept.set(id, others.sort());
  }

  private noteWorker(name: string, value: Uint8Array | null, revision: number): void {
    const worker = this.workerNamed(name);
    const { room } = jsonIn(value);
    worker.isThere = value !== null;
    worker.room = Math.min(wholeIn(room) ?? 0, JOB_ROOM_MAX);
    worker.touched = revision;
    this.settle(name, worker);
  }

  private workerNamed(name: string): Worker {
    const found = this.workers.get(name);
    if (found !== undefined) return found;
    const worker: Worker = { isThere: false, room: 0, touched: 0, jobs: new Map(), free: '' };
    this.workers.set(name, worker);
    return worker;
  }

  /** Brings `free` and `gone` up to date after a change of the worker. */
  private settle(name: string, worker: Worker): void {
    const { isThere, room, jobs } = worker;
    const free = isThere && jobs.size < room ? `${String(jobs.size).padStart(4, '0')}${name}` : '';
    if (free !== worker.free) {
      if (worker.free !== '') this.free.delete(worker.free);
      if (free !== '') this.free.add(free);
      worker.free = free;
    }
    if (!isThere && jobs.size > 0) this.gone.add(name);
    else this.gone.delete(name);
    if (!isThere && jobs.size === 0) this.workers.delete(name);
  }

  private noteSchedule(id: string, value: Uint8Array | null): void {
    const { cron, timeZone, everyMs, nextMs } = jsonIn(value);
    this.schedules.delete(id);
    const next = nextMs === null ? null : (wholeIn(nextMs) ?? 0);
    const every = wholeIn(everyMs) ?? 0;
    if (typeof cron === 'string')
      this.schedules.set(id, {
        timetable: { cron, ...(typeof timeZone === 'string' && { timeZone }) },
        nextMs: next,
      });
    else if (every > 0 && every <= JOB_DELAY_MS_MAX)
      this.schedules.set(id, { timetable: { everyMs: every }, nextMs: next });
  }
}

/** Length of `later/TIME-`. */
const LATER_LENGTH = 'later/'.length + journalDigits(0).length + 1;

function asArray(texts: string | readonly string[] = []): readonly string[] {
  return typeof texts === 'string' ? [texts] : texts;
}

/** The fields of a record. None if it is something else. */
export function jsonIn(value: Uint8Array | null): Readonly<Record<string, unknown>> {
  if (value === null || value.length === 0) return {};
  try {
    const json: unknown = JSON.parse(asBuffer(value).toString());
    return typeof json === 'object' && json !== null ? (json as Readonly<Record<string, unknown>>) : {};
  } catch {
    return {};
  }
}

/** A field of a record that is a whole number from 0. Undefined if it is something else. */
export function wholeIn(field: unknown): number | undefined {
  return Number.isSafeInteger(field) && (field as number) >= 0 ? (field as number) : undefined;
}

/** Clients of 0.3.0 write the number alone. */
function orderIn({ order, place }: Readonly<Record<string, unknown>>): string {
  if (typeof order === 'string' && ORDER.test(order)) return order;
  const number = wholeIn(place);
  return number === undefined ? '' : journalDigits(number);
}

function asLimit(record: Readonly<Record<string, unknown>>): QueueLimit | null {
  const [jobs, perMs] = [record['jobs'], record['perMs']].map(wholeIn);
  return jobs && perMs ? { jobs, perMs } : null;
}

function asBegun(json: Readonly<Record<string, unknown>>): Begun {
  const marks = Array.isArray(json) ? (json as readonly unknown[]) : [];
  return marks.filter(
    (mark): mark is [number, number] =>
      Array.isArray(mark) && mark.length === 2 && mark.every((each) => Number.isSafeInteger(each)),
  );
}
