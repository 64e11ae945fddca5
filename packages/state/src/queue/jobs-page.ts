/**
 * Serves job queries from the keys and the queue table.
 *
 * Rule: whatever the keys contain, a page can be encoded and fits in one message.
 */
import {
  JOB_PAGE_MAX,
  WORKER_CONCURRENCY_MAX,
  type JobsPage,
  type JobsRequest,
  jsonMembers,
  PAGE_BYTES_MAX,
  type StoredJob,
  VALUE_BYTES_MAX,
  WORKER_GONE,
} from '@kvd/protocol';
import { asBuffer } from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { valueOf } from '../kv/kv-record.js';
import { notesForWorker } from './job-notes.js';
import { type JobLocation, type QueueIndex, splitEntry, TIME_DIGITS } from './queue-index.js';
import { asName, asText, isId, prefixOf } from './queue-keys.js';
import { fieldsIn, asNonNegativeInteger } from './records.js';
import type { Worker } from './worker-pool.js';

const EMPTY = Buffer.alloc(0);
const RESULT = ',"result":';
/** A single job may have two values of the maximum size. That leaves enough space in a message for the rest. */
const JOB_BYTES_MAX = 2 * VALUE_BYTES_MAX + 64 * 1024;

/** Returns null if the request is a long poll that has nothing to return yet. */
export function jobsPage(model: StateModel, request: JobsRequest): JobsPage | null {
  const { of, name, after, limit } = request;
  const queue = model.queues.get(asText(request.queue));
  const reader = queue === undefined ? null : new JobReader(model, queue);
  const page = (jobs: readonly StoredJob[], next: string | null = null): JobsPage => {
    return { type: 'jobs', jobs, next, revision: model.revision };
  };
  if (of === 'worker') {
    const worker = queue?.workers.get(asText(name));
    if (reader !== null && worker?.isThere === true) {
      const isTouched = worker.touched > after;
      const jobs = jobsOfWorker(worker, after, isTouched, reader);
      return jobs.length === 0 && !isTouched ? null : page(jobs, isTouched ? null : '');
    }
    // A lagging replica may not have the worker's key yet.
    return after > 0 && model.revision > after ? page([], WORKER_GONE) : null;
  }
  if (of === 'one') {
    const job = reader?.read(asText(name), 'with steps') ?? null;
    const isOver = job === null || job.endMs > 0;
    return isOver || after === 0 ? page(job === null ? [] : [job]) : null;
  }
  const jobs: StoredJob[] = [];
  const most = Math.min(limit || JOB_PAGE_MAX, JOB_PAGE_MAX);
  let bytes = 0;
  for (const entry of queue?.lists[of].from(asText(name)) ?? []) {
    const job = reader?.read(splitEntry(entry)[1], 'without steps') ?? null;
    if (job === null) continue;
    bytes += bytesOf(job);
    if (jobs.length === most || (jobs.length > 0 && bytes > PAGE_BYTES_MAX)) return page(jobs, asName(entry));
    jobs.push(job);
  }
  return page(jobs);
}

/**
 * Returns the jobs that a worker has not received yet, in dispatch order. If its key was touched, its other jobs are
 * included too, without their contents. The worker separately requests each job whose contents did not fit.
 */
function jobsOfWorker(worker: Worker, after: number, isTouched: boolean, reader: JobReader): StoredJob[] {
  const claims = [...worker.jobs].filter(([, claim]) => isTouched || claim > after);
  claims.sort(([a, claimOfA], [b, claimOfB]) => claimOfA - claimOfB || reader.compareOrder(a, b));
  const jobs: StoredJob[] = [];
  let bytes = 0;
  for (const [id, claim] of claims.slice(0, WORKER_CONCURRENCY_MAX)) {
    const whole = claim > after && bytes <= PAGE_BYTES_MAX ? reader.read(id, 'with steps') : null;
    bytes += whole === null ? 0 : bytesOf(whole);
    const job = whole !== null && bytes <= PAGE_BYTES_MAX ? whole : reader.read(id, 'no contents');
    if (job !== null) jobs.push(job);
  }
  return jobs;
}

