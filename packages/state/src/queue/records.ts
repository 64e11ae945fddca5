/**
 * Parses the values of a queue's keys into typed records. Any client with write permission can store any bytes under these
 * keys, so every function here is total: it never throws, takes linear time and does not recurse.
 */
import {
  type CrashRecord,
  JOB_ATTEMPTS,
  JOB_ATTEMPTS_MAX,
  JOB_BACKOFF_MS,
  JOB_DELAY_MS_MAX,
  JOB_PRIORITY_MAX,
  WORKER_CONCURRENCY_MAX,
  JOB_STEPS_MAX,
  journalDigits,
  parseRecordJson,
  QUEUE_RECORD_BYTES_MAX,
  type QueueLimit,
  type Timetable,
} from '@kvd/protocol';
import { asBuffer, keyText } from '@kvd/storage';
import type { JobStartMarks } from './rate-limit.js';
import { isId, isQueueName, isScheduleId, type QueueKey, stepIn } from './queue-keys.js';

export interface RunningRecord {
  readonly worker: string;
  /** The job's position in the order of the queue. */
  readonly order: string;
  /** When the attempt began. Clients of 0.3.0 do not record it. */
  readonly startMs: number | undefined;
}

export interface DoneRecord {
  /** The job and its result are retained until this time. */
  readonly untilMs: number;
  /** The id can be reused from this time on. */
  readonly freeMs: number;
}

export interface ScheduleRecord {
  readonly timetable: Timetable;
  /** When the schedule adds its next job. 0 if the leader has not computed that yet, and null if it never will. */
  readonly nextMs: number | null;
  /** The time of the latest run. */
  readonly lastMs: number | undefined;
  readonly job: ScheduledJobOptions;
}

export interface ScheduledJobOptions {
  readonly attempts: number;
  readonly backoffMs: number;
  readonly priority: number;
  readonly attemptTimeoutMs: number;
  readonly keepMs: number;
}

type Fields = Readonly<Record<string, unknown>>;

const ORDER = /^(?:[+:]\d{6}-)?\d{16}$/;
const TIME_AND_ORDER = /^\d{16}-(?:[+:]\d{6}-)?\d{16}$/;
/**
 * Only the state machine writes `done`, so it always begins like this. The result that follows may be large, and is not
 * read.
 */
