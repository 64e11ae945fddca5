/**
 * The HTTP routing table (ROUTES), and route(), which authorizes a request and calls its handler. Paths are not
 * normalized, so that keys containing `//` or `..` can be addressed.
 *
 * A client authenticates with a token. Routes require NO_PERMISSIONS (open to all), ANY_TOKEN (any valid token),
 * ANY_WRITE (write access to some key), BACKUP or ADMIN. refusalOf() returns why a token is denied, or null if it is
 * allowed.
 *
 * The "replica" is the part of this process that runs Paxos and serves reads and writes. The "daemon" is the rest.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import {
  ADMIN,
  ANY_TOKEN,
  BACKUP,
  type ErrorCode,
  KvdError,
  type RequiredPermission,
  NO_TOKEN,
  NO_PERMISSIONS,
  journalPermission,
  INTERNAL_TOKEN,
  ANY_WRITE,
  type TokenId,
  writePermission,
} from '@kvd/protocol';
import type { ReplicaApi } from '@kvd/replica';
import type { Chaos } from '../faults/chaos.js';
import type { HourStatsCollector } from '../live/hour-stats-collector.js';
import type { RequesterCache } from '../requests/requester-cache.js';
import type { Authorizer } from '../auth/authorizer.js';
import { mayJoin, tokenOf } from '../auth/identity.js';
import type { ReadAuditLog } from '../auth/read-audit-log.js';
import {
  chaosResponse,
  type DaemonInfo,
  anonymousMetrics,
  anonymousStatus,
  livenessResponse,
  metricsResponse,
  readinessResponse,
  setChaos,
  statusJson,
  withoutAdminDetails,
} from './routes/admin-routes.js';
import { serveMembers } from './routes/member-routes.js';
import { getAuth, postAuth } from './routes/auth-routes.js';
import { HttpCall } from './call.js';
import type { Endpoint } from './endpoint.js';
import { scan } from './routes/kv/scan-routes.js';
import { listErasures, postErase } from './routes/kv/erasure-routes.js';
import { listFolder } from './routes/kv/folder-routes.js';
import { getHistory, postCompact } from './routes/kv/history-routes.js';
import { resolveTimesToRevisions } from './routes/kv/point-in-time.js';
import { appendEntry, listJournals, readEntries } from './routes/journal-routes.js';
import { deleteKey, deletePrefix, getKey, putKey } from './routes/kv/kv-routes.js';
import { postOutcome, postTxn } from './routes/kv/txn-routes.js';
import { grantLease, keepLeaseAlive, listLeases, revokeLease, showLease } from './routes/lease-routes.js';
import type { LiveStreams } from './routes/console/live-routes.js';
import type { LocalRoutes } from './routes/console/local-routes.js';
import type { LogStreams } from './routes/backup/log-routes.js';
import { pageResponse } from './routes/console/page-routes.js';
import { percentDecode, splitKey } from './query.js';
import { listQueues } from './routes/queues/list-queues.js';
import {
  QUEUE_SUBROUTES,
  queueRoute,
  SCHEDULE_SUBROUTES,
  scheduleRoute,
} from './routes/queues/queue-routes.js';
import { type HttpResponse, httpErrorResponse, jsonResponse, OK, sendResponse } from './respond.js';
import { restore } from './routes/kv/restore-routes.js';
import { search } from './routes/kv/search-routes.js';
import type { SlotRoutes } from './routes/console/slot-routes.js';
import type { SnapshotStreams } from './routes/backup/snapshot-routes.js';
import type { WatchStreams } from './routes/kv/watch-routes.js';

/** The objects that the routes use. */
export interface RouteTargets {
  readonly replica: Pick<ReplicaApi, 'status' | 'chargeRateLimit' | 'refusalOf'>;
  /** Provides, for each token, an object that sends requests to the replica with that token's permissions. */
  readonly requesters: RequesterCache;
  readonly authorizer: Pick<Authorizer, 'refusalOf'>;
  /** Whether this replica requires TLS. */
  readonly requiresTls: boolean;
  /** The audit log of reads, or null if it is disabled. */
  readonly auditLog?: ReadAuditLog | null;
  readonly watches: WatchStreams;
  readonly snapshots: SnapshotStreams;
  /** Streams the Paxos log to backup archives. */
  readonly log: LogStreams;
  /** Streams the replicas' activity to the web console. */
  readonly live: LiveStreams;
  /** Shows what a log slot contains, and when each replica processed it. */
  readonly slots: SlotRoutes;
  /** Statistics of the last hour. */
  readonly hourStats: Pick<HourStatsCollector, 'json'>;
  /** Null unless kvctl runs this replica in a cluster on this machine. */
  readonly local?: LocalRoutes | null;
  /** Fault injection: kills and restores this replica's Paxos roles. */
  readonly chaos: Chaos;
  readonly metrics: { text(port: 'own', token: TokenId): Promise<string> };
  readonly daemonInfo: () => DaemonInfo;
}

