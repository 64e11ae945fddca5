/**
 * Builds the `notes` field that a worker receives with a job. It is a JSON object that tells the worker what earlier
 * attempts did. A step is a named part of a handler whose result is stored, so that a retry can skip it.
 *
 *     progress        the last reported progress, from the key `notes/ID`
 *     steps           the results of completed steps by name, from the keys `step/ID/NUMBER`
 *     storedSteps     the highest step number
 *     stepsOmitted    true if the steps were too large to include
 *     waits           the job's waits by name, from the keys `wait/ID/NAME`, each with its key's `revision` added
 *     waitsOmitted    true if the waits were too large to include
 *     resumes         the claim under which this worker suspended the job. The steps and waits are then omitted
 *     endedWaits      the waits that have ended since then, or null if they were too large to include
 *     cancelRequested true if the job was asked to cancel. A listing has this field too
 *     canceled        true if it has ended with a clean cancellation. A listing has this field too
 *     postponed       the record of the job's latest postponement. A listing has this field too
 *     parent          the job's parent, from the key `parent/ID`
 *     crashes         how often the job's worker was lost, from the key `crashes/ID`
 *
 * Release 0.4.0 stored `steps` inside `notes/ID`. They are delivered in the same place, so that a worker of that
 * release does not repeat them. `jsonMembers()` splits a JSON object into a map from field name to unparsed JSON text.
 */
import {
  joinJsonMembers,
  jsonMembers,
  parseRecordJson,
  POSTPONEMENT_RECORD,
  VALUE_BYTES_MAX,
  waitKey,
} from '@kvd/store-protocol';
import { asBuffer } from '@kvd/storage';
import type { QueueIndex } from './queue-index.js';
import { fromKeyString } from './queue-keys.js';
import type { EndedWait } from './wait-records.js';

/**
 * The fields that are computed here. A 0.4.0 worker writes everything that it received back into `notes/ID`, so stale
 * copies of them have to be removed from the stored value.
 */
const COMPUTED_FIELDS = [
  'crashes',
  'storedSteps',
  'stepsOmitted',
  'waits',
  'waitsOmitted',
  'parent',
  'resumes',
  'endedWaits',
  'unreadSignals',
  'cancelRequested',
  'canceled',
  'postponed',
] as const;

/**
 * `valueOf` reads a key relative to the queue's prefix. `resumes` is that field, or 0. The result never exceeds the maximum
 * value size.
 */
export function notesForWorker(
  queue: QueueIndex,
  id: string,
  valueOf: (key: string) => Uint8Array,
  resumes: number,
): Uint8Array {
  // `storedSteps` and `crashes` are null if the job has no such keys.
  const { hasNotes, steps: storedSteps, crashes } = queue.extras.get(id);
  const storedNotes = hasNotes ? asBuffer(valueOf(`notes/${id}`)) : Buffer.alloc(0);
  const hasNothingToAdd = storedSteps === null && crashes === null && !queue.waits.hasKeysOf(id);
  if (hasNothingToAdd && !mayContainComputedFields(storedNotes)) return storedNotes;

  const fields = jsonMembers(storedNotes.toString());
  for (const name of COMPUTED_FIELDS) fields.delete(name);
  if (crashes !== null) fields.set('crashes', JSON.stringify(crashes));
  setCancellation(fields, queue, id);
  if (queue.waits.hasPostponement(id)) fields.set('postponed', postponementJson(id, valueOf));
  const parent = queue.waits.parentOf(id);
  if (parent !== undefined)
    fields.set(
      'parent',
      JSON.stringify({ queue: fromKeyString(parent.queue), id: fromKeyString(parent.id) }),
    );
  if (resumes > 0) {
    fields.set('resumes', String(resumes)).set('waitsOmitted', 'true');
    fields.set('endedWaits', waitsJson(id, queue.waits.endedAfter(id, resumes), valueOf) ?? 'null');
  } else if (queue.waits.waitCount(id) > 0) {
    const waits = waitsJson(id, [...queue.waits.endedOf(id), ...queue.waits.pendingOf(id)], valueOf);
    if (waits === null) fields.set('waitsOmitted', 'true');
    else fields.set('waits', waits);
  }
  if (storedSteps !== null) {
    fields.set('storedSteps', String(queue.extras.lastStepNumber(id)));
    // Read the steps only if they have a chance to fit.
    const totalBytes = (): number =>
      [...storedSteps.values()].reduce((sum, { bytes }) => sum + bytes, storedNotes.length);
    if (resumes === 0 && totalBytes() <= VALUE_BYTES_MAX) {
      const steps = mergedSteps(fields.get('steps'), queue.extras.stepKeysOf(id).map(valueOf));
      const withSteps = encodeIfFits(new Map(fields).set('steps', steps));
      if (withSteps !== null) return withSteps;
    }
    fields.set('stepsOmitted', 'true');
  }
  // If the result is too large, drop the waits, which a worker can read itself, and then the progress, which it can do
  // without. Failing that, send the stored value.
  const complete = encodeIfFits(fields);
  if (complete !== null) return complete;
  if (fields.delete('waits')) fields.set('waitsOmitted', 'true');
  if (fields.has('endedWaits')) fields.set('endedWaits', 'null');
  return (
    encodeIfFits(fields) ?? encodeIfFits([...fields].filter(([name]) => name !== 'progress')) ?? storedNotes
  );
}

