/**
 * Builds the OpenAPI 3.1 document that GET /v1/openapi.json serves. The router imports this module on the first such
 * request, so nothing in this directory is loaded at startup.
 *
 * The routing table decides which operations exist and who may call them, and the files in operations/ describe them.
 * Building fails if the two disagree. test/http/openapi.test.ts compares parameters and responses with a running cluster.
 */
import type { Endpoint } from '../endpoint.js';
import { errorCodeTable, errorResponsesOf } from './errors.js';
import { componentSchemas, type Properties } from './json-schema.js';
import type { Operation } from './operation.js';
import { AUTH_OPERATIONS } from './operations/auth.js';
import { CLUSTER_OPERATIONS } from './operations/cluster.js';
import { ERASURE_OPERATIONS } from './operations/erasures.js';
import { FAULT_OPERATIONS } from './operations/faults.js';
import { HISTORY_OPERATIONS } from './operations/history.js';
import { JOURNAL_OPERATIONS } from './operations/journals.js';
import { KEY_OPERATIONS } from './operations/keys.js';
import { LEASE_OPERATIONS } from './operations/leases.js';
import { LISTING_OPERATIONS } from './operations/listings.js';
import { QUEUE_OPERATIONS } from './operations/queues.js';
import { REPLICA_OPERATIONS } from './operations/replica.js';
import { SCHEDULE_OPERATIONS } from './operations/schedules.js';
import { TRACING_OPERATIONS } from './operations/tracing.js';
import { TRANSACTION_OPERATIONS } from './operations/transactions.js';
import { WORKER_OPERATIONS } from './operations/workers.js';
import { WORKFLOW_OPERATIONS } from './operations/workflows.js';
import { INTRODUCTION, TAGS } from './overview.js';

const OPERATIONS = [
  KEY_OPERATIONS,
  LISTING_OPERATIONS,
  TRANSACTION_OPERATIONS,
  HISTORY_OPERATIONS,
  ERASURE_OPERATIONS,
  LEASE_OPERATIONS,
  JOURNAL_OPERATIONS,
  QUEUE_OPERATIONS,
  WORKER_OPERATIONS,
  WORKFLOW_OPERATIONS,
  SCHEDULE_OPERATIONS,
  CLUSTER_OPERATIONS,
  AUTH_OPERATIONS,
  REPLICA_OPERATIONS,
  TRACING_OPERATIONS,
  FAULT_OPERATIONS,
].flatMap((operations) => Object.entries(operations));

const BEARER_TOKEN = { bearerToken: [] };
const ACCESS_NOTES: Readonly<Record<Endpoint['access'], string>> = {
  public: 'Requires no token.',
  token: '',
  backup: 'Requires a token with the permission to make backups.',
  admin: 'Requires an admin token.',
};

/** @throws Error if an endpoint has no description, or a description has no endpoint */
export function openApiDocument(endpoints: readonly Endpoint[]): object {
  const undescribed = new Map(endpoints.map((endpoint) => [`${endpoint.method} ${endpoint.path}`, endpoint]));
  const paths: Record<string, object> = {};
  for (const [name, operation] of OPERATIONS) {
    const pattern = name.replace(/\{\w+\}/g, '*');
    const endpoint = undescribed.get(pattern);
    if (endpoint === undefined) throw new Error(`the OpenAPI operation ${name} has no route`);
    undescribed.delete(pattern);
    const path = name.slice(name.indexOf('/'));
    paths[path] = { ...paths[path], [endpoint.method.toLowerCase()]: operationObject(endpoint, operation) };
  }
  if (undescribed.size > 0)
    throw new Error(`these routes have no OpenAPI description: ${[...undescribed.keys()].join(', ')}`);
  return {
    openapi: '3.1.0',
    info: {
      title: 'kvd',
      // The version of the API. That of the release is not revealed to unauthenticated clients.
      version: '1',
      description: `${INTRODUCTION}\n\n${errorCodeTable()}`,
      license: { name: 'MIT', identifier: 'MIT' },
    },
    servers: [{ url: '/', description: 'The replica that served this document.' }],
    security: [BEARER_TOKEN],
    tags: Object.entries(TAGS).map(([name, description]) => ({ name, description })),
    paths,
    components: {
      securitySchemes: {
        bearerToken: {
          type: 'http',
          scheme: 'bearer',
          description:
            'A token such as `kvd_…`. It is needed only if authentication is enabled in the cluster.',
        },
      },
      schemas: componentSchemas(),
    },
  };
}

function operationObject({ method, access }: Endpoint, operation: Operation): object {
  const { operationId, tag, summary, description = '', body } = operation;
  return {
    operationId,
    tags: [tag],
    summary,
    description: `${description} ${ACCESS_NOTES[access]}`.trim() || undefined,
    // The empty requirement makes the token optional.
    ...(access === 'public' && { security: [{}, BEARER_TOKEN] }),
    parameters: [
      ...parameterObjects('path', operation.path, true),
      ...parameterObjects('query', operation.requiredQuery, true),
      ...parameterObjects('query', operation.query, false),
      ...parameterObjects('header', operation.headers, false),
    ],
    ...(body !== undefined && { requestBody: { required: true, ...body } }),
    responses: { ...operation.responses, ...errorResponsesOf(method, operation) },
  };
}

function parameterObjects(location: string, schemas: Properties | undefined, required: boolean): object[] {
  return Object.entries(schemas ?? {}).map(([name, { description, ...schema }]) => ({
    name,
    in: location,
    description,
    ...(required && { required }),
    schema,
  }));
}