/** Returns the response, or nothing if it has sent the response itself. */
type RouteHandler = (
  call: HttpCall,
  targets: RouteTargets,
) => Promise<HttpResponse | void> | HttpResponse | void;

interface Route {
  readonly GET?: RouteHandler;
  readonly PUT?: RouteHandler;
  readonly POST?: RouteHandler;
  readonly DELETE?: RouteHandler;
  /**
   * Set for routes that the daemon answers itself, without a request to the replica. Other routes need only a valid
   * token here: the replica then authorizes each request by the keys that it touches (AUTH.md).
   */
  readonly requiredPermissions?: readonly RequiredPermission[];
  /**
   * The least that a token needs for any write on this route. Used only to choose the error for a malformed write,
   * which never reaches the replica's authorization: a client without these gets "forbidden" instead of "bad request".
   */
  readonly writePermissions?:
    | readonly RequiredPermission[]
    | ((rawKey: string) => readonly RequiredPermission[]);
  /** The response is endless or costs a snapshot, so HEAD is not supported. */
  readonly isStream?: true;
  /** Whether the path exists on this replica. */
  readonly isAvailable?: (call: HttpCall, targets: RouteTargets) => boolean;
  /** A hint for clients that use an unsupported method, naming what they probably meant. */
  readonly hint?: string;
  /** Set if the handlers dispatch further by the rest of the path: its methods and paths, such as `POST /ID/retry`. */
  readonly subroutes?: readonly string[];
}

/** Wraps a handler so that any query parameter is rejected. */
const withoutQuery =
  (handler: RouteHandler): RouteHandler =>
  (call, targets) => {
    // query() throws for every parameter that is not among its arguments.
    call.query();
    return handler(call, targets);
  };

/** Wraps a read handler so that the query may give a time instead of a revision, as in `?at=2026-01-31T12:00:00Z`. */
const pointInTime =
  (handler: RouteHandler): RouteHandler =>
  async (call, targets) => {
    await resolveTimesToRevisions(call);
    return handler(call, targets);
  };

/** Whether this replica belongs to a development cluster that only this machine can reach. */
const isLocal = (call: HttpCall, { local }: RouteTargets): boolean => local?.isAvailableFor(call) ?? false;

/**
 * A path that ends with a slash matches everything below it. `*` stands for one id. Each method needs a description in
 * openapi/operations.
 */
