/** Declares the routes that run and control workflows. */
import { ANY_WRITE, JOB_DELAY_MS_MAX, readOperationsJson, TXN_OPERATIONS_MAX } from '@kvd/store-protocol';
import { json } from '../openapi/content.js';
import {
  arrayOf,
  boolean,
  component,
  integer,
  nullable,
  number,
  object,
  string,
} from '../openapi/json-schema.js';
import { CONSISTENCY, TIMEOUT_HEADER, TRACE_HEADERS, WRITE_HEADERS } from '../openapi/parameters.js';
import {
  ID_RESULT,
  IF_SAME_JOB,
  JOB_HAS_CHANGED,
  JOB_IN_PATH,
  JOB_WAIT,
  jobParameters,
  QUEUE_IN_PATH,
} from '../openapi/schemas/job.js';
import { OPERATION, OPERATION_RESULTS } from '../openapi/schemas/transaction.js';
import { jobBody, protocolBody, TXN_FORMAT } from '../request-body.js';
import { type Routes, withBody } from '../route.js';
import {
  getConcurrency,
  requestCancel,
  runJobNow,
  setConcurrency,
  signalJob,
} from '../routes/queues/control-routes.js';
import { CHILD_PARAMETERS } from '../routes/queues/job-options.js';
import { onQueue, onQueueOnce } from '../routes/queues/queue-call.js';
import { endedResponse } from '../routes/queues/worker-routes.js';
import {
  addJobWait,
  callChildJob,
  suspendJob,
  transactedResponse,
  transactJobStep,
  waitResponse,
  withdrawJobWait,
  withdrawnResponse,
} from '../routes/queues/workflow-routes.js';
import { AFTER, CLAIM, CLAIMED, ENDED_ATTEMPT } from './workers.js';

const TOTAL = integer('The maximum number of jobs that run at a time. Default: no limit.', 1);
const PER_GROUP = integer(
  'The maximum number of jobs of one group that are in progress at a time. Default: 1.',
  1,
);
const CONCURRENCY = component(
  'QueueConcurrency',
  'The concurrency limits of a queue, across all workers.',
  object({ total: nullable(TOTAL), perGroup: PER_GROUP }),
);
const TRANSACTED_STEP = component(
  'TransactedStep',
  'The result of a transactional step.',
  object(
    {
      id: string(),
      applied: boolean('False if the step was already stored, so that this request did nothing.'),
    },
    { results: OPERATION_RESULTS },
  ),
);
const WITHDRAWN_WAIT = component(
  'WithdrawnWait',
  'The result of withdrawing a wait.',
  object({
    id: string(),
    withdrawn: boolean('False if the job has no such wait, or it is for a child job.'),
  }),
);
const WAIT_NAME = { name: string('The name of the wait, which is unique within the job.') };
const WAIT_RESPONSE = { 200: json('The wait. If it has no `outcome` yet, suspend the job.', JOB_WAIT) };

