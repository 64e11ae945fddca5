/**
 * Parses the values of a queue's keys into typed records. Any client with write permission can store any bytes under
 * these keys, so every function here is total: it never throws, takes linear time and does not recurse.
 *
 * The keys are below `kvd/queue/NAME/` (JOBS.md, "Keys"), and the queue's in-memory index holds the parsed records.
 * POSITION is a job's place in the queue order: its priority (`rank`) and its sequence number. In a key
 * `KIND/REST`, the first segment is called its kind.
 *
 *     ready/POSITION, later/TIME-POSITION    the id of a waiting or a delayed job; together, the pending jobs
 *
 *     running/ID     {"worker":…,"place":SEQUENCE,"order":POSITION,"startMs":…,"untilMs":…}, `order` only with a priority
 *     failed/ID      {"error":…,"failedMs":…,"place":SEQUENCE,"order":POSITION,"startMs":…,"untilMs":…,"unreported":…}
 *     done/ID        {"untilMs":…,"keepMs":…,"endMs":…,"startMs":…,"result":…}
 *     suspended/ID   {"place":SEQUENCE,"order":POSITION,"worker":…,"claim":…,"untilMs":…}
 *     resume/ID      {"worker":…,"claim":…}
 *     group/ID       {"group":…,"place":SEQUENCE,"order":POSITION,"dueMs":…,"ready":SEQUENCE}
 *     crashes/ID     {"count":2,"excused":2,"isolatedAttempt":3}, see crashes.ts
 *     schedule/ID    {"cron":…,"timeZone":…} or {"everyMs":…}, with `nextMs` and the options of its jobs
 */
import {
  type CrashRecord,
  DEFAULT_JOB_ATTEMPTS,
  DEFAULT_JOB_BACKOFF_MS,
  DEFAULT_QUEUE_CONCURRENCY,
  GROUP_NAME_BYTES_MAX,
  JOB_DELAY_MS_MAX,
  jsonMembers,
  type NamedOptions,
  namedOptionsIn,
  parseRecordJson,
  type QueueConcurrency,
  type QueueLimit,
  supports,
  type Timetable,
  WORKER_CONCURRENCY_MAX,
} from '@kvd/store-protocol';
import { asBuffer } from '@kvd/storage';
import type { DoneJob, FailedJob, GroupMember, RunningJob, SuspendedJob, Suspension } from './indexed-job.js';
import type { PendingKey } from './job-lists.js';
import { isLabel, toKeyString } from './queue-keys.js';
import { parsePosition, type QueuePosition } from './queue-position.js';
import type { JobStartMark, JobStartMarks } from './rate-limit.js';
import type { WorkerSettings } from './worker-pool.js';

export interface ScheduleRecord {
  readonly timetable: Timetable;
  /** When the schedule adds its next job. 0 if the leader has not computed that yet, and null if it never will. */
  readonly nextMs: number | null;
  /** The time of the latest run. */
  readonly lastMs: number | undefined;
  /** When the leader computed `nextMs`, or an earlier time if the record does not say. */
  readonly plannedMs: number;
  readonly job: ScheduledJobOptions;
  /** The size of the stored JSON, and its levels of nesting. */
  readonly bytes: number;
}

export interface ScheduledJobOptions {
  readonly attempts: number;
  readonly backoffMs: number;
  readonly priority: number;
  readonly attemptTimeoutMs: number;
  readonly keepMs: number;
  readonly group: string | null;
  readonly maxBackoffMs: number | null;
  readonly named: NamedOptions | undefined;
}

type Fields = Readonly<Record<string, unknown>>;

