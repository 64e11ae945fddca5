/** Declares the routes that read, write and delete keys. */
import {
  ANY_WRITE,
  KEY_BYTES_MAX,
  VALUE_BYTES_MAX,
  type RequiredPermission,
  writePermission,
} from '@kvd/store-protocol';
import { binary, json } from '../openapi/content.js';
import { COMPACTED } from '../openapi/errors.js';
import { boolean, component, integer, object, string } from '../openapi/json-schema.js';
import {
  CONSISTENCY,
  limit,
  POINT_IN_TIME,
  TIME_HEADER,
  TIMEOUT_HEADER,
  WRITE_HEADERS,
} from '../openapi/parameters.js';
import {
  EXPIRY,
  KEY_METADATA,
  LEASE,
  leaseId,
  PUT_EXPIRY,
  WRITE_REVISION,
} from '../openapi/schemas/common.js';
import { percentDecode } from '../query.js';
import { binaryBody } from '../request-body.js';
import { type Routes, withBody } from '../route.js';
import { deleteKey, deletePrefix, getKey, putKey } from '../routes/kv/kv-routes.js';

const KEY_IN_PATH = {
  key: string(
    `The key, 1 to ${KEY_BYTES_MAX} bytes. Slashes may be percent-encoded or not. URL libraries remove the keys ` +
      '`.` and `..` from a path; for these, use the equivalent form `/v1/kv?key=KEY`.',
  ),
};
const IF_REVISION = integer(
  'Only if the key was last changed at this revision. 0: only if it does not exist.',
);
const CONDITION_FALSE = { 409: 'The condition does not hold.' };

const PUT_RESULT = component('PutResult', 'The result of a put.', object({ revision: WRITE_REVISION }));
export const DELETE_RESULT = component(
  'DeleteResult',
  'The result of a deletion.',
  object(
    { revision: WRITE_REVISION, deleted: integer('The number of deleted keys.') },
    { more: boolean('Only if a prefix was deleted with `limit`: whether keys remain.') },
  ),
);

const mayWriteKey = (rawKey: string): RequiredPermission[] => [writePermission(percentDecode(rawKey))];

export const KEY_ROUTES: Routes = {
  'GET /v1/kv/{key}': {
    operationId: 'getKey',
    tag: 'keys',
    summary: 'Get the value of a key',
    pathParameters: KEY_IN_PATH,
    query: { ...CONSISTENCY, ...POINT_IN_TIME },
    headers: TIMEOUT_HEADER,
    responses: {
      200: {
        ...binary('The value.'),
        headers: {
          'Kvd-Create-Revision': { required: true, schema: KEY_METADATA.createRevision },
          'Kvd-Mod-Revision': { required: true, schema: KEY_METADATA.modRevision },
          'Kvd-Version': { required: true, schema: KEY_METADATA.version },
          'Kvd-Lease': { schema: LEASE.lease },
          'Kvd-Expires-Ms': { schema: EXPIRY.expiresMs },
          ...TIME_HEADER,
        },
      },
    },
    errors: { 404: 'The key does not exist.', ...COMPACTED, 413: 'The key is too long.' },
    handler: getKey,
  },
  'PUT /v1/kv/{key}': withBody({
    operationId: 'putKey',
    tag: 'keys',
    summary: 'Store a value',
    description: 'A put can have only one of `lease`, `keep_lease`, `ttl_ms` and `expires_ms`.',
    pathParameters: KEY_IN_PATH,
    query: {
      if_absent: boolean('Only if the key does not exist. Cannot be combined with `if_revision`.'),
      if_revision: IF_REVISION,
      lease: leaseId('Attach the key to this lease.'),
      keep_lease: boolean('Keep the current lease or expiry time of the key.'),
      ttl_ms: PUT_EXPIRY.ttlMs,
      expires_ms: PUT_EXPIRY.expiresMs,
    },
    headers: WRITE_HEADERS,
    body: binaryBody('The value', VALUE_BYTES_MAX),
    responses: { 200: json('The value is stored.', PUT_RESULT) },
    errors: { 404: 'The lease does not exist.', ...CONDITION_FALSE },
    writePermissions: mayWriteKey,
    handler: putKey,
  }),
  'DELETE /v1/kv/{key}': {
    operationId: 'deleteKey',
    tag: 'keys',
    summary: 'Delete a key',
    pathParameters: KEY_IN_PATH,
    query: { if_revision: IF_REVISION },
    headers: WRITE_HEADERS,
    responses: { 200: json('The key is deleted, or did not exist.', DELETE_RESULT) },
    errors: { ...CONDITION_FALSE, 413: 'The key is too long.' },
    writePermissions: mayWriteKey,
    handler: deleteKey,
  },
  'DELETE /v1/kv': {
    operationId: 'deletePrefix',
    tag: 'keys',
    summary: 'Delete all keys with a prefix',
    requiredQuery: { prefix: { ...string('The prefix, which must not be empty.'), minLength: 1 } },
    query: {
      limit: limit(
        'Delete only the first keys, at most this many. Repeat the request until `more` is false. It cannot have ' +
          'an `Idempotency-Key`.',
      ),
    },
    headers: WRITE_HEADERS,
    responses: { 200: json('The keys are deleted.', DELETE_RESULT) },
    errors: { 413: 'The keys are too many or too large to delete at once. Use `limit`.' },
    writePermissions: ANY_WRITE,
    handler: deletePrefix,
  },
};
