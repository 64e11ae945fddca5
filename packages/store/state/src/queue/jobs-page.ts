/**
 * Answers clients' queries about the jobs of a queue (jobs-query.ts in @kvd/store-protocol). Two of them are long polls, which
 * are not answered until there is something to report.
 *
 * A job is stored in several keys below `kvd/queue/NAME/`: `job/ID` has its data and options, `notes/ID` its progress,
 * and a key such as `running/ID` or `done/ID` its state. Clients receive it as a `StoredJob`, with these fields:
 *
 *     record    the value of `job/ID`
 *     notes     JSON with the job's progress and, on request, its steps: intermediate results that its handler has
 *               stored so that a retry can skip that work (job-notes.ts)
 *     claim     for a running job, the revision at which it was dispatched to its worker; otherwise 0
 *
 * Rule: a page can be encoded and fits in one message, even if a client wrote malformed values to the queue's keys.
 */
import {
  JOB_PAGE_MAX,
  type JobsPage,
  type JobsQuery,
  jobsQueryOf,
  type JobsRequest,
  type JobState,
  jsonMembers,
  PAGE_BYTES_MAX,
  type StoredJob,
  VALUE_BYTES_MAX,
  WORKER_CONCURRENCY_MAX,
  WORKER_PAGE,
} from '@kvd/store-protocol';
import { asBuffer } from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { valueOf } from '../kv/kv-record.js';
import { type IndexedJob, type RunningJob, stateKeyOf } from './indexed-job.js';
import { cursorOf, jobsFrom } from './job-cursor.js';
import { byPosition } from './job-lists.js';
import { notesForListing, notesForWorker, notesOfEndedWaits } from './job-notes.js';
import type { QueueIndex } from './queue-index.js';
import { fromKeyString, toKeyString, isId, prefixOf } from './queue-keys.js';
import { asNonNegativeInteger, parseJsonFields, RESULT_FIELD, resultOfDone } from './records.js';
import type { EndedWait } from './wait-records.js';
import type { Worker } from './worker-pool.js';

const EMPTY = Buffer.alloc(0);
const NO_WAITS: readonly EndedWait[] = [];
/**
 * A job has up to four values: record, notes, error and result. This limit allows any two of them to have the maximum
 * size, and leaves enough space in a message for everything else.
 */
const JOB_BYTES_MAX = 2 * VALUE_BYTES_MAX + 64 * 1024;

/** Returns null if the request is a long poll that has nothing to return yet. */
export function jobsPage(model: StateModel, request: JobsRequest): JobsPage | null {
  const queue = model.queues.get(toKeyString(request.queue));
  const contents = contentsOf(model, queue, jobsQueryOf(request));
  return contents && { type: 'jobs', ...contents, revision: model.revision };
}

function contentsOf(model: StateModel, queue: QueueIndex | undefined, query: JobsQuery): PageContents | null {
  switch (query.type) {
    case 'worker':
      return pollWorker(model, queue, toKeyString(query.worker), query.seenRevision);
    case 'job':
      return pollJob(model, queue, toKeyString(query.id), query.waitsForEnd);
    case 'list':
      return listJobs(model, queue, query.state, toKeyString(query.cursor), query.limit);
  }
}

type PageContents = Pick<JobsPage, 'jobs' | 'next'>;

/** A worker's long poll for what has changed since `seenRevision`. */
function pollWorker(
  model: StateModel,
  queue: QueueIndex | undefined,
  workerName: string,
  seenRevision: number,
): PageContents | null {
  const worker = queue?.workers.get(workerName);
  if (queue === undefined || worker?.isRegistered !== true) {
    // This replica may lag and not have the worker's key yet. The worker is known to be gone only if this replica is
    // past the revision that the worker has seen.
    return seenRevision > 0 && model.revision > seenRevision
      ? { jobs: [], next: WORKER_PAGE.workerGone }
      : null;
  }
  // The dispatcher rewrites the worker's key when it takes a job away. The worker then needs the full list of its jobs,
  // to see which one is missing.
  const mayHaveLostJob = worker.modRevision > seenRevision;
  const reader = new JobReader(model, queue);
  const jobs = jobsOfWorker(worker, seenRevision, mayHaveLostJob, reader);
  if (queue.unreported.size > 0 && queue.rules.decidesFinalFailure)
    addFailureOffers(jobs, queue, worker, seenRevision, reader);
  if (mayHaveLostJob) return { jobs, next: WORKER_PAGE.allJobs };
  return jobs.length === 0 ? null : { jobs, next: WORKER_PAGE.newJobs };
}

/**
 * Rule J8: offers the worker the failed jobs for which no worker has called `onFailed`. A new worker sees all of them,
 * because their claim is at least the revision of its key. The response may lack their contents, like those of any job.
 */