/** The part of a key `later/TIME-POSITION` after its kind. */
const TIME_AND_POSITION = /^(\d{16})-(.+)$/;
const FIRST_POSITION: QueuePosition = { rank: 0, sequence: 0n };
/** The three time fields at the beginning of `done/ID` fit in this many bytes. */
const DONE_HEAD_BYTES = 96;
const DONE_HEAD = /^\{"untilMs":(\d{1,16}),"keepMs":(\d{1,16}),"endMs":(\d{1,16})/;
export const RESULT_FIELD = ',"result":';
/** Enough for the last field of a job that release 0.3.0 wrote. */
const OLD_JOB_TAIL_BYTES = 32;

/** Parses the part of a key `ready/POSITION` or `later/TIME-POSITION` after its kind. Returns null if it is invalid. */
export function parsePendingKey(kind: 'ready' | 'later', keySuffix: string): PendingKey | null {
  if (kind === 'ready') {
    const position = parsePosition(keySuffix);
    return position && { state: 'waiting', position };
  }
  const [, time = '', positionText = ''] = TIME_AND_POSITION.exec(keySuffix) ?? [];
  const position = parsePosition(positionText);
  return position && { state: 'delayed', position, dueMs: BigInt(time) };
}

/** Returns the fields of a JSON object, or no fields if the value is anything else. */
export function parseJsonFields(value: Uint8Array | null): Fields {
  if (value === null || value.length === 0) return {};
  const json = parseRecordJson(asBuffer(value).toString());
  return typeof json === 'object' && json !== null ? (json as Fields) : {};
}

/** Returns the field if it is a non-negative integer, otherwise undefined. */
export function asNonNegativeInteger(field: unknown): number | undefined {
  return Number.isSafeInteger(field) && (field as number) >= 0 ? (field as number) : undefined;
}

/** `claim` identifies this dispatch of the job: it is the `modRevision` of `running/ID`. */
export function parseRunning(id: string, value: Uint8Array, claim: number): RunningJob | null {
  const fields = parseJsonFields(value);
  const { worker, startMs } = fields;
  const position = positionIn(fields);
  if (typeof worker !== 'string' || position === null) return null;
  const untilMs = asNonNegativeInteger(fields['untilMs']) ?? null;
  const resumes = asNonNegativeInteger(fields['resumes']) ?? 0;
  return {
    state: 'running',
    id,
    position,
    worker,
    claim,
    startMs: asNonNegativeInteger(startMs),
    untilMs,
    resumes,
  };
}

export function parseFailed(id: string, value: Uint8Array, revision: number): FailedJob {
  const fields = parseJsonFields(value);
  const { untilMs, unreported, canceled } = fields;
  return {
    state: 'failed',
    id,
    position: positionIn(fields) ?? FIRST_POSITION,
    untilMs: asNonNegativeInteger(untilMs) ?? null,
    unreported: unreported === 'crash' || unreported === 'timeout' ? unreported : null,
    isCanceled: canceled === true,
    revision,
  };
}

export function parseSuspended(id: string, value: Uint8Array): SuspendedJob {
  const fields = parseJsonFields(value);
  const { worker, claim } = suspensionIn(fields);
  const untilMs = asNonNegativeInteger(fields['untilMs']) ?? null;
  return { state: 'suspended', id, position: positionIn(fields) ?? FIRST_POSITION, worker, claim, untilMs };
}

/** Reads the fields that `suspended/ID` and `resume/ID` share. */
export function suspensionIn({ worker, claim }: Fields): Suspension {
  return { worker: typeof worker === 'string' ? worker : null, claim: asNonNegativeInteger(claim) ?? 0 };
}

export function parseGroupMember(id: string, value: Uint8Array): GroupMember | null {
  const fields = parseJsonFields(value);
  const group = groupIn(fields);
  const position = positionIn(fields);
  if (group === null || position === null) return null;
  // A larger number could not be stored in `ready`, so the job would be admitted again and again.
  if (position.sequence > Number.MAX_SAFE_INTEGER) return null;
  const ready = asNonNegativeInteger(fields['ready']);
  const readyPosition = ready === undefined ? null : { rank: position.rank, sequence: BigInt(ready) };
  return { id, group, position, dueMs: asNonNegativeInteger(fields['dueMs']) ?? 0, readyPosition };
}

/** Returns the field `group` as a key string, or null if it is not a valid name. */
function groupIn(fields: Fields): string | null {
  const { group } = fields;
  if (typeof group !== 'string' || !group.isWellFormed()) return null;
  const name = toKeyString(group);
  return isLabel(name, GROUP_NAME_BYTES_MAX) ? name : null;
}

/**
 * Reads a job's position from `order` (the whole position) or else from `place` (the sequence number alone). Clients of
 * release 0.3.0 write only `place`. The inverse of `positionFields()` in queue-position.ts.
 */
function positionIn({ order, place }: Fields): QueuePosition | null {
  const position = typeof order === 'string' ? parsePosition(order) : null;
  if (position !== null) return position;
  const sequence = asNonNegativeInteger(place);
  return sequence === undefined ? null : { rank: 0, sequence: BigInt(sequence) };
}

/**
 * Reads the first three fields of `done/ID`, which the state machine always writes in this order (job-changes.ts). The
 * result that follows them may be large, and is not read.
 */
export function parseDone(id: string, value: Uint8Array): DoneJob | null {
  const [head, untilMs, keepMs, endMs] =
    DONE_HEAD.exec(asBuffer(value).toString('latin1', 0, DONE_HEAD_BYTES)) ?? [];
  if (head === undefined) return null;
  // The job is retained until `untilMs`, but its id rejects duplicates only for `keepMs` after it ended.
  const reusableFromMs = keepMs === '0' ? 0 : Number(endMs) + Number(keepMs);
  return { state: 'done', id, untilMs: Number(untilMs), keepMs: Number(keepMs), reusableFromMs };
}

/** Cuts the result, which comes last, out of `done/ID` without parsing it. Returns undefined if there is none. */
export function resultOfDone(value: Uint8Array): Uint8Array | undefined {
  const offset = asBuffer(value).indexOf(RESULT_FIELD);
  return offset < 0 ? undefined : value.subarray(offset + RESULT_FIELD.length, -1);
}

/** Returns the field `resultError` of `done/ID` as JSON, or undefined if the job's result is not missing. */
export function resultErrorOfDone(value: Uint8Array): string | undefined {
  const bytes = asBuffer(value);
  if (resultOfDone(bytes) !== undefined || !bytes.includes('"resultError"')) return undefined;
  return jsonMembers(bytes.toString()).get('resultError');
}

/** Identifies the name of a step, given the value of its key: the bytes that precede its result. */
export function headOfStep(value: Uint8Array): Buffer {
  const bytes = asBuffer(value);
  return bytes.subarray(0, Math.max(0, bytes.indexOf(`"${RESULT_FIELD}`)));
}

/** True if the last field of `job/ID` is `backoffMs`, as in the jobs of release 0.3.0. Later releases add `addedMs`. */
export function isJobOfOldRelease(job: Uint8Array): boolean {
  return /"backoffMs":\d+\}$/.test(asBuffer(job).subarray(-OLD_JOB_TAIL_BYTES).toString('latin1'));
}

