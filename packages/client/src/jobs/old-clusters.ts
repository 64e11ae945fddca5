/**
 * Takes jobs from a cluster that does not hand them out, because a replica is older than 0.4.0: as clients of 0.3.0 do, but
 * it looks again and again instead of watching.
 *
 * Rule: a transaction moves a job on the condition that it is still where it was.
 * Why: so it is never lost, and whoever moves it knows that nobody else does.
 */
import {
  dataIn,
  type JobRecord,
  journalDigits,
  type Leaving,
  type QueueKeys,
  type StoredJob,
  type TxnOperation,
} from '@kvd/protocol';
import type { Entry } from '../entry.js';
import { compare, op } from '../txn.js';
import { recordIn } from './job-view.js';
import { commit, type Operations } from './operations.js';
import { PRESENT, settle } from './persist.js';
import type { Shift } from './shift.js';

/** What a worker is told of a job. */
export type GivenJob = Pick<StoredJob, 'id' | 'attempt' | 'claim' | 'record' | 'notes'>;

/** Up to `room` jobs that may begin now, in order. */
export async function takeJobs(
  kv: Operations,
  keys: QueueKeys,
  shift: Shift,
  room: number,
): Promise<readonly GivenJob[]> {
  const due = { from: keys.of('later'), to: keys.of('later', journalDigits(Date.now())) };
  const taken: GivenJob[] = [];
  for (const range of [due, { prefix: keys.of('ready') }])
    for await (const place of kv.scan({ ...PRESENT, ...range, limit: 4 * room })) {
      if (taken.length === room) return taken;
      const job = await take(kv, keys, shift, place);
      if (job !== null) taken.push(job);
    }
  return taken;
}

/** Null: somebody else has it, or somebody has deleted it by hand. */
async function take(kv: Operations, keys: QueueKeys, shift: Shift, place: Entry): Promise<GivenJob | null> {
  const id = place.text();
  const running = JSON.stringify({ worker: shift.name, place: Number(place.key.slice(-16)) });
  const change = kv
    .txn()
    .if(compare.exists(shift.key), compare.modRevision(place.key, '=', place.modRevision))
    .then(op.delete(place.key), op.put(keys.of('running', id), running));
  const { succeeded, revision: claim } = await settle(
    kv,
    () => change.commit(),
    () => shift.signal,
  );
  return succeeded ? stored(kv, keys, id, claim) : null;
}

async function stored(kv: Operations, keys: QueueKeys, id: string, claim: number): Promise<GivenJob | null> {
  const [job, tries, notes] = await Promise.all(
    (['job', 'tries', 'notes'] as const).map((kind) => kv.get(keys.of(kind, id), PRESENT)),
  );
  if (job === undefined) {
    await kv.delete(keys.of('running', id));
    return null;
  }
  const attempt = Number(tries?.text() ?? 0) + 1;
  return { id, claim, attempt, record: job.value, notes: notes?.value ?? new Uint8Array(0) };
}

/** Puts back the jobs that workers have left unfinished. */
export async function takeBackJobs(kv: Operations, keys: QueueKeys): Promise<void> {
  const there = new Set<string>();
  // A key without a lease was put back by hand. Its worker is gone.
  for await (const { key, lease } of kv.scan({ ...PRESENT, prefix: keys.of('worker'), keysOnly: true }))
    if (lease !== 0) there.add(key);
  for await (const entry of kv.scan({ ...PRESENT, prefix: keys.of('running') })) {
    // What somebody wrote there by hand must not end the workers.
    const name = /"worker":"([^"]*)"/.exec(entry.text())?.[1];
    const worker = keys.of('worker', name);
    if (name === undefined || there.has(worker)) continue;
    const job = await stored(kv, keys, entry.key.slice(keys.of('running').length), entry.modRevision);
    if (job === null) continue;
    const back = keys.whileHeld(job.id, job.claim, ...movesOf(keys, job, { to: 'delayed' }));
    await commit(kv, { ...back, compares: [...back.compares, compare.lease(worker, '=', 0)] });
  }
}

/** Does with the keys what `moveJob` does at level 6. A job that waits again is behind all others. */
export function movesOf(
  keys: QueueKeys,
  job: GivenJob,
  { to, value, delayMs }: Leaving,
): readonly TxnOperation[] {
  const { id } = job;
  const left = op.delete(keys.of('running', id));
  switch (to) {
    case 'done':
      return [left, ...keys.deletes(id, 'job', 'tries', 'notes')];
    case 'waiting':
      return [left, ...addAgain(keys, job)];
    case 'delayed':
      return [left, op.add(keys.of('tries', id), 1), ...addAgain(keys, job, delayMs)];
    case 'failed':
      return [
        left,
        op.put(keys.of('failed', id), JSON.stringify({ error: value, failedMs: Date.now(), place: 0 })),
      ];
  }
}

export function addAgain(
  keys: QueueKeys,
  { id, record }: Pick<GivenJob, 'id' | 'record'>,
  delayMs = 0,
): readonly TxnOperation[] {
  const key = keys.of('job', id);
  const { attempts, backoffMs } = recordIn<JobRecord>({ key, value: record });
  return [op.delete(key), op.enqueue(keys.queue, dataIn(record), { id, delayMs, attempts, backoffMs })];
}
