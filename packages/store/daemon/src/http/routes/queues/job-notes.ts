/**
 * Stores the progress and the step results of a job that a worker is running over HTTP (JOBS.md, "Keys"). A step is a
 * named checkpoint: later attempts receive its stored result and need not repeat the work.
 *
 * A job's "notes" are a JSON object in the queue's key `notes/ID`, and hold the job's `progress`. They also hold the
 * `steps` that release 0.4.0 has stored, an object of results by step name. Otherwise each step has its own numbered key, whose value step-records.ts in @kvd/store-protocol describes.
 *
 * When the replica returns a job, it adds to `job.notes` the number of step keys (`storedSteps`), and either their
 * contents (in `steps`) or, if they exceed 1 MiB, the flag `stepsOmitted`.
 */
import {
  type CallEvent,
  type Compare,
  ERRORS_SUFFIX,
  joinJsonMembers,
  jsonMembers,
  KvdError,
  op,
  readSteps,
  recordStepOperation,
  type StepRecord,
  stepValue,
  type StoredJob,
  type TxnOperation,
  type TxnParts,
  VALUE_BYTES_MAX,
} from '@kvd/store-protocol';
import type { TxnResult } from '../../mutations.js';
import type { QueueCall } from './queue-call.js';
import { historyReader } from './job-history.js';
import { lastSequenceOf } from './job-waits.js';

/** Splits a JSON object into its members, each as JSON text. */
const jsonMembersOf = (value: Uint8Array): Map<string, string> => jsonMembers(Buffer.from(value).toString());

/** Whether the job has a step that is stored under this name. */
async function hasStep(queue: QueueCall, job: StoredJob, name: string): Promise<boolean> {
  const notes = jsonMembersOf(job.notes);
  if (!notes.has('stepsOmitted')) return jsonMembers(notes.get('steps') ?? '').has(name);
  // The steps were too large to be included, so read their keys.
  return (await readSteps(historyReader(queue), queue.keys, job.id)).some((step) => step.name === name);
}

/** Returns false if the worker has lost the job. */
export async function storeProgress(queue: QueueCall, job: StoredJob, progress: string): Promise<boolean> {
  const put = await changedNotes(queue, job, (notes) => notes.set('progress', progress));
  // Only another report can have changed the notes, and the later one wins.
  if (queue.keyed !== undefined)
    return (await queue.conclude(queue.keys.ifClaimed(job.id, job.claim, op.put(put.key, put.value))))
      .succeeded;
  await commitNotes(queue, job, put);
  return true;
}

/** The new value of a key, and the mod revision at which it was read. */
interface KeyUpdate {
  readonly key: string;
  readonly value: string;
  readonly modRevision: number;
}

interface NewStep {
  readonly type: CallEvent['type'];
  readonly name: string;
  /** JSON. */
  readonly result: string;
  /** Set if the step has failed. */
  readonly error?: string;
  /** The `sequence` of the last wait whose outcome the worker had seen. Default: the last one that has ended. */
  readonly after: number | undefined;
  /** Operations that commit together with the step. They require a cluster that has step keys. */
  readonly operations: readonly TxnOperation[];
}

/**
 * Stores a step, unless the job has one with this name. Returns the transaction, whose results may begin with that of
 * the step, or null if there was none. `readJob` returns the job if the worker still holds it, and throws otherwise.
 */
export async function storeStep(
  queue: QueueCall,
  readJob: () => Promise<StoredJob>,
  step: NewStep,
): Promise<TxnResult | null> {
  const { name, operations } = step;
  const job = await readJob();
  // A job from before an upgrade may have the step in its notes, where the state machine does not look.
  if (jsonMembers(jsonMembersOf(job.notes).get('steps') ?? '').has(name)) return null;
  if (step.error !== undefined && (await hasStep(queue, job, name))) return null;
  const record = recordOf(step, step.after ?? (await lastSequenceOf(queue, job)));
  const event = record.event && JSON.stringify(record.event);
  const attempt = { queue: queue.keys.queue, id: job.id, claim: job.claim, required: true, byWorker: true };
  try {
    const success = [recordStepOperation(attempt, { ...record, event }), ...operations];
    return await queue.conclude({ compares: [], success, failure: [] });
  } catch (error) {
    const mayBeRepeated = error instanceof KvdError && error.code === 'KVD_CONDITION_FALSE';
    if (mayBeRepeated && (await hasStep(queue, await readJob(), record.name))) return null;
    throw error;
  }
}

function recordOf({ type, name, result, error }: NewStep, after: number): StepRecord {
  const event = { type, call: name, after };
  if (error !== undefined)
    return {
      name: name + ERRORS_SUFFIX,
      result: JSON.stringify([{ message: error }]),
      event: { ...event, error },
    };
  // A result that leaves no room for its event is stored without it.
  const fits = Buffer.byteLength(stepValue({ name, result, event })) <= VALUE_BYTES_MAX;
  return { name, result, event: fits ? event : undefined };
}

/** Reads the notes key itself, because `job.notes` also contains the steps that are stored under their own keys. */
async function changedNotes(
  queue: QueueCall,
  job: StoredJob,
  change: (notes: Map<string, string>) => void,
): Promise<KeyUpdate> {
  const key = queue.keys.keyOf('notes', job.id);
  const { entry } = await queue.call.read('entry', { type: 'get', key: Buffer.from(key), revision: 0 });
  const notes = entry === null ? new Map<string, string>() : jsonMembersOf(entry.value);
  change(notes);
  return { key, value: joinJsonMembers(notes), modRevision: entry?.modRevision ?? 0 };
}

async function commitNotes(queue: QueueCall, job: StoredJob, put: KeyUpdate): Promise<void> {
  if (!(await queue.commit(putUnlessChanged(queue, job, put)))) throw modifiedConcurrently(job);
}

/**
 * The transaction that puts `key`, only if the worker still holds the job (its `claim`
 * identifies this dispatch of the job), and if the key's mod revision is still `modRevision` (0: the key is absent).
 */
function putUnlessChanged(
  queue: QueueCall,
  { id, claim }: StoredJob,
  { key, value, modRevision }: KeyUpdate,
): TxnParts & { readonly type: 'txn' } {
  const claimedPut = queue.keys.ifClaimed(id, claim, op.put(key, value));
  const unchangedSinceRead: Compare = {
    key: Buffer.from(key),
    target: 'mod-revision',
    comparison: '=',
    number: modRevision,
  };
  return { type: 'txn', ...claimedPut, compares: [...claimedPut.compares, unchangedSinceRead] };
}

function modifiedConcurrently({ id }: StoredJob): KvdError {
  return new KvdError(
    'KVD_UNAVAILABLE',
    `job '${id}' was modified concurrently; retry the request`,
    'not-done',
  );
}
