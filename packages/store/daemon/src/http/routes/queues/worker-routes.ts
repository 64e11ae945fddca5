/**
 * The HTTP routes for queue workers: taking a job by long poll, and then finishing, failing or reporting on it
 * (JOBS.md).
 *
 * Workers do not pick jobs: the cluster dispatches jobs to registered workers that have free concurrency. So each take
 * request grants a lease and registers a temporary worker, a key attached to that lease, with a concurrency of one. If
 * the lease expires, the worker loses its job.
 *
 * A claim is a number that identifies one dispatch of a job, like a BullMQ lock token. The client receives the string
 * `CLAIM.LEASE`, and passes it as `?claim=` in its later requests about the job.
 *
 * A `QueueCall` is one HTTP request for a queue. Its `readJobs()` reads the job that the path names, by default.
 *
 * Rule: a worker's concurrency is above zero only while its request is waiting.
 * Why: a job dispatched to it later would never be delivered, which would cost the job an attempt.
 */
import { type HttpResponse, jsonResponse } from '@kvd/host';
import {
  attemptEnd,
  type AttemptEnd,
  type AttemptReference,
  countedAttempt,
  failWithinQuota,
  hasChangedJob,
  hasValidOptions,
  type JobChanged,
  type JobRecord,
  JsonText,
  KvdError,
  LAST_WORKER_GONE,
  op,
  parseRecordJson,
  reasonOf,
  RETRY_STEP,
  type StoredJob,
  WORKER_PAGE,
  type WorkerRecord,
  writeJson,
} from '@kvd/store-protocol';
import { isConflict, KeyedRequest } from '../../keyed-request.js';
import type { JobValue } from '../../request-body.js';
import { eventsJson, prepareReplay, type Replay, stepResultsOf, storeRetryRecord } from './job-history.js';
import { storeProgress, storeStep } from './job-notes.js';
import { isCancelRequested, jobJsonWithWaits } from './job-waits.js';
import { sendIdempotent, type SuccessResult, type TxnResult } from '../../mutations.js';
import { badRequest, type Query } from '../../query.js';
import { type QueueCall, rawJsonResponse } from './queue-call.js';

const NO_JOB: HttpResponse = { status: 204, headers: {}, body: '' };
const DEFAULT_TTL_MS = 30_000;
/** The maximum number of characters kept of a step's error. */
const STEP_ERROR_LENGTH_MAX = 4_000;

/** What an Idempotency-Key stores of a take, or null if it found no job. The job's data must stay erasable. */
interface Taken {
  readonly id: string;
  readonly claim: number;
  readonly lease: number;
}

interface TakeOptions {
  readonly ttlMs: number;
  readonly withHistory: boolean;
}

/**
 * POST …/take[?wait_ms=N][&ttl_ms=N][&history]: returns the next job with a claim, or 204. The worker's lease expires
 * after ttl_ms.
 */
export async function takeJob(queue: QueueCall): Promise<HttpResponse> {
  const { query } = queue;
  const withHistory = query.flag('history');
  const deadlineMs = performance.now() + (query.integer('wait_ms') ?? 0);
  const ttlMs = query.integer('ttl_ms') ?? DEFAULT_TTL_MS;
  // This read fails if the token may not use the queue, before a lease is granted.
  await queue.readJobs();
  const options = { ttlMs, withHistory };
  const keyed = KeyedRequest.of(queue.call);
  const earlier = await keyed?.lookUp();
  if (earlier !== undefined) return deliverAgain(queue, takenOf(earlier), options);

  const grantResult = await queue.mutate({ type: 'lease-grant', ttlMs });
  const lease = grantResult.type === 'lease' ? grantResult.lease : 0;
  const replay = await claimJob(queue, lease, ttlMs, deadlineMs);
  let taken = replay && { id: replay.job.id, claim: replay.job.claim, lease };
  const giveBack = async (): Promise<void> => {
    if (replay !== null) await commitEnd(queue, attemptEnd.release(attemptOf(queue, replay.job)));
    await queue.mutate({ type: 'lease-revoke', lease });
  };
  try {
    // A poll that its client has abandoned leaves the key to the retry.
    if (keyed !== undefined && (taken !== null || !queue.call.response.destroyed))
      taken = takenOf(await keyed.store(JSON.stringify(taken)));
  } catch (error) {
    // After any other error the key may hold this claim, so the job is delivered.
    if (isConflict(error)) {
      await giveBack();
      throw error;
    }
  }
  if (replay !== null && taken?.lease === lease) return claimedJobResponse(queue, replay, lease, options);
  // There is no job, or a concurrent attempt has answered the request.
  await giveBack();
  return deliverAgain(queue, taken, options);
}

