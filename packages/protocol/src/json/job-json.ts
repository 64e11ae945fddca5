/** The JSON form of a job, in the client, kvctl and HTTP. What people have sent stands in it as it was sent. */
import type { JobRecord } from '../queues.js';
import type { StoredJob } from '../requests/responses.js';
import { JsonText, parseJsonKeeping, writeJson } from './json-text.js';

const kept = (bytes: Uint8Array): JsonText | undefined =>
  bytes.length === 0 ? undefined : new JsonText(Buffer.from(bytes).toString());

/** The fields of a record, with that called `name` as it was sent. None if somebody has spoilt it by hand. */
function fieldsIn<T>(name: keyof T & string, record: Uint8Array): Partial<T> {
  try {
    return parseJsonKeeping(name, Buffer.from(record).toString() || '{}') ?? {};
  } catch {
    return {};
  }
}

/** The data of a job as it was sent. */
export function dataIn(record: Uint8Array): JsonText {
  return fieldsIn<{ data: JsonText }>('data', record).data ?? new JsonText('null');
}

/** What the worker has noted, as it was sent. */
export function noteIn({ notes }: StoredJob, name: 'progress' | 'steps'): JsonText | undefined {
  return fieldsIn<Record<string, JsonText>>(name, notes)[name];
}

/** In one line. @param more further fields */
export function jobJson(job: StoredJob, more: object = {}): string {
  const { id, state, attempt, startMs, endMs } = job;
  const { data, attempts, addedMs } = fieldsIn<JobRecord>('data', job.record);
  const fields = {
    id,
    state,
    data,
    // A job whose last worker is gone is given once more, only to be noted as failed.
    attempt: Math.min(attempt, Number(attempts) || attempt),
    attempts,
    progress: noteIn(job, 'progress'),
    result: kept(job.result),
    error: state === 'done' ? undefined : kept(job.error),
    addedMs,
    startMs: startMs || undefined,
    endMs: endMs || undefined,
  };
  // In JSON, line ends are only between values.
  return writeJson({ ...fields, ...more }, 'job').replace(/[\r\n]+/g, ' ');
}