const ROUTES: Readonly<Record<string, Route>> = {
  // These four ignore query parameters, because probes and scrapers add their own.
  '/livez': {
    requiredPermissions: NO_PERMISSIONS,
    GET: (_, { replica, daemonInfo }) => livenessResponse(replica.status(), daemonInfo()),
  },
  '/readyz': {
    requiredPermissions: NO_PERMISSIONS,
    GET: (_, { replica, daemonInfo }) => readinessResponse(replica.status(), daemonInfo()),
  },
  '/metrics': {
    requiredPermissions: ANY_TOKEN,
    GET: async ({ token }, { metrics }) => metricsResponse(await metrics.text('own', token)),
  },
  '/v1/status': {
    requiredPermissions: ANY_TOKEN,
    GET: ({ token }, { replica, daemonInfo }) => {
      const status = replica.status();
      const isAdmin = replica.refusalOf(ADMIN, token) === null;
      return jsonResponse(200, statusJson(isAdmin ? status : withoutAdminDetails(status), daemonInfo()));
    },
  },
  '/v1/openapi.json': {
    requiredPermissions: NO_PERMISSIONS,
    GET: withoutQuery(serveOpenApiDocument),
  },
  '/v1/hour': {
    requiredPermissions: ANY_TOKEN,
    GET: withoutQuery(async (_, { hourStats }) => jsonResponse(200, await hourStats.json())),
  },
  '/v1/slots': { requiredPermissions: ADMIN, GET: (call, { slots }) => slots.serve(call) },
  '/v1/live': {
    requiredPermissions: ADMIN,
    isStream: true,
    GET: withoutQuery((call, { live }) => live.serve(call)),
  },
  '/v1/snapshot': {
    requiredPermissions: BACKUP,
    isStream: true,
    GET: (call, { auditLog, snapshots, requesters }) => {
      auditLog?.onBackup(call.token, call.remoteAddress);
      // A backup token need not have permission to read keys, so the snapshot's own reads use the identity of the
      // replica itself. route() has already checked the client's BACKUP permission.
      return snapshots.serve(call, requesters.forToken(INTERNAL_TOKEN));
    },
  },
  '/v1/log': {
    requiredPermissions: BACKUP,
    isStream: true,
    GET: (call, { auditLog, log }) => {
      auditLog?.onBackup(call.token, call.remoteAddress);
      return log.serve(call);
    },
    POST: (call, { log }) => log.acknowledge(call),
  },
  '/v1/local': {
    requiredPermissions: ADMIN,
    isAvailable: isLocal,
    GET: (_, { local }) => local?.show(),
    POST: (call, { local }) => local?.runAction(call),
  },
  '/v1/local/faults': {
    requiredPermissions: ADMIN,
    isAvailable: isLocal,
    GET: (_, { local }) => local?.showFaults(),
    PUT: (call, { local }) => local?.setFaults(call),
  },
  '/v1/chaos': {
    requiredPermissions: ADMIN,
    GET: (_, { chaos, replica }) => chaosResponse(chaos, replica.status()),
    PUT: withoutQuery(async (call, { chaos, replica }) => {
      await setChaos(chaos, call);
      return chaosResponse(chaos, replica.status());
    }),
  },
  '/v1/chaos/campaign': {
    requiredPermissions: ADMIN,
    POST: (_, { chaos }) => {
      chaos.campaign();
      return OK;
    },
  },
  '/v1/kv': {
    writePermissions: ANY_WRITE,
    GET: pointInTime(scan),
    DELETE: deletePrefix,
    hint: 'PUT /v1/kv/KEY stores a value',
  },
  '/v1/kv/': {
    writePermissions: (key) => [writePermission(percentDecode(key))],
    GET: pointInTime(getKey),
    PUT: putKey,
    DELETE: deleteKey,
  },
  '/v1/history': { GET: pointInTime(getHistory) },
  '/v1/folders': { GET: pointInTime(listFolder) },
  '/v1/search': { GET: pointInTime(search) },
  '/v1/watch': { isStream: true, GET: (call, { watches, auditLog }) => watches.serve(call, auditLog) },
  '/v1/leases': { writePermissions: ANY_TOKEN, GET: listLeases, POST: withoutQuery(grantLease) },
  '/v1/leases/': { GET: showLease, DELETE: withoutQuery(revokeLease) },
  '/v1/leases/*/keep-alive': { POST: withoutQuery(keepLeaseAlive) },
  '/v1/journals': { GET: listJournals, hint: 'POST /v1/journals/NAME adds an entry' },
  '/v1/journals/': {
    writePermissions: (name) => [journalPermission('write', percentDecode(name).toString())],
    GET: (call, { watches }) => readEntries(call, watches),
    POST: withoutQuery(appendEntry),
  },
  '/v1/queues': { GET: listQueues, hint: 'POST /v1/queues/NAME adds a job' },
  '/v1/queues/': {
    writePermissions: ANY_WRITE,
    subroutes: QUEUE_SUBROUTES,
    GET: queueRoute,
    POST: queueRoute,
    DELETE: withoutQuery(queueRoute),
  },
  '/v1/schedules/': {
    writePermissions: ANY_WRITE,
    subroutes: SCHEDULE_SUBROUTES,
    GET: scheduleRoute,
    PUT: scheduleRoute,
    DELETE: withoutQuery(scheduleRoute),
  },
  '/v1/txn': { POST: withoutQuery(postTxn) },
  '/v1/outcome': { POST: withoutQuery(postOutcome) },
  '/v1/compact': { writePermissions: ADMIN, POST: withoutQuery(postCompact) },
  '/v1/restore': { POST: withoutQuery(restore) },
  '/v1/erase': { POST: withoutQuery(postErase) },
  '/v1/erasures': { GET: listErasures, hint: 'POST /v1/erase erases keys' },
  '/v1/members': {
    writePermissions: ADMIN,
    GET: withoutQuery(serveMembers),
    POST: withoutQuery(serveMembers),
  },
  '/v1/auth': {
    writePermissions: ADMIN,
    GET: getAuth,
    POST: withoutQuery((call, { replica }) => postAuth(call, replica.status())),
  },
};

