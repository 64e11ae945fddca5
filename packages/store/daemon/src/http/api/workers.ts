/** Declares the routes with which a worker takes jobs and reports on them. */
import { ANY_WRITE, LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN, TIMEOUT_MS_MAX } from '@kvd/store-protocol';
import { json } from '../openapi/content.js';
import { arrayOf, boolean, component, integer, number, object, string } from '../openapi/json-schema.js';
import { RETRY_HEADERS, TIMEOUT_HEADER } from '../openapi/parameters.js';
import {
  CANCEL_REQUESTED,
  ID_RESULT,
  JOB_DETAILS,
  JOB_EVENT,
  JOB_FIELDS,
  JOB_IN_PATH,
  JOB_STATE,
  QUEUE_IN_PATH,
  UNREAD_SIGNALS,
} from '../openapi/schemas/job.js';
import { jobBody } from '../request-body.js';
import { type Routes, withBody } from '../route.js';
import { onQueue, onQueueOnce } from '../routes/queues/queue-call.js';
import {
  endedResponse,
  failJob,
  finishJob,
  keepJobAlive,
  releaseJob,
  setJobProgress,
  storedResponse,
  storeJobStep,
  takeJob,
} from '../routes/queues/worker-routes.js';

export const CLAIM = {
  claim: string('Identifies the attempt. Taking the job returns it.'),
};
export const AFTER = {
  after: integer(
    'The highest `sequence` among the waits whose outcomes the worker has seen, or 0. Default: that of the last ended wait.',
    0,
  ),
};
const TTL = { ttlMs: integer('The time for which the claim is valid, in ms.') };

const CLAIMED_JOB = component(
  'ClaimedJob',
  'A job that a worker has taken.',
  object(
    { ...JOB_FIELDS, ...CLAIM, ...TTL },
    {
      ...JOB_DETAILS,
      steps: {
        type: 'object',
        additionalProperties: true,
        description: 'The results of stored steps, by name.',
      },
      history: arrayOf(JOB_EVENT),
    },
  ),
);
export const ENDED_ATTEMPT = component(
  'EndedAttempt',
  'The state of a job after an attempt.',
  object({ id: string(), state: JOB_STATE }, UNREAD_SIGNALS),
);
const RENEWED_CLAIM = component(
  'RenewedClaim',
  'A claim that was renewed.',
  object({ id: string(), ...TTL }, CANCEL_REQUESTED),
);

/** What all requests about a claimed job have in common. */
export const CLAIMED = {
  tag: 'workers',
  pathParameters: JOB_IN_PATH,
  requiredQuery: CLAIM,
  headers: RETRY_HEADERS,
  writePermissions: ANY_WRITE,
  errors: { 409: 'The worker has lost the job: its claim expired, or the job was canceled.' },
} as const;

export const WORKER_ROUTES: Routes = {
  'POST /v1/queues/{queue}/take': {
    operationId: 'takeJob',
    tag: 'workers',
    summary: 'Take the next job',
    description: 'A repetition with the same `Idempotency-Key` returns the same claim.',
    pathParameters: QUEUE_IN_PATH,
    query: {
      wait_ms: integer('Wait up to this many ms for a job. Default: 0.', 0, TIMEOUT_MS_MAX),
      ttl_ms: integer(
        'Another worker gets the job unless the claim is renewed within this many ms. Default: 30000.',
        LEASE_TTL_MS_MIN,
        LEASE_TTL_MS_MAX,
      ),
      history: boolean(
        'Include the `history` of the job. A worker that runs calls concurrently needs it to replay their outcomes ' +
          'in order.',
      ),
    },
    headers: RETRY_HEADERS,
    responses: { 200: json('The job.', CLAIMED_JOB), 204: { description: 'No job is available.' } },
    errors: { 409: 'The request is a repetition, and the claim that it returned has ended.' },
    writePermissions: ANY_WRITE,
    handler: onQueue(takeJob),
  },
  'POST /v1/queues/{queue}/{id}/finish': withBody({
    ...CLAIMED,
    operationId: 'finishJob',
    summary: 'Finish a job',
    query: {
      if_signals_read: boolean(
        'Finish the job only if it has received all its signals. If it has not, wait for the signal, handle it, ' +
          'and finish again.',
      ),
    },
    body: jobBody('The result.'),
    responses: { 200: json('The job is done.', ENDED_ATTEMPT) },
    errors: {
      409: `${CLAIMED.errors[409]} Or, with the code \`KVD_CONDITION_FALSE\`, the job has unread signals and keeps running.`,
    },
    handler: onQueueOnce(finishJob, endedResponse),
  }),
  'POST /v1/queues/{queue}/{id}/fail': withBody({
    ...CLAIMED,
    operationId: 'failJob',
    summary: 'Fail the current attempt',
    query: {
      permanent: boolean('Fail the job without further attempts.'),
      canceled: boolean(
        'Like `permanent`. If the job was asked to cancel, it has nothing left to undo, and needs no person.',
      ),
    },
    body: jobBody('The error.', () => true),
    responses: {
      200: json('The job will be retried, or has failed if this was its last attempt.', ENDED_ATTEMPT),
    },
    handler: onQueueOnce(failJob, endedResponse),
  }),
  'POST /v1/queues/{queue}/{id}/release': {
    ...CLAIMED,
    operationId: 'releaseJob',
    summary: 'Return a job to the queue without using an attempt',
    description: 'A worker should do this with its jobs when it shuts down.',
    query: {
      delay_ms: { ...number('The job does not start again for this many ms. Default: 0.'), minimum: 0 },
    },
    responses: { 200: json('The job is waiting or delayed.', ENDED_ATTEMPT) },
    handler: onQueueOnce(releaseJob, endedResponse),
  },
  'POST /v1/queues/{queue}/{id}/keep-alive': {
    ...CLAIMED,
    operationId: 'keepJobAlive',
    summary: 'Renew the claim on a job',
    headers: TIMEOUT_HEADER,
    responses: { 200: json('The claim has its full TTL again.', RENEWED_CLAIM) },
    errors: { ...CLAIMED.errors, 404: 'The lease of the claim has just expired.' },
    handler: onQueue(keepJobAlive),
  },
  'POST /v1/queues/{queue}/{id}/progress': withBody({
    ...CLAIMED,
    operationId: 'setJobProgress',
    summary: 'Report the progress of a job',
    body: jobBody('The progress.'),
    responses: { 200: json('The progress is stored.', ID_RESULT) },
    handler: onQueueOnce(setJobProgress, storedResponse),
  }),
  'POST /v1/queues/{queue}/{id}/step': withBody({
    ...CLAIMED,
    operationId: 'storeJobStep',
    summary: 'Store the result of a step',
    description:
      'Later attempts receive the result with the job. The first result stored under a name is kept. In the ' +
      'history, a step follows all waits that had ended when it was stored. A worker that lets a step race with ' +
      'a wait passes `after` to record the order that it saw.',
    requiredQuery: { ...CLAIM, name: string('The name of the step.') },
    query: {
      failed: boolean(
        'The step has failed, and the body is its error. This outcome is final: later attempts find it in ' +
          '`history`, and not in `steps`. To have the next attempt run the step again, fail the attempt without ' +
          'storing the error.',
      ),
      ...AFTER,
    },
    body: jobBody('The result of the step.', (query) => query.flag('failed')),
    responses: { 200: json('The step is stored.', ID_RESULT) },
    handler: onQueueOnce(storeJobStep, storedResponse),
  }),
};
