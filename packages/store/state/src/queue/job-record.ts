/**
 * Writes and reads the value of `job/ID`, which is `{"data":DATA,OPTIONS}`. The client's data is copied without being
 * parsed, and the options are read from the end, so neither costs more for a large job.
 */
import {
  DEFAULT_JOB_ATTEMPTS,
  DEFAULT_JOB_BACKOFF_MS,
  DEFAULT_JOB_MAX_BACKOFF_MS,
  type Enqueue,
  isInRangeOf,
  type JobOptionName,
  jsonMembers,
  type NamedOptions,
  namedOptionsIn,
  sortedJson,
  type TraceContext,
  VALUE_BYTES_MAX,
} from '@kvd/store-protocol';
import { asBuffer } from '@kvd/storage';

/** The options that the life cycle needs. An option that is missing or invalid has its default. */
export interface StoredOptions extends NamedOptions {
  readonly attempts: number;
  readonly backoffMs: number;
  readonly maxBackoffMs: number;
  /** 0 for no limit. */
  readonly attemptTimeoutMs: number;
  /** Undefined if the job has none, so that the worker's default applies. */
  readonly keepMs: number | undefined;
  readonly addedMs: number | undefined;
}

/** More than all numeric options take together. */
const OPTIONS_BYTES_MAX = 320;

/** `addedMs` is null, and omitted, in clusters so old that some replicas would not write it. `keySeed` is that of a child. */
export function jobRecordOf(
  {
    data,
    attempts,
    backoffMs,
    terms,
    group = null,
    maxBackoffMs = null,
    named,
    trace,
  }: Omit<Enqueue, 'type'>,
  addedMs: number | null,
  keySeed?: string,
): Buffer {
  // Older releases read only the end of the record, from `attempts` on, so newer options come before it.
  let options = '';
  if (group !== null) options += `,"group":${JSON.stringify(group)}`;
  if (maxBackoffMs !== null) options += `,"maxBackoffMs":${maxBackoffMs}`;
  if (named !== undefined)
    for (const [name, value] of Object.entries(named)) options += `,"${name}":${value}`;
  options += `,"attempts":${attempts},"backoffMs":${backoffMs}`;
  if (terms !== undefined && terms.attemptTimeoutMs > 0)
    options += `,"attemptTimeoutMs":${terms.attemptTimeoutMs}`;
  if (terms !== undefined && terms.keepMs > 0) options += `,"keepMs":${terms.keepMs}`;
  if (keySeed !== undefined) options += `,"addedMs":${keySeed},"calledMs":${addedMs}`;
  else if (addedMs !== null) options += `,"addedMs":${addedMs}`;
  const record = surround('{"data":', data, `${traceFieldsOf(trace)}${options}}`);
  // The trace context must not be the reason why a job is too large.
  return record.length > VALUE_BYTES_MAX ? surround('{"data":', data, `${options}}`) : record;
}

function traceFieldsOf(trace: TraceContext | undefined): string {
  if (trace === undefined) return '';
  const state = trace.tracestate === '' ? '' : `,"tracestate":${JSON.stringify(trace.tracestate)}`;
  return `,"traceparent":"${trace.traceparent}"${state}`;
}

export function surround(before: string, bytes: Uint8Array, after: string): Buffer {
  const start = Buffer.byteLength(before);
  const value = Buffer.allocUnsafe(start + bytes.length + Buffer.byteLength(after));
  value.write(before);
  value.set(bytes, start);
  value.write(after, start + bytes.length);
  return value;
}

/** Never throws. `record` is null if the job has no such key. */
export function parseJobOptions(record: Uint8Array | null): StoredOptions {
  const numbers = record === null ? {} : numbersOf(asBuffer(record));
  const valid = (name: JobOptionName): number | undefined =>
    isInRangeOf(name, numbers[name]) ? numbers[name] : undefined;
  const options = {
    attempts: valid('attempts') ?? DEFAULT_JOB_ATTEMPTS,
    backoffMs: valid('backoffMs') ?? DEFAULT_JOB_BACKOFF_MS,
    maxBackoffMs: valid('maxBackoffMs') ?? DEFAULT_JOB_MAX_BACKOFF_MS,
    attemptTimeoutMs: valid('attemptTimeoutMs') ?? 0,
    keepMs: valid('keepMs'),
    addedMs: numbers['calledMs'] ?? numbers['addedMs'],
  };
  return Object.assign(options, namedOptionsIn(numbers));
}

/** What the idempotency keys of the job's steps follow from, besides its queue and its id (child-identity.ts). */
export function keySeedOf(record: Uint8Array | null): number {
  return (record && numbersOf(asBuffer(record))['addedMs']) ?? 0;
}

const TIMEOUT_FIELD = Buffer.from('"attemptTimeoutMs"');

/** Every dispatch asks for this option, and few jobs have it, so a search comes before any parsing. */
export function attemptTimeoutOf(record: Uint8Array): number {
  return asBuffer(record).includes(TIMEOUT_FIELD) ? parseJobOptions(record).attemptTimeoutMs : 0;
}

type Numbers = Readonly<Record<string, number | undefined>>;

function numbersOf(record: Buffer): Numbers {
  const numbers = trailingNumbers(record.toString('latin1', Math.max(0, record.length - OPTIONS_BYTES_MAX)));
  if (numbers['attempts'] !== undefined) return numbers;
  // A client wrote the key itself, with its fields in another order.
  return Object.fromEntries(
    [...jsonMembers(record.toString())].map(([name, json]) => [name, numberOf(json)]),
  );
}

/** Reads fields of the form `,"name":number` backward from the closing brace, up to the first that is anything else. */
function trailingNumbers(tail: string): Numbers {
  const numbers: Record<string, number> = {};
  for (let end = tail.endsWith('}') ? tail.length - 1 : 0; end > 0;) {
    const start = tail.lastIndexOf(',"', end - 1);
    const colon = start < 0 ? -1 : tail.indexOf('":', start + 2);
    const value = colon < 0 || colon >= end ? undefined : numberOf(tail.slice(colon + 2, end));
    if (value === undefined) break;
    numbers[tail.slice(start + 2, colon)] = value;
    end = start;
  }
  return numbers;
}

const DECIMAL = /^\d{1,16}(?:\.\d{1,16})?$/;

function numberOf(json: string): number | undefined {
  return DECIMAL.test(json) ? Number(json) : undefined;
}

/** True if the record has this data. With `ignoresOrder`, the members of its objects may be in another order. */
export function hasData(record: Buffer, data: Uint8Array, ignoresOrder: boolean): boolean {
  const [before, after] = ['{"data":', ',"'];
  // Another order has the same length, so the work is bounded by the size of the operation.
  const stored = record.subarray(before.length, before.length + data.length);
  const head = surround(before, stored, after);
  if (!record.subarray(0, head.length).equals(head)) return false;
  if (stored.equals(data)) return true;
  const sorted = ignoresOrder ? sortedJson(stored.toString()) : null;
  return sorted !== null && sorted === sortedJson(asBuffer(data).toString());
}
