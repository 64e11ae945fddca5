/**
 * Builds the `notes` field that a worker receives with a job. It is a JSON object that tells the worker what earlier
 * attempts did. A step is a named part of a handler whose result is stored, so that a retry can skip it.
 *
 *     progress        the last reported progress, from the key `notes/ID`
 *     steps           the results of completed steps by name, from the keys `step/ID/NUMBER`
 *     storedSteps     the highest step number
 *     stepsOmitted    true if the steps were too large to include
 *     crashes         how often the job's worker was lost, from the key `crashes/ID`
 *
 * Release 0.4.0 stored `steps` inside `notes/ID`. They are delivered in the same place, so that a worker of that
 * release does not repeat them. `jsonMembers()` splits a JSON object into a map from field name to unparsed JSON text.
 */
import { joinJsonMembers, jsonMembers, parseRecordJson, VALUE_BYTES_MAX } from '@kvd/protocol';
import { asBuffer } from '@kvd/storage';
import type { QueueIndex } from './queue-index.js';

/**
 * The fields that are computed here. A 0.4.0 worker writes everything that it received back into `notes/ID`, so stale
 * copies of them have to be removed from the stored value.
 */
const COMPUTED_FIELDS = ['crashes', 'storedSteps', 'stepsOmitted'] as const;

/** `valueOf` reads a key relative to the queue's prefix. The result never exceeds the maximum value size. */
export function notesForWorker(
  queue: QueueIndex,
  id: string,
  valueOf: (key: string) => Uint8Array,
): Uint8Array {
  const { hasNotes, steps, crashes } = queue.extras.get(id);
  const stored = hasNotes ? asBuffer(valueOf(`notes/${id}`)) : Buffer.alloc(0);
  if (steps === null && crashes === null && !COMPUTED_FIELDS.some((name) => stored.includes(`"${name}"`)))
    return stored;
  const members = jsonMembers(stored.toString());
  for (const name of COMPUTED_FIELDS) members.delete(name);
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
  // If the result is too large, drop the progress, which a worker can do without. Failing that, send the stored value.
  return (
    encodeIfFits(members) ?? encodeIfFits([...members].filter(([name]) => name !== 'progress')) ?? stored
  );
}

/** Adds the values of the step keys, each `{"name":…,"result":…}`, to the `steps` object found in `notes/ID`. */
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
