/** Declares the routes for membership and backups. */
import { ADMIN, BACKUP, INTERNAL_TOKEN, MEMBERS_JSON_BYTES_MAX, readMembersQuery } from '@kvd/store-protocol';
import { binary, json } from '../openapi/content.js';
import { integer, object, string } from '../openapi/json-schema.js';
import { CONSISTENCY, RETRY_HEADERS, REVISION_HEADER, TIMEOUT_HEADER } from '../openapi/parameters.js';
import { MEMBERS_REPORT, MEMBERS_REQUEST } from '../openapi/schemas/members.js';
import { protocolBody } from '../request-body.js';
import { type Routes, withBody } from '../route.js';
import { changeMembers, listMembers } from '../routes/member-routes.js';

const READER = {
  ...string('A name under which the replica retains the entries that this client still needs.'),
  pattern: '^[A-Za-z0-9_-]{1,64}$',
};

export const CLUSTER_ROUTES: Routes = {
  'GET /v1/members': {
    operationId: 'listMembers',
    tag: 'cluster',
    summary: 'List the members of the cluster',
    headers: TIMEOUT_HEADER,
    responses: { 200: json('The members.', MEMBERS_REPORT) },
    handler: listMembers,
  },
  'POST /v1/members': withBody({
    operationId: 'changeMembers',
    tag: 'cluster',
    summary: 'Change the membership, the leader, its preferred sites or the cluster version',
    description:
      'A change requires an admin token. To wait until it is `done`, poll with `GET`, because a `POST` with the ' +
      'same `Idempotency-Key` returns its first report.',
    headers: RETRY_HEADERS,
    body: protocolBody('The change.', MEMBERS_REQUEST, readMembersQuery, {
      bytesMax: MEMBERS_JSON_BYTES_MAX,
    }),
    responses: { 200: json('The members after the change.', MEMBERS_REPORT) },
    errors: { 409: 'The change would lose the quorum, or another change must finish first.' },
    writePermissions: ADMIN,
    handler: changeMembers,
  }),
  'GET /v1/snapshot': {
    operationId: 'downloadSnapshot',
    tag: 'cluster',
    summary: 'Download a backup',
    description: 'With `max_staleness_ms` or `min_revision`, the backup is always linearizable.',
    query: CONSISTENCY,
    headers: TIMEOUT_HEADER,
    responses: {
      200: {
        ...binary('The backup file.'),
        headers: {
          ...REVISION_HEADER,
          'Kvd-Content-Hash': { required: true, schema: string('The hash of the data in the backup.') },
        },
      },
    },
    requiredPermissions: BACKUP,
    isStream: true,
    handler: (call, { auditLog, snapshots, requesters }) => {
      auditLog?.onBackup(call.token, call.remoteAddress);
      // A backup token need not have permission to read keys, so the snapshot's own reads use the identity of the
      // replica itself. The router has already checked the client's BACKUP permission.
      return snapshots.serve(call, requesters.forToken(INTERNAL_TOKEN));
    },
  },
  'GET /v1/log': {
    operationId: 'streamLog',
    tag: 'cluster',
    summary: 'Stream the replicated log, for continuous backup',
    description: '`kvctl archive run` reads this stream.',
    query: {
      from: integer('The first slot. Default: the next slot.', 1),
      reader: READER,
    },
    responses: { 200: binary('An endless stream in the format of an archive.') },
    errors: { 410: 'The log of this replica no longer includes the slot.' },
    requiredPermissions: BACKUP,
    isStream: true,
    handler: (call, { auditLog, log }) => {
      auditLog?.onBackup(call.token, call.remoteAddress);
      return log.serve(call);
    },
  },
  'POST /v1/log': {
    operationId: 'acknowledgeLog',
    tag: 'cluster',
    summary: 'Report how much of the log a reader has saved',
    description: 'The purge after an erasure waits for the readers that have reported recently.',
    requiredQuery: { reader: READER, from: integer('The first slot that the reader has not saved.', 1) },
    responses: { 200: json('The position is recorded.', object({ status: string('Always `ok`.') })) },
    requiredPermissions: BACKUP,
    handler: (call, { log }) => log.acknowledge(call),
  },
};