function addFailureOffers(
  jobs: StoredJob[],
  queue: QueueIndex,
  worker: Worker,
  seenRevision: number,
  reader: JobReader,
): void {
  // A released worker would run a job that has timed out, because it seems to have an attempt left.
  const knowsTimeouts = worker.isCurrent && worker.startedThrough !== null;
  let bytes = jobs.reduce((sum, job) => sum + bytesOf(job), 0);
  let examined = 0;
  for (const { id, unreported, revision } of queue.unreported) {
    if (jobs.length >= WORKER_CONCURRENCY_MAX || ++examined > WORKER_CONCURRENCY_MAX) return;
    const claim = Math.max(revision, worker.modRevision);
    if (claim <= seenRevision || (unreported === 'timeout' && !knowsTimeouts)) continue;
    let job = bytes <= PAGE_BYTES_MAX ? reader.read(id, 'with steps') : null;
    bytes += job === null ? 0 : bytesOf(job);
    if (bytes > PAGE_BYTES_MAX) job = reader.read(id, 'no contents');
    if (job?.state === 'failed') jobs.push({ ...job, claim });
  }
}

/** Reads one job. With `waitsForEnd`, this is a long poll: it returns null until the job is done or has failed. */
function pollJob(
  model: StateModel,
  queue: QueueIndex | undefined,
  id: string,
  waitsForEnd: boolean,
): PageContents | null {
  const state = queue?.findJob(id)?.state;
  if (waitsForEnd && state !== undefined && state !== 'done' && state !== 'failed' && isId(id)) return null;
  const job = queue === undefined ? null : new JobReader(model, queue).read(id, 'with steps');
  return { jobs: job === null ? [] : [job], next: null };
}

/** Lists the jobs in one state. `next` is the cursor of the next page, or null if this is the last. */
function listJobs(
  model: StateModel,
  queue: QueueIndex | undefined,
  state: JobState,
  cursor: string,
  limit: number,
): PageContents {
  const jobs: StoredJob[] = [];
  if (queue === undefined) return { jobs, next: null };
  const reader = new JobReader(model, queue);
  // A limit of 0 means that the client set none.
  const jobsMax = Math.min(limit || JOB_PAGE_MAX, JOB_PAGE_MAX);
  let bytes = 0;
  for (const indexed of jobsFrom(queue, state, cursor)) {
    const job = reader.read(indexed.id, 'without steps');
    if (job === null) continue;
    bytes += bytesOf(job);
    const isFull = jobs.length === jobsMax || (jobs.length > 0 && bytes > PAGE_BYTES_MAX);
    if (isFull) return { jobs, next: fromKeyString(cursorOf(indexed)) };
    jobs.push(job);
  }
  return { jobs, next: null };
}

/**
 * Returns the jobs dispatched to the worker after `seenRevision`, in dispatch order. Of its earlier jobs, those whose waits
 * have ended since then are listed with just these waits. With `includesEarlierJobs`, the others are listed too, but
 * without their contents (record, notes and error). Once the page is full, all jobs are listed without contents, and the
 * worker then requests those separately.
 */
function jobsOfWorker(
  worker: Worker,
  seenRevision: number,
  includesEarlierJobs: boolean,
  reader: JobReader,
): StoredJob[] {
  const { waits } = reader.queue;
  const assigned: [RunningJob, readonly EndedWait[]][] = [];
  for (const job of worker.jobs.values()) {
    const isNew = job.claim > seenRevision;
    const ended =
      isNew || !worker.isCurrent || waits.isEmpty ? NO_WAITS : waits.endedAfter(job.id, seenRevision);
    if (isNew || includesEarlierJobs || ended.length > 0) assigned.push([job, ended]);
  }
  assigned.sort(([a], [b]) => a.claim - b.claim || byPosition(a, b));
  const jobs: StoredJob[] = [];
  let bytes = 0;
  for (const [{ id, claim }, ended] of assigned.slice(0, WORKER_CONCURRENCY_MAX)) {
    const read = (withContents: boolean): StoredJob | null => {
      const job = reader.read(id, withContents && claim > seenRevision ? 'for its worker' : 'no contents');
      const readValue = withContents ? (key: string) => reader.valueOf(key) : null;
      return job && ended.length > 0 ? { ...job, notes: notesOfEndedWaits(id, ended, readValue) } : job;
    };
    let job = bytes <= PAGE_BYTES_MAX ? read(true) : null;
    bytes += job === null ? 0 : bytesOf(job);
    if (bytes > PAGE_BYTES_MAX) job = read(false);
    if (job !== null) jobs.push(job);
  }
  return jobs;
}

function bytesOf({ record, notes, error, result }: StoredJob): number {
  return record.length + notes.length + error.length + result.length;
}

/**
 * How much of a job to read: all its values, those that its worker does not have in memory, all but the results of its
 * steps, or none of them.
 */
type JobDetail = 'with steps' | 'for its worker' | 'without steps' | 'no contents';
type Outcome = Pick<StoredJob, 'startMs' | 'endMs' | 'result' | 'error'>;

/** Assembles a job, as clients see it, from the queue's in-memory index and the job's keys. */
class JobReader {
  constructor(
    private readonly model: StateModel,
    readonly queue: QueueIndex,
  ) {}

