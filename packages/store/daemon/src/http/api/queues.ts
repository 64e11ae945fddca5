/** Declares the routes that add, inspect and manage jobs. */
import { ANY_WRITE, TIMEOUT_MS_MAX } from '@kvd/store-protocol';
import { json, jsonLines } from '../openapi/content.js';
import { arrayOf, boolean, component, integer, nullable, object, string } from '../openapi/json-schema.js';
import {
  CONSISTENCY,
  limit,
  REVISION_HEADER,
  TIMEOUT_HEADER,
  TRACE_HEADERS,
  WRITE_HEADERS,
} from '../openapi/parameters.js';
import {
  ADDED_JOB,
  ID_RESULT,
  IF_SAME_JOB,
  JOB_DETAILS,
  JOB_EVENT,
  JOB_FIELDS,
  JOB_HAS_CHANGED,
  JOB_IN_PATH,
  JOB_STATE,
  jobParameters,
  QUEUE_IN_PATH,
} from '../openapi/schemas/job.js';
import { jobBody } from '../request-body.js';
import { type Routes, withBody } from '../route.js';
import { getJobHistory } from '../routes/queues/job-history.js';
import { ENQUEUE_PARAMETERS } from '../routes/queues/job-options.js';
import { listQueues } from '../routes/queues/list-queues.js';
import { onQueue, onQueueOnce } from '../routes/queues/queue-call.js';
import {
  addJob,
  clearQueue,
  getJob,
  listJobs,
  removeJob,
  setPaused,
  setRateLimit,
} from '../routes/queues/queue-routes.js';
import { retryAll, retryJob } from '../routes/queues/retry-routes.js';

const NO_SUCH_JOB = { 404: 'The job does not exist.' };

const FORCE = {
  force: boolean(
    'Also if a compensation is due, which then never runs. Without this, such a job is refused.',
  ),
};

const IN_SEVERAL_TRANSACTIONS =
  'This takes several transactions. A repetition with the same `Idempotency-Key` finishes an interrupted ' +
  'request, and leaves newer jobs alone. The count in the response then omits the jobs that other attempts handled.';

const JOB = component('Job', 'A job of a queue.', object(JOB_FIELDS, JOB_DETAILS));
const QUEUE_SUMMARY = component(
  'QueueSummary',
  'A queue, and the number of its jobs in each state.',
  object(
    {
      name: string(),
      waiting: integer('Jobs that wait for a worker, or for earlier jobs of their group.'),
      delayed: integer('Jobs that wait for their start time or for their next attempt.'),
      running: integer('Jobs that a worker holds.'),
      suspended: integer('Jobs that sleep, or wait for a signal or a child job.'),
      failed: integer('Jobs that have failed and need a person. Clean cancellations do not count.'),
    },
    {
      canceled: integer(
        'With `name`: the jobs that have ended with a clean cancellation. Missing if there are none.',
      ),
    },
  ),
);
const REFUSED_RETRY = component(
  'RefusedRetry',
  'A job that stays failed, because its retry needs `from`.',
  object({ id: string(), message: string() }),
);
const RETRY_RESULT = component(
  'RetryResult',
  'The number of jobs that were retried.',
  object(
    { retried: integer() },
    { refused: arrayOf(REFUSED_RETRY, 'The jobs that stay failed, because their retry needs `from`.') },
  ),
);
const PAUSE_RESULT = component('PauseResult', 'Whether the queue is paused.', object({ paused: boolean() }));
const RATE_LIMIT = component(
  'RateLimit',
  'At most `jobs` jobs start every `perMs` ms.',
  object({ jobs: integer(), perMs: integer() }),
);
const RATE_LIMIT_RESULT = component(
  'RateLimitResult',
  'The rate limit of the queue, or null if it has none.',
  object({ limit: nullable(RATE_LIMIT) }),
);

