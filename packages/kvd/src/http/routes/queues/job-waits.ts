/**
 * Reads the waits of a job: its sleeps, and its waits for signals and child jobs (WORKFLOWS.md, "Waits"). The replica
 * delivers them in `job.notes`, unless they exceed 1 MiB. They are then read from their keys.
 */
import {
  type Entry,
  joinJsonMembers,
  jsonMembers,
  JsonText,
  prefixEnd,
  type ScanRequest,
  type StoredJob,
  waitKey,
  waitsPrefix,
} from '@kvd/protocol';
import { MIB } from '../../../options/units.js';
import { firstPage, followPages, scanOf } from '../kv/scan-routes.js';
import type { QueueCall } from './queue-call.js';

/** The most that one response holds. A worker gets each further wait by repeating the request that added it. */
const WAITS_BYTES_MAX = 64 * MIB;

/** The fields to pass to jobJson() for the waits that the replica left out of the job. */
export async function omittedWaitsOf(
  { call, keys }: QueueCall,
  job: StoredJob,
  consistency: Partial<ScanRequest> = {},
): Promise<{ readonly waits?: JsonText; readonly waitsOmitted?: true }> {
  if (deliveredWaitsOf(job) !== null) return {};
  const from = Buffer.from(keys.prefix + waitsPrefix(job.id));
  const scan = scanOf(call, { from, to: prefixEnd(from), ...consistency });
  const waits = new Map<string, string>();
  let bytes = 0;
  for await (const { entries } of followPages(call, scan, await firstPage(call, scan)))
    for (const entry of entries) {
      bytes += entry.key.length + entry.value.length;
      if (bytes > WAITS_BYTES_MAX) return { waits: new JsonText(joinJsonMembers(waits)), waitsOmitted: true };
      waits.set(Buffer.from(entry.key).toString('utf8', from.length), waitJson(entry));
    }
  return { waits: new JsonText(joinJsonMembers(waits)) };
}

/** The waits that came with the job, as JSON by name, or null if they were too large for that. */
export function deliveredWaitsOf(job: StoredJob): ReadonlyMap<string, string> | null {
  const notes = jsonMembers(Buffer.from(job.notes).toString());
  return notes.has('waitsOmitted') ? null : jsonMembers(notes.get('waits') ?? '');
}

/** Returns one wait of the job in the path as JSON, or undefined if it has none with this name. */
export async function readWait({ call, keys, id }: QueueCall, name: string): Promise<string | undefined> {
  const key = Buffer.from(keys.prefix + waitKey(id, name));
  const { entry } = await call.read('entry', { type: 'get', key, revision: 0 });
  return entry === null ? undefined : waitJson(entry);
}

/** The same form as in `job.notes`. */
function waitJson({ value, modRevision }: Entry): string {
  return joinJsonMembers(jsonMembers(Buffer.from(value).toString()).set('revision', String(modRevision)));
}
