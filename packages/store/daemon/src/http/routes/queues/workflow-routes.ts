/**
 * The HTTP routes with which a worker runs a workflow (WORKFLOWS.md): it adds and withdraws the waits of the job that it
 * holds, suspends the job, and stores steps that commit with its own data. worker-routes.ts explains claims.
 *
 * Rule: repeating a request adds no second wait, child or step.
 * Why: a handler runs again from its beginning after each suspension, and a worker retries when a response is lost.
 */
import { type HttpResponse, jsonResponse } from '@kvd/host';
import {
  type AddWait,
  attemptEnd,
  type CallJob,
  CANCEL_REQUEST,
  checkChildGroup,
  hasChangedJob,
  jsonMembers,
  KvdError,
  op,
  parseRecordJson,
  parseStoredWait,
  resultJson,
  type StoredJob,
  type TxnOperation,
  waitDurationOf,
  type WaitTarget,
  type WithdrawWait,
} from '@kvd/store-protocol';
import type { TxnResult } from '../../mutations.js';
import { badRequest, type Query } from '../../query.js';
import type { JobValue } from '../../request-body.js';
import { storeStep } from './job-notes.js';
import { CHILD_PARAMETERS, readJobOptions } from './job-options.js';
import { deliveredWaitsOf, readWait } from './job-waits.js';
import { type QueueCall, rawJsonResponse, requiredText } from './queue-call.js';
import { claimLostError, endAttempt, requireClaimedJob, stepCallOf } from './worker-routes.js';

/** POST …/ID/wait?claim=C&name=N[&signal=S][&timeout_ms=N]. A wait without a signal is a sleep. */
export async function addJobWait(queue: QueueCall): Promise<HttpResponse> {
  const { query } = queue;
  const signal = query.utf8('signal');
  const givenMs = query.number('timeout_ms');
  const timeoutMs = givenMs === undefined ? undefined : waitDurationOf('timeout_ms', givenMs);
  if (signal === undefined && timeoutMs === undefined)
    throw badRequest('a wait needs signal, timeout_ms, or both');
  return addOnce(queue, query, (target) => op.wait(target, { signal, timeoutMs }));
}

/** POST …/ID/call?claim=C&name=N&child_queue=Q, and the parameters of adding a job. The body is the child's data. */
export async function callChildJob(queue: QueueCall<JobValue>): Promise<HttpResponse> {
  const { query } = queue;
  const childQueue = requiredText(query, 'child_queue', 'the queue of the child job');
  const options = readJobOptions(query, CHILD_PARAMETERS);
  // The call is made only once (J6), so its child does not have to reserve an id against a repetition.
  const child = op.enqueue(childQueue, queue.body ?? null, { ...options, keepMs: options.keepMs ?? 0 });
  return addOnce(queue, query, (target, { record }) => {
    const group = parseRecordJson(jsonMembers(Buffer.from(record).toString()).get('group') ?? '');
    checkChildGroup({ queue: target.queue, group }, child);
    return op.call(target, child);
  });
}

function waitNameOf(query: Query): string {
  const name = requiredText(query, 'name', 'the name of the wait');
  if (name === CANCEL_REQUEST) throw badRequest(`the name '${name}' is reserved`);
  return name;
}

/** Adds the wait unless the job has it, and responds with its current record. */
async function addOnce(
  queue: QueueCall,
  query: Query,
  operationFor: (target: WaitTarget, job: StoredJob) => AddWait | CallJob,
): Promise<HttpResponse> {
  const name = waitNameOf(query);
  const { job } = await requireClaimedJob(queue);
  const { id, claim } = job;
  const operation = operationFor({ queue: queue.keys.queue, id, claim, name }, job);
  let wait = await readWait(queue, name);
  // An Idempotency-Key always stores a transaction, because the wait may hold data that must stay erasable.
  if (wait === undefined || (queue.keyed !== undefined && isWaitOf(operation, wait))) {
    // The state machine adds a wait only once (rule J6), so a concurrent copy of this request does no harm.
    const operations = wait === undefined ? [operation] : [];
    wait = await waitAfter(queue, await queue.conclude(queue.keys.ifClaimed(id, claim, ...operations)));
  }
  if (!isWaitOf(operation, wait))
    throw badRequest(
      `job '${id}' already waits for something else under the name '${name}': use another name`,
    );
  return rawJsonResponse(wait);
}

export async function waitResponse(queue: QueueCall, result: TxnResult): Promise<HttpResponse> {
  return rawJsonResponse(await waitAfter(queue, result));
}