  /** Returns null if the job does not exist. */
  read(id: string, detail: JobDetail): StoredJob | null {
    const { queue } = this;
    const indexed = queue.findJob(id);
    if (indexed === undefined || !isId(id)) return null;
    const state = indexed.state === 'blocked' || indexed.state === 'admitted' ? 'waiting' : indexed.state;
    const readValue = (key: string): Uint8Array => (detail === 'no contents' ? EMPTY : this.valueOf(key));
    const { tries } = queue.extras.get(id);
    const listedNotes = (): Uint8Array =>
      detail === 'no contents' ? EMPTY : notesForListing(queue, indexed, readValue);
    const hasSteps = detail === 'with steps' || detail === 'for its worker';
    const resumes = detail === 'for its worker' && indexed.state === 'running' ? indexed.resumes : 0;
    const hasStarted = state !== 'waiting' && state !== 'delayed';
    const job: StoredJob = {
      id: fromKeyString(id),
      state,
      record: readValue(`job/${id}`),
      // `tries` counts the earlier attempts, without the one that is running or that ended the job.
      attempt: Math.min((tries ?? 0) + (hasStarted ? 1 : 0), Number.MAX_SAFE_INTEGER),
      claim: indexed.state === 'running' ? indexed.claim : 0,
      notes: hasSteps && state !== 'done' ? notesForWorker(queue, id, readValue, resumes) : listedNotes(),
      ...this.outcome(indexed, readValue),
    };
    if (bytesOf(job) <= JOB_BYTES_MAX) return job;
    // Omit the least important fields.
    if (state === 'done') return { ...job, notes: EMPTY, error: EMPTY };
    return state === 'failed' ? { ...job, notes: EMPTY } : { ...job, error: EMPTY };
  }

  /** Returns the job's times, result and error. For a delayed or suspended job, `startMs` is when it becomes due. */
  private outcome(job: IndexedJob, readValue: (key: string) => Uint8Array): Outcome {
    const { state, id } = job;
    // `error/ID` holds the error of an earlier attempt. A failed job has its final error in `failed/ID` instead.
    const hasError = state !== 'failed' && this.queue.extras.get(id).hasError;
    const unfinished = {
      startMs: 0,
      endMs: 0,
      result: EMPTY,
      error: hasError ? readValue(`error/${id}`) : EMPTY,
    };
    const finishedOutcome = (start: unknown, end: unknown): Outcome => {
      return {
        ...unfinished,
        startMs: asNonNegativeInteger(start) ?? 0,
        // An `endMs` of 0 means unfinished, so a finished job without a valid end time reports 1.
        endMs: asNonNegativeInteger(end) || 1,
      };
    };
    switch (job.state) {
      case 'waiting':
      case 'admitted':
        return unfinished;
      case 'blocked':
        return { ...unfinished, startMs: job.dueMs };
      case 'suspended': {
        const deadlines = this.queue.waits.pendingOf(id).flatMap(({ untilMs }) => untilMs ?? []);
        return { ...unfinished, startMs: deadlines.length === 0 ? 0 : Math.min(...deadlines) };
      }
      case 'delayed':
        return { ...unfinished, startMs: Math.min(Number(job.dueMs), Number.MAX_SAFE_INTEGER) };
      case 'running':
        return { ...unfinished, startMs: job.startMs ?? 0 };
      case 'failed': {
        const members = jsonMembers(asBuffer(readValue(stateKeyOf(job))).toString());
        const error = Buffer.from(members.get('error') ?? 'null');
        const times = finishedOutcome(Number(members.get('startMs')), Number(members.get('failedMs')));
        // Decoding replaces each invalid UTF-8 byte with three bytes, so the error may now be too large to send.
        return { ...times, error: error.length <= VALUE_BYTES_MAX ? error : EMPTY };
      }
      case 'done': {
        const bytes = asBuffer(readValue(stateKeyOf(job)));
        // The value is `{"untilMs":…,"endMs":…,"result":RESULT}`. The result comes last, and is cut out unparsed.
        const resultOffset = bytes.indexOf(RESULT_FIELD);
        const fieldsBeforeResult = parseJsonFields(
          resultOffset < 0 ? bytes : Buffer.concat([bytes.subarray(0, resultOffset), Buffer.from('}')]),
        );
        const result = resultOfDone(bytes) ?? EMPTY;
        return { ...finishedOutcome(fieldsBeforeResult['startMs'], fieldsBeforeResult['endMs']), result };
      }
    }
  }

  /**
   * Returns the value of a key relative to the queue's prefix. It is empty if the key is missing or the value is too
   * large to send. In clusters without capability `strict-queues`, a schedule can add such a large job.
   */
  valueOf(key: string): Uint8Array {
    const record = this.model.keySpace.lookup(prefixOf(this.queue.name) + key);
    const value = record === null ? EMPTY : valueOf(record);
    return value.length <= VALUE_BYTES_MAX ? value : EMPTY;
  }
}