/** Built on the first request for it. */
let openApiResponse: HttpResponse | null = null;

async function serveOpenApiDocument(): Promise<HttpResponse> {
  const { openApiDocument } = await import('./openapi/document.js');
  if (openApiResponse === null) {
    const response = jsonResponse(200, openApiDocument(listEndpoints()));
    // Encoded once, so that all responses share the bytes.
    openApiResponse = { ...response, body: Buffer.from(response.body) };
  }
  return openApiResponse;
}

/** Every method and path that ROUTES serves. */
export function listEndpoints(): Endpoint[] {
  return Object.entries(ROUTES).flatMap(([routePath, route]) => {
    const basePath = routePath.endsWith('/') ? `${routePath}*` : routePath;
    return (route.subroutes ?? methodsOf(route)).map((subroute) => {
      // Either a method alone, such as `GET`, or a method and the rest of the path, such as `POST /ID/retry`.
      const [method = '', subpath = ''] = subroute.split(' ');
      const path = basePath + subpath.replace('/ID', '/*');
      return { method, path, access: accessOf(requiredPermissionsOfRoute(method, path)) };
    });
  });
}

function accessOf(permissions: readonly RequiredPermission[]): Endpoint['access'] {
  if (permissions.length === 0) return 'public';
  if (permissions === ADMIN) return 'admin';
  return permissions === BACKUP ? 'backup' : 'token';
}

function methodsOf(route: Route): string[] {
  return METHODS.filter((method) => route[method as 'GET'] !== undefined);
}

const KEEP_ALIVE = '/keep-alive';

/** Returns the route for a path, and the part of the path that holds the key or id. */
function findRoute(path: string): readonly [Route | undefined, string] {
  const route = ROUTES[path];
  if (route !== undefined && !path.endsWith('/')) return [route, ''];
  const [pathPrefix = ''] = /^\/v1\/[a-z]+\//.exec(path) ?? [];
  const pathKey = path.slice(pathPrefix.length);
  if (pathPrefix === '/v1/leases/' && pathKey.endsWith(KEEP_ALIVE))
    return [ROUTES[`${pathPrefix}*${KEEP_ALIVE}`], pathKey.slice(0, -KEEP_ALIVE.length)];
  return [ROUTES[pathPrefix], pathKey];
}

/** @param method as in the request, with GET for HEAD */
function requiredPermissionsOfRoute(method: string, path: string): readonly RequiredPermission[] {
  // Any client may ask whether authentication is enabled.
  if (path === '/v1/auth' && method === 'GET') return NO_PERMISSIONS;
  const [route] = findRoute(path);
  return route === undefined ? ADMIN : (route.requiredPermissions ?? ANY_TOKEN);
}

/**
 * Serves a request, or throws an error that the HTTP server turns into a response.
 * @param expectsContinue the client sent "Expect: 100-continue"
 * @param admit applies the server's concurrency limits. It is awaited after authorization and before the body is read,
 *   except on routes that are open to all.
 */
