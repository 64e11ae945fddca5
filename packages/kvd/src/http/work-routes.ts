/**
 * Doing jobs over HTTP. Who takes a job is a worker with room for one (JOBS.md), whose key belongs to a lease. A claim
 * names the job's claim and that lease.
 *
 * Rule: a worker has room only while its request waits.
 * Why: nobody would hear of a job that it got later, and that would cost the job an attempt.
 */
import {
  afterFailure,
  countedAttempt,
  failWithinQuota,
  hasValidOptions,
  jobJson,
  type JobRecord,
  joinJsonMembers,
  JsonText,
  KvdError,
  LAST_WORKER_GONE,
  LEASE_TTL_MS_MAX,
  LEASE_TTL_MS_MIN,
  type Leaving,
  op,
  parseRecordJson,
  type StoredJob,
  TIMEOUT_MS_MAX,
  WORKER_GONE,
  writeJson,
} from '@kvd/protocol';
import { stepsOf, storeProgress, storeStep } from './job-notes.js';
import { repeatable } from './mutations.js';
import { type QueueCall, textAnswer } from './queue-call.js';
import { type Answer, jsonAnswer } from './respond.js';

const TTL_MS = 30_000;

/** POST …/take[?wait_ms=N][&ttl_ms=N]: the next job with a claim, or 204. Its worker is gone after ttl_ms. */
export async function take(queue: QueueCall): Promise<Answer> {
  const query = queue.query('wait_ms', 'ttl_ms');
  const untilMs = performance.now() + (query.wholeNumber('wait_ms', 0, TIMEOUT_MS_MAX) ?? 0);
  const ttlMs = query.wholeNumber('ttl_ms', LEASE_TTL_MS_MIN, LEASE_TTL_MS_MAX) ?? TTL_MS;
  await queue.ask();
  const granted = await queue.change({ type: 'lease-grant', ttlMs });
  const lease = granted.type === 'lease' ? granted.lease : 0;
  for (;;) {
    const job = await nextJob(queue, lease, ttlMs, untilMs);
    if (job === undefined) break;
    if (queue.call.response.destroyed) {
      await leave(queue, job, { to: 'waiting' });
      break;
    }
    if (countedAttempt(job) <= recordOf(job).attempts) {
      const stored = await stepsOf(queue, job);
      const steps = stored.size === 0 ? undefined : new JsonText(joinJsonMembers(stored));
      return textAnswer(jobJson(job, { claim: `${job.claim}.${lease}`, ttlMs, steps }));
    }
    await leave(queue, job, { to: 'failed', value: LAST_WORKER_GONE });
  }
  await queue.change({ type: 'lease-revoke', lease });
  return { status: 204, headers: {}, body: '' };
}

/** Has room until there is a job, the time is over, or the client is gone. The lease has its whole time afterwards. */
async function nextJob(
  queue: QueueCall,
  lease: number,
  ttlMs: number,
  untilMs: number,
): Promise<StoredJob | undefined> {
  const worker = { of: 'worker', name: lease.toString(16) } as const;
  const make = (room: number) => {
    const success = [op.put(queue.keys.of('worker', worker.name), JSON.stringify({ room }), { lease })];
    return queue.change({ type: 'txn', compares: [], success, failure: [] });
  };
  const renew = () => repeatable(queue.call, { type: 'lease-keep-alive', lease });
  const made = await make(1);
  let after = made.type === 'txn' ? made.revision - 1 : 0;
  while (performance.now() < untilMs && !queue.call.response.destroyed) {
    const timeoutMs = Math.max(1, Math.ceil(Math.min(untilMs - performance.now(), ttlMs / 3)));
    // After an error, too, the worker must say that it has no room.
    const page = await queue.ask({ ...worker, after, timeoutMs, consistency: 'stale' }).catch(() => null);
    if (page === null || page.jobs.length > 0 || page.next === WORKER_GONE) break;
    if (page.next !== null) await renew();
    after = Math.max(after, page.revision);
  }
  await Promise.all([make(0), renew()]);
  const [job] = (await queue.ask(worker)).jobs;
  if (job === undefined || job.record.length > 0) return job;
  // The job is too large for a worker's page.
  return (await queue.ask({ name: job.id })).jobs.find(({ claim }) => claim === job.claim);
}

