/**
 * Reads the waits of a job: its sleeps, and its waits for signals and child jobs (WORKFLOWS.md, "Waits"). The replica
 * delivers them in `job.notes`, unless they exceed 1 MiB. They are then read from their keys.
 */
import {
  CANCEL_REQUEST,
  jobJson,
  joinJsonMembers,
  jsonMembers,
  orderedEntries,
  parseStoredWait,
  readWaits,
  type ScanRequest,
  type StoredJob,
  waitKey,
  waitsPrefix,
} from '@kvd/store-protocol';
import { MIB } from '../../../options/units.js';
import { historyReader } from './job-history.js';
import type { QueueCall } from './queue-call.js';

/** The most that one response holds. A worker gets each further wait by repeating the request that added it. */
const WAITS_BYTES_MAX = 64 * MIB;

/** The job as JSON, with its waits and `extraFields`. */
export async function jobJsonWithWaits(
  queue: QueueCall,
  job: StoredJob,
  extraFields: object,
  consistency: Partial<ScanRequest> = {},
): Promise<string> {
  const delivered = deliveredWaitsOf(job);
  if (delivered?.size === 0) return jobJson(job, extraFields);
  const { records, waitsOmitted } =
    delivered === null ? await readRecords(queue, job, consistency) : { records: delivered };
  const waits = [...records].map(([name, record]) => [name, waitJson(record)] as const);
  const notes = jsonMembers(Buffer.from(job.notes).toString()).set('waits', joinJsonMembers(waits));
  return jobJson({ ...job, notes: Buffer.from(joinJsonMembers(notes)) }, { ...extraFields, waitsOmitted });
}

async function readRecords(
  queue: QueueCall,
  { id }: StoredJob,
  consistency: Partial<ScanRequest>,
): Promise<{ readonly records: ReadonlyMap<string, string>; readonly waitsOmitted?: true }> {
  const prefix = queue.keys.prefix + waitsPrefix(id);
  const records = new Map<string, string>();
  let bytes = 0;
  for await (const { key, value, modRevision } of historyReader(queue, consistency)({ prefix })) {
    bytes += key.length + Buffer.byteLength(value);
    if (bytes > WAITS_BYTES_MAX) return { records, waitsOmitted: true };
    records.set(key.slice(prefix.length), withRevision(value, modRevision));
  }
  return { records };
}

/** The waits that came with the job, as JSON by name, or null if they were too large for that. */
export function deliveredWaitsOf(job: StoredJob): ReadonlyMap<string, string> | null {
  const notes = jsonMembers(Buffer.from(job.notes).toString());
  return notes.has('waitsOmitted') ? null : jsonMembers(notes.get('waits') ?? '');
}

/** Returns one wait as JSON, or undefined if the job has none with this name. By default, the job is that in the path. */
export async function readWait(
  queue: QueueCall,
  name: string,
  id = queue.id,
  revision = 0,
): Promise<string | undefined> {
  const key = Buffer.from(queue.keys.prefix + waitKey(id, name));
  const { entry } = await queue.call.read('entry', { type: 'get', key, revision });
  if (entry === null) return undefined;
  return waitJson(withRevision(Buffer.from(entry.value).toString(), entry.modRevision));
}

export async function isCancelRequested(queue: QueueCall, job: StoredJob): Promise<boolean> {
  return (
    deliveredWaitsOf(job)?.has(CANCEL_REQUEST) ??
    (await readWait(queue, CANCEL_REQUEST, job.id)) !== undefined
  );
}

/** The highest `sequence` among the job's ended waits, or 0. */
export async function lastSequenceOf(queue: QueueCall, job: StoredJob): Promise<number> {
  const delivered = deliveredWaitsOf(job);
  const waits =
    delivered === null
      ? await readWaits(historyReader(queue), queue.keys, job.id)
      : [...delivered].flatMap(([name, record]) => parseStoredWait(name, record) ?? []);
  const ended = orderedEntries({ steps: [], waits });
  return ended.reduce((last, entry) => (entry.wait === undefined ? last : Math.max(last, entry.sequence)), 0);
}

/** The same form as in `job.notes`. */
function withRevision(record: string, revision: number): string {
  return joinJsonMembers(jsonMembers(record).set('revision', String(revision)));
}

/** A wait without its internal fields. Undefined if it was withdrawn or reopened, so that a worker adds it again. */
function waitJson(record: string): string | undefined {
  const fields = jsonMembers(record);
  if (fields.has('withdrawn') || fields.has('reopened')) return undefined;
  return joinJsonMembers(
    [...fields].filter(([name]) => !['number', 'cause', 'endRevision', 'moveRevision'].includes(name)),
  );
}