const DONE_HEAD = /^\{"untilMs":(\d{1,16}),"keepMs":(\d{1,16}),"endMs":(\d{1,16})/;
const DONE_HEAD_BYTES = 96;
/** An upper bound on the size of the fields that the state machine writes after a job's data. */
const JOB_TAIL_BYTES = 128;

/** True if `rest` is a valid suffix for a key `ready/ORDER` or `later/TIME-ORDER`. */
export function isWaitingPosition(kind: 'ready' | 'later', rest: string): boolean {
  return (kind === 'ready' ? ORDER : TIME_AND_ORDER).test(rest);
}

/** Returns the fields of a JSON object, or no fields if the value is anything else. */
export function fieldsIn(value: Uint8Array | null): Fields {
  if (value === null || value.length === 0) return {};
  const json = parseRecordJson(asBuffer(value).toString());
  return typeof json === 'object' && json !== null ? (json as Fields) : {};
}

/** Returns the field if it is a non-negative integer, otherwise undefined. */
export function asNonNegativeInteger(field: unknown): number | undefined {
  return Number.isSafeInteger(field) && (field as number) >= 0 ? (field as number) : undefined;
}

export function parseRunning(value: Uint8Array): RunningRecord | null {
  const fields = fieldsIn(value);
  const { worker, startMs } = fields;
  const order = orderIn(fields);
  return typeof worker === 'string' && order !== ''
    ? { worker, order, startMs: asNonNegativeInteger(startMs) }
    : null;
}

/** Returns the queue position that the job gets back when it is retried. */
export function parseFailed(value: Uint8Array): string {
  return orderIn(fieldsIn(value)) || journalDigits(0);
}

/** Clients of 0.3.0 write only the number. */
function orderIn({ order, place }: Fields): string {
  if (typeof order === 'string' && ORDER.test(order)) return order;
  const number = asNonNegativeInteger(place);
  return number === undefined ? '' : journalDigits(number);
}

export function parseDone(value: Uint8Array): DoneRecord | null {
  const [, until, keep, end] = DONE_HEAD.exec(asBuffer(value).toString('latin1', 0, DONE_HEAD_BYTES)) ?? [];
  if (until === undefined) return null;
  return { untilMs: Number(until), freeMs: keep === '0' ? 0 : Number(end) + Number(keep) };
}

/** Parses a decimal number, as stored in `tries` and `started`. Anything else counts as 0. */
export function parseCount(value: Uint8Array): number {
  return asNonNegativeInteger(Number(asBuffer(value).toString())) ?? 0;
}

export function parseCrashes(value: Uint8Array): CrashRecord {
  const { count, excused, isolatedAttempt } = fieldsIn(value);
  return {
    count: asNonNegativeInteger(count) ?? 0,
    excused: asNonNegativeInteger(excused) ?? 0,
    isolatedAttempt: asNonNegativeInteger(isolatedAttempt) ?? 0,
  };
}

/** Reads a job's `attempts` from the fields after its data. The data itself stays opaque. */
export function parseAttempts(job: Uint8Array): number {
  const tail = asBuffer(job).subarray(-JOB_TAIL_BYTES).toString('latin1');
  const at = tail.lastIndexOf('"attempts":');
  return (
    (at < 0 ? undefined : asNonNegativeInteger(fieldsIn(Buffer.from(`{${tail.slice(at)}`))['attempts'])) ??
    JOB_ATTEMPTS
  );
}

/** Returns a worker's concurrency: the number of jobs it runs at a time. */
export function parseWorker(value: Uint8Array): number {
  return Math.min(asNonNegativeInteger(fieldsIn(value)['room']) ?? 0, WORKER_CONCURRENCY_MAX);
}

export function parseLimit(value: Uint8Array): QueueLimit | null {
  const fields = fieldsIn(value);
  const jobs = asNonNegativeInteger(fields['jobs']);
  const perMs = asNonNegativeInteger(fields['perMs']);
  return jobs && perMs ? { jobs, perMs } : null;
}

export function parseJobStartMarks(value: Uint8Array): JobStartMarks {
  const json = fieldsIn(value);
  const marks = Array.isArray(json) ? (json as readonly unknown[]) : [];
  return marks.filter(
    (mark): mark is [number, number] =>
      Array.isArray(mark) && mark.length === 2 && mark.every((each) => Number.isSafeInteger(each)),
  );
}

export function parseSchedule(value: Uint8Array): ScheduleRecord | null {
  const fields = fieldsIn(value);
  const timetable = timetableIn(fields);
  if (timetable === null) return null;
  const integer = (name: string, otherwise = 0): number =>
    Number.isSafeInteger(fields[name]) ? (fields[name] as number) : otherwise;
  return {
    timetable,
    nextMs: fields['nextMs'] === null ? null : (asNonNegativeInteger(fields['nextMs']) ?? 0),
    lastMs: asNonNegativeInteger(fields['lastMs']),
    job: {
      attempts: integer('attempts', JOB_ATTEMPTS),
      backoffMs: integer('backoffMs', JOB_BACKOFF_MS),
      priority: integer('priority'),
      attemptTimeoutMs: integer('attemptTimeoutMs'),
      keepMs: integer('keepMs'),
    },
  };
}

function timetableIn({ cron, timeZone, everyMs }: Fields): Timetable | null {
  if (typeof cron === 'string') return { cron, ...(typeof timeZone === 'string' && { timeZone }) };
  const every = asNonNegativeInteger(everyMs) ?? 0;
  return every > 0 && every <= JOB_DELAY_MS_MAX ? { everyMs: every } : null;
}

/** True if these options would be valid for `enqueue`. */
function areInRange({
  attempts,
  priority,
  backoffMs,
  attemptTimeoutMs,
  keepMs,
}: ScheduledJobOptions): boolean {
  const isDuration = (ms: number): boolean => ms >= 0 && ms <= JOB_DELAY_MS_MAX;
  const hasAttempts = attempts >= 1 && attempts <= JOB_ATTEMPTS_MAX;
  return (
    hasAttempts &&
    Math.abs(priority) <= JOB_PRIORITY_MAX &&
    [backoffMs, attemptTimeoutMs, keepMs].every(isDuration)
  );
}

/** The kinds of key that have a meaning only from STRICT_QUEUES_LEVEL on. */
export const STRICT_KINDS: ReadonlySet<string> = new Set(['crashes', 'offline', 'started', 'step']);
/** The kinds that have a single key per queue, without a trailing slash. */
const SINGLE_KINDS: ReadonlySet<string> = new Set(['paused', 'limit', 'begun']);

/** True if the key differs from a valid one only by the slash after its kind, as `paused/` and `running` do. */
export function isAlias({ kind, rest, hasRest }: QueueKey): boolean {
  return rest === '' && hasRest === SINGLE_KINDS.has(kind);
}

/**
 * True for a record that no kvd client writes and that could make the state exceed a limit. From STRICT_QUEUES_LEVEL
 * on, the queue treats such a key as absent.
 */
export function isMalformed(key: QueueKey, value: Uint8Array): boolean {
  const { queue, kind, rest } = key;
  if (!isQueueName(queue) || isAlias(key)) return true;
  const isLarge = value.length > QUEUE_RECORD_BYTES_MAX;
  switch (kind) {
    case 'ready':
    case 'later':
      return isLarge || !isId(keyText(value));
    case 'failed':
    case 'done':
    case 'error':
    case 'notes':
      return !isId(rest);
    case 'running':
    case 'tries':
    case 'crashes':
    case 'worker':
    case 'started':
    case 'offline':
      return isLarge || !isId(rest);
    case 'step': {
      const step = stepIn(rest);
      return step === null || !isId(step.id) || step.number < 1 || step.number > JOB_STEPS_MAX;
    }
    case 'schedule': {
      if (isLarge || !isScheduleId(rest)) return true;
      const schedule = parseSchedule(value);
      return schedule !== null && !areInRange(schedule.job);
    }
    case 'limit':
    case 'begun':
      return isLarge;
    default:
      return false;
  }
}