/** Removes the copies of a job's waits and parent that a 0.4.0 worker may have written back into `notes/ID`. */
export function withoutCopiedWaits(storedNotes: Uint8Array): Uint8Array {
  if (!mayContainComputedFields(asBuffer(storedNotes))) return storedNotes;
  const fields = jsonMembers(asBuffer(storedNotes).toString());
  const copies = ['waits', 'parent', 'cancelRequested', 'canceled'].filter((name) => fields.delete(name));
  return (copies.length > 0 && encodeIfFits(fields)) || storedNotes;
}

/** The notes that tell a worker which waits of a running job have ended. Without `valueOf`, it has to read them itself. */
export function notesOfEndedWaits(
  id: string,
  waits: readonly EndedWait[],
  valueOf: ((key: string) => Uint8Array) | null,
): Uint8Array {
  const json = valueOf && waitsJson(id, waits, valueOf);
  return (json === null ? null : encodeIfFits([['endedWaits', json]])) ?? Buffer.from('{"endedWaits":null}');
}

/** The notes of a done job: its progress, why its result is missing (given as JSON), and how many signals it left. */
export function notesOfDone(
  storedNotes: Uint8Array,
  resultError: string | undefined,
  unreadSignals: number,
): Uint8Array {
  const added = new Map<string, string>();
  if (resultError !== undefined) added.set('resultError', resultError);
  if (unreadSignals > 0) added.set('unreadSignals', String(unreadSignals));
  if (added.size === 0) return storedNotes;
  return (
    encodeIfFits(new Map([...jsonMembers(asBuffer(storedNotes).toString()), ...added])) ??
    encodeIfFits(added) ??
    storedNotes
  );
}

/** Adds to the notes of a listed job whether it was asked to cancel, and how that has ended. */
export function withCancellation(notes: Uint8Array, queue: QueueIndex, id: string): Uint8Array {
  if (queue.cancelRequestOf(id) === undefined) return notes;
  const fields = jsonMembers(asBuffer(notes).toString());
  setCancellation(fields, queue, id);
  return encodeIfFits(fields) ?? notes;
}

function setCancellation(fields: Map<string, string>, queue: QueueIndex, id: string): void {
  if (queue.cancelRequestOf(id) === undefined) return;
  fields.set('cancelRequested', 'true');
  if (queue.failed.get(id)?.isCanceled) fields.set('canceled', 'true');
}

/** Adds the record of its postponement to the notes of a listed job. */
export function withPostponement(
  notes: Uint8Array,
  id: string,
  valueOf: (key: string) => Uint8Array,
): Uint8Array {
  return (
    encodeIfFits(jsonMembers(asBuffer(notes).toString()).set('postponed', postponementJson(id, valueOf))) ??
    notes
  );
}

/** A client can store any bytes in the record. */
function postponementJson(id: string, valueOf: (key: string) => Uint8Array): string {
  return joinJsonMembers(jsonMembers(asBuffer(valueOf(waitKey(id, POSTPONEMENT_RECORD))).toString()));
}

/** The notes of a suspended job in a listing: its progress, and the waits that are pending. */
export function notesOfSuspended(
  queue: QueueIndex,
  id: string,
  storedNotes: Uint8Array,
  valueOf: (key: string) => Uint8Array,
): Uint8Array {
  const waits = waitsJson(id, queue.waits.pendingOf(id), valueOf);
  if (waits === null) return storedNotes;
  return encodeIfFits(jsonMembers(asBuffer(storedNotes).toString()).set('waits', waits)) ?? storedNotes;
}

/** Returns these waits of the job as a JSON object, or null if they have no chance to fit. */
function waitsJson(
  id: string,
  waits: readonly { readonly name: string; readonly revision: number }[],
  valueOf: (key: string) => Uint8Array,
): string | null {
  const members: [name: string, json: string][] = [];
  let length = 0;
  for (const { name, revision } of waits) {
    const value = asBuffer(valueOf(waitKey(id, name)));
    length += name.length + value.length;
    if (length > VALUE_BYTES_MAX) return null;
    members.push([
      fromKeyString(name),
      joinJsonMembers(jsonMembers(value.toString()).set('revision', String(revision))),
    ]);
  }
  return joinJsonMembers(members);
}

/** A quick text search, which saves parsing the notes in the common case. */
function mayContainComputedFields(storedNotes: Buffer): boolean {
  return storedNotes.length > 0 && COMPUTED_FIELDS.some((name) => storedNotes.includes(`"${name}"`));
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