export async function route(
  targets: RouteTargets,
  request: IncomingMessage,
  response: ServerResponse,
  expectsContinue: boolean,
  admit: (token: TokenId) => Promise<void> | undefined,
): Promise<void> {
  const { path, rawQuery } = splitTarget(request.url ?? '');
  const method = request.method === 'HEAD' ? 'GET' : (request.method ?? '');
  // The web console's static files need no token.
  const consoleFile =
    method === 'GET' && !path.startsWith('/v1/') ? await pageResponse(path, request.headers) : null;
  if (consoleFile !== null) return sendResponse(request, response, consoleFile);

  const token = tokenOf(request);
  const requiredPermissions = requiredPermissionsOfRoute(method, path);
  const refusal = await targets.authorizer.refusalOf(requiredPermissions, token);
  if (refusal !== null) {
    const reducedResponse =
      method === 'GET' && isAnonymous(request, path, token)
        ? anonymousResponse(targets, path, request)
        : null;
    if (reducedResponse === null) throw new KvdError(refusal.code, refusal.message);
    return sendResponse(request, response, reducedResponse);
  }

  const [matchedRoute, pathKey] = findRoute(path);
  // The replica rate-limits the requests that reach it. Those that the daemon answers itself are charged here.
  const rateLimitMessage =
    matchedRoute?.requiredPermissions !== undefined ? targets.replica.chargeRateLimit(token) : null;
  if (rateLimitMessage !== null) throw new KvdError('KVD_OVERLOADED', rateLimitMessage);
  if (requiredPermissions.length > 0) await admit(token);

  // ?key= is for keys that a path cannot express: every URL library treats the key `..` as the parent directory.
  // So `/v1/kv?key=K` is served like `/v1/kv/K`.
  const { rawKey: queryKey, rest: remainingQuery } =
    path === '/v1/kv' ? splitKey(rawQuery) : { rawKey: undefined, rest: rawQuery };
  const selectedRoute = queryKey === undefined ? matchedRoute : ROUTES['/v1/kv/'];
  const call = new HttpCall(
    request,
    response,
    expectsContinue,
    targets.requesters.forToken(token),
    queryKey ?? pathKey,
    remainingQuery,
  );
  if (selectedRoute === undefined || selectedRoute.isAvailable?.(call, targets) === false)
    throw new KvdError('KVD_NOT_FOUND', 'no such path; keys are at /v1/kv/KEY');
  const handler =
    selectedRoute.isStream && request.method === 'HEAD' ? undefined : selectedRoute[method as 'GET'];
  if (handler === undefined || !METHODS.includes(method))
    return call.send(notAllowed(selectedRoute.isStream ? (request.method ?? '') : method, selectedRoute));
  try {
    const httpResponse = await handler(call, targets);
    if (httpResponse !== undefined) call.send(httpResponse);
  } catch (error) {
    const isMalformedWrite =
      method !== 'GET' && error instanceof KvdError && VALIDATION_ERROR_CODES.includes(error.code);
    if (!isMalformedWrite) throw error;
    // Prefer a permission error to the validation error (see `Route.writePermissions`).
    const writeRefusal = await targets.authorizer.refusalOf(writePermissionsOf(selectedRoute, call), token);
    throw writeRefusal?.code === 'KVD_FORBIDDEN'
      ? new KvdError(writeRefusal.code, writeRefusal.message)
      : error;
  }
}

function writePermissionsOf(
  { writePermissions = NO_PERMISSIONS }: Route,
  call: HttpCall,
): readonly RequiredPermission[] {
  return typeof writePermissions === 'function' ? writePermissions(call.rawKey) : writePermissions;
}

const VALIDATION_ERROR_CODES: readonly ErrorCode[] = ['KVD_BAD_REQUEST', 'KVD_TOO_LARGE'];
const METHODS = ['GET', 'PUT', 'POST', 'DELETE'];

/**
 * True if a client that was denied is to be treated as one without a token. That includes Prometheus with a bad token,
 * because it would otherwise report the replica as down.
 */
function isAnonymous(request: IncomingMessage, path: string, token: TokenId): boolean {
  const isPrometheusScrape = path === '/metrics' && 'x-prometheus-scrape-timeout-seconds' in request.headers;
  return token === NO_TOKEN || isPrometheusScrape;
}

/** The reduced response for a client without a token, or null if the path has none. */
function anonymousResponse(
  { replica, requiresTls }: RouteTargets,
  path: string,
  request: IncomingMessage,
): HttpResponse | null {
  // mayJoin(): the client could join as a replica, so it may see the members' addresses.
  if (path === '/v1/status') return anonymousStatus(replica.status(), mayJoin(request, requiresTls));
  return path === '/metrics' ? anonymousMetrics(replica.status()) : null;
}

/**
 * Splits a request target into its path and its query. Proxies, and clients that treat this server as one, send the
 * absolute URL, whose scheme and host are dropped. (RFC 9112, 3.2.2)
 */
export function splitTarget(target: string): { readonly path: string; readonly rawQuery: string } {
  const pathAndQuery = target.startsWith('/') ? target : target.replace(/^https?:\/\/[^/?]*/i, '');
  const queryStart = pathAndQuery.indexOf('?');
  if (queryStart < 0) return { path: pathAndQuery, rawQuery: '' };
  return { path: pathAndQuery.slice(0, queryStart), rawQuery: pathAndQuery.slice(queryStart + 1) };
}

function notAllowed(method: string, route: Route): HttpResponse {
  const allow = methodsOf(route)
    .flatMap((allowed) => (allowed === 'GET' && !route.isStream ? ['GET', 'HEAD'] : [allowed]))
    .join(', ');
  const hint = route.hint === undefined ? '' : `; ${route.hint}`;
  return httpErrorResponse(
    'KVD_METHOD_NOT_ALLOWED',
    `${method} is not allowed here; allowed: ${allow}${hint}`,
    {
      Allow: allow,
    },
  );
}
