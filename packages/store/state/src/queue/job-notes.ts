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
import type { IndexedJob } from './indexed-job.js';
import type { QueueIndex } from './queue-index.js';
import { fromKeyString } from './queue-keys.js';
import { resultErrorOfDone } from './records.js';
import { type EndedWait, jobNameOf } from './wait-records.js';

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

const EMPTY = Buffer.alloc(0);

/** Reads a key relative to the queue's prefix. */
type ValueReader = (key: string) => Uint8Array;

/** `resumes` is that field, or 0. The result never exceeds the maximum value size. */
export function notesForWorker(
  queue: QueueIndex,
  id: string,
  valueOf: ValueReader,
  resumes: number,
): Uint8Array {
  // `storedSteps` and `crashes` are null if the job has no such keys.
  const { hasNotes, steps: storedSteps, crashes } = queue.extras.get(id);
  if (!hasNotes && storedSteps === null && crashes === null && !queue.waits.hasKeysOf(id)) return EMPTY;

  const storedNotes = hasNotes ? asBuffer(valueOf(`notes/${id}`)) : EMPTY;
  const fields = commonFieldsOf(queue, id, storedNotes, valueOf);
  if (crashes !== null) fields.set('crashes', JSON.stringify(crashes));
  const parent = queue.waits.parentOf(id);
  if (parent !== undefined) fields.set('parent', JSON.stringify(jobNameOf(parent)));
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
  return shortenedToFit(fields) ?? storedNotes;
}

/** The notes of a listed job. A suspended one has its pending waits. A done one says why its result is missing, and how many signals it left. */
export function notesForListing(
  queue: QueueIndex,
  { id, state }: IndexedJob,
  valueOf: ValueReader,
): Uint8Array {
  const storedNotes = queue.extras.get(id).hasNotes ? asBuffer(valueOf(`notes/${id}`)) : EMPTY;
  const fields = commonFieldsOf(queue, id, storedNotes, valueOf);
  const waits = state === 'suspended' ? waitsJson(id, queue.waits.pendingOf(id), valueOf) : null;
  if (waits !== null) fields.set('waits', waits);
  if (state === 'done') {
    const [resultError, unreadSignals] = [
      resultErrorOfDone(valueOf(`done/${id}`)),
      queue.waits.signalCount(id),
    ];
    if (resultError !== undefined) fields.set('resultError', resultError);
    if (unreadSignals > 0) fields.set('unreadSignals', String(unreadSignals));
    fields.delete('postponed');
  }
  return fields.size === 0 ? EMPTY : (shortenedToFit(fields) ?? storedNotes);
}

/** The stored fields, whether the job was asked to cancel and how that has ended, and its postponement. */
function commonFieldsOf(
  queue: QueueIndex,
  id: string,
  storedNotes: Buffer,
  valueOf: ValueReader,
): Map<string, string> {
  const fields = jsonMembers(storedNotes.toString());
  for (const name of COMPUTED_FIELDS) fields.delete(name);
  if (queue.cancelRequestOf(id) !== undefined) {
    fields.set('cancelRequested', 'true');
    if (queue.failed.get(id)?.isCanceled) fields.set('canceled', 'true');
  }
  if (queue.waits.hasCallRecord(id, POSTPONEMENT_RECORD)) {
    // A client can store any bytes in the record.
    const record = asBuffer(valueOf(waitKey(id, POSTPONEMENT_RECORD))).toString();
    fields.set('postponed', joinJsonMembers(jsonMembers(record)));
  }
  return fields;
}

/** If the fields are too large, drops the waits, which a client can read itself, and then the progress, which it can do without. */
function shortenedToFit(fields: Map<string, string>): Uint8Array | null {
  const complete = encodeIfFits(fields);
  if (complete !== null) return complete;
  if (fields.delete('waits')) fields.set('waitsOmitted', 'true');
  if (fields.has('endedWaits')) fields.set('endedWaits', 'null');
  return encodeIfFits(fields) ?? encodeIfFits([...fields].filter(([name]) => name !== 'progress'));
}

/** The notes that tell a worker which waits of a running job have ended. Without `valueOf`, it has to read them itself. */
export function notesOfEndedWaits(
  id: string,
  waits: readonly EndedWait[],
  valueOf: ValueReader | null,
): Uint8Array {
  const json = valueOf && waitsJson(id, waits, valueOf);
  return (json === null ? null : encodeIfFits([['endedWaits', json]])) ?? Buffer.from('{"endedWaits":null}');
}

/** Returns these waits of the job as a JSON object, or null if they have no chance to fit. */
function waitsJson(
  id: string,
  waits: readonly { readonly name: string; readonly revision: number }[],
  valueOf: ValueReader,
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
