/**
 * Reads the queues with their job counts, and the settings and schedules of one queue.
 *
 * The counts come from `GET /v1/queues`, which requires cluster version 7. Below it, the keys are counted: the
 * number of waiting jobs, for example, is the number of keys below `kvd/queue/NAME/ready/`. That would be wrong from
 * version 7 on, where a job of a group has no such key until it has run.
 */
import { type Bytes, bytesOf, percentEncode, readBytesField, textOf } from '../api/bytes.js';
import { call, callJson, isApiError } from '../api/call.js';
import { jsonLines, readAllLines } from '../api/streams.js';
import { readEntry } from '../data/entry.js';
import { spanOf } from '../state/key-range.js';
import { mayRead, readableSpansUnder } from '../state/session.js';
import type { JobState } from './jobs.js';
import { JsonRecord, jsonElements } from './json-record.js';
import { apiPath, QUEUES_PREFIX, queuePrefix } from './paths.js';

const QUEUE_NAME_BYTES_MAX = 256;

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
  readonly counts: Readonly<Record<JobState, number>>;
  readonly concurrency: { readonly total: number | null; readonly perGroup: number };
  readonly rateLimit: { readonly jobs: number; readonly perMs: number } | null;
  readonly schedules: readonly Schedule[];
}

/** The first `limit` queues that the token may read, sorted by name. */
export async function listQueues(limit: number, signal: AbortSignal): Promise<QueueSummary[]> {
  const counted = await readCounts('/v1/queues', limit, signal);
  const names = counted === null ? await scanQueueNames(limit, signal) : [...counted.keys()];
  return Promise.all(
    names.map(async (name) => ({
      name,
      counts: counted?.get(name) ?? (await countStateKeys(name, signal)),
      isPaused: await readIsPaused(name, signal),
      workers: await countWorkers(name, signal),
    })),
  );
}

/** The names of all queues that the token may read. */
export async function listQueueNames(signal: AbortSignal): Promise<Bytes[]> {
  const counted = await readCounts('/v1/queues', Number.POSITIVE_INFINITY, signal);
  return counted === null ? scanQueueNames(Number.POSITIVE_INFINITY, signal) : [...counted.keys()];
}

export async function readQueue(name: Bytes, signal: AbortSignal): Promise<QueueDetails> {
  const readSetting = async (key: string): Promise<JsonRecord> =>
    JsonRecord.fromBytes((await readEntry(queuePrefix(name) + key, 0, signal))?.value);
  const [counted, done, isPaused, workers, concurrency, rateLimit, schedules] = await Promise.all([
    readCounts(`/v1/queues?name=${percentEncode(name)}`, 1, signal),
    countKeys(`${queuePrefix(name)}done/`, signal),
    readIsPaused(name, signal),
    countWorkers(name, signal),
    readSetting('concurrency'),
    readSetting('limit'),
    readSchedules(name, signal),
  ]);
  const counts = counted === null ? await countStateKeys(name, signal) : (counted.get(name) ?? NO_JOBS);
  const jobs = rateLimit.integer('jobs');
  const perMs = rateLimit.integer('perMs');
  return {
    name,
    counts: { ...counts, done },
    isPaused,
    workers,
    concurrency: {
      total: concurrency.integer('total') || null,
      perGroup: concurrency.integer('perGroup') || 1,
    },
    rateLimit: jobs && perMs ? { jobs, perMs } : null,
    schedules,
  };
}

/** Returns the counts by the name of their queue, or null if the cluster cannot list its queues. */
async function readCounts(
  path: string,
  limit: number,
  signal: AbortSignal,
): Promise<Map<Bytes, JobCounts> | null> {
  const counted = new Map<Bytes, JobCounts>();
  try {
    for await (const { name, ...counts } of jsonLines<JobCounts & { readonly name: string }>(path, {
      signal,
    })) {
      counted.set(bytesOf(name), counts);
      if (counted.size >= limit) break;
    }
  } catch (error) {
    // 404: the page has failed over to a replica of an older release.
    if (isApiError(error, 'KVD_LEVEL_TOO_LOW') || isApiError(error, 404)) return null;
    throw error;
  }
  return counted;
}

/** Each queue is a folder below `kvd/queue/`. Keys written by hand can add folders that are not queues. */
async function scanQueueNames(limit: number, signal: AbortSignal): Promise<Bytes[]> {
  const names: Bytes[] = [];
  for (const span of readableSpansUnder(QUEUES_PREFIX)) {
    const to = span.to === spanOf(QUEUES_PREFIX).to ? '' : `&to=${percentEncode(span.to)}`;
    for (let from = span.from; from !== '' && names.length < limit; ) {
      const path = `/v1/folders?prefix=${QUEUES_PREFIX}&from=${percentEncode(from)}${to}`;
      const lines = await readAllLines<object>(path, { signal });
      const folders = lines.map((line) => readBytesField(line, 'folder').slice(QUEUES_PREFIX.length, -1));
      names.push(...folders.filter((name) => isQueueName(name) && mayRead(queuePrefix(name))));
      from = readBytesField(lines.at(-1) ?? {}, 'next');
    }
  }
  return names.slice(0, limit);
}

function isQueueName(name: Bytes): boolean {
  return name.length <= QUEUE_NAME_BYTES_MAX && /^\P{Cc}+$/u.test(textOf(name) ?? '');
}

async function countStateKeys(name: Bytes, signal: AbortSignal): Promise<JobCounts> {
  const count = (kind: string): Promise<number> => countKeys(`${queuePrefix(name)}${kind}/`, signal);
  const [waiting, delayed, running, failed] = await Promise.all([
    count('ready'),
    count('later'),
    count('running'),
    count('failed'),
  ]);
  return { waiting, delayed, running, suspended: 0, failed };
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