/** Parses a decimal number, as stored in `tries/ID` and `started/WORKER`. Anything else counts as 0. */
export function parseCount(value: Uint8Array): number {
  return asNonNegativeInteger(Number(asBuffer(value).toString())) ?? 0;
}

export function parseCrashes(value: Uint8Array): CrashRecord {
  const { count, excused, isolatedAttempt } = parseJsonFields(value);
  return {
    count: asNonNegativeInteger(count) ?? 0,
    excused: asNonNegativeInteger(excused) ?? 0,
    isolatedAttempt: asNonNegativeInteger(isolatedAttempt) ?? 0,
  };
}

/** Parses `worker/NAME`, which is a `WorkerRecord`. */
export function parseWorker(value: Uint8Array | null): WorkerSettings {
  const { room, version, shared } = parseJsonFields(value);
  return {
    concurrency: Math.min(asNonNegativeInteger(room) ?? 0, WORKER_CONCURRENCY_MAX),
    isCurrent: supports(asNonNegativeInteger(version) ?? 0, 'job-life-cycle'),
    sharesProcess: shared === true,
  };
}

/** Parses the queue's rate limit. Returns null, for no limit, unless both fields are positive. */
export function parseLimit(value: Uint8Array): QueueLimit | null {
  const fields = parseJsonFields(value);
  const jobs = asNonNegativeInteger(fields['jobs']);
  const perMs = asNonNegativeInteger(fields['perMs']);
  return jobs && perMs ? { jobs, perMs } : null;
}

/** Parses the queue's key `concurrency`. A field that is not a positive integer has its default. */
export function parseQueueConcurrency(value: Uint8Array): QueueConcurrency {
  const { total, perGroup } = parseJsonFields(value);
  return {
    total: asNonNegativeInteger(total) || DEFAULT_QUEUE_CONCURRENCY.total,
    perGroup: asNonNegativeInteger(perGroup) || DEFAULT_QUEUE_CONCURRENCY.perGroup,
  };
}

/** Parses the key `begun`, which counts recent job starts for the rate limit (rate-limit.ts). */
export function parseJobStartMarks(value: Uint8Array): JobStartMarks {
  const json = parseJsonFields(value);
  const marks = Array.isArray(json) ? (json as readonly unknown[]) : [];
  return marks.filter(
    (mark): mark is JobStartMark =>
      Array.isArray(mark) &&
      (mark.length === 2 || mark.length === 3) &&
      mark.every((each) => Number.isSafeInteger(each)),
  );
}

export function parseSchedule(value: Uint8Array): ScheduleRecord | null {
  const fields = parseJsonFields(value);
  const timetable = timetableIn(fields);
  if (timetable === null) return null;
  const integerField = (name: string, fallback = 0): number =>
    Number.isSafeInteger(fields[name]) ? (fields[name] as number) : fallback;
  const nextMs = fields['nextMs'] === null ? null : (asNonNegativeInteger(fields['nextMs']) ?? 0);
  const lastMs = asNonNegativeInteger(fields['lastMs']);
  return {
    timetable,
    nextMs,
    lastMs,
    plannedMs:
      'everyMs' in timetable
        ? (nextMs ?? 0) - timetable.everyMs
        : (asNonNegativeInteger(fields['plannedMs']) ?? lastMs ?? 0),
    job: {
      attempts: integerField('attempts', DEFAULT_JOB_ATTEMPTS),
      backoffMs: integerField('backoffMs', DEFAULT_JOB_BACKOFF_MS),
      priority: integerField('priority'),
      attemptTimeoutMs: integerField('attemptTimeoutMs'),
      keepMs: integerField('keepMs'),
      group: groupIn(fields) === null ? null : (fields['group'] as string),
      maxBackoffMs: asNonNegativeInteger(fields['maxBackoffMs']) ?? null,
      named: namedOptionsIn(fields),
    },
    bytes: value.length,
  };
}

function timetableIn({ cron, timeZone, everyMs }: Fields): Timetable | null {
  if (typeof cron === 'string') return { cron, ...(typeof timeZone === 'string' && { timeZone }) };
  const intervalMs = asNonNegativeInteger(everyMs) ?? 0;
  return intervalMs > 0 && intervalMs <= JOB_DELAY_MS_MAX ? { everyMs: intervalMs } : null;
}
