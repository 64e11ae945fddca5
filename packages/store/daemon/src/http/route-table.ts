/**
 * ROUTES, the table of all routes that api/ declares, and matchRoute(), which finds a request's route in it. Paths are
 * not normalized, so that keys containing `//` or `..` can be addressed.
 */
import { unescape as decodeLeniently } from 'node:querystring';
import { NO_PERMISSIONS } from '@kvd/store-protocol';
import { AUTH_ROUTES } from './api/auth.js';
import { CLUSTER_ROUTES } from './api/cluster.js';
import { ERASURE_ROUTES } from './api/erasures.js';
import { FAULT_ROUTES } from './api/faults.js';
import { HISTORY_ROUTES } from './api/history.js';
import { JOURNAL_ROUTES } from './api/journals.js';
import { KEY_ROUTES } from './api/keys.js';
import { LEASE_ROUTES } from './api/leases.js';
import { LISTING_ROUTES } from './api/listings.js';
import { QUEUE_ROUTES } from './api/queues.js';
import { REPLICA_ROUTES } from './api/replica.js';
import { SCHEDULE_ROUTES } from './api/schedules.js';
import { TRACING_ROUTES } from './api/tracing.js';
import { TRANSACTION_ROUTES } from './api/transactions.js';
import { WORKER_ROUTES } from './api/workers.js';
import { WORKFLOW_ROUTES } from './api/workflows.js';
import type { ListFormat } from './call.js';
import { json, JSON_LINES } from './openapi/content.js';
import { arrayOf, component, object } from './openapi/json-schema.js';
import type { JsonList, Route, Routes, TableRoute } from './route.js';

/** It is declared here because it describes this table. */
const DOCUMENT_ROUTE: Routes = {
  'GET /v1/openapi.json': {
    operationId: 'getOpenApiDocument',
    tag: 'replica',
    summary: 'Get the OpenAPI document',
    responses: { 200: json('The OpenAPI document.', { type: 'object', additionalProperties: true }) },
    requiredPermissions: NO_PERMISSIONS,
    handler: async () => (await import('./openapi/document.js')).openApiResponse(ROUTES),
  },
};

/** The routes of one path, or all those below a queue name. */
export interface Resource {
  /** By method. Below a queue name, by method and the rest of the path, such as `POST /{id}/retry`. */
  readonly routes: ReadonlyMap<string, TableRoute>;
  /** For the Allow header. */
  readonly allowedMethods: readonly string[];
  /** The route whose permissions apply to a request that matches none of the routes. */
  readonly guard: TableRoute;
  readonly hint: string | undefined;
}

export interface RouteMatch {
  readonly resource: Resource;
  /** Undefined if the resource has no route for the request. */
  readonly route: TableRoute | undefined;
  /** The part of the path that holds the key, the name or the id, still percent-encoded. */
  readonly rawKey: string;
}

const METHODS = ['GET', 'PUT', 'POST', 'DELETE'];
/** A queue name is one segment of a path. The other placeholders that begin a resource may contain slashes. */
const QUEUE = '{queue}';

/** In the order of the OpenAPI document. */
export const ROUTES: readonly TableRoute[] = [
  KEY_ROUTES,
  LISTING_ROUTES,
  TRANSACTION_ROUTES,
  HISTORY_ROUTES,
  ERASURE_ROUTES,
  LEASE_ROUTES,
  JOURNAL_ROUTES,
  QUEUE_ROUTES,
  WORKER_ROUTES,
  WORKFLOW_ROUTES,
  SCHEDULE_ROUTES,
  CLUSTER_ROUTES,
  AUTH_ROUTES,
  REPLICA_ROUTES,
  DOCUMENT_ROUTE,
  TRACING_ROUTES,
  FAULT_ROUTES,
]
  .flatMap((routes) => Object.entries(routes))
  .flatMap(([name, declared]) => {
    const [method = '', path = ''] = name.split(' ');
    const route = tableRoute(method, path, declared, 'lines');
    return route.jsonList === undefined ? [route] : [route, jsonListRoute(route, route.jsonList)];
  });

function tableRoute(method: string, path: string, route: Route, listFormat: ListFormat): TableRoute {
  return { ...route, method, path, listFormat, querySchemas: { ...route.requiredQuery, ...route.query } };
}

/**
 * The counterpart of a route that sends JSON lines: the same handler, below /v1/json, sends one JSON object.
 *
 * It has a path of its own, because client generators expect one media type for each operation. The Accept header
 * cannot select it either: existing programs send `application/json`, and rely on getting lines.
 */
