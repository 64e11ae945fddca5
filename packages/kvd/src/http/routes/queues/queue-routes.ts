/**
 * The HTTP routes for queues and schedules: enqueuing, inspecting and managing jobs. The routes for workers are in
 * worker-routes.ts and workflow-routes.ts, and those for retries in retry-routes.ts.
 *
 * A schedule adds a job to its queue repeatedly, by cron expression or interval, like a BullMQ job scheduler. Queues
 * and schedules are stored as ordinary keys. Methods such as `queue.keys.pause()` only build a transaction on those
 * keys, which the handler then commits.
 *
 * Each handler receives a QueueCall, named `queue`: the HTTP request, with the queue and the job or schedule id that
 * its path names. `queue.commitAndRespond(transaction, json, resourceName)` commits and responds with `json`. If a
 * resource name such as 'job' is given and the transaction's conditions fail, it responds 404 "there is no job …".
 */
import {
  cancellationReason,
  clearJobs,
  hasScheduleEnded,
  isStillUnfinished,
  JOB_PAGE_MAX,
  jobJson,
  type JobsPage,
  type JobState,
  KvdError,
  LISTED_STATES,
  newestOptionOf,
  op,
  parameterOfJobOption,
  prefixEnd,
  type QueueAccess,
  scheduleJson,
  type StoredJob,
  TIMEOUT_MS_MAX,
  type Timetable,
} from '@kvd/protocol';
import type { HttpCall } from '../../call.js';
import { sendJsonLines } from '../../json-lines.js';
import { prepareMutation } from '../../mutations.js';
import { CONSISTENCY_PARAMETERS } from '../../query.js';
import { getConcurrency, requestCancel, runJobNow, setConcurrency, signalJob } from './control-routes.js';
import { getJobHistory } from './job-history.js';
import { ENQUEUE_PARAMETERS, SCHEDULE_PARAMETERS, readJobOptions } from './job-options.js';
import { jobJsonWithWaits } from './job-waits.js';
import { isVersionTooLow, QueueCall, rawJsonResponse, type ReadOptions } from './queue-call.js';
import { retryAll, retryJob } from './retry-routes.js';
import { type HttpResponse, httpErrorResponse, jsonResponse } from '../../respond.js';
import { firstPage, followPages, scanOf } from '../kv/scan-routes.js';
import {
  failJob,
  finishJob,
  keepJobAlive,
  readClockMs,
  releaseJob,
  setJobProgress,
  storeJobStep,
  takeJob,
} from './worker-routes.js';
import { addJobWait, callChildJob, suspendJob, transactJobStep, withdrawJobWait } from './workflow-routes.js';

type QueueHandler = (queue: QueueCall) => Promise<HttpResponse | void>;

/** Handlers by method and by the path after the queue name. `ID` stands for a job or schedule id. */
const QUEUE_HANDLERS: Readonly<Record<string, QueueHandler>> = {
  GET: listJobs,
  POST: addJob,
  'POST /take': takeJob,
  'POST /pause': (queue) => setPaused(queue, true),
  'POST /resume': (queue) => setPaused(queue, false),
  'POST /limit': setRateLimit,
  'POST /retry': retryAll,
  'POST /clear': clearQueue,
  'GET /settings/concurrency': getConcurrency,
  'POST /settings/concurrency': setConcurrency,
  'GET /ID': getJob,
  // Released clients read a cancellation from the reason in the history.
  'DELETE /ID': (queue) => queue.changeJob('remove', 'job', cancellationReason),
  'GET /ID/history': getJobHistory,
  'POST /ID/retry': retryJob,
  'POST /ID/request-cancel': requestCancel,
  'POST /ID/signal': signalJob,
  'POST /ID/run-now': runJobNow,
  'POST /ID/finish': finishJob,
  'POST /ID/fail': failJob,
  'POST /ID/release': releaseJob,
  'POST /ID/progress': setJobProgress,
  'POST /ID/step': storeJobStep,
  'POST /ID/keep-alive': keepJobAlive,
  'POST /ID/transact': transactJobStep,
  'POST /ID/wait': addJobWait,
  'POST /ID/call': callChildJob,
  'POST /ID/withdraw-wait': withdrawJobWait,
  'POST /ID/suspend': suspendJob,
};
const SCHEDULE_HANDLERS: Readonly<Record<string, QueueHandler>> = {
  GET: listSchedules,
  'PUT /ID': putSchedule,
  'DELETE /ID': (queue) =>
    queue.commitAndRespond(queue.keys.unschedule(queue.id), { id: queue.id }, 'schedule'),
};

