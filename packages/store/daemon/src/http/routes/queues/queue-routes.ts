/**
 * The HTTP routes for queues and schedules: enqueuing, inspecting and managing jobs. The routes for workers are in
 * worker-routes.ts and workflow-routes.ts, and those for retries in retry-routes.ts.
 *
 * A schedule adds a job to its queue repeatedly, by cron expression or interval, like a BullMQ job scheduler. Queues
 * and schedules are stored as ordinary keys. Methods such as `queue.keys.pause()` only build a transaction on those
 * keys, which the handler then commits.
 *
 * Each handler receives a QueueCall, named `queue`: the HTTP request, with the queue and the job or schedule id that
 * its path names.
 */
import { type HttpResponse, jsonResponse } from '@kvd/host';
import {
  cancellationReason,
  clearJobs,
  hasScheduleEnded,
  isCanceled,
  isStillUnfinished,
  JOB_PAGE_MAX,
  jobJson,
  type JobsPage,
  type JobState,
  ERRORS,
  KvdError,
  LISTED_STATES,
  op,
  prefixEnd,
  type QueueAccess,
  scheduleJson,
  type StoredJob,
  supports,
  type Timetable,
} from '@kvd/store-protocol';
import { sendJsonLines } from '../../json-lines.js';
import { prepareMutation, revisionOfFirstAttempt } from '../../mutations.js';
import type { JobValue } from '../../request-body.js';
import { ENQUEUE_PARAMETERS, SCHEDULE_PARAMETERS, readJobOptions } from './job-options.js';
import { jobJsonWithWaits } from './job-waits.js';
import { isSameSchedule } from './preconditions.js';
import { hasChangedResponse, type QueueCall, rawJsonResponse, type ReadOptions } from './queue-call.js';
import { httpErrorResponse } from '../../respond.js';
import { firstPage, followPages, scanOf } from '../kv/scan-routes.js';
import { readClockMs } from './worker-routes.js';

