/**
 * Client-side job claiming. Normally the cluster dispatches jobs to workers. A cluster with a replica older than kvd
 * 0.4.0 cannot, so workers move jobs between keys themselves. They do so as 0.3.0 clients did, except that they poll
 * instead of watching.
 *
 * Rule: a transaction moves a job only on the condition that the job is still where it was.
 * Why: the job is never lost, and the client that moves it knows that no other client does.
 *
 * The keys of a queue that are used here (JOBS.md, "Keys"):
 * - `job/ID`: the job's data and options. `notes/ID`: its progress and stored steps. `tries/ID`: its failed attempts.
 * - `ready/POSITION`, `later/TIME-POSITION`: the id of a job that may start now, or at TIME.
 * - `running/ID`: the worker that runs the job. The revision that wrote this key is the worker's "claim" on the job.
 * - `worker/NAME`: exists, attached to a lease, while that worker is alive. `session.key` is this worker's.
 */
import {
  jobDataOf,
  type JobRecord,
  KvdError,
  type MoveJob,
  type QueueKeys,
  sortableDigits,
  type StoredJob,
  type TxnOperation,
} from '@kvd/protocol';
import type { Entry } from '../../entry.js';
import { compare, op } from '../../txn.js';
import { parseRecord } from '../job-view.js';
import { commit, type QueueClient } from '../operations.js';
import { LINEARIZABLE, commitResolvingOutcome } from '../retry.js';
import type { WorkerSession } from '../worker-session.js';

/** A job as it is delivered to a worker. */
export type AssignedJob = Pick<
  StoredJob,
  'id' | 'state' | 'attempt' | 'claim' | 'startMs' | 'record' | 'notes'
>;

/** Claims up to the given number of jobs that are ready to start, in order. */
export async function claimJobs(
  kv: QueueClient,
  keys: QueueKeys,
  session: WorkerSession,
  limit: number,
): Promise<readonly AssignedJob[]> {
  // The delayed jobs whose start time has passed.
  const due = { from: keys.keyOf('later'), to: keys.keyOf('later', sortableDigits(Date.now())) };
  const claimed: AssignedJob[] = [];
  // Reads more entries than needed, because other workers may claim some of them first.
  for (const range of [due, { prefix: keys.keyOf('ready') }])
    for await (const queueEntry of kv.scan({ ...LINEARIZABLE, ...range, limit: 4 * limit })) {
      if (claimed.length === limit) return claimed;
      const job = await claimJob(kv, keys, session, queueEntry);
      if (job !== null) claimed.push(job);
    }
  return claimed;
}

/** Returns null if another worker has claimed the job, or if it was deleted by hand. */
async function claimJob(
  kv: QueueClient,
  keys: QueueKeys,
  session: WorkerSession,
  queueEntry: Entry,
): Promise<AssignedJob | null> {
  const id = queueEntry.text();
  // `place` is the job's position in the queue: the 16 digits at the end of its `ready` or `later` key.
  const runningRecord = JSON.stringify({ worker: session.name, place: Number(queueEntry.key.slice(-16)) });
  const txn = kv
    .txn()
    .if(compare.exists(session.key), compare.modRevision(queueEntry.key, '=', queueEntry.modRevision))
    .then(op.delete(queueEntry.key), op.put(keys.keyOf('running', id), runningRecord));
  const { succeeded, revision: claim } = await commitResolvingOutcome(
    kv,
    () => txn.commit(),
    () => session.signal,
  );
  return succeeded ? loadJob(kv, keys, id, claim) : null;
}

/** Reads a running job's keys. If its `job/ID` was deleted by hand, deletes `running/ID` too and returns null. */
async function loadJob(
  kv: QueueClient,
  keys: QueueKeys,
  id: string,
  claim: number,
): Promise<AssignedJob | null> {
  const [job, tries, notes] = await Promise.all(
    (['job', 'tries', 'notes'] as const).map((kind) => kv.get(keys.keyOf(kind, id), LINEARIZABLE)),
  );
  if (job === undefined) {
    await kv.delete(keys.keyOf('running', id));
    return null;
  }
  const attempt = Number(tries?.text() ?? 0) + 1;
  return {
    id,
    state: 'running',
    startMs: 0,
    claim,
    attempt,
    record: job.value,
    notes: notes?.value ?? new Uint8Array(0),
  };
}

/** Requeues stalled jobs: those whose worker has gone away without finishing them. */
export async function requeueStalledJobs(kv: QueueClient, keys: QueueKeys): Promise<void> {
  const liveWorkers = new Set<string>();
  // A key without a lease was restored by hand. Its worker is gone.
  for await (const { key, lease } of kv.scan({
    ...LINEARIZABLE,
    prefix: keys.keyOf('worker'),
    keysOnly: true,
  }))
    if (lease !== 0) liveWorkers.add(key);
  for await (const entry of kv.scan({ ...LINEARIZABLE, prefix: keys.keyOf('running') })) {
    // A value that was written by hand must not crash the workers.
    const workerName = /"worker":"([^"]*)"/.exec(entry.text())?.[1];
    const workerKey = keys.keyOf('worker', workerName);
    if (workerName === undefined || liveWorkers.has(workerKey)) continue;
    const job = await loadJob(kv, keys, entry.key.slice(keys.keyOf('running').length), entry.modRevision);
    if (job === null) continue;
    const requeue = keys.ifClaimed(
      job.id,
      job.claim,
      ...transitionOperations(keys, job, op.moveJob(keys.queue, job.id, 'delayed')),
    );
    // The added compare checks that the worker's key is still absent, or has no lease.
    await commit(kv, { ...requeue, compares: [...requeue.compares, compare.lease(workerKey, '=', 0)] });
  }
}

/**
 * Returns the plain key operations that move a running job to the state `to`. They emulate the `moveJob` operation,
 * which clusters older than version 6 lack. A requeued job goes to the back of the queue.
 */
export function transitionOperations(
  keys: QueueKeys,
  job: AssignedJob,
  { to, value, delayMs }: MoveJob,
): readonly TxnOperation[] {
  const { id } = job;
  const removeRunning = op.delete(keys.keyOf('running', id));
  switch (to) {
    case 'done':
      return [removeRunning, ...keys.deletes(id, 'job', 'tries', 'notes')];
    case 'waiting':
      return [removeRunning, ...requeueOperations(keys, job)];
    case 'delayed':
      return [removeRunning, op.add(keys.keyOf('tries', id), 1), ...requeueOperations(keys, job, delayMs)];
    case 'suspended':
      throw new KvdError('KVD_LEVEL_TOO_LOW', 'this cluster is too old to suspend jobs', 'not-done');
    case 'failed':
      return [
        removeRunning,
        op.put(
          keys.keyOf('failed', id),
          `{"error":${Buffer.from(value).toString()},"failedMs":${Date.now()},"place":0}`,
        ),
      ];
  }
}

/** Returns the operations that delete the job's record and enqueue it again with the same id and data. */
export function requeueOperations(
  keys: QueueKeys,
  { id, record }: Pick<AssignedJob, 'id' | 'record'>,
  delayMs = 0,
): readonly TxnOperation[] {
  const key = keys.keyOf('job', id);
  const { attempts, backoffMs } = parseRecord<JobRecord>({ key, value: record });
  return [op.delete(key), op.enqueue(keys.queue, jobDataOf(record), { id, delayMs, attempts, backoffMs })];
}
