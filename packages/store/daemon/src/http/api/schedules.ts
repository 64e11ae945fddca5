/** Declares the routes for schedules. */
import { ANY_WRITE, JOB_DELAY_MS_MAX } from '@kvd/store-protocol';
import { json } from '../openapi/content.js';
import { anyJson, arrayOf, component, integer, nullable, object, string } from '../openapi/json-schema.js';
import { CONSISTENCY, TIMEOUT_HEADER, WRITE_HEADERS } from '../openapi/parameters.js';
import { ID_RESULT, jobParameters, QUEUE_IN_PATH } from '../openapi/schemas/job.js';
import { jobBody } from '../request-body.js';
import { type Routes, withBody } from '../route.js';
import { SCHEDULE_PARAMETERS } from '../routes/queues/job-options.js';
import { onQueue } from '../routes/queues/queue-call.js';
import { deleteSchedule, listSchedules, putSchedule } from '../routes/queues/queue-routes.js';

const SCHEDULE_IN_PATH = { ...QUEUE_IN_PATH, id: string('The id of the schedule.') };
const CRON = string('A cron expression, such as `0 7 * * *`.');
const TIME_ZONE = string('The time zone of the cron expression, such as `Europe/Berlin`. Default: UTC.');
const EVERY_MS = integer('A fixed interval, in ms.', 1, JOB_DELAY_MS_MAX);

const SCHEDULE = component(
  'Schedule',
  'A schedule that adds jobs to a queue.',
  object(
    {
      id: string(),
      nextMs: nullable(integer('The time of the next run, in ms since 1970, if there is one.')),
    },
    {
      cron: CRON,
      timeZone: TIME_ZONE,
      everyMs: EVERY_MS,
      skipped: string('Why the latest run added no job.'),
      data: anyJson('The data of its jobs.'),
    },
  ),
);

export const SCHEDULE_ROUTES: Routes = {
  'PUT /v1/schedules/{queue}/{id}': withBody({
    operationId: 'putSchedule',
    tag: 'schedules',
    summary: 'Create or update a schedule',
    description: 'Give either `cron` or `every_ms`.',
    pathParameters: SCHEDULE_IN_PATH,
    query: { cron: CRON, time_zone: TIME_ZONE, every_ms: EVERY_MS, ...jobParameters(SCHEDULE_PARAMETERS) },
    headers: WRITE_HEADERS,
    body: jobBody('The data of its jobs.'),
    responses: { 200: json('The schedule is stored.', ID_RESULT) },
    writePermissions: ANY_WRITE,
    handler: onQueue(putSchedule),
  }),
  'GET /v1/schedules/{queue}': {
    operationId: 'listSchedules',
    tag: 'schedules',
    summary: 'List the schedules of a queue',
    pathParameters: QUEUE_IN_PATH,
    query: CONSISTENCY,
    headers: TIMEOUT_HEADER,
    responses: { 200: json('The schedules.', arrayOf(SCHEDULE)) },
    handler: onQueue(listSchedules),
  },
  'DELETE /v1/schedules/{queue}/{id}': {
    operationId: 'deleteSchedule',
    tag: 'schedules',
    summary: 'Delete a schedule',
    pathParameters: SCHEDULE_IN_PATH,
    query: {
      if_unchanged_since: integer('Only if the schedule has not been stored again since this revision.'),
    },
    headers: WRITE_HEADERS,
    responses: { 200: json('The schedule is deleted.', ID_RESULT) },
    errors: {
      404: 'The schedule does not exist.',
      409: 'With `if_unchanged_since`: the schedule has changed, or does not exist.',
    },
    writePermissions: ANY_WRITE,
    handler: onQueue(deleteSchedule),
  },
};
