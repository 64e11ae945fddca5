/**
 * Builds the JSON form of a queue's job, for the client, kvctl and HTTP. The input is a StoredJob, whose byte fields
 * hold JSON: `record` has the job's data and options, and `notes` its progress and a record of worker crashes.
 * `attempt` is the number of attempts begun, and `attempts` the maximum.
 *
 * User data appears exactly as it was sent, however deeply it is nested. Jobs are stored in ordinary keys that any
 * client may overwrite, so a field that is not valid JSON or has the wrong type is left out.
 */
import type { CrashRecord } from '../queue/queues.js';
import type { StoredJob } from '../requests/responses.js';
import {
  ifNonNegativeInteger,
  joinJsonMembers,
  jsonDepth,
  jsonMembers,
  parseRecordJson,
} from './json-scan.js';
import { JsonText, writeJson } from './json-text.js';

/** Maps each field of a JSON object to its unparsed JSON text. */
const membersOf = (record: Uint8Array): ReadonlyMap<string, string> =>
  jsonMembers(Buffer.from(record).toString());

/** Returns the text, or undefined if it is not JSON. */
export function validJson(bytes: Uint8Array): string | undefined {
  const text = Buffer.from(bytes).toString();
  return jsonDepth(text) === null ? undefined : text.trim();
}

const ifString = (json: string | undefined): string | undefined => (json?.startsWith('"') ? json : undefined);

/** The data of a job as it was sent. */
export function jobDataOf(record: Uint8Array): JsonText {
  return new JsonText(membersOf(record).get('data') ?? 'null');
}

type Attempt = Pick<StoredJob, 'attempt' | 'notes'>;

function crashesOf({ notes }: Attempt): Partial<CrashRecord> {
  const json = notes.length === 0 ? undefined : membersOf(notes).get('crashes');
  return (parseRecordJson(json ?? '') ?? {}) as Partial<CrashRecord>;
}

/**
 * The attempt number that counts against the job's maximum. An earlier attempt is "excused", and not counted, if its
 * worker crashed while also running other jobs, which may have caused the crash.
 */
export function countedAttempt(job: Attempt): number {
  if (job.attempt === 1) return 1;
  const { excused } = crashesOf(job);
  return Math.max(1, job.attempt - (typeof excused === 'number' ? excused : 0));
}

/** Whether a worker was ever lost while it held the job. */
export function hasLostWorker(job: Attempt): boolean {
  return job.notes.length > 0 && crashesOf(job).count !== undefined;
}

/** Whether this attempt must run alone on its worker, because the job may be the one that crashes its workers. */
export function isIsolated(job: Attempt): boolean {
  return job.attempt > 1 && crashesOf(job).isolatedAttempt === job.attempt;
}

/** Whether the job has ended with a clean cancellation, and so needs nobody's attention (rule J21). */
export function isCanceled({ state, notes }: Pick<StoredJob, 'state' | 'notes'>): boolean {
  return state === 'failed' && membersOf(notes).get('canceled') === 'true';
}

/** A worker of release 0.9.0 that continues a postponed job leaves its record behind, so that counts only until the job gets further. */
function postponementReasonOf({ state, attempt }: StoredJob, record = ''): string | undefined {
  const fields = jsonMembers(record);
  const isPostponed =
    (state === 'delayed' || state === 'waiting') && fields.get('attempt') === String(attempt + 1);
  return isPostponed ? ifString(fields.get('reason')) : undefined;
}

/**
 * Returns the job as one line of JSON.
 * @param extraFields additional fields to include
 */
export function jobJson(job: StoredJob, extraFields: object = {}): string {
  const { id, state, attempt, startMs, endMs } = job;
  const record = membersOf(job.record);
  const notes = membersOf(job.notes);
  // If the worker of the last attempt was lost, `attempt` is that of the next one, which never began. So it is capped for
  // a failed job. 0: no cap.
  const attempts = state === 'failed' ? Number(record.get('attempts')) : 0;
  const fields = {
    id: JSON.stringify(id),
    state: JSON.stringify(state),
    data: record.get('data'),
    attempt: String(attempts > 0 ? Math.min(attempt, attempts) : attempt),
    attempts: ifNonNegativeInteger(record.get('attempts')),
    group: ifString(record.get('group')),
    traceparent: ifString(record.get('traceparent')),
    tracestate: ifString(record.get('tracestate')),
    parent: notes.get('parent'),
    progress: notes.get('progress'),
    waits: notes.get('waits'),
    cancelRequested: notes.get('cancelRequested') === 'true' ? 'true' : undefined,
    canceled: isCanceled(job) ? 'true' : undefined,
    postponed: postponementReasonOf(job, notes.get('postponed')),
    result: validJson(job.result),
    resultError: state === 'done' ? notes.get('resultError') : undefined,
    unreadSignals: state === 'done' ? ifNonNegativeInteger(notes.get('unreadSignals')) : undefined,
    error: state === 'done' ? undefined : validJson(job.error),
    addedMs: ifNonNegativeInteger(record.get('calledMs') ?? record.get('addedMs')),
    startMs: startMs === 0 ? undefined : String(startMs),
    endMs: endMs === 0 ? undefined : String(endMs),
  };
  const others = Object.entries(extraFields).map(([name, value]): [string, string | undefined] => {
    if (value === undefined) return [name, undefined];
    return [name, value instanceof JsonText ? value.text : writeJson(value, name)];
  });
  // Safe for user data: in JSON, raw line breaks occur only between tokens, never inside strings.
  return joinJsonMembers([...Object.entries(fields), ...others]).replace(/[\r\n]+/g, ' ');
}
