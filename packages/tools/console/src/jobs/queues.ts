/** Reads the queues with their job counts, and the settings and schedules of one queue. */
import { type Bytes, bytesOf, percentEncode } from '../api/bytes.js';
import { call, callJson, revisionOf } from '../api/call.js';
import { textLines } from '../api/streams.js';
import { type Entry, readEntry } from '../data/entry.js';
import type { JobListName } from './jobs.js';
import { JsonRecord, jsonElements } from './json-record.js';
import { apiPath, queuePrefix } from './paths.js';

/** The states that the list of queues counts. Most jobs that are done are deleted, so their number says little. */
export const COUNTED_STATES = ['waiting', 'delayed', 'running', 'suspended', 'failed'] as const;
type JobCounts = Readonly<Record<(typeof COUNTED_STATES)[number], number>>;
const NO_JOBS: JobCounts = { waiting: 0, delayed: 0, running: 0, suspended: 0, failed: 0 };

export interface QueueSummary {
  readonly name: Bytes;
  readonly counts: JobCounts;
  readonly isPaused: boolean;
  readonly workers: number;
}

export interface Schedule {
  readonly id: Bytes;
  readonly cron: Bytes | undefined;
  readonly timeZone: Bytes;
  readonly everyMs: number;
  readonly nextMs: number | undefined;
  /** JSON text. */
  readonly data: string | undefined;
}

export interface QueueDetails extends QueueSummary {
  readonly counts: Readonly<Record<JobListName, number>>;
  /** The revision at which the jobs were counted. Everything else was read later. */
  readonly revision: number;
  /** `revision` is that of the last change, or 0 for the defaults. */
  readonly concurrency: {
    readonly total: number | null;
    readonly perGroup: number;
    readonly revision: number;
  };
  readonly rateLimit: { readonly jobs: number; readonly perMs: number } | null;
  readonly schedules: readonly Schedule[];
}

/** The first `limit` queues that the token may read, sorted by name. */
export async function listQueues(limit: number, signal: AbortSignal): Promise<QueueSummary[]> {
  const { counted } = await readCounts('/v1/queues', limit, signal);
  return Promise.all(
    [...counted].map(async ([name, counts]) => ({
      name,
      counts,
      isPaused: await readIsPaused(name, signal),
      workers: await countWorkers(name, signal),
    })),
  );
}

/** The names of all queues that the token may read. */
export async function listQueueNames(signal: AbortSignal): Promise<Bytes[]> {
  const { counted } = await readCounts('/v1/queues', Number.POSITIVE_INFINITY, signal);
  return [...counted.keys()];
}

export async function readQueue(name: Bytes, signal: AbortSignal): Promise<QueueDetails> {
  const readSetting = (key: string): Promise<Entry | null> => readEntry(queuePrefix(name) + key, 0, signal);
  const { counted, revision } = await readCounts(`/v1/queues?name=${percentEncode(name)}`, 1, signal);
  const [done, isPaused, workers, concurrencyEntry, rateLimitEntry, schedules] = await Promise.all([
    countKeys(`${queuePrefix(name)}done/`, signal),
    readIsPaused(name, signal),
    countWorkers(name, signal),
    readSetting('concurrency'),
    readSetting('limit'),
    readSchedules(name, signal),
  ]);
  const counts = counted.get(name) ?? NO_JOBS;
  const concurrency = JsonRecord.fromBytes(concurrencyEntry?.value);
  const rateLimit = JsonRecord.fromBytes(rateLimitEntry?.value);
  const jobs = rateLimit.integer('jobs');
  const perMs = rateLimit.integer('perMs');
  return {
    name,
    counts: { canceled: 0, ...counts, done },
    revision,
    isPaused,
    workers,
    concurrency: {
      total: concurrency.integer('total') || null,
      perGroup: concurrency.integer('perGroup') || 1,
      revision: concurrencyEntry?.modRevision ?? 0,
    },
    rateLimit: jobs && perMs ? { jobs, perMs } : null,
    schedules,
  };
}

/** Returns the counts by the name of their queue. */
async function readCounts(
  path: string,
  limit: number,
  signal: AbortSignal,
): Promise<{ readonly counted: ReadonlyMap<Bytes, JobCounts>; readonly revision: number }> {
  const counted = new Map<Bytes, JobCounts>();
  const response = await call(path, { signal });
  for await (const line of textLines(response)) {
    const { name, ...counts }: JobCounts & { readonly name: string } = JSON.parse(line);
    counted.set(bytesOf(name), counts);
    if (counted.size >= limit) break;
  }
  return { counted, revision: revisionOf(response) };
}

async function countKeys(prefix: Bytes, signal: AbortSignal): Promise<number> {
  const path = `/v1/kv?prefix=${percentEncode(prefix)}&count_only`;
  return (await callJson<{ readonly count: number }>(path, { signal })).count;
}

/** A worker whose connection has closed stays registered until its lease expires, but gets no jobs. */
async function countWorkers(name: Bytes, signal: AbortSignal): Promise<number> {
  const registered = await countKeys(`${queuePrefix(name)}worker/`, signal);
  if (registered === 0) return 0;
  return Math.max(0, registered - (await countKeys(`${queuePrefix(name)}offline/`, signal)));
}

async function readIsPaused(name: Bytes, signal: AbortSignal): Promise<boolean> {
  return (await readEntry(`${queuePrefix(name)}paused`, 0, signal)) !== null;
}

async function readSchedules(name: Bytes, signal: AbortSignal): Promise<Schedule[]> {
  const array = await (await call(apiPath('schedules', name), { signal })).text();
  return jsonElements(array).map((json) => {
    const record = new JsonRecord(json);
    return {
      id: record.bytes('id') ?? '',
      cron: record.bytes('cron'),
      timeZone: record.bytes('timeZone') ?? 'UTC',
      everyMs: record.integer('everyMs') ?? 0,
      nextMs: record.integer('nextMs'),
      data: record.json('data'),
    };
  });
}