export const WORKFLOW_ROUTES: Routes = {
  'POST /v1/queues/{queue}/{id}/signal': withBody({
    operationId: 'signalJob',
    tag: 'queues',
    summary: 'Send a signal to a job',
    description: 'Each request sends another signal, so give it an `Idempotency-Key` if you may retry it.',
    pathParameters: JOB_IN_PATH,
    requiredQuery: { name: string('The name of the signal.') },
    query: IF_SAME_JOB,
    headers: WRITE_HEADERS,
    body: jobBody('The data of the signal.'),
    responses: { 200: json('The signal is kept until the job waits for it.', ID_RESULT) },
    errors: { 404: 'The job does not exist, or is done.', ...JOB_HAS_CHANGED },
    writePermissions: ANY_WRITE,
    handler: onQueue(signalJob),
  }),
  'POST /v1/queues/{queue}/{id}/request-cancel': {
    operationId: 'requestJobCancel',
    tag: 'queues',
    summary: 'Ask a job to cancel itself',
    description:
      'Its handler can then compensate. A suspended job is resumed, and so is a failed one that has a history. The responses of `take` and `keep-alive` ' +
      'have `cancelRequested` from now on. After compensating, the worker ends the job with `fail?canceled`, or with `fail?permanent` if it could not. ' +
      'The request is an event in the history, and an ended wait named `kvd:cancel`, so that a replay can react ' +
      'at the same place.',
    pathParameters: JOB_IN_PATH,
    query: IF_SAME_JOB,
    headers: WRITE_HEADERS,
    responses: { 200: json('The request is stored.', ID_RESULT) },
    errors: { 404: 'There is no job with this id, or it has completed.', ...JOB_HAS_CHANGED },
    writePermissions: ANY_WRITE,
    handler: onQueue(requestCancel),
  },
  'POST /v1/queues/{queue}/{id}/run-now': {
    operationId: 'runJobNow',
    tag: 'queues',
    summary: 'End the delay or the sleep of a job',
    description:
      'A wait for a signal or a child job is not ended, and a job does not overtake others of its group.',
    pathParameters: JOB_IN_PATH,
    query: {
      if_unchanged_since: integer(
        'Only if the job has not begun another delay or suspension, and its id has not been reused, since this revision.',
      ),
    },
    headers: WRITE_HEADERS,
    responses: { 200: json('The job is waiting for a worker.', ID_RESULT) },
    errors: { 404: 'There is no delayed or sleeping job with this id.', ...JOB_HAS_CHANGED },
    writePermissions: ANY_WRITE,
    handler: onQueue(runJobNow),
  },
  'POST /v1/queues/{queue}/settings/concurrency': {
    operationId: 'setQueueConcurrency',
    tag: 'queues',
    summary: 'Set the concurrency limits of a queue',
    description: 'A limit that is left out returns to its default.',
    pathParameters: QUEUE_IN_PATH,
    query: {
      total: TOTAL,
      per_group: PER_GROUP,
      if_revision: integer(
        'Only if the key `kvd/queue/NAME/concurrency` was last changed at this revision. 0: only if the limits are the defaults.',
      ),
    },
    headers: WRITE_HEADERS,
    responses: { 200: json('The new limits.', CONCURRENCY) },
    errors: { 409: 'The condition `if_revision` is false.' },
    writePermissions: ANY_WRITE,
    handler: onQueue(setConcurrency),
  },
  'GET /v1/queues/{queue}/settings/concurrency': {
    operationId: 'getQueueConcurrency',
    tag: 'queues',
    summary: 'Get the concurrency limits of a queue',
    pathParameters: QUEUE_IN_PATH,
    query: CONSISTENCY,
    headers: TIMEOUT_HEADER,
    responses: { 200: json('The limits.', CONCURRENCY) },
    handler: onQueue(getConcurrency),
  },
  'POST /v1/queues/{queue}/{id}/transact': withBody({
    ...CLAIMED,
    operationId: 'transactJobStep',
    headers: { ...CLAIMED.headers, ...TRACE_HEADERS },
    summary: 'Store a step and apply operations in one transaction',
    description:
      'The operations are applied exactly once, however often the request or the job is repeated. A repetition ' +
      'has no `results`. The result of the step itself is null.',
    requiredQuery: { ...CLAIM, name: string('The name of the step.') },
    query: AFTER,
    body: protocolBody(
      'The operations.',
      { ...arrayOf(OPERATION), maxItems: TXN_OPERATIONS_MAX - 1 },
      (operations) => readOperationsJson(operations, 'operations'),
      TXN_FORMAT,
    ),
    responses: { 200: json('The step is stored.', TRANSACTED_STEP) },
    errors: { 409: `${CLAIMED.errors[409]} Or an operation failed, and nothing was changed.` },
    handler: onQueueOnce(transactJobStep, transactedResponse),
  }),
  'POST /v1/queues/{queue}/{id}/wait': {
    ...CLAIMED,
    operationId: 'addJobWait',
    summary: 'Sleep, or wait for a signal',
    description:
      'Give `signal`, `timeout_ms` or both. If the job already has this wait, the request only returns it.',
    requiredQuery: { ...CLAIM, ...WAIT_NAME },
    query: {
      signal: string('The name of the signal that ends the wait. Without it, the wait is a sleep.'),
      timeout_ms: {
        ...number(
          'The wait ends after this many ms at the latest. A fraction is rounded up, and a negative number counts as 0.',
        ),
        maximum: JOB_DELAY_MS_MAX,
      },
    },
    responses: WAIT_RESPONSE,
    handler: onQueueOnce(addJobWait, waitResponse),
  },
  'POST /v1/queues/{queue}/{id}/call': withBody({
    ...CLAIMED,
    operationId: 'callChildJob',
    headers: { ...CLAIMED.headers, ...TRACE_HEADERS },
    summary: 'Add a child job, and wait for its end',
    description: 'If the job already has this wait, the request only returns it, and adds no second child.',
    requiredQuery: { ...CLAIM, ...WAIT_NAME, child_queue: string('The queue of the child job.') },
    query: jobParameters(CHILD_PARAMETERS),
    body: jobBody('The data of the child job.'),
    responses: WAIT_RESPONSE,
    handler: onQueueOnce(callChildJob, waitResponse),
  }),
  'POST /v1/queues/{queue}/{id}/withdraw-wait': {
    ...CLAIMED,
    operationId: 'withdrawJobWait',
    summary: 'Take back a sleep, or a wait for a signal',
    description:
      'If the wait has received a signal, the job can receive that signal again. Withdraw a wait that has lost a ' +
      'race, because it would otherwise still receive its signal. If the wait is added again, it keeps its ' +
      'deadline.',
    requiredQuery: { ...CLAIM, ...WAIT_NAME },
    responses: { 200: json('Whether the wait was withdrawn.', WITHDRAWN_WAIT) },
    handler: onQueueOnce(withdrawJobWait, withdrawnResponse),
  },
  'POST /v1/queues/{queue}/{id}/suspend': {
    ...CLAIMED,
    operationId: 'suspendJob',
    summary: 'Free the worker until a wait of the job ends',
    description:
      'This ends the claim, and uses no attempt. A repetition without an `Idempotency-Key` therefore gets status ' +
      '409. If the job has nothing to wait for, the status is 400.',
    responses: {
      200: json('The job is `suspended`, or `waiting` if a wait has already ended.', ENDED_ATTEMPT),
    },
    handler: onQueueOnce(suspendJob, endedResponse),
  },
};