function bytesOf({ record, notes, error, result }: StoredJob): number {
  return record.length + notes.length + error.length + result.length;
}

type Contents = 'with steps' | 'without steps' | 'no contents';
type Outcome = Pick<StoredJob, 'startMs' | 'endMs' | 'result' | 'error'>;

class JobReader {
  constructor(
    private readonly model: StateModel,
    private readonly queue: QueueIndex,
  ) {}

  compareOrder(a: string, b: string): number {
    const orderOf = (id: string): string => this.queue.locationOf(id)?.order ?? '';
    return orderOf(a) < orderOf(b) ? -1 : 1;
  }

  /** Returns null if the job does not exist. */
  read(id: string, contents: Contents): StoredJob | null {
    const { queue } = this;
    const location = queue.locationOf(id);
    if (location === undefined || !isId(id)) return null;
    const { state } = location;
    const valueIn = (key: string): Uint8Array => (contents === 'no contents' ? EMPTY : this.valueOf(key));
    const { tries, hasNotes } = queue.extras.of(id);
    const storedNotes = (): Uint8Array => (hasNotes ? valueIn(`notes/${id}`) : EMPTY);
    const hasBegun = state !== 'waiting' && state !== 'delayed';
    const job: StoredJob = {
      id: asName(id),
      state,
      record: valueIn(`job/${id}`),
      attempt: Math.min((tries ?? 0) + (hasBegun ? 1 : 0), Number.MAX_SAFE_INTEGER),
      claim: queue.claimOf(id),
      notes:
        contents === 'with steps' && state !== 'done' ? notesForWorker(queue, id, valueIn) : storedNotes(),
      ...this.outcome(id, location, valueIn),
    };
    if (bytesOf(job) <= JOB_BYTES_MAX) return job;
    // Omit the least important fields.
    if (state === 'done') return { ...job, notes: EMPTY, error: EMPTY };
    return state === 'failed' ? { ...job, notes: EMPTY } : { ...job, error: EMPTY };
  }

  private outcome(id: string, location: JobLocation, valueIn: (key: string) => Uint8Array): Outcome {
    const { state, key, startMs = 0 } = location;
    const hasError = state !== 'failed' && this.queue.extras.of(id).hasError;
    const open = { startMs: 0, endMs: 0, result: EMPTY, error: hasError ? valueIn(`error/${id}`) : EMPTY };
    const ended = (start: unknown, end: unknown): Outcome => {
      return { ...open, startMs: asNonNegativeInteger(start) ?? 0, endMs: asNonNegativeInteger(end) || 1 };
    };
    switch (state) {
      case 'waiting':
        return open;
      case 'delayed': {
        const dueMs = Number(key.slice('later/'.length, 'later/'.length + TIME_DIGITS));
        return { ...open, startMs: Math.min(dueMs, Number.MAX_SAFE_INTEGER) };
      }
      case 'running':
        return { ...open, startMs };
      case 'failed': {
        const members = jsonMembers(asBuffer(valueIn(key)).toString());
        const error = Buffer.from(members.get('error') ?? 'null');
        const times = ended(Number(members.get('startMs')), Number(members.get('failedMs')));
        // Bytes that are not UTF-8 grow when they are decoded.
        return { ...times, error: error.length <= VALUE_BYTES_MAX ? error : EMPTY };
      }
      case 'done': {
        const bytes = asBuffer(valueIn(key));
        const at = bytes.indexOf(RESULT);
        const head = fieldsIn(at < 0 ? bytes : Buffer.concat([bytes.subarray(0, at), Buffer.from('}')]));
        const result = at < 0 ? EMPTY : bytes.subarray(at + RESULT.length, -1);
        return { ...ended(head['startMs'], head['endMs']), result };
      }
    }
  }

  /**
   * `key` is relative to the queue's prefix. Below STRICT_QUEUES_LEVEL, a schedule can add a job that is too large to
   * send.
   */
  private valueOf(key: string): Uint8Array {
    const record = this.model.space.lookup(prefixOf(this.queue.name) + key);
    const value = record === null ? EMPTY : valueOf(record);
    return value.length <= VALUE_BYTES_MAX ? value : EMPTY;
  }
}