export const QUEUE_ROUTES: Routes = {
  'GET /v1/queues': {
    operationId: 'listQueues',
    tag: 'queues',
    summary: 'List the queues, and count their jobs',
    description:
      'Lists the queues that the token may read and that have a job, a worker, a schedule or a setting.',
    query: { name: string('Only the queue with this name.'), ...CONSISTENCY },
    headers: TIMEOUT_HEADER,
    responses: { 200: { ...jsonLines('One line per queue.', QUEUE_SUMMARY), headers: REVISION_HEADER } },
    hint: 'POST /v1/queues/NAME adds a job',
    jsonList: { name: 'QueueList' },
    handler: listQueues,
  },
  'POST /v1/queues/{queue}': withBody({
    operationId: 'addJob',
    tag: 'queues',
    summary: 'Add a job',
    pathParameters: QUEUE_IN_PATH,
    query: jobParameters(ENQUEUE_PARAMETERS),
    headers: { ...WRITE_HEADERS, ...TRACE_HEADERS },
    body: jobBody('The data of the job.'),
    responses: { 200: json('The job is in the queue.', ADDED_JOB) },
    writePermissions: ANY_WRITE,
    handler: onQueue(addJob),
  }),
  'GET /v1/queues/{queue}': {
    operationId: 'listJobs',
    tag: 'queues',
    summary: 'List the jobs of a queue',
    pathParameters: QUEUE_IN_PATH,
    query: {
      state: { ...JOB_STATE, description: 'Only jobs in this state.' },
      canceled: boolean(
        'If true, only the jobs that have ended with a clean cancellation. If false, only the others. Default: false with `state=failed`, and otherwise both.',
      ),
      limit: limit('The maximum number of jobs. Default: no limit.'),
      ...CONSISTENCY,
    },
    headers: TIMEOUT_HEADER,
    responses: { 200: { ...jsonLines('One line per job.', JOB), headers: REVISION_HEADER } },
    jsonList: { name: 'JobList' },
    handler: onQueue(listJobs),
  },
  'GET /v1/queues/{queue}/{id}': {
    operationId: 'getJob',
    tag: 'queues',
    summary: 'Get a job, or wait until it ends',
    pathParameters: JOB_IN_PATH,
    query: {
      wait_ms: integer('Wait up to this many ms for the job to end.', 1, TIMEOUT_MS_MAX),
      ...CONSISTENCY,
    },
    headers: TIMEOUT_HEADER,
    responses: { 200: json('The job.', JOB) },
    errors: { ...NO_SUCH_JOB, 503: 'The job has not ended within `wait_ms`, or the replica is unavailable.' },
    handler: onQueue(getJob),
  },
  'GET /v1/queues/{queue}/{id}/history': {
    operationId: 'getJobHistory',
    tag: 'queues',
    summary: 'List the outcomes of the steps and waits of a job, in order',
    pathParameters: JOB_IN_PATH,
    query: { last: integer('Only this many events, from the end.', 1), ...CONSISTENCY },
    headers: TIMEOUT_HEADER,
    responses: { 200: { ...jsonLines('One line per event.', JOB_EVENT), headers: REVISION_HEADER } },
    errors: { ...NO_SUCH_JOB, 413: 'The history is too large for one response.' },
    jsonList: { name: 'JobEventList' },
    handler: onQueue(getJobHistory),
  },
  'DELETE /v1/queues/{queue}/{id}': {
    operationId: 'removeJob',
    tag: 'queues',
    summary: 'Cancel a job, or delete one that has ended',
    pathParameters: JOB_IN_PATH,
    query: {
      if_state: { ...JOB_STATE, description: 'Only if the job is in this state.' },
      ...FORCE,
      ...IF_SAME_JOB,
    },
    headers: WRITE_HEADERS,
    responses: { 200: json('The job is removed.', ID_RESULT) },
    errors: { 404: 'The job does not exist, or is not in the state `if_state`.', ...JOB_HAS_CHANGED },
    writePermissions: ANY_WRITE,
    handler: onQueue(removeJob),
  },
  'POST /v1/queues/{queue}/{id}/retry': {
    operationId: 'retryJob',
    tag: 'queues',
    summary: 'Retry a failed job',
    description:
      'This reopens the failed steps and children that no other step has followed. When the worker repeats its ' +
      '`call`, a child that has failed is retried too. A canceled job stays canceled, and runs only to compensate. ' +
      'A retry that cannot change anything is refused, and the message shows the commands that would.',
    pathParameters: JOB_IN_PATH,
    query: {
      from: string(
        'Forget the event with this name, and all later ones. Required if a handler of `queue.workflow()` has ' +
          'compensated. The cluster cannot tell whether an HTTP worker has compensated, so without `from` that worker ' +
          'replays the failure.',
      ),
      undone: arrayOf(
        string(),
        'A call that `from` repeats, and whose effect is gone. A step gets a new idempotency key, and a child is replaced. Repeat the parameter for each call.',
      ),
      standing: arrayOf(
        string(),
        'A call that `from` repeats, and whose effect stands or never happened. It keeps its keys. Every failed call that no step has undone must be here, or in `undone`.',
      ),
      revoke: string(
        '`kvd:cancel`, if `from` precedes a request to cancel. The job then forgets that request, and runs again.',
      ),
      force: boolean(
        'Repeat only the failed call, although steps have run in reaction to it. Whatever has succeeded keeps its outcome. ' +
          'For a canceled job, it needs `from=kvd:cancel`, and says that nothing ahead of the request was undone. Refused with any other `from`.',
      ),
      ...IF_SAME_JOB,
    },
    headers: WRITE_HEADERS,
    responses: { 200: json('The job is waiting, and has all its attempts again.', ID_RESULT) },
    errors: { 404: 'There is no failed job with this id.', ...JOB_HAS_CHANGED },
    writePermissions: ANY_WRITE,
    handler: onQueue(retryJob),
  },
  'POST /v1/queues/{queue}/retry': {
    operationId: 'retryFailedJobs',
    tag: 'queues',
    summary: 'Retry all failed jobs of a queue',
    description: `The jobs are retried in the order in which they were added. Child jobs, and jobs that were asked to cancel, stay failed. ${IN_SEVERAL_TRANSACTIONS}`,
    pathParameters: QUEUE_IN_PATH,
    query: { if_unchanged_since: integer('Only the jobs that had failed by this revision.') },
    headers: WRITE_HEADERS,
    responses: { 200: json('The jobs are waiting again.', RETRY_RESULT) },
    writePermissions: ANY_WRITE,
    handler: onQueueOnce(retryAll),
  },
  'POST /v1/queues/{queue}/clear': {
    operationId: 'clearQueue',
    tag: 'queues',
    summary: 'Remove all jobs of a queue, or those in one state',
    description: `Unfinished jobs are canceled. Jobs that are added during the request stay. ${IN_SEVERAL_TRANSACTIONS}`,
    pathParameters: QUEUE_IN_PATH,
    query: { state: { ...JOB_STATE, description: 'Only jobs in this state.' }, ...FORCE },
    headers: WRITE_HEADERS,
    responses: {
      200: json(
        'The jobs are removed.',
        component(
          'ClearResult',
          'The result of clearing a queue.',
          object({ removed: integer('The number of jobs.') }),
        ),
      ),
    },
    writePermissions: ANY_WRITE,
    handler: onQueueOnce(clearQueue),
  },
  'POST /v1/queues/{queue}/pause': {
    operationId: 'pauseQueue',
    tag: 'queues',
    summary: 'Pause a queue',
    pathParameters: QUEUE_IN_PATH,
    headers: WRITE_HEADERS,
    responses: { 200: json('No further jobs start.', PAUSE_RESULT) },
    writePermissions: ANY_WRITE,
    handler: onQueue((queue) => setPaused(queue, true)),
  },
  'POST /v1/queues/{queue}/resume': {
    operationId: 'resumeQueue',
    tag: 'queues',
    summary: 'Resume a paused queue',
    pathParameters: QUEUE_IN_PATH,
    headers: WRITE_HEADERS,
    responses: { 200: json('Jobs start again.', PAUSE_RESULT) },
    writePermissions: ANY_WRITE,
    handler: onQueue((queue) => setPaused(queue, false)),
  },
  'POST /v1/queues/{queue}/limit': {
    operationId: 'setQueueRateLimit',
    tag: 'queues',
    summary: 'Set or remove the rate limit of a queue',
    description:
      'The limit is shared by all workers. Give both parameters to set it, or neither to remove it.',
    pathParameters: QUEUE_IN_PATH,
    query: {
      jobs: integer('The number of jobs that may start in each period.', 1),
      per_ms: integer('The length of the period, in ms.', 1),
    },
    headers: WRITE_HEADERS,
    responses: { 200: json('The new limit.', RATE_LIMIT_RESULT) },
    writePermissions: ANY_WRITE,
    handler: onQueue(setRateLimit),
  },
};