/** With wait_ms, waits until the job has ended. */
export async function getJob(queue: QueueCall): Promise<HttpResponse> {
  const { query } = queue;
  const waitMs = query.integer('wait_ms');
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

/** @throws KvdError KVD_BAD_REQUEST */
function stateParameter({ query }: QueueCall, name: string): JobState | undefined {
  const state = query.name(name) as JobState | undefined;
  if (state !== undefined && !LISTED_STATES.includes(state))
    throw new KvdError('KVD_BAD_REQUEST', `${name} must be one of ${LISTED_STATES.join(', ')}`);
  return state;
}

export async function listJobs(queue: QueueCall): Promise<void> {
  const { query } = queue;
  const state = stateParameter(queue, 'state');
  const maxJobs = query.limit() || Number.POSITIVE_INFINITY;
  const canceled = query.has('canceled') || state === 'failed' ? query.flag('canceled') : undefined;
  const pageLimit = canceled === undefined ? Math.min(maxJobs, JOB_PAGE_MAX) : JOB_PAGE_MAX;
  const consistency = query.consistency();
  // This read only provides the revision for the response header, and fails before the response has begun.
  const { revision } = await queue.readJobs(
    state === 'suspended' ? { type: 'list', state, cursor: '', limit: 1 } : undefined,
    consistency,
  );
  await sendJsonLines(queue.call, revision, async function* lines() {
    let remaining = maxJobs;
    for (const jobState of state === undefined ? LISTED_STATES : [state])
      for await (const page of pagesOf(queue, jobState, pageLimit, consistency)) {
        const jobs = canceled === undefined ? page : page.filter((job) => isCanceled(job) === canceled);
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
  for (let cursor: string | null = ''; cursor !== null;) {
    const page: JobsPage = await queue.readJobs({ type: 'list', state: jobState, cursor, limit }, options);
    yield page.jobs;
    cursor = page.next;
  }
}

/** The body is the job data: JSON, or else a string. */
export async function addJob(queue: QueueCall<JobValue>): Promise<HttpResponse> {
  const { query } = queue;
  const mutate = prepareMutation(queue.call);
  const options = readJobOptions(query, ENQUEUE_PARAMETERS);
  const add = (keepMs: number | undefined): Promise<HttpResponse> => {
    const enqueue = op.enqueue(queue.keys.queue, queue.body ?? null, { ...options, keepMs });
    return mutate({ type: 'txn', compares: [], success: [enqueue], failure: [] }, (result) => {
      const [enqueueResult] = result.type === 'txn' ? result.results : [];
      return jsonResponse(
        200,
        enqueueResult?.type === 'enqueued' ? { id: enqueueResult.id, added: enqueueResult.added } : {},
      );
    });
  };
  const response = await add(options.keepMs);
  // An Idempotency-Key that 0.9.0 has stored belongs to the command with its default, which was 0 also for a chosen id.
  const isKeyTaken = response.status === ERRORS.KVD_IDEMPOTENCY_CONFLICT.httpStatus;
  const hasNewDefault = options.id !== undefined && options.keepMs === undefined;
  return isKeyTaken && hasNewDefault && queue.call.headers.idempotencyKey !== undefined ? add(0) : response;
}

/** Older replicas do not know `force`, and refuse no deletion. */
async function needsForce({ query, call }: QueueCall): Promise<boolean> {
  return query.flag('force') && supports(await call.clusterVersion(), 'due-compensations');
}

export async function removeJob(queue: QueueCall): Promise<HttpResponse> {
  const state = stateParameter(queue, 'if_state');
  const removal = queue.keys.change('remove', queue.id, state, await needsForce(queue));
  // Clients read a cancellation from the reason in the history.
  return queue.changeJob(removal, state === undefined ? 'job' : `${state} job`, cancellationReason);
}

/** POST …/clear[?state=S]: removes all jobs, or those in one state. */
export async function clearQueue(queue: QueueCall): Promise<HttpResponse> {
  const state = queue.query.name('state') as JobState | undefined;
  const access: QueueAccess = {
    queue: queue.keys.queue,
    force: await needsForce(queue),
    read: (query) => queue.readJobs(query),
    commit: async (success) => (await queue.transact({ compares: [], success, failure: [] })).results,
  };
  // An attempt that continues an interrupted one leaves the jobs that were added in between.
  const firstRevision = await revisionOfFirstAttempt(queue.call, queue.call.fingerprint().toString('hex'));
  return jsonResponse(200, { removed: await clearJobs(access, state, firstRevision) });
}

export function setPaused(queue: QueueCall, paused: boolean): Promise<HttpResponse> {
  return queue.commitAndRespond(queue.keys.pause(paused), { paused });
}

/** Sets the rate limit shared by all workers: ?jobs=N&per_ms=N. Without parameters, removes it. */
export function setRateLimit(queue: QueueCall): Promise<HttpResponse> {
  const { query } = queue;
  const [jobs, perMs] = ['jobs', 'per_ms'].map((name) => query.integer(name));
  const rateLimit = jobs && perMs ? { jobs, perMs } : null;
  const isOnlyOneGiven = rateLimit === null && (jobs ?? perMs) !== undefined;
  if (isOnlyOneGiven) throw new KvdError('KVD_BAD_REQUEST', 'jobs and per_ms must be specified together');
  return queue.commitAndRespond(queue.keys.limit(rateLimit), { limit: rateLimit });
}

/** Returns all schedules of the queue in one response. */
export async function listSchedules(queue: QueueCall): Promise<HttpResponse> {
  const consistency = queue.query.consistency();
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
export async function putSchedule(queue: QueueCall<JobValue>): Promise<HttpResponse> {
  const { keys, id } = queue;
  const { query } = queue;
  const [cron, timeZone] = ['cron', 'time_zone'].map((name) => query.bytes(name)?.toString());
  const timetable = { cron, timeZone, everyMs: query.integer('every_ms') };
  const data = queue.body ?? null;
  const options = readJobOptions(query, SCHEDULE_PARAMETERS);
  keys.checkSchedule(id, timetable as Timetable, data, options);
  const key = Buffer.from(keys.keyOf('schedule', id));
  const { entry } = await queue.call.read('entry', { type: 'get', key, revision: 0 });
  const stored = entry === null ? undefined : Buffer.from(entry.value).toString();
  // The cluster has ended the schedule by its own clock, which may be ahead of this one.
  const nowMs = stored !== undefined && hasScheduleEnded(stored) ? await readClockMs(queue) : Date.now();
  const txns = keys.schedule(id, timetable as Timetable, data, options, { stored, nowMs });
  for (const txn of txns.slice(0, -1)) await queue.commit(txn);
  const declaration = txns.at(-1);
  return declaration === undefined ? jsonResponse(200, { id }) : queue.commitAndRespond(declaration, { id });
}

export function deleteSchedule(queue: QueueCall): Promise<HttpResponse> {
  const { keys, id, seenRevision } = queue;
  const deletion = keys.unschedule(id);
  const compares = [...deletion.compares, ...isSameSchedule(keys, id, seenRevision)];
  const refusal =
    seenRevision === undefined ? queue.notFound('schedule') : hasChangedResponse(`schedule '${id}'`);
  return queue.commitAndRespond({ ...deletion, compares }, { id }, refusal);
}