function jsonListRoute(route: TableRoute, list: JsonList): TableRoute {
  const { content, headers } = route.responses[200] ?? {};
  const item = list.item ?? content?.[JSON_LINES]?.['x-itemSchema'];
  if (item === undefined) throw new Error(`${route.operationId} declares jsonList, but sends no JSON lines`);
  const revision = headers?.['Kvd-Revision']?.schema;
  const fields = { ...(revision !== undefined && { revision }), items: arrayOf(item), ...list.fields };
  const schema = component(
    list.name,
    `The list of \`${route.operationId}\`.`,
    object(fields, list.optionalFields),
  );
  const { hint: _, ...shared } = route;
  const counterpart: Route = {
    ...shared,
    operationId: `${route.operationId}Json`,
    summary: `${route.summary}, as one JSON object`,
    responses: { 200: { ...json('The list.', schema), ...(headers !== undefined && { headers }) } },
    ...list.overrides,
  };
  return tableRoute(route.method, route.path.replace('/v1/', '/v1/json/'), counterpart, 'object');
}

/** Groups routes into resources. `keyOf` returns the key of a route's resource, or null to omit the route. */
function resourcesBy(keyOf: (path: string) => string | null): ReadonlyMap<string, Resource> {
  const groups = new Map<string, [TableRoute, ...TableRoute[]]>();
  for (const route of ROUTES) {
    const key = keyOf(route.path);
    if (key === null) continue;
    const group = groups.get(key);
    if (group === undefined) groups.set(key, [route]);
    else group.push(route);
  }
  return new Map([...groups].map(([key, routes]) => [key, resourceOf(routes)]));
}

function resourceOf(routes: readonly [TableRoute, ...TableRoute[]]): Resource {
  const allowedMethods = METHODS.flatMap((method) => {
    const route = routes.find((each) => each.method === method);
    if (route === undefined) return [];
    return method === 'GET' && !route.isStream ? ['GET', 'HEAD'] : [method];
  });
  return {
    routes: new Map(routes.map((route) => [routeKey(route.method, route.path.split(QUEUE)[1] ?? ''), route])),
    allowedMethods,
    guard: routes.find(({ requiredPermissions }) => requiredPermissions?.length !== 0) ?? routes[0],
    hint: routes.find(({ hint }) => hint !== undefined)?.hint,
  };
}

function routeKey(method: string, subpath: string): string {
  return subpath === '' ? method : `${method} ${subpath}`;
}

/** By path. */
const FIXED_RESOURCES = resourcesBy((path) => (path.includes('{') ? null : path));
/** By the path up to the queue name, such as `/v1/queues/`. */
const QUEUE_RESOURCES = resourcesBy((path) =>
  path.includes(QUEUE) ? path.slice(0, path.indexOf(QUEUE)) : null,
);
/** By the path without its placeholder, such as `/v1/kv/` or `/v1/leases//keep-alive`. */
const KEYED_RESOURCES = resourcesBy((path) =>
  path.includes('{') && !path.includes(QUEUE) ? path.replace(/\{\w+\}/, '') : null,
);

/**
 * Returns undefined if no route has such a path.
 * @param method as in the request, with GET for HEAD
 */
export function matchRoute(method: string, path: string): RouteMatch | undefined {
  const fixed = FIXED_RESOURCES.get(path);
  if (fixed !== undefined) return { resource: fixed, route: fixed.routes.get(method), rawKey: '' };
  const [prefix] = /^\/v1\/(?:json\/)?[a-z]+\//.exec(path) ?? [];
  if (prefix === undefined) return undefined;
  const rest = path.slice(prefix.length);

  const queue = QUEUE_RESOURCES.get(prefix);
  if (queue !== undefined)
    return { resource: queue, route: matchBelowQueue(queue, method, rest), rawKey: rest };

  const lastSlash = rest.lastIndexOf('/');
  const suffixed = lastSlash < 0 ? undefined : KEYED_RESOURCES.get(prefix + rest.slice(lastSlash));
  const resource = suffixed ?? KEYED_RESOURCES.get(prefix);
  if (resource === undefined) return undefined;
  const rawKey = suffixed === undefined ? rest : rest.slice(0, lastSlash);
  return { resource, route: resource.routes.get(method), rawKey };
}

/** Tries the segments after the queue name literally, and then with the first of them as an id. */
function matchBelowQueue({ routes }: Resource, method: string, rest: string): TableRoute | undefined {
  // The client is not authorized yet, so an invalid encoding is left for the handler to reject.
  const segments = rest
    .split('/')
    .slice(1)
    .map((segment) => `/${decodeLeniently(segment)}`);
  return (
    routes.get(routeKey(method, segments.join(''))) ??
    routes.get(routeKey(method, `/{id}${segments.slice(1).join('')}`))
  );
}
