/** Answers requests for jobs from the keys and the table of queues. */
import {
  JOB_PAGE_MAX,
  type JobsPage,
  type JobsRequest,
  journalDigits,
  PAGE_BYTES_MAX,
  type StoredJob,
  WORKER_GONE,
} from '@kvd/protocol';
import { asBuffer } from '../../bytes/bytes.js';
import type { StateModel } from '../apply/model.js';
import { valueOf } from '../state/kv-record.js';
import { triesIn } from './job-changes.js';
import { jsonIn, type Place, type QueueIndex, wholeIn, type Worker } from './queue-index.js';
import { asName, asText, prefixOf } from './queue-table.js';

const EMPTY = Buffer.alloc(0);
const RESULT = ',"result":';

/** Null: the request waits for a job that is not there yet. */
export function jobsPage(model: StateModel, request: JobsRequest): JobsPage | null {
  const { of, name, after, limit } = request;
  const queue = model.queues.get(asText(request.queue));
  const reader = new Reader(model, queue);
  const page = (jobs: readonly StoredJob[], next: string | null = null): JobsPage => {
    return { type: 'jobs', jobs, next, revision: model.revision };
  };
  if (of === 'worker') {
    const worker = queue?.workers.get(asText(name));
    if (worker?.isThere) return ofWorker(worker, after, reader, page);
    // A replica that is behind may not have its key yet.
    return after > 0 && model.revision > after ? page([], WORKER_GONE) : null;
  }
  if (of === 'one') {
    const job = reader.read(asText(name));
    const isOver = job === null || job.endMs > 0;
    return isOver || after === 0 ? page(job === null ? [] : [job]) : null;
  }
  const jobs: StoredJob[] = [];
  const most = Math.min(limit || JOB_PAGE_MAX, JOB_PAGE_MAX);
  for (const text of queue?.lists[of].from(asText(name)) ?? []) {
    if (jobs.length === most || reader.isFull) return page(jobs, asName(text));
    const job = reader.read(text.slice(text.indexOf(' ') + 1));
    if (job !== null) jobs.push(job);
  }
  return page(jobs);
}

/** The jobs that a worker does not know yet. If it was touched, also the others, without what is in them. */
function ofWorker(
  worker: Worker,
  after: number,
  reader: Reader,
  page: (jobs: readonly StoredJob[], next: string | null) => JobsPage,
): JobsPage | null {
  const isTouched = worker.touched > after;
  const jobs = [...worker.jobs].filter(([, claim]) => isTouched || claim > after);
  if (jobs.length === 0 && !isTouched) return null;
  const told = jobs.flatMap(([id, claim]) => reader.read(id, claim > after) ?? []);
  return page(told, isTouched ? null : '');
}

class Reader {
  private bytes = 0;

  constructor(
    private readonly model: StateModel,
    private readonly queue: QueueIndex | undefined,
  ) {}

  get isFull(): boolean {
    return this.bytes >= PAGE_BYTES_MAX;
  }

  /** Null: there is no such job. `isWhole`: with its data, if the page has room. */
  read(id: string, isWhole = true): StoredJob | null {
    const { queue } = this;
    const place = queue?.placeOf(id);
    if (queue === undefined || place === undefined) return null;
    const [hasRoom, isOver] = [isWhole && !this.isFull, place.state === 'done' || place.state === 'failed'];
    const valueIn = (key: string): Uint8Array => (hasRoom ? this.valueOf(queue, key) : EMPTY);
    const keptIn = (kind: 'tries' | 'error' | 'notes'): Uint8Array =>
      queue.has(kind, id) ? valueIn(`${kind}/${id}`) : EMPTY;
    const tries = triesIn(keptIn('tries'));
    const job = {
      id: asName(id),
      state: place.state,
      record: valueIn(`job/${id}`),
      attempt: tries + (place.state === 'running' || isOver ? 1 : 0),
      claim: queue.claimOf(id),
      error: keptIn('error'),
      notes: keptIn('notes'),
      ...this.times(place, isOver ? valueIn(place.key) : EMPTY),
    };
    this.bytes += job.record.length + job.notes.length + job.error.length + job.result.length;
    return job;
  }

  private times(
    { state, key, startMs = 0 }: Place,
    value: Uint8Array,
  ): Pick<StoredJob, 'startMs' | 'endMs' | 'result'> & {
    readonly error?: Uint8Array;
  } {
    const none = { startMs: 0, endMs: 0, result: EMPTY };
    const ended = (start: unknown, end: unknown) => ({
      startMs: wholeIn(start) ?? 0,
      endMs: wholeIn(end) || 1,
    });
    switch (state) {
      case 'waiting':
        return none;
      case 'delayed':
        return {
          ...none,
          startMs: Number(key.slice('later/'.length, 'later/'.length + journalDigits(0).length)),
        };
      case 'running':
        return { ...none, startMs };
      case 'failed': {
        const { error = null, failedMs, startMs } = jsonIn(value);
        return { ...none, ...ended(startMs, failedMs), error: Buffer.from(JSON.stringify(error)) };
      }
      case 'done': {
        const bytes = asBuffer(value);
        const at = bytes.indexOf(RESULT);
        const head = jsonIn(at < 0 ? bytes : Buffer.concat([bytes.subarray(0, at), Buffer.from('}')]));
        const result = at < 0 ? EMPTY : bytes.subarray(at + RESULT.length, -1);
        return { ...ended(head['startMs'], head['endMs']), result };
      }
    }
  }

  private valueOf({ name }: QueueIndex, key: string): Uint8Array {
    const record = this.model.space.lookup(prefixOf(name) + key);
    return record === null ? EMPTY : valueOf(record);
  }
}