/** With an Idempotency-Key, the wait as the transaction left it, as long as the history has that. Otherwise as it is now. */
async function waitAfter(queue: QueueCall, { succeeded, revision }: TxnResult): Promise<string> {
  if (!succeeded) throw claimLostError(queue);
  const name = waitNameOf(queue.query);
  const hasKey = queue.call.headers.idempotencyKey !== undefined;
  const wait = await readWait(queue, name, queue.id, hasKey ? revision : 0).catch((error: unknown) => {
    if (error instanceof KvdError && error.code === 'KVD_COMPACTED') return readWait(queue, name);
    throw error;
  });
  if (wait === undefined) throw claimLostError(queue);
  return wait;
}

/** False if the stored wait is for another signal or queue, so that its outcome would mislead the worker. */
function isWaitOf(operation: AddWait | CallJob, wait: string): boolean {
  const fields = jsonMembers(wait);
  const signal = parseRecordJson(fields.get('signal') ?? '') ?? null;
  const childQueue = parseRecordJson(jsonMembers(fields.get('child') ?? '').get('queue') ?? '') ?? null;
  return operation.type === 'call-job'
    ? childQueue === operation.queue
    : childQueue === null && signal === operation.signal;
}

/** POST …/ID/withdraw-wait?claim=C&name=N: takes back a wait, and gives its signal back to the job (rule H3). */
export async function withdrawJobWait(queue: QueueCall): Promise<HttpResponse> {
  const { query } = queue;
  const name = waitNameOf(query);
  const { id, claim } = (await requireClaimedJob(queue)).job;
  const wait = parseStoredWait(name, (await readWait(queue, name)) ?? '');
  if (wait === null) return jsonResponse(200, { id, withdrawn: false });
  if (wait.outcome === 'signal' && wait.signal === undefined)
    throw badRequest(`the signal that wait '${name}' has received is too large to be given back`);
  const operation: WithdrawWait = {
    type: 'withdraw-wait',
    wait: { queue: queue.keys.queue, id, claim, name },
    signal: wait.signal ?? null,
    reopens: false,
  };
  return withdrawnResponse(queue, await queue.conclude(queue.keys.ifClaimed(id, claim, operation)));
}

export function withdrawnResponse(queue: QueueCall, result: TxnResult): HttpResponse {
  if (!result.succeeded) throw claimLostError(queue);
  return jsonResponse(200, { id: queue.id, withdrawn: hasChangedJob(result) });
}

/** POST …/ID/suspend?claim=C: frees the worker until one of the job's waits ends. */
export async function suspendJob(queue: QueueCall): Promise<HttpResponse> {
  const claimed = await requireClaimedJob(queue);
  // The state machine would requeue the job without using an attempt, and a faulty worker would loop forever.
  if (hasNothingToWaitFor(claimed.job))
    throw badRequest(`job '${queue.id}' has no pending wait: add one with wait or call before suspending it`);
  // The job is requeued at once if a wait has ended since it was taken (rule J4).
  return endAttempt(queue, claimed, attemptEnd.suspend);
}

/** True if every wait of the job had already ended when it was taken. */
function hasNothingToWaitFor(job: StoredJob): boolean {
  const waits = deliveredWaitsOf(job);
  if (waits === null) return false;
  return [...waits.values()]
    .map((wait) => jsonMembers(wait))
    .every((fields) => fields.has('outcome') && Number(fields.get('revision')) <= job.claim);
}

/** POST …/ID/transact?claim=C&name=N[&after=S]. The body is an array of operations, which commit together with the step. */
export async function transactJobStep(queue: QueueCall<readonly TxnOperation[]>): Promise<HttpResponse> {
  const { query } = queue;
  const call = stepCallOf(query, requiredText(query, 'name', 'the name of the step'));
  const readJob = async (): Promise<StoredJob> => (await requireClaimedJob(queue)).job;
  const committed = await storeStep(queue, readJob, {
    type: 'transaction',
    ...call,
    result: 'null',
    operations: queue.body,
  });
  if (committed === null) return jsonResponse(200, { id: queue.id, applied: false });
  return transactedResponse(queue, committed);
}

export function transactedResponse({ id }: QueueCall, committed: TxnResult): HttpResponse {
  const ofOperations = committed.results.filter(({ type }) => type !== 'step-recorded');
  const { results } = resultJson({ ...committed, results: ofOperations });
  return jsonResponse(200, { id, applied: true, results });
}