function takenOf(held: SuccessResult): Taken | null {
  return held.type === 'response' ? (JSON.parse(held.text) as Taken | null) : null;
}

/** Responds with the claim of an earlier attempt, and renews it. @throws KvdError KVD_LOCK_LOST */
async function deliverAgain(
  queue: QueueCall,
  taken: Taken | null,
  options: TakeOptions,
): Promise<HttpResponse> {
  if (taken === null) return NO_JOB;
  const { id, claim, lease } = taken;
  await sendIdempotent(queue.call, { type: 'lease-keep-alive', lease });
  const [job] = (await queue.readJobs({ type: 'job', id, waitsForEnd: false })).jobs;
  const replay = job?.state === 'running' && job.claim === claim ? await prepareReplay(queue, job) : null;
  if (replay === null) throw claimLostError(taken);
  return claimedJobResponse(queue, replay, lease, options);
}

/** Waits for a job that the client can run. */
async function claimJob(
  queue: QueueCall,
  lease: number,
  ttlMs: number,
  deadlineMs: number,
): Promise<Replay | null> {
  for (;;) {
    const job = await nextJob(queue, lease, ttlMs, deadlineMs);
    if (job === undefined) return null;
    // The client has disconnected, so return the job to the queue.
    if (queue.call.response.destroyed && job.state === 'running') {
      await commitEnd(queue, attemptEnd.release(attemptOf(queue, job)));
      return null;
    }
    if (!hasAttemptLeft(job)) {
      await commitEnd(queue, attemptEnd.fail(attemptOf(queue, job), LAST_WORKER_GONE, true));
      continue;
    }
    const replay = await prepareReplay(queue, job);
    if (replay !== null) return replay;
  }
}

/**
 * False if the worker of the job's last allowed attempt died. The job is then delivered only so that a worker can call
 * `onFailed` (rule J8).
 */
function hasAttemptLeft(job: StoredJob): boolean {
  return job.state === 'running' && countedAttempt(job) <= recordOf(job).attempts;
}

/** The response that delivers a job, with its claim, its waits and the stored results of its steps. */
async function claimedJobResponse(
  queue: QueueCall,
  { job, history }: Replay,
  lease: number,
  { ttlMs, withHistory }: TakeOptions,
): Promise<HttpResponse> {
  const fields = {
    claim: `${job.claim}.${lease}`,
    ttlMs,
    steps: stepResultsOf(history),
    history: withHistory ? new JsonText(`[${eventsJson(history).join()}]`) : undefined,
  };
  return rawJsonResponse(await jobJsonWithWaits(queue, job, fields));
}

/**
 * Long poll: registers the worker, and waits until a job is dispatched to it, the wait times out, or the client
 * disconnects. Afterward the lease has its full TTL.
 */
async function nextJob(
  queue: QueueCall,
  lease: number,
  ttlMs: number,
  deadlineMs: number,
): Promise<StoredJob | undefined> {
  // A worker is named after its lease id, in hex.
  const worker = lease.toString(16);
  const version = await queue.call.clusterVersion();
  const setConcurrency = (room: number) => {
    const record: WorkerRecord = { room, version };
    const put = op.put(queue.keys.keyOf('worker', worker), JSON.stringify(record), { lease });
    return queue.mutate({ type: 'txn', compares: [], success: [put], failure: [] });
  };
  const renewLease = () => sendIdempotent(queue.call, { type: 'lease-keep-alive', lease });
  const registration = await setConcurrency(1);
  // The read below waits for jobs that were dispatched after this revision. It is one before the registration, because
  // the registration's own revision may already dispatch a job.
  let afterRevision = registration.type === 'txn' ? registration.revision - 1 : 0;
  while (performance.now() < deadlineMs && !queue.call.response.destroyed) {
    // Wake up in time to renew the lease.
    const timeoutMs = Math.max(1, Math.ceil(Math.min(deadlineMs - performance.now(), ttlMs / 3)));
    // An error only ends the wait, because the concurrency must still be reset to zero below.
    const page = await queue
      .readJobs({ type: 'worker', worker, seenRevision: afterRevision }, { timeoutMs, consistency: 'stale' })
      .catch(() => null);
    if (page === null || page.jobs.length > 0) break;
    if (page.next === WORKER_PAGE.workerGone) break;
    const hasPollTimedOut = page.next === WORKER_PAGE.newJobs;
    if (hasPollTimedOut) await renewLease();
    afterRevision = Math.max(afterRevision, page.revision);
  }
  await Promise.all([setConcurrency(0), renewLease()]);
  // No more jobs can be dispatched now, so this linearizable read is final.
  const [job] = (await queue.readJobs({ type: 'worker', worker, seenRevision: 0 })).jobs;
  if (job?.state !== 'running' || job.record.length > 0) return job;
  // The job's record was omitted because it is too large for the response, so read the job by its id.
  return (await queue.readJobs({ type: 'job', id: job.id, waitsForEnd: false })).jobs.find(
    ({ claim }) => claim === job.claim,
  );
}

