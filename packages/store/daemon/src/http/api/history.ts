/** Declares the routes that watch, list, restore and compact changes. */
import { ADMIN } from '@kvd/store-protocol';
import { either, eventStream, json, jsonLines } from '../openapi/content.js';
import { COMPACTED, ERROR } from '../openapi/errors.js';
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
import {
  CONSISTENCY,
  KEY_OR_RANGE,
  limit,
  REVISION_HEADER,
  TIME_HEADER,
  TIMEOUT_HEADER,
  WRITE_HEADERS,
} from '../openapi/parameters.js';
import { EVENT, EVENT_DETAILS, EVENT_TYPE, OK, WRITE_REVISION } from '../openapi/schemas/common.js';
import { jsonBody } from '../request-body.js';
import { type Routes, withBody } from '../route.js';
import { getHistory, postCompact } from '../routes/kv/history-routes.js';
import { restore } from '../routes/kv/restore-routes.js';

const WATCH_PROGRESS = component(
  'WatchProgress',
  'All changes up to this revision have been sent.',
  object({ revision: integer() }),
);
const REVISION = component(
  'Revision',
  'The changes of one revision. A revision with very many events is split into several lines.',
  object(
    { revision: integer(), time: dateTime('When the change was made.'), events: arrayOf(EVENT) },
    {
      operation: string('The operation id of the write.'),
      ...bytes('idempotencyKey', 'The `Idempotency-Key` of the write.'),
      principal: string('The author of the change.'),
      reason: string('The reason for the change.'),
    },
  ),
);

const COMPACT_REQUEST = component(
  'CompactRequest',
  'Either `revision`, or a retention policy: `keepRevisions`, `keepMs` or both.',
  closedObject(
    {},
    {
      revision: integer('Discard the history up to this revision now.'),
      keepRevisions: integer('Retain this many revisions from now on.'),
      keepMs: integer('Retain the revisions of this many ms from now on.'),
    },
  ),
);

const RESTORE_REQUEST = component(
  'RestoreRequest',
  'Names either a `key` or a `prefix`, and one of `revision`, `at` and `empty`.',
  closedObject(
    {},
    {
      ...bytes('key', 'Restore this key.'),
      ...bytes('prefix', 'Restore all keys with this prefix.'),
      revision: integer('Restore the state at this revision.', 1),
      at: dateTime('Restore the state at this time.'),
      empty: boolean('Restore the state before revision 1, which has no keys. So the keys are deleted.'),
      plan: boolean('A dry run: only list what would change.'),
      ifUnchangedSince: integer(
        'Only if no key has changed since this revision. Required with an `Idempotency-Key`.',
      ),
      parts: boolean(
        'Allow several transactions if the restore is too large for one. If one of them fails, the message says ' +
          'how many were applied. Repeat the request without `ifUnchangedSince` to restore the rest. Cannot be ' +
          'combined with an `Idempotency-Key`.',
      ),
    },
  ),
);
const RESTORE_COUNTS = {
  put: integer('The number of keys that are written.'),
  deleted: integer('The number of keys that are deleted.'),
  same: integer('The number of keys that are unchanged.'),
};
const OPTIONAL_RESTORE_COUNTS = {
  withoutLease: integer(
    'The number of keys that are not restored, because their lease can no longer be used.',
  ),
  expired: integer('The number of keys that are not restored, because their expiry time has passed.'),
  erased: integer('The number of keys that are left as they are, because their past values were erased.'),
  system: integer('The number of keys of locks, workers or jobs that differ, but are left as they are.'),
};
const RESTORE_RESULT = component(
  'RestoreResult',
  'The result of a restore.',
  object(
    { revision: WRITE_REVISION, ...RESTORE_COUNTS },
    { ...OPTIONAL_RESTORE_COUNTS, transactions: integer('With `parts`: the number of transactions.') },
  ),
);
const RESTORE_CHANGE = component(
  'RestoreChange',
  'A change that a restore would make.',
  object(EVENT_TYPE, EVENT_DETAILS),
);
const PLAN_FIELDS = {
  ...RESTORE_COUNTS,
  transactions: integer('The number of transactions that the restore needs.'),
  ifUnchangedSince: integer('Pass this in the real request to do exactly what was planned.'),
};
const RESTORE_PLAN = component(
  'RestorePlan',
  'The last line of a dry run.',
  object(PLAN_FIELDS, OPTIONAL_RESTORE_COUNTS),
);

