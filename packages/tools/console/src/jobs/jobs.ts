/** Reads the jobs of a queue: those in one state, one job, or those whose id has a prefix. */
import { type Bytes, percentEncode, readBytesField } from '../api/bytes.js';
import { call, isApiError, revisionOf } from '../api/call.js';
import { readListing, textLines } from '../api/streams.js';
import { readEntry } from '../data/entry.js';
import { JsonRecord } from './json-record.js';
import { apiPath, type JobRef, queuePrefix } from './paths.js';
import { type CallEntry, pendingWaitsOf } from './timeline.js';

export const JOB_STATES = ['waiting', 'delayed', 'running', 'suspended', 'failed', 'done'] as const;
export type JobState = (typeof JOB_STATES)[number];
/** The lists of a queue's page. `canceled` has the clean cancellations, which `failed` leaves out. */
export const JOB_LISTS = [...JOB_STATES, 'canceled'] as const;
export type JobListName = (typeof JOB_LISTS)[number];

/** `data`, `progress`, `result`, `resultError` and `error` are JSON text. */
export interface Job extends JobRef {
  readonly state: JobState;
  /** The job was read at this revision or later. Actions require that it has not changed since. */
  readonly revision: number;
  readonly group: Bytes | undefined;
  readonly parent: JobRef | undefined;
  /** The number of attempts made so far. `attempts` is the maximum. */
  readonly attempt: number;
  readonly attempts: number | undefined;
  readonly data: string | undefined;
  readonly progress: string | undefined;
  readonly result: string | undefined;
  /** Why the result could not be stored. */
  readonly resultError: string | undefined;
  readonly error: string | undefined;
  readonly addedMs: number | undefined;
  /** When the job started or, if it is waiting, delayed or suspended, when it is due. */
  readonly startMs: number | undefined;
  readonly endMs: number | undefined;
  /** False if the job is known to have no pending sleep. A listing does not report the waits of its jobs. */
  readonly maySleep: boolean;
  readonly pendingWaits: readonly CallEntry[];
  readonly isCancelRequested: boolean;
  /** True if it has ended with a clean cancellation. */
  readonly isCanceled: boolean;
  /** Why a worker could not replay the job, as JSON. Undefined unless it is postponed. */
  readonly postponed: string | undefined;
}

export function parseJob(queue: Bytes, json: string, revision: number): Job {
  const record = new JsonRecord(json);
  const waits = [...record.record('waits').members.values()].map((wait) => new JsonRecord(wait));
  const isPendingSleep = ({ members }: JsonRecord): boolean =>
    !['outcome', 'signal', 'child'].some((name) => members.has(name));
  return {
    queue,
    id: record.bytes('id') ?? '',
    state: record.bytes('state') as JobState,
    revision,
    group: record.bytes('group'),
    parent: record.record('parent').jobRef(),
    attempt: record.integer('attempt') ?? 0,
    attempts: record.integer('attempts'),
    data: record.json('data'),
    progress: record.json('progress'),
    result: record.json('result'),
    resultError: record.json('resultError'),
    error: record.json('error'),
    addedMs: record.integer('addedMs'),
    startMs: record.integer('startMs'),
    endMs: record.integer('endMs'),
    maySleep: waits.length === 0 || waits.some(isPendingSleep),
    pendingWaits: pendingWaitsOf(record.record('waits')),
    isCancelRequested: record.json('cancelRequested') === 'true',
    isCanceled: record.json('canceled') === 'true',
    postponed: record.json('postponed'),
  };
}

export async function listJobs(
  queue: Bytes,
  list: JobListName,
  limit: number,
  signal: AbortSignal,
): Promise<Job[]> {
  const jobs: Job[] = [];
  const isFailed = list === 'failed' || list === 'canceled';
  const filter = isFailed ? `state=failed&canceled=${list === 'canceled'}` : `state=${list}`;
  const response = await call(`${apiPath('queues', queue)}?${filter}&limit=${limit}`, { signal });
  for await (const line of textLines(response)) jobs.push(parseJob(queue, line, revisionOf(response)));
  return jobs;
}

/** Returns null if there is no such job. */
export async function readJob({ queue, id, revision }: FoundJob, signal: AbortSignal): Promise<Job | null> {
  try {
    return parseJob(queue, await (await call(apiPath('queues', queue, id), { signal })).text(), revision);
  } catch (error) {
    if (isApiError(error, 'KVD_NOT_FOUND')) return null;
    throw error;
  }
}

/**
 * The job that called this one. The link is deleted when the child ends, so it is read as of `addedRevision`, the
 * revision that added the child. Undefined if there is no parent, or if the history no longer has that revision.
 */
export async function readOriginalParent(
  { queue, id }: JobRef,
  addedRevision: number,
  signal: AbortSignal,
): Promise<JobRef | undefined> {
  try {
    const link = await readEntry(`${queuePrefix(queue)}parent/${id}`, addedRevision, signal);
    return JsonRecord.fromBytes(link?.value).jobRef();
  } catch (error) {
    if (isApiError(error, 'KVD_COMPACTED')) return undefined;
    throw error;
  }
}

export interface FoundJob extends JobRef {
  readonly addedRevision: number;
  /** The revision at which it was found. */
  readonly revision: number;
}

/** The first `limit` jobs whose id begins with `idPrefix`, sorted by id. An exact match is therefore the first. */
export async function findJobs(
  queue: Bytes,
  idPrefix: Bytes,
  limit: number,
  signal: AbortSignal,
): Promise<FoundJob[]> {
  const prefix = `${queuePrefix(queue)}job/`;
  const { lines, revision } = await readListing<{ readonly modRevision: number }>(
    `/v1/kv?prefix=${percentEncode(prefix + idPrefix)}&keys_only&limit=${limit}`,
    { signal },
  );
  return lines.map((entry) => ({
    queue,
    id: readBytesField(entry, 'key').slice(prefix.length),
    addedRevision: entry.modRevision,
    revision,
  }));
}