/** Builds the handler that dispatches to one of the two tables above. */
const dispatcherFor =
  (handlers: typeof QUEUE_HANDLERS) =>
  async (call: HttpCall): Promise<HttpResponse | void> => {
    const queue = new QueueCall(call);
    const method = call.request.method === 'HEAD' ? 'GET' : call.request.method;
    // Builds a table key such as 'POST /take', or just 'GET' for the queue itself.
    const handlerFor = (path: readonly string[]) => handlers[`${method} ${['', ...path].join('/')}`.trim()];
    // Try the literal path first, and then treat its first segment as an id.
    const handler = handlerFor(queue.path) ?? handlerFor(['ID', ...queue.path.slice(1)]);
    if (handler !== undefined) return handler(queue);
    const routes = Object.keys(handlers).join(', ');
    return httpErrorResponse('KVD_NOT_FOUND', `no such path; the routes below a queue name are ${routes}`);
  };

export const queueRoute = dispatcherFor(QUEUE_HANDLERS);
export const scheduleRoute = dispatcherFor(SCHEDULE_HANDLERS);
export const QUEUE_SUBROUTES = Object.keys(QUEUE_HANDLERS);
export const SCHEDULE_SUBROUTES = Object.keys(SCHEDULE_HANDLERS);

function rejectQueryParameters(queue: QueueCall): void {
  // query() rejects every parameter that is not listed.
  queue.query();
}

/** With wait_ms, waits until the job has ended. */
async function getJob(queue: QueueCall): Promise<HttpResponse> {
  const query = queue.query('wait_ms', ...CONSISTENCY_PARAMETERS);
  const waitMs = query.integer('wait_ms', 1, TIMEOUT_MS_MAX);
  const consistency = query.consistency();
  const page = await queue.readJobs(
    { type: 'job', id: queue.id, waitsForEnd: waitMs !== undefined },
    { ...consistency, ...(waitMs !== undefined && { timeoutMs: waitMs }) },
  );
  const { jobs } = page;
  if (jobs[0] !== undefined) return rawJsonResponse(await jobJsonWithWaits(queue, jobs[0], {}, consistency));
  return isStillUnfinished(page)
    ? httpErrorResponse('KVD_TIMEOUT', `job '${queue.id}' has not finished yet`)
    : queue.notFound('job');
}

async function listJobs(queue: QueueCall): Promise<void> {
  const query = queue.query('state', 'limit', ...CONSISTENCY_PARAMETERS);
  const state = query.name('state') as JobState | undefined;
  if (state !== undefined && !LISTED_STATES.includes(state))
    throw new KvdError('KVD_BAD_REQUEST', `state must be one of ${LISTED_STATES.join(', ')}`);
  const maxJobs = query.limit() || Number.POSITIVE_INFINITY;
  const consistency = query.consistency();
  // This read only provides the revision for the response header, and fails before the response has begun.
  const { revision } = await queue.readJobs(
    state === 'suspended' ? { type: 'list', state, cursor: '', limit: 1 } : undefined,
    consistency,
  );
  await sendJsonLines(queue.call, revision, async function* lines() {
    let remaining = maxJobs;
    for (const jobState of state === undefined ? LISTED_STATES : [state])
      for await (const jobs of pagesOf(queue, jobState, Math.min(maxJobs, JOB_PAGE_MAX), consistency)) {
        yield jobs.slice(0, remaining).map((job) => jobJson(job));
        remaining -= jobs.length;
        if (remaining <= 0) return;
      }
  });
}

async function* pagesOf(
  queue: QueueCall,
  jobState: JobState,
  limit: number,
  options: ReadOptions,
): AsyncGenerator<readonly StoredJob[]> {
  for (let cursor: string | null = ''; cursor !== null; ) {
    const page: JobsPage | null = await queue
      .readJobs({ type: 'list', state: jobState, cursor, limit }, options)
      .catch((error: unknown) => {
        // A cluster that is too old to list suspended jobs has none.
        if (jobState === 'suspended' && isVersionTooLow(error)) return null;
        throw error;
      });
    if (page === null) return;
    yield page.jobs;
    cursor = page.next;
  }
}

/** The body is the job data: JSON, or else a string. */
async function addJob(queue: QueueCall): Promise<HttpResponse> {
  const query = queue.query(...Object.keys(ENQUEUE_PARAMETERS));
  const mutate = prepareMutation(queue.call);
  const options = readJobOptions(query, ENQUEUE_PARAMETERS);
  const enqueue = op.enqueue(queue.keys.queue, (await queue.body()) ?? null, options);
  return mutate({ type: 'txn', compares: [], success: [enqueue], failure: [] }, (result) => {
    const [enqueueResult] = result.type === 'txn' ? result.results : [];
    return jsonResponse(
      200,
      enqueueResult?.type === 'enqueued' ? { id: enqueueResult.id, added: enqueueResult.added } : {},
    );
  });
}

