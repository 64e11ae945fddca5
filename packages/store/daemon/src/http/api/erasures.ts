/** Declares the routes that erase keys and list erasures. */
import { json, jsonLines } from '../openapi/content.js';
import {
  arrayOf,
  boolean,
  bytes,
  closedObject,
  component,
  dateTime,
  integer,
  object,
  string,
} from '../openapi/json-schema.js';
import { limit, TIMEOUT_HEADER, WRITE_HEADERS } from '../openapi/parameters.js';
import { jsonBody } from '../request-body.js';
import { type Routes, withBody } from '../route.js';
import { listErasures, postErase } from '../routes/kv/erasure-routes.js';

const TARGET = {
  ...bytes('key', 'One key.'),
  ...bytes('prefix', 'All keys with this prefix, which must not be empty.'),
  queue: string('With `job`: the name of the queue.'),
  job: string('The id of a job.'),
  journal: string('With `index`: the name of the journal.'),
  index: integer('The index of a journal entry.', 1),
};
const ERASED = {
  id: integer('The number of the erasure.', 1),
  revision: integer('The revision that the erasure created.'),
  erased: integer('The number of keys that existed and were deleted.'),
};

const ERASE_REQUEST = component(
  'EraseRequest',
  'Names exactly one target: a `key`, a `prefix`, a `queue` and a `job`, or a `journal` and an `index`.',
  closedObject(
    {},
    {
      ...TARGET,
      reason: string('The reason, which stays on record. Replaces the header `Kvd-Reason`.'),
      force: boolean('With `job`: erase it even if it, or a descendant, has a compensation due.'),
      dry_run: boolean('Only count the keys that would be deleted.'),
    },
  ),
);
const ERASE_RESULT = component(
  'EraseResult',
  'An erasure returns `id`, `revision` and `erased`. A dry run returns `wouldErase` and `revision`.',
  object(
    { revision: integer('The revision that the erasure created, or at which a dry run counted.') },
    {
      id: ERASED.id,
      erased: ERASED.erased,
      childrenUnknown: boolean(
        'Present if the job may have had child jobs that the retained history does not link to it.',
      ),
      wouldErase: integer('With `dry_run`: the number of keys that would be deleted.'),
    },
  ),
);

const replica = integer('The id of the replica.', 1);
const ERASURE = component(
  'Erasure',
  'The permanent record of an erasure, and how far the members have purged it from their files.',
  object(
    {
      ...ERASED,
      time: dateTime('When the erasure was applied.'),
      cluster: string('The id of the cluster to which `id` and `revision` refer.'),
      purged: arrayOf(replica, 'The members that have purged it.'),
      pending: arrayOf(
        object({ replica, waitingFor: string('What its purge is waiting for.') }),
        'The members that have not.',
      ),
    },
    {
      ...TARGET,
      principal: string('Who erased.'),
      reason: string('The reason that was given.'),
      completed: dateTime('When all members had purged it. Absent until then.'),
      quarantined: arrayOf(
        object({ replica, directory: string('A path relative to its data directory.') }),
        'Quarantined directories, which are never purged and may contain erased values.',
      ),
    },
  ),
);

export const ERASURE_ROUTES: Routes = {
  'POST /v1/erase': withBody({
    operationId: 'erase',
    tag: 'history',
    summary: 'Erase keys, a job or a journal entry, with all past values',
    description:
      'Requires the permission to erase. The values cannot be read from then on, and the replicas purge them from ' +
      'their files in the background. This cannot be undone.',
    headers: WRITE_HEADERS,
    body: jsonBody('What to erase.', ERASE_REQUEST),
    responses: { 200: json('The erasure was applied, or the dry run is finished.', ERASE_RESULT) },
    handler: postErase,
  }),
  'GET /v1/erasures': {
    operationId: 'listErasures',
    tag: 'history',
    summary: 'List the erasures and the progress of their purges',
    query: {
      after: integer('Only erasures with a higher id.'),
      limit: limit('The maximum number of erasures. Default: no limit.'),
    },
    headers: TIMEOUT_HEADER,
    responses: { 200: jsonLines('One line per erasure, oldest first.', ERASURE) },
    hint: 'POST /v1/erase erases keys',
    jsonList: { name: 'ErasureList' },
    handler: listErasures,
  },
};