export const HISTORY_ROUTES: Routes = {
  'GET /v1/watch': {
    operationId: 'watchKeys',
    tag: 'history',
    summary: 'Stream changes as server-sent events',
    description:
      'A change is an event of the default type, and the event id is a revision. A client that accepts ' +
      '`text/event-stream` also gets events of the type `progress`. If the replica ends the watch, the last ' +
      'event has the type `ended` and holds an error. A new watch can continue from its `resumeRevision`. If its ' +
      'code is `KVD_UNAVAILABLE`, the replica may have had no leader for ten seconds, so continue at another ' +
      'one. While nothing changes, the replica sends comments whose id is the revision up to which everything ' +
      'has been sent. A client that reconnects with `Last-Event-ID`, as browsers do, misses no change. ' +
      'An `EventSource` gives up at any error status. So if `Accept` is exactly `text/event-stream`, an error that would have the ' +
      'status 429 or 503 is sent as a stream with only the event `ended`.',
    query: {
      ...KEY_OR_RANGE,
      from_revision: integer('Start at this revision. Default: only changes from now on.', 1),
      previous: boolean('Include the previous entry in each event.'),
    },
    headers: {
      'Last-Event-ID': integer(
        'Continue a watch after this revision. Overrides `from_revision`.',
        0,
        Number.MAX_SAFE_INTEGER - 1,
      ),
    },
    responses: {
      200: {
        ...eventStream('An endless stream of events.', { anyOf: [EVENT, WATCH_PROGRESS, ERROR] }),
        headers: {
          'Kvd-Revision': { required: true, schema: integer('All events are above this revision.') },
        },
      },
    },
    errors: COMPACTED,
    isStream: true,
    handler: (call, { watches, auditLog }) => watches.serve(call, auditLog),
  },
  'GET /v1/history': {
    operationId: 'getHistory',
    tag: 'history',
    summary: 'List past changes',
    query: {
      ...KEY_OR_RANGE,
      from_revision: integer('The oldest revision to include.', 1),
      to_revision: integer('The newest revision to include.', 1, Number.MAX_SAFE_INTEGER - 1),
      from_time: dateTime('Only changes from this time on. Replaces `from_revision`.'),
      to_time: dateTime('Only changes up to this time. Replaces `to_revision`.'),
      limit: limit('The maximum number of revisions. Default: no limit.'),
      reverse: boolean('List the newest revision first.'),
      ...CONSISTENCY,
    },
    headers: TIMEOUT_HEADER,
    responses: {
      200: {
        ...jsonLines(
          'One line per revision, oldest first. A revision with very many events takes several lines.',
          REVISION,
        ),
        headers: {
          ...REVISION_HEADER,
          ...TIME_HEADER,
          'Kvd-Compact-Revision': {
            required: true,
            schema: integer('The history is compacted up to this revision.'),
          },
        },
      },
    },
    errors: COMPACTED,
    isListing: true,
    jsonList: { name: 'RevisionList' },
    handler: getHistory,
  },
  'POST /v1/restore': withBody({
    operationId: 'restoreKeys',
    tag: 'history',
    summary: 'Restore keys to an earlier state',
    description:
      'Keys that were created later are deleted. The restore is one transaction, unless `parts` is set. Without ' +
      '`Kvd-Reason`, the history records a reason such as `restored as of revision 12`. A retry with an ' +
      '`Idempotency-Key` returns the original `revision`, `put` and `deleted`. Its other counts may differ if a ' +
      'key has since expired, lost its lease or been erased.',
    headers: WRITE_HEADERS,
    body: jsonBody('What to restore.', RESTORE_REQUEST),
    responses: {
      200: {
        ...either(
          json('The keys are restored.', RESTORE_RESULT),
          jsonLines('With `plan`, one line per change and then the totals.', {
            anyOf: [RESTORE_CHANGE, RESTORE_PLAN],
          }),
        ),
        headers: {
          'Kvd-Revision': { schema: integer('With `plan`: the revision of the plan.') },
          ...TIME_HEADER,
        },
      },
    },
    errors: {
      409: 'A key has changed since the plan was made.',
      ...COMPACTED,
      413: 'The request is too large, or the restore needs `parts`.',
    },
    // A restore reads all entries of its range twice.
    isListing: true,
    jsonList: {
      name: 'RestoreChangeList',
      item: RESTORE_CHANGE,
      fields: PLAN_FIELDS,
      optionalFields: OPTIONAL_RESTORE_COUNTS,
      overrides: {
        summary: 'List the changes that a restore would make, as one JSON object',
        description: 'The body must have `"plan": true`. To apply the changes, use `POST /v1/restore`.',
      },
    },
    handler: restore,
  }),
  'POST /v1/compact': withBody({
    operationId: 'compactHistory',
    tag: 'history',
    summary: 'Compact the history, or set its retention',
    description: 'Requires an admin token.',
    headers: WRITE_HEADERS,
    body: jsonBody('What to retain.', COMPACT_REQUEST),
    responses: OK,
    writePermissions: ADMIN,
    handler: postCompact,
  }),
};
