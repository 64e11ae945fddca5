/** Builds the OpenAPI 3.1 document from the route table. This module is loaded by the first request for the document. */
import { type HttpResponse, jsonResponse } from '@kvd/host';
import { ADMIN, BACKUP } from '@kvd/store-protocol';
import type { TableRoute } from '../route.js';
import { errorCodeTable, errorResponsesOf } from './errors.js';
import { componentSchemas, type Properties } from './json-schema.js';
import { INTRODUCTION, TAGS } from './overview.js';

let cachedResponse: HttpResponse | null = null;

export function openApiResponse(routes: readonly TableRoute[]): HttpResponse {
  if (cachedResponse === null) {
    const response = jsonResponse(200, openApiDocument(routes));
    // Encoded once, so that all responses share the bytes.
    cachedResponse = { ...response, body: Buffer.from(response.body) };
  }
  return cachedResponse;
}

function openApiDocument(routes: readonly TableRoute[]): object {
  const paths: Record<string, object> = {};
  for (const route of routes)
    paths[route.path] = { ...paths[route.path], [route.method.toLowerCase()]: operationObject(route) };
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
    // The empty requirement makes the token optional.
    security: [{}, { bearerToken: [] }],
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

export function accessNoteOf({ requiredPermissions }: TableRoute): string {
  if (requiredPermissions?.length === 0) return 'Requires no token.';
  if (requiredPermissions === ADMIN) return 'If authentication is enabled, requires an admin token.';
  if (requiredPermissions === BACKUP)
    return 'If authentication is enabled, requires the permission to make backups.';
  return '';
}

function operationObject(route: TableRoute): object {
  const { operationId, tag, summary, description = '', body } = route;
  return {
    operationId,
    tags: [tag],
    summary,
    description: `${description} ${accessNoteOf(route)}`.trim() || undefined,
    parameters: [
      ...parameterObjects('path', route.pathParameters, true),
      ...parameterObjects('query', route.requiredQuery, true),
      ...parameterObjects('query', route.query, false),
      ...parameterObjects('header', route.headers, false),
    ],
    ...(body !== undefined && { requestBody: { required: true, ...body.openApi } }),
    responses: { ...route.responses, ...errorResponsesOf(route) },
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