/** POST …/clear[?state=S]: removes all jobs, or those in one state. */
async function clearQueue(queue: QueueCall): Promise<HttpResponse> {
  const state = queue.query('state').name('state') as JobState | undefined;
  await queue.requireCapability('job-life-cycle', 'clearing a queue');
  const access: QueueAccess = {
    queue: queue.keys.queue,
    read: (query) => queue.readJobs(query),
    commit: async (success) => (await queue.transact({ compares: [], success, failure: [] })).results,
  };
  return jsonResponse(200, { removed: await clearJobs(access, state) });
}

function setPaused(queue: QueueCall, paused: boolean): Promise<HttpResponse> {
  rejectQueryParameters(queue);
  return queue.commitAndRespond(queue.keys.pause(paused), { paused });
}

/** Sets the rate limit shared by all workers: ?jobs=N&per_ms=N. Without parameters, removes it. */
function setRateLimit(queue: QueueCall): Promise<HttpResponse> {
  const query = queue.query('jobs', 'per_ms');
  const [jobs, perMs] = ['jobs', 'per_ms'].map((name) => query.integer(name, 1, Number.MAX_SAFE_INTEGER));
  const rateLimit = jobs && perMs ? { jobs, perMs } : null;
  const isOnlyOneGiven = rateLimit === null && (jobs ?? perMs) !== undefined;
  if (isOnlyOneGiven) throw new KvdError('KVD_BAD_REQUEST', 'jobs and per_ms must be specified together');
  return queue.commitAndRespond(queue.keys.limit(rateLimit), { limit: rateLimit });
}

/** Returns all schedules of the queue in one response. */
async function listSchedules(queue: QueueCall): Promise<HttpResponse> {
  const consistency = queue.query(...CONSISTENCY_PARAMETERS).consistency();
  // The key `schedule/ID` holds a schedule's timing and options, and `scheduled/ID` the data of its jobs.
  const valuesOf = async (kind: 'schedule' | 'scheduled'): Promise<ReadonlyMap<string, string>> => {
    const from = Buffer.from(queue.keys.keyOf(kind));
    const scan = scanOf(queue.call, { from, to: prefixEnd(from), ...consistency });
    const values = new Map<string, string>();
    for await (const { entries } of followPages(queue.call, scan, await firstPage(queue.call, scan)))
      for (const { key, value } of entries)
        values.set(Buffer.from(key).toString('utf8', from.length), Buffer.from(value).toString());
    return values;
  };
  const [scheduleById, jobDataById] = await Promise.all([valuesOf('schedule'), valuesOf('scheduled')]);
  const schedules = [...scheduleById].map(([id, record]) => scheduleJson(id, record, jobDataById.get(id)));
  return rawJsonResponse(`[${schedules.join()}]`);
}

/** ?cron=…[&time_zone=…] or ?every_ms=N. The body is the data of the scheduled jobs. */
async function putSchedule(queue: QueueCall): Promise<HttpResponse> {
  const { keys, id } = queue;
  const query = queue.query('cron', 'time_zone', 'every_ms', ...Object.keys(SCHEDULE_PARAMETERS));
  const [cron, timeZone] = ['cron', 'time_zone'].map((name) => query.bytes(name)?.toString());
  const timetable = { cron, timeZone, everyMs: query.integer('every_ms', 1, Number.MAX_SAFE_INTEGER) };
  const data = (await queue.body()) ?? null;
  const options = readJobOptions(query, SCHEDULE_PARAMETERS);
  keys.checkSchedule(id, timetable as Timetable, data, options);
  const key = Buffer.from(keys.keyOf('schedule', id));
  const { entry } = await queue.call.read('entry', { type: 'get', key, revision: 0 });
  const stored = entry === null ? undefined : Buffer.from(entry.value).toString();
  // The cluster has ended the schedule by its own clock, which may be ahead of this one.
  const nowMs = stored !== undefined && hasScheduleEnded(stored) ? await readClockMs(queue) : Date.now();
  const txns = keys.schedule(id, timetable as Timetable, data, options, { stored, nowMs });
  const newest = newestOptionOf(options);
  if (newest !== undefined)
    await queue.requireCapability(newest.capability, `a schedule with ${parameterOfJobOption(newest.name)}`);
  for (const txn of txns.slice(0, -1)) await queue.commit(txn);
  const declaration = txns.at(-1);
  return declaration === undefined ? jsonResponse(200, { id }) : queue.commitAndRespond(declaration, { id });
}
