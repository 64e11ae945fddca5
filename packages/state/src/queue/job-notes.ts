/**
 * Builds the `notes` field that a worker receives with a job: a JSON object with the job's progress (the key
 * `notes/ID`), the results of its completed steps, and its crash record. The steps appear where release 0.4.0 stored
 * them, so that a worker of that release does not repeat them.
 */
import { joinJsonMembers, jsonMembers, parseRecordJson, VALUE_BYTES_MAX } from '@kvd/protocol';
import { asBuffer } from '@kvd/storage';
import type { QueueIndex } from './queue-index.js';

/**
 * A 0.4.0 worker writes everything that it received back into `notes`, so stale copies of these fields may be there.
 */
const ADDED_MEMBERS = ['crashes', 'storedSteps', 'stepsOmitted'] as const;

/** `valueOf` reads a key relative to the queue's prefix. The result never exceeds the maximum value size. */
export function notesForWorker(
  queue: QueueIndex,
  id: string,
  valueOf: (key: string) => Uint8Array,
): Uint8Array {
  const { hasNotes, steps, crashes } = queue.extras.get(id);
  const stored = hasNotes ? asBuffer(valueOf(`notes/${id}`)) : Buffer.alloc(0);
  if (steps === null && crashes === null && !ADDED_MEMBERS.some((name) => stored.includes(`"${name}"`)))
    return stored;
  const members = jsonMembers(stored.toString());
  for (const name of ADDED_MEMBERS) members.delete(name);
  if (crashes !== null) members.set('crashes', JSON.stringify(crashes));
  if (steps !== null) {
    members.set('storedSteps', String([...steps.keys()].reduce((a, b) => Math.max(a, b))));
    if ([...steps.values()].reduce((a, b) => a + b, stored.length) <= VALUE_BYTES_MAX) {
      const merged = mergedSteps(members.get('steps'), queue.extras.stepKeysOf(id).map(valueOf));
      const withSteps = encodeIfFits(new Map(members).set('steps', merged));
      if (withSteps !== null) return withSteps;
    }
    members.set('stepsOmitted', 'true');
  }
  // A worker needs everything except the progress.
  return (
    encodeIfFits(members) ?? encodeIfFits([...members].filter(([name]) => name !== 'progress')) ?? stored
  );
}

function mergedSteps(inNotes: string | undefined, values: readonly Uint8Array[]): string {
  const results = jsonMembers(inNotes ?? '');
  for (const value of values) {
    const step = jsonMembers(asBuffer(value).toString());
    const name = parseRecordJson(step.get('name') ?? '');
    if (typeof name === 'string') results.set(name, step.get('result') ?? 'null');
  }
  return joinJsonMembers(results);
}

function encodeIfFits(members: Iterable<readonly [string, string]>): Uint8Array | null {
  const bytes = Buffer.from(joinJsonMembers(members));
  return bytes.length <= VALUE_BYTES_MAX ? bytes : null;
}
