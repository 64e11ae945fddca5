/** Declares the routes for leases. */
import { ANY_TOKEN, LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN } from '@kvd/store-protocol';
import { json, jsonLines } from '../openapi/content.js';
import { arrayOf, boolean, closedObject, component, integer, object } from '../openapi/json-schema.js';
import { CONSISTENCY, REVISION_HEADER, TIMEOUT_HEADER, WRITE_HEADERS } from '../openapi/parameters.js';
import { KEY, leaseId } from '../openapi/schemas/common.js';
import { jsonBody } from '../request-body.js';
import { type Routes, withBody } from '../route.js';
import { grantLease, keepLeaseAlive, listLeases, revokeLease, showLease } from '../routes/lease-routes.js';
import { DELETE_RESULT } from './keys.js';

const ID = { lease: leaseId('The id of the lease.') };
const TTL = { ttlMs: integer('The time to live, in ms.', LEASE_TTL_MS_MIN, LEASE_TTL_MS_MAX) };
const NOT_FOUND = { 404: 'The lease has expired, was revoked or never existed.' };

const LEASE_REQUEST = component(
  'LeaseRequest',
  'A lease to grant.',
  closedObject(TTL, { lease: leaseId('The id, below 2^53. Default: chosen by the cluster.') }),
);
const LEASE = component('Lease', 'A lease that was just granted or renewed.', object({ ...ID, ...TTL }));
const LEASE_STATUS = component(
  'LeaseStatus',
  'A lease with its remaining time. A list of leases omits their keys.',
  object(
    { ...ID, ...TTL, remainingMs: integer('The time until the lease expires, in ms.') },
    {
      keys: arrayOf(component('LeaseKey', 'A key that is attached to a lease.', object({}, KEY))),
      more: boolean('True if the lease has more keys than are listed.'),
    },
  ),
);

export const LEASE_ROUTES: Routes = {
  'POST /v1/leases': withBody({
    operationId: 'grantLease',
    tag: 'leases',
    summary: 'Grant a lease',
    headers: WRITE_HEADERS,
    body: jsonBody('The lease.', LEASE_REQUEST),
    responses: { 200: json('The new lease.', LEASE) },
    errors: { 409: 'A lease with this id exists.' },
    writePermissions: ANY_TOKEN,
    handler: grantLease,
  }),
  'GET /v1/leases': {
    operationId: 'listLeases',
    tag: 'leases',
    summary: 'List the leases',
    query: CONSISTENCY,
    headers: TIMEOUT_HEADER,
    responses: {
      200: { ...jsonLines('One line per lease, without its keys.', LEASE_STATUS), headers: REVISION_HEADER },
    },
    jsonList: { name: 'LeaseList' },
    handler: listLeases,
  },
  'GET /v1/leases/{lease}': {
    operationId: 'getLease',
    tag: 'leases',
    summary: 'Get a lease with its keys',
    pathParameters: ID,
    query: CONSISTENCY,
    headers: TIMEOUT_HEADER,
    responses: { 200: json('The lease.', LEASE_STATUS) },
    errors: NOT_FOUND,
    handler: showLease,
  },
  'POST /v1/leases/{lease}/keep-alive': {
    operationId: 'keepLeaseAlive',
    tag: 'leases',
    summary: 'Renew a lease',
    pathParameters: ID,
    headers: TIMEOUT_HEADER,
    responses: { 200: json('The lease has its full TTL again.', LEASE) },
    errors: NOT_FOUND,
    handler: keepLeaseAlive,
  },
  'DELETE /v1/leases/{lease}': {
    operationId: 'revokeLease',
    tag: 'leases',
    summary: 'Revoke a lease and delete its keys',
    pathParameters: ID,
    headers: WRITE_HEADERS,
    responses: { 200: json('The lease and its keys are deleted.', DELETE_RESULT) },
    errors: NOT_FOUND,
    handler: revokeLease,
  },
};
