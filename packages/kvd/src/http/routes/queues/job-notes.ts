/**
 * Stores the progress and the step results of a job that a worker is running over HTTP (JOBS.md, "Keys"). A step is a
 * named checkpoint: later attempts receive its stored result and need not repeat the work.
 *
 * A job's "notes" are a JSON object in the queue's key `notes/ID`, and hold the job's `progress`. In clusters whose
 * version is older than STRICT_QUEUES_VERSION they also hold `steps`, an object of results by step name. In newer
 * clusters each step has its own numbered key, with the value {"name":…,"result":…}.
 *
 * When the replica returns a job, it adds to `job.notes` the number of step keys (`storedSteps`), and either their
 * contents (in `steps`) or, if they exceed 1 MiB, the flag `stepsOmitted`.
 */
import {
  type Compare,
  JOB_STEPS_MAX,
  joinJsonMembers,
  jsonMembers,
  KvdError,
  op,
  parseRecordJson,
  prefixEnd,
  STRICT_QUEUES_VERSION,
  type StoredJob,
  writeJson,
} from '@kvd/protocol';
import type { QueueCall } from './queue-call.js';
import { type HttpResponse, jsonResponse } from '../../respond.js';
import { firstPage, followPages, scanOf } from '../kv/scan-routes.js';

/** Splits a JSON object into its members, each as JSON text. */
const jsonMembersOf = (value: Uint8Array): Map<string, string> => jsonMembers(Buffer.from(value).toString());

/** The results of the job's steps as JSON, by step name. */
export async function stepsOf(queue: QueueCall, job: StoredJob): Promise<Map<string, string>> {
  const notes = jsonMembersOf(job.notes);
  const steps = jsonMembers(notes.get('steps') ?? '');
  // If the steps were too large to be included, read their keys.
  if (!notes.has('stepsOmitted')) return steps;
  const from = Buffer.from(queue.keys.steps(job.id));
  const scan = scanOf(queue.call, { from, to: prefixEnd(from) });
  for await (const { entries } of followPages(queue.call, scan, await firstPage(queue.call, scan)))
    for (const { value } of entries) {
      const step = jsonMembersOf(value);
      const name = parseRecordJson(step.get('name') ?? '');
      if (typeof name === 'string') steps.set(name, step.get('result') ?? 'null');
    }
  return steps;
}

export function storeProgress(queue: QueueCall, job: StoredJob, progress: string): Promise<HttpResponse> {
  return updateNotes(queue, job, (notes) => notes.set('progress', progress));
}

/** Stores the result of a step. The first stored result wins. */
export async function storeStep(
  queue: QueueCall,
  job: StoredJob,
  name: string,
  result: string,
): Promise<HttpResponse> {
  if ((await stepsOf(queue, job)).has(name)) return jsonResponse(200, { id: job.id });
  if (!(await hasStepKeys(queue)))
    return updateNotes(queue, job, (notes) => {
      const steps = jsonMembers(notes.get('steps') ?? '');
      if (!steps.has(name)) notes.set('steps', joinJsonMembers(steps.set(name, result)));
    });
  const stepNumber = Number(jsonMembersOf(job.notes).get('storedSteps') ?? 0) + 1;
  if (stepNumber > JOB_STEPS_MAX)
    throw new KvdError('KVD_TOO_LARGE', `a job can have at most ${JOB_STEPS_MAX} steps`);
  const value = joinJsonMembers(Object.entries({ name: writeJson(name, 'name'), result }));
  // 0: the step's key must not exist yet.
  return putUnlessChanged(queue, job, queue.keys.step(job.id, stepNumber), value, 0);
}

/** Whether the cluster version allows storing each step under its own key. */
async function hasStepKeys({ call }: QueueCall): Promise<boolean> {
  try {
    return (await call.read('cluster-version', { type: 'cluster-version' })).version >= STRICT_QUEUES_VERSION;
  } catch (error) {
    // This error code means that the cluster version is too old even for this request.
    if (error instanceof KvdError && error.code === 'KVD_LEVEL_TOO_LOW') return false;
    throw error;
  }
}

/** Reads the notes key itself, because `job.notes` also contains the steps that are stored under their own keys. */
async function updateNotes(
  queue: QueueCall,
  job: StoredJob,
  change: (notes: Map<string, string>) => void,
): Promise<HttpResponse> {
  const key = queue.keys.keyOf('notes', job.id);
  const { entry } = await queue.call.read('entry', { type: 'get', key: Buffer.from(key), revision: 0 });
  const notes = entry === null ? new Map<string, string>() : jsonMembersOf(entry.value);
  change(notes);
  return putUnlessChanged(queue, job, key, joinJsonMembers(notes), entry?.modRevision ?? 0);
}

/**
 * Puts `key` only if the worker still holds the job (its `claim` identifies this dispatch of the job), and if the key's
 * mod revision is still `modRevision` (0: the key is absent).
 */
async function putUnlessChanged(
  queue: QueueCall,
  { id, claim }: StoredJob,
  key: string,
  value: string,
  modRevision: number,
): Promise<HttpResponse> {
  const claimedPut = queue.keys.ifClaimed(id, claim, op.put(key, value));
  const unchangedSinceRead: Compare = {
    key: Buffer.from(key),
    target: 'mod-revision',
    comparison: '=',
    number: modRevision,
  };
  if (await queue.commit({ ...claimedPut, compares: [...claimedPut.compares, unchangedSinceRead] }))
    return jsonResponse(200, { id });
  throw new KvdError(
    'KVD_UNAVAILABLE',
    `job '${id}' was modified concurrently; retry the request`,
    'not-done',
  );
}
