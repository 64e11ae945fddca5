/**
 * The read-only views of jobs and schedules (recurring jobs) that `queue.get()`, `queue.jobs()` and `queue.schedules()`
 * return, and helpers that parse the stored records. Records are JSON values of ordinary keys, which a user can
 * overwrite "by hand", so the helpers must expect malformed values.
 */
import { isUtf8 } from 'node:buffer';
import {
  jobDataOf,
  ifNonNegativeInteger,
  JOB_ID_BYTES_MAX,
  jsonMembers,
  jobJson,
  type JobState,
  KvdError,
  type SkipReason,
  type StoredJob,
  type WaitRecord,
} from '@kvd/store-protocol';
import type { Entry } from '../entry.js';
import type { Jsonified } from './json-types.js';

/** A snapshot of a job, as `queue.get()` and `queue.jobs()` return it. */
export interface JobView<Data = unknown, Result = unknown> {
  /** The id of the job. */
  readonly id: string;
  /** The state of the job when it was read. */
  readonly state: JobState;
  /** The job's data after a JSON round trip. */
  readonly data: Jsonified<Data>;
  /**
   * The number of attempts started so far. It includes those that a crash did not use up, so it can exceed `attempts`.
   */
  readonly attempt: number;
  /** The maximum number of attempts. */
  readonly attempts: number;
  /** The job's group. Missing if it has none. */
  readonly group?: string;
  /** The W3C trace context of the span that added the job. Missing if it was not traced. */
  readonly traceparent?: string;
  /** The vendors' data that belongs to `traceparent`, if there is any. */
  readonly tracestate?: string;
  /** The job that waits for this one in `job.call()`. Only `queue.get()` returns it. */
  readonly parent?: { readonly queue: string; readonly id: string };
  /**
   * The job's sleeps, waits for signals and child jobs, by name, if they fit into 1 MiB. `queue.get()` returns them
   * for a job that is not done. `queue.jobs()` returns only the pending waits of suspended jobs.
   */
  readonly waits?: Readonly<Record<string, WaitRecord>>;
  /** True if the job was asked to cancel, even if it has completed regardless. Otherwise missing. */
  readonly cancelRequested?: true;
  /** True if a failed job has ended with a clean cancellation. Otherwise missing: any other failed job needs a person. */
  readonly canceled?: true;
  /** Why a worker could not replay the job, while it waits to be offered again. Missing unless the job is postponed. */
  readonly postponed?: string;
  /** What the worker reported with setProgress(). */
  readonly progress?: unknown;
  /** What the handler returned. */
  readonly result?: Jsonified<Result>;
  /** Why the value that the handler returned could not be stored. Missing if it could, or if there was none. */
  readonly resultError?: string;
  /** How many signals a completed job had not received. Missing if there were none. */
  readonly unreadSignals?: number;
  /**
   * What the last attempt threw, in up to 4,000 characters. The first line has its message, followed by the messages of
   * its `cause` and, for an AggregateError, of its `errors`. The stack trace follows.
   */
  readonly error?: string;
  /** When the job was added, in ms since 1970. Missing if unknown. */
  readonly addedMs?: number;
  /** When the last attempt began, or a delayed or suspended job is due, in ms since 1970. Missing if unknown. */
  readonly startMs?: number;
  /** When the job completed or failed, in ms since 1970. Missing if it has not ended, or if unknown. */
  readonly endMs?: number;
  /** Identifies the running attempt, for `op.complete()` and the like. Undefined if the job is not running. */
  readonly claim: number | undefined;
  /** Returns the data as the JSON text that was sent. */
  readonly text: () => string;
  /** The whole view as JSON, with no number rounded. */
  readonly json: () => string;
}

/** A recurring job, as `queue.schedules()` lists it. */
export interface Schedule<Data = unknown> {
  /** The id that was passed to `queue.schedule()`. */
  readonly id: string;
  /** The cron expression. Missing if the schedule has a fixed interval. */
  readonly cron?: string;
  /** The IANA time zone in which `cron` is read. */
  readonly timeZone?: string;
  /** The interval in ms. Missing if the schedule has a cron expression. */
  readonly everyMs?: number;
  /** The data of each job that the schedule adds. */
  readonly data: Jsonified<Data>;
  /**
   * When the schedule adds its next job, in ms since 1970, or null if it never will.
   *
   * It is also null for a moment after a schedule was created over HTTP, until the leader has computed the first run.
   */
  readonly nextMs: number | null;
  /** Why the latest run added no job, such as `quota-exceeded`. Missing if it did add one. */
  readonly skipped?: SkipReason;
  /** The whole view as JSON, with no number rounded. */
  readonly json: () => string;
}

/**
 * Parses JSON into a view, and adds a `json()` method that returns the original text. That method and the properties in
 * `others` are non-enumerable, so they do not appear when the value is printed or compared.
 */
export function withJson<View>(json: string, others: PropertyDescriptorMap = {}): View {
  return Object.defineProperties(JSON.parse(json) as View, { json: { value: () => json }, ...others });
}

export function viewOf<Data, Result = unknown>(job: StoredJob): JobView<Data, Result> {
  return withJson(jobJson(job), {
    claim: { value: job.claim || undefined },
    text: { value: () => jobDataOf(job.record).text },
  });
}

/**
 * Returns the id at the end of a key, or null if it is not a valid job or schedule id, which means that the key was
 * written by hand.
 */
export function parseIdFromKey({ key, keyBytes }: Entry, prefix: string): string | null {
  const id = key.slice(prefix.length);
  // `\P{Cc}` matches anything but a control character.
  const isId = /^\P{Cc}+$/u.test(id) && Buffer.byteLength(id) <= JOB_ID_BYTES_MAX && isUtf8(keyBytes);
  return isId ? id : null;
}

/** The fields of a record as JSON texts. None if it was written by hand and is not a JSON object. */
export function parseJsonFields(entry: Entry | undefined): ReadonlyMap<string, string> {
  return jsonMembers(entry?.text() ?? '');
}

/** Returns a field that is a non-negative integer. Any other value counts as 0. */
export function integerFieldOrZero(members: ReadonlyMap<string, string>, name: string): number {
  return Number(ifNonNegativeInteger(members.get(name)) ?? 0);
}

/**
 * Parses the value of a queue key.
 * @throws KvdError KVD_BAD_REQUEST: the value was edited by hand
 */
export function parseRecord<T extends object>({
  key,
  value,
}: {
  readonly key: string;
  readonly value: Uint8Array;
}): T {
  try {
    const record: unknown = JSON.parse(Buffer.from(value).toString());
    if (typeof record === 'object' && record !== null) return record as T;
  } catch {
    // Not JSON. The error below covers that.
  }
  throw new KvdError('KVD_BAD_REQUEST', `${key} is not a valid queue record: was it edited by hand?`);
}