/** A record that somebody has spoilt by hand has no attempts. */
function recordOf({ record }: StoredJob): JobRecord {
  const fields = (parseRecordJson(Buffer.from(record).toString()) ?? {}) as JobRecord;
  return hasValidOptions(fields) ? fields : { data: null, attempts: 0, backoffMs: 0 };
}

/** Ends the worker's hold on the job. False: it has lost the job before. */
function leave(queue: QueueCall, { id, claim }: StoredJob, leaving: Leaving): Promise<boolean> {
  const { keys } = queue;
  const { to, ...options } = leaving;
  return queue.commit(keys.whileHeld(id, claim, op.moveJob(keys.queue, id, to, options)));
}

interface Held {
  readonly job: StoredJob;
  readonly lease: number;
}

/** The job of a request with a claim. An attempt whose time is over fails here. @throws KvdError KVD_LOCK_LOST */
async function heldJob(queue: QueueCall, query = queue.query('claim')): Promise<Held> {
  const given = query.bytes('claim')?.toString() ?? '';
  const [, claim, lease] = /^(\d{1,16})\.(\d{1,16})$/.exec(given) ?? [];
  if (lease === undefined)
    throw new KvdError('KVD_BAD_REQUEST', 'claim must be given, as take has answered it: ?claim=12.34');
  const [job] = (await queue.ask()).jobs;
  if (job?.state !== 'running' || job.claim !== Number(claim)) throw lost(queue);
  const record = recordOf(job);
  const { attemptTimeoutMs = Number.POSITIVE_INFINITY } = record;
  if (Date.now() <= job.startMs + attemptTimeoutMs) return { job, lease: Number(lease) };
  await leave(
    queue,
    job,
    afterFailure(record, countedAttempt(job), `the attempt took longer than ${attemptTimeoutMs} ms`),
  );
  throw lost(queue);
}

const lost = ({ id }: QueueCall): KvdError =>
  new KvdError('KVD_LOCK_LOST', `job '${id}' is no longer yours: its time is over, or it was cancelled`);

async function end(queue: QueueCall, { job, lease }: Held, leaving: Leaving): Promise<Answer> {
  if (!(await leave(queue, job, leaving))) throw lost(queue);
  // If this fails, the lease ends with its time.
  void queue.change({ type: 'lease-revoke', lease }).catch(() => undefined);
  return jsonAnswer(200, { id: job.id, state: leaving.to });
}

/** POST …/ID/finish?claim=C with the result. */
export async function finish(queue: QueueCall): Promise<Answer> {
  const value = await queue.body();
  const held = await heldJob(queue);
  return end(queue, held, { to: 'done', value, keepMs: recordOf(held.job).keepMs ?? 0 });
}

/** POST …/ID/fail?claim=C with the error. */
export async function fail(queue: QueueCall): Promise<Answer> {
  const body = (await queue.body()) ?? 'it failed';
  const held = await heldJob(queue);
  const error = typeof body === 'string' ? body : body.text;
  const failure = afterFailure(recordOf(held.job), countedAttempt(held.job), error);
  return failWithinQuota(failure, (leaving) => end(queue, held, leaving));
}

export async function keepAlive(queue: QueueCall): Promise<Answer> {
  const { lease } = await heldJob(queue);
  return repeatable(queue.call, { type: 'lease-keep-alive', lease }, (result) =>
    jsonAnswer(200, { id: queue.id, ttlMs: result.type === 'lease' ? result.ttlMs : 0 }),
  );
}

/** POST …/ID/progress?claim=C: what `get` shows of a job that runs. */
export async function progress(queue: QueueCall): Promise<Answer> {
  const json = writeJson((await queue.body()) ?? null, 'progress');
  return storeProgress(queue, (await heldJob(queue)).job, json);
}

/** POST …/ID/step?claim=C&name=N with its result. The first result of a step stays; later attempts get it with the job. */
export async function step(queue: QueueCall): Promise<Answer> {
  const query = queue.query('claim', 'name');
  const name = query.bytes('name')?.toString();
  if (name === undefined) throw new KvdError('KVD_BAD_REQUEST', 'a step has a name: &name=charge');
  const result = writeJson((await queue.body()) ?? null, 'result');
  return storeStep(queue, (await heldJob(queue, query)).job, name, result);
}