/** Parses the job's stored data and options. A record that a manual edit has corrupted allows no attempts. */
function recordOf({ record }: StoredJob): JobRecord {
  const fields = (parseRecordJson(Buffer.from(record).toString()) ?? {}) as JobRecord;
  return hasValidOptions(fields) ? fields : { data: null, attempts: 0, backoffMs: 0 };
}

export function attemptOf({ keys }: QueueCall, { id, claim }: StoredJob): AttemptReference {
  return { queue: keys.queue, id, required: false, claim, byWorker: true };
}

/** Ends the attempt, and returns the job's new state. Returns null if the worker had lost the job. */
async function commitEnd(queue: QueueCall, end: AttemptEnd): Promise<Omit<JobChanged, 'type'> | null> {
  const result = await queue.conclude({ compares: [], success: [end], failure: [] });
  const [changed] = result.results;
  if (!hasChangedJob(result) || changed?.type !== 'job-changed') return null;
  const { state, unreadSignals } = changed;
  return { state, ...(unreadSignals !== undefined && { unreadSignals }) };
}

/** Reads the cluster's clock. */
export async function readClockMs({ call }: QueueCall): Promise<number> {
  return (await call.read('cluster-version', { type: 'cluster-version' })).nowMs;
}

interface ClaimedJob {
  readonly job: StoredJob;
  readonly lease: number;
}

/**
 * Returns the job that the request's claim refers to.
 * @throws KvdError KVD_LOCK_LOST
 */
export async function requireClaimedJob(queue: QueueCall): Promise<ClaimedJob> {
  const claimText = queue.query.bytes('claim')?.toString() ?? '';
  const [, claim, lease] = /^(\d{1,16})\.(\d{1,16})$/.exec(claimText) ?? [];
  if (lease === undefined)
    throw new KvdError(
      'KVD_BAD_REQUEST',
      'claim is missing or invalid: pass the claim that take returned, as in ?claim=12.34',
    );
  const [job] = (await queue.readJobs()).jobs;
  if (job?.state !== 'running' || job.claim !== Number(claim)) throw claimLostError(queue);
  return { job, lease: Number(lease) };
}

export const claimLostError = ({ id }: { readonly id: string }): KvdError =>
  new KvdError(
    'KVD_LOCK_LOST',
    `job '${id}' is no longer claimed by this worker: the claim expired, or the job was canceled`,
  );

/** Ends the attempt, revokes the temporary worker's lease and builds the response. */
export async function endAttempt(
  queue: QueueCall,
  { job, lease }: ClaimedJob,
  endOf: (attempt: AttemptReference) => AttemptEnd,
): Promise<HttpResponse> {
  const ended = await commitEnd(queue, endOf(attemptOf(queue, job)));
  if (ended === null) throw claimLostError(queue);
  // If this fails, the lease expires with its TTL.
  void queue.mutate({ type: 'lease-revoke', lease }).catch(() => undefined);
  return jsonResponse(200, { id: job.id, ...ended });
}

/** Repeats the response of endAttempt(). */
export function endedResponse(queue: QueueCall, { results: [ended] }: TxnResult): HttpResponse {
  if (ended?.type !== 'job-changed' || ended.state === null) throw claimLostError(queue);
  return jsonResponse(200, { id: queue.id, state: ended.state, unreadSignals: ended.unreadSignals });
}

/** The response to a report of progress or of a step. */
export function storedResponse(queue: QueueCall, { succeeded }: Pick<TxnResult, 'succeeded'>): HttpResponse {
  if (!succeeded) throw claimLostError(queue);
  return jsonResponse(200, { id: queue.id });
}

