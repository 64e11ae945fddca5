/**
 * Stores the progress and the step results of a job that a worker has claimed over HTTP (JOBS.md, "Keys").
 *
 * A step is a named checkpoint: later attempts receive its stored result and need not repeat it. A job's "notes" are a
 * JSON object in the key `notes/ID`. They hold the progress, and below STRICT_QUEUES_VERSION also the steps. From that
 * cluster version on, each step has its own key.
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
  // `stepsOmitted` means that the replica left out the steps that have their own keys, so they are read here.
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
  const number = Number(jsonMembersOf(job.notes).get('storedSteps') ?? 0) + 1;
  if (number > JOB_STEPS_MAX)
    throw new KvdError('KVD_TOO_LARGE', `a job can have at most ${JOB_STEPS_MAX} steps`);
  const value = joinJsonMembers(Object.entries({ name: writeJson(name, 'name'), result }));
  return putUnlessChanged(queue, job, queue.keys.step(job.id, number), value, 0);
}

/** Whether the cluster version allows storing each step under its own key. */
async function hasStepKeys({ call }: QueueCall): Promise<boolean> {
  try {
    return (await call.read('cluster-version', { type: 'cluster-version' })).version >= STRICT_QUEUES_VERSION;
  } catch (error) {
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
 * Compare-and-swap: does not overwrite what another request has written since `modRevision` (0: the key was absent).
 */
async function putUnlessChanged(
  queue: QueueCall,
  { id, claim }: StoredJob,
  key: string,
  value: string,
  modRevision: number,
): Promise<HttpResponse> {
  const change = queue.keys.ifClaimed(id, claim, op.put(key, value));
  const unchangedSinceRead: Compare = {
    key: Buffer.from(key),
    target: 'mod-revision',
    comparison: '=',
    number: modRevision,
  };
  if (await queue.commit({ ...change, compares: [...change.compares, unchangedSinceRead] }))
    return jsonResponse(200, { id });
  throw new KvdError(
    'KVD_UNAVAILABLE',
    `job '${id}' was modified concurrently; retry the request`,
    'not-done',
  );
}
