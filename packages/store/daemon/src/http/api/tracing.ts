/** Declares the routes that the console's charts and diagrams use (LIVE.md). */
import { jsonResponse } from '@kvd/host';
import { ADMIN, ANY_TOKEN } from '@kvd/store-protocol';
import { eventStream, json, jsonLines } from '../openapi/content.js';
import {
  arrayOf,
  component,
  enumOf,
  integer,
  nullable,
  number,
  object,
  string,
} from '../openapi/json-schema.js';
import { TIMEOUT_HEADER } from '../openapi/parameters.js';
import { SLOT } from '../openapi/schemas/slot.js';
import type { Routes } from '../route.js';

const STATS_ROW = component(
  'StatsRow',
  "The requests of one replica's clients in one interval.",
  object({
    at: number('The start of the interval, in ms since 1970.'),
    changes: integer('The number of writes.'),
    reads: integer(),
    failed: integer(),
    times: arrayOf(
      integer(),
      'The latency histogram, with the buckets of `boundsMs` and one for slower requests.',
    ),
  }),
);
const INCIDENT = component(
  'Incident',
  'A problem that a replica has observed.',
  object(
    {
      what: enumOf(['no-leader', 'new-leader', 'silent', 'full-disk', 'slow-disk', 'started']),
      replica: integer('The affected replica, or 0 for the whole cluster.'),
      at: number('When it began, in ms since 1970.'),
      until: nullable(number('When it ended.')),
    },
    { leader: integer('The new leader.'), why: string('Why the new leader started its election.') },
  ),
);
const DISK_SPACE = component(
  'DiskSpace',
  'The space on the disk of a replica.',
  object({ freeBytes: integer(), totalBytes: integer() }),
);
const REPLICA_STATS = component(
  'ReplicaStats',
  'The recent statistics of one replica.',
  object({
    id: integer(),
    spanMs: integer('The length of the interval of a row.'),
    boundsMs: arrayOf(number(), 'The upper bounds of the latency buckets.'),
    rows: arrayOf(STATS_ROW),
    disk: nullable(DISK_SPACE),
    freeBytes: arrayOf(arrayOf(number()), 'Hourly pairs of a time and the free disk space.'),
    problems: arrayOf(INCIDENT),
  }),
);
const RECENT_STATS = component(
  'RecentStats',
  'The statistics of the last hour.',
  object({
    replicas: arrayOf(REPLICA_STATS),
    lostRows: arrayOf(STATS_ROW, 'Copies of rows that other replicas lost when they stopped.'),
  }),
);

export const TRACING_ROUTES: Routes = {
  'GET /v1/hour': {
    operationId: 'getRecentStats',
    tag: 'debugging',
    summary: 'Get the statistics of the last hour',
    responses: { 200: json('The statistics of all replicas that respond.', RECENT_STATS) },
    requiredPermissions: ANY_TOKEN,
    handler: async (_, { hourStats }) => jsonResponse(200, await hourStats.json()),
  },
  'GET /v1/slots': {
    operationId: 'traceSlots',
    tag: 'debugging',
    summary: 'Trace log slots through the replicas',
    description: 'Give at most one of the parameters.',
    query: {
      last: integer('The latest slots, this many. Default: 50.', 1, 500),
      slot: integer('This slot.', 1),
      revision: integer('The slot that created this revision.', 1),
      key: string('The slot that last changed this key.'),
      operation: string('The slot of the write with this operation id.'),
    },
    headers: TIMEOUT_HEADER,
    responses: { 200: jsonLines('One line per slot, oldest first.', SLOT) },
    errors: { 404: 'The key, revision or operation is not known.' },
    requiredPermissions: ADMIN,
    jsonList: { name: 'SlotList' },
    handler: (call, { slots }) => slots.serve(call),
  },
  'GET /v1/live': {
    operationId: 'streamActivity',
    tag: 'debugging',
    summary: 'Stream the activity of all replicas',
    description:
      'The event types are `replica`, `steps`, `elections`, `lost` and `ended`. docs/internals/LIVE.md describes ' +
      'their data.',
    responses: {
      200: eventStream('An endless stream of events.', { anyOf: [{ type: 'object' }, { type: 'array' }] }),
    },
    requiredPermissions: ADMIN,
    isStream: true,
    handler: (call, { live }) => live.serve(call),
  },
};