/** POST …/ID/finish?claim=C[&if_signals_read]. The body is the result. */
export async function finishJob(queue: QueueCall<JobValue>): Promise<HttpResponse> {
  const { query } = queue;
  const ifSignalsRead = query.flag('if_signals_read');
  const body = queue.body;
  const result = body === undefined ? '' : writeJson(body, 'result');
  // With `required`, the state machine says why it has refused.
  const complete = (attempt: AttemptReference): AttemptEnd => ({
    ...attemptEnd.complete(attempt, result),
    ifSignalsRead,
    required: ifSignalsRead,
  });
  return endAttempt(queue, await requireClaimedJob(queue), complete).catch((error: unknown) => {
    const isRefused = error instanceof KvdError && error.code === 'KVD_CONDITION_FALSE';
    throw isRefused && reasonOf(error) !== 'unread-signals' ? claimLostError(queue) : error;
  });
}

/** POST …/ID/fail?claim=C[&permanent|canceled]. The body is the error. A permanent failure is not retried, nor is a clean cancellation. */
export async function failJob(queue: QueueCall<JobValue>): Promise<HttpResponse> {
  const { query } = queue;
  const isCanceled = query.flag('canceled');
  const isPermanent = query.flag('permanent') || isCanceled;
  const text = errorInBody(queue);
  const claimed = await requireClaimedJob(queue);
  const { job } = claimed;
  if (isPermanent || countedAttempt(job) >= recordOf(job).attempts)
    await storeRetryRecord(queue, job, attemptOf(queue, job));
  return failWithinQuota(text, (error) =>
    endAttempt(queue, claimed, (attempt) => ({
      ...attemptEnd.fail(attempt, error, isPermanent),
      ...(isCanceled && { isCanceled }),
    })),
  );
}

/** POST …/ID/release?claim=C[&delay_ms=N]: returns the job to the queue without using an attempt. */
export async function releaseJob(queue: QueueCall): Promise<HttpResponse> {
  const { query } = queue;
  const delayMs = query.number('delay_ms');
  return endAttempt(queue, await requireClaimedJob(queue), (attempt) => attemptEnd.release(attempt, delayMs));
}

/** POST …/ID/keep-alive?claim=C: renews the worker's lease, so that it keeps the job. */
export async function keepJobAlive(queue: QueueCall): Promise<HttpResponse> {
  const { job, lease } = await requireClaimedJob(queue);
  const cancelRequested = (await isCancelRequested(queue, job)) || undefined;
  return sendIdempotent(queue.call, { type: 'lease-keep-alive', lease }, (result) =>
    jsonResponse(200, { id: queue.id, ttlMs: result.type === 'lease' ? result.ttlMs : 0, cancelRequested }),
  );
}

/** POST …/ID/progress?claim=C. The body is the progress, which GET …/ID then shows. */
export async function setJobProgress(queue: QueueCall<JobValue>): Promise<HttpResponse> {
  const json = writeJson(queue.body ?? null, 'progress');
  const { job } = await requireClaimedJob(queue);
  return storedResponse(queue, { succeeded: await storeProgress(queue, job, json) });
}

/**
 * POST …/ID/step?claim=C&name=N[&failed][&after=S]. The body is the step's result or, with `failed`, its error. The first
 * stored result wins, and later attempts receive it with the job.
 */
export async function storeJobStep(queue: QueueCall<JobValue>): Promise<HttpResponse> {
  const { query } = queue;
  const name = query.bytes('name')?.toString();
  if (name === undefined)
    throw new KvdError('KVD_BAD_REQUEST', 'the step name is missing: add it as in &name=charge');
  const call = stepCallOf(query, name);
  const hasFailed = query.flag('failed');
  const outcome = hasFailed
    ? { result: 'null', error: stepErrorOf(errorInBody(queue)) }
    : { result: writeJson(queue.body ?? null, 'result') };
  const readJob = async (): Promise<StoredJob> => (await requireClaimedJob(queue)).job;
  await storeStep(queue, readJob, { type: 'step', ...call, ...outcome, operations: [] });
  return jsonResponse(200, { id: queue.id });
}

/** The name of a step or a transaction, and its place in the history. */
export function stepCallOf(
  query: Query,
  name: string,
): { readonly name: string; readonly after: number | undefined } {
  if (name === RETRY_STEP) throw badRequest(`the name '${name}' is reserved`);
  return { name, after: query.integer('after') };
}

/** A JSON string is unquoted, so that a replay receives the text that the worker sent. */
function stepErrorOf(body: string): string {
  const json = parseRecordJson(body);
  return (typeof json === 'string' ? json : body).slice(0, STEP_ERROR_LENGTH_MAX);
}

function errorInBody({ body = 'it failed' }: QueueCall<JobValue>): string {
  return typeof body === 'string' ? body : body.text;
}
