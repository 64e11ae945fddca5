/**
 * The HTTP routing table: the required permissions, the methods and the handlers of each path. Paths are not
 * normalized, so that every key can be addressed.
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
  NOTHING,
  ofJournal,
  OWN_TOKEN,
  SOME_WRITE,
  type TokenId,
  write,
} from '@kvd/protocol';
import type { ReplicaApi } from '@kvd/replica';
import type { Chaos } from '../faults/chaos.js';
import type { PastHour } from '../live/hour-stats-collector.js';
import type { Requesters } from '../requests/requester-cache.js';
import type { Authorizer } from '../auth/authorizer.js';
import { mayJoin, tokenOf } from '../auth/identity.js';
import type { ReadLog } from '../auth/read-audit-log.js';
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
import { members } from './routes/member-routes.js';
import { getAuth, postAuth } from './routes/auth-routes.js';
import { Call } from './call.js';
import { scan } from './routes/kv/scan-routes.js';
import { folders } from './routes/kv/folder-routes.js';
import { history, postCompact } from './routes/kv/history-routes.js';
import { findRevisions } from './routes/kv/point-in-time.js';
import { appendEntry, listJournals, readEntries } from './routes/journal-routes.js';
import { deleteKey, deletePrefix, getKey, putKey } from './routes/kv/kv-routes.js';
import { postOutcome, postTxn } from './routes/kv/txn-routes.js';
import { grantLease, keepLeaseAlive, listLeases, revokeLease, showLease } from './routes/lease-routes.js';
import type { LiveStreams } from './routes/console/live-routes.js';
import type { LocalRoutes } from './routes/console/local-routes.js';
import type { LogStreams } from './routes/backup/log-routes.js';
import { pageResponse } from './routes/console/page-routes.js';
import { percentDecode, splitKey } from './query.js';
import { queueRoute, scheduleRoute } from './routes/queues/queue-routes.js';
import { type HttpResponse, httpErrorResponse, jsonResponse, OK, sendResponse } from './respond.js';
import { restore } from './routes/kv/restore-routes.js';
import { search } from './routes/kv/search-routes.js';
import type { SlotRoutes } from './routes/console/slot-routes.js';
import type { SnapshotStreams } from './routes/backup/snapshot-routes.js';
import type { WatchStreams } from './routes/kv/watch-routes.js';

/** The objects that the routes use. */
export interface HttpTargets {
  readonly replica: Pick<ReplicaApi, 'status' | 'takeTurn' | 'refusalOf'>;
  readonly requesters: Requesters;
  readonly door: Pick<Authorizer, 'refusalOf'>;
  /** Whether this replica requires TLS. */
  readonly requiresTls: boolean;
  /** The audit log of reads, or null if it is disabled. */
  readonly reads?: ReadLog | null;
  readonly watches: WatchStreams;
  readonly snapshots: SnapshotStreams;
  readonly log: LogStreams;
  readonly live: LiveStreams;
  readonly slots: SlotRoutes;
  readonly hour: Pick<PastHour, 'json'>;
  /** Null unless kvctl runs this replica in a cluster on this machine. */
  readonly local?: LocalRoutes | null;
  readonly chaos: Chaos;
  readonly metrics: { text(): Promise<string> };
  readonly facts: () => DaemonInfo;
}

/** Returns the response, or nothing if it has sent the response itself. */
type Handler = (call: Call, targets: HttpTargets) => Promise<HttpResponse | void> | HttpResponse | void;

interface Route {
  readonly GET?: Handler;
  readonly PUT?: Handler;
  readonly POST?: Handler;
  readonly DELETE?: Handler;
  /**
   * The permissions required for routes that this process serves by itself. Other requests go to the replica, which
   * authorizes them based on their content (RIGHTS.md).
   */
  readonly needs?: readonly RequiredPermission[];
  /**
   * The minimum permissions for a write. The replica authorizes every write that can be parsed. For one that cannot, a
   * client that lacks these gets a permission error instead of the validation error.
   */
  readonly changeNeeds?: readonly RequiredPermission[] | ((rawKey: string) => readonly RequiredPermission[]);
  /** The response is endless or costs a snapshot, so HEAD is not supported. */
  readonly isStream?: true;
  /** Whether the path exists on this replica. */
  readonly isThere?: (call: Call, targets: HttpTargets) => boolean;
  /** A hint for clients that use an unsupported method, naming what they probably meant. */
  readonly hint?: string;
}

/** Refuses query parameters. */
const withoutQuery =
  (handler: Handler): Handler =>
  (call, targets) => {
    call.query();
    return handler(call, targets);
  };

/** Wraps a read that may specify a point in time. */
const pointInTime =
  (handler: Handler): Handler =>
  async (call, targets) => {
    await findRevisions(call);
    return handler(call, targets);
  };

const isLocal = (call: Call, { local }: HttpTargets): boolean => local?.isThereFor(call) ?? false;

/** A path that ends with a slash matches everything below it. */
const ROUTES: Readonly<Record<string, Route>> = {
  // These four ignore query parameters, because probes and scrapers add their own.
  '/livez': { needs: NOTHING, GET: (_, { replica, facts }) => livenessResponse(replica.status(), facts()) },
  '/readyz': { needs: NOTHING, GET: (_, { replica, facts }) => readinessResponse(replica.status(), facts()) },
  '/metrics': { needs: ANY_TOKEN, GET: async (_, { metrics }) => metricsResponse(await metrics.text()) },
  '/v1/status': {
    needs: ANY_TOKEN,
    GET: ({ token }, { replica, facts }) => {
      const status = replica.status();
      const isAdmin = replica.refusalOf(ADMIN, token) === null;
      return jsonResponse(200, statusJson(isAdmin ? status : withoutAdminDetails(status), facts()));
    },
  },
  '/v1/hour': {
    needs: ANY_TOKEN,
    GET: withoutQuery(async (_, { hour }) => jsonResponse(200, await hour.json())),
  },
  '/v1/slots': { needs: ADMIN, GET: (call, { slots }) => slots.serve(call) },
  '/v1/live': { needs: ADMIN, isStream: true, GET: withoutQuery((call, { live }) => live.serve(call)) },
  '/v1/snapshot': {
    needs: BACKUP,
    isStream: true,
    GET: (call, { reads, snapshots, requesters }) => {
      reads?.onBackup(call.token, call.remoteAddress);
      // Authorization was checked above. A backup token need not have permission to read keys.
      return snapshots.serve(call, requesters.of(OWN_TOKEN));
    },
  },
  '/v1/log': {
    needs: BACKUP,
    isStream: true,
    GET: (call, { reads, log }) => {
      reads?.onBackup(call.token, call.remoteAddress);
      return log.serve(call);
    },
  },
  '/v1/local': {
    needs: ADMIN,
    isThere: isLocal,
    GET: (_, { local }) => local?.show(),
    POST: (call, { local }) => local?.act(call),
  },
  '/v1/local/faults': {
    needs: ADMIN,
    isThere: isLocal,
    GET: (_, { local }) => local?.showFaults(),
    PUT: (call, { local }) => local?.setFaults(call),
  },
  '/v1/chaos': {
    needs: ADMIN,
    GET: (_, { chaos, replica }) => chaosResponse(chaos, replica.status()),
    PUT: withoutQuery(async (call, { chaos, replica }) => {
      await setChaos(chaos, call);
      return chaosResponse(chaos, replica.status());
    }),
  },
  '/v1/chaos/campaign': {
    needs: ADMIN,
    POST: (_, { chaos }) => {
      chaos.campaign();
      return OK;
    },
  },
  '/v1/kv': {
    changeNeeds: SOME_WRITE,
    GET: pointInTime(scan),
    DELETE: deletePrefix,
    hint: 'PUT /v1/kv/KEY stores a value',
  },
  '/v1/kv/': {
    changeNeeds: (key) => [write(percentDecode(key))],
    GET: pointInTime(getKey),
    PUT: putKey,
    DELETE: deleteKey,
  },
  '/v1/history': { GET: pointInTime(history) },
  '/v1/folders': { GET: pointInTime(folders) },
  '/v1/search': { GET: pointInTime(search) },
  '/v1/watch': { isStream: true, GET: (call, { watches, reads }) => watches.serve(call, reads) },
  '/v1/leases': { changeNeeds: ANY_TOKEN, GET: listLeases, POST: withoutQuery(grantLease) },
  '/v1/leases/': { GET: showLease, DELETE: withoutQuery(revokeLease) },
  '/v1/leases/*/keep-alive': { POST: withoutQuery(keepLeaseAlive) },
  '/v1/journals': { GET: listJournals, hint: 'POST /v1/journals/NAME adds an entry' },
  '/v1/journals/': {
    changeNeeds: (name) => [ofJournal('write', percentDecode(name).toString())],
    GET: (call, { watches }) => readEntries(call, watches),
    POST: withoutQuery(appendEntry),
  },
  '/v1/queues/': {
    changeNeeds: SOME_WRITE,
    GET: queueRoute,
    POST: queueRoute,
    DELETE: withoutQuery(queueRoute),
  },
  '/v1/schedules/': {
    changeNeeds: SOME_WRITE,
    GET: scheduleRoute,
    PUT: scheduleRoute,
    DELETE: withoutQuery(scheduleRoute),
  },
  '/v1/txn': { POST: withoutQuery(postTxn) },
  '/v1/outcome': { POST: withoutQuery(postOutcome) },
  '/v1/compact': { changeNeeds: ADMIN, POST: withoutQuery(postCompact) },
  '/v1/restore': { POST: withoutQuery(restore) },
  '/v1/members': { changeNeeds: ADMIN, GET: withoutQuery(members), POST: withoutQuery(members) },
  '/v1/auth': {
    changeNeeds: ADMIN,
    GET: getAuth,
    POST: withoutQuery((call, { replica }) => postAuth(call, replica.status())),
  },
};

const KEEP_ALIVE = '/keep-alive';

/** Returns the route for a path, and the part of the path that holds the key or id. */
function find(path: string): readonly [Route | undefined, string] {
  const route = ROUTES[path];
  if (route !== undefined && !path.endsWith('/')) return [route, ''];
  const [folder = ''] = /^\/v1\/[a-z]+\//.exec(path) ?? [];
  const tail = path.slice(folder.length);
  if (folder === '/v1/leases/' && tail.endsWith(KEEP_ALIVE))
    return [ROUTES[`${folder}*${KEEP_ALIVE}`], tail.slice(0, -KEEP_ALIVE.length)];
  return [ROUTES[folder], tail];
}

/** @param method as in the request, with GET for HEAD */
function needsOfRoute(method: string, path: string): readonly RequiredPermission[] {
  // Any client may ask whether authentication is enabled.
  if (path === '/v1/auth' && method === 'GET') return NOTHING;
  const [route] = find(path);
  return route === undefined ? ADMIN : (route.needs ?? ANY_TOKEN);
}

/**
 * Serves a request, or throws an error for exceptionResponse(). `enter` is called with the token of an authorized client, and
 * its result is awaited before the body is read.
 */
export async function route(
  shared: HttpTargets,
  request: IncomingMessage,
  response: ServerResponse,
  expectsContinue: boolean,
  enter: (token: TokenId) => Promise<void> | undefined,
): Promise<void> {
  const target = originForm(request.url ?? '');
  const mark = target.indexOf('?');
  const path = mark < 0 ? target : target.slice(0, mark);
  const rawQuery = mark < 0 ? '' : target.slice(mark + 1);
  const method = request.method === 'HEAD' ? 'GET' : (request.method ?? '');
  const page = method === 'GET' ? await pageResponse(path, request.headers) : null;
  if (page !== null) return sendResponse(request, response, page);
  const token = tokenOf(request);
  const needs = needsOfRoute(method, path);
  const refusal = await shared.door.refusalOf(needs, token);
  if (refusal !== null) {
    // Prometheus would report a replica that rejects its token as down.
    const isScrape = path === '/metrics' && 'x-prometheus-scrape-timeout-seconds' in request.headers;
    const anonymous =
      method === 'GET' && (token === NO_TOKEN || isScrape) ? anonymousResponse(shared, path, request) : null;
    if (anonymous === null) throw new KvdError(refusal.code, refusal.message);
    return sendResponse(request, response, anonymous);
  }
  const [found, tail] = find(path);
  const wait = found?.needs !== undefined ? shared.replica.takeTurn(token) : null;
  if (wait !== null) throw new KvdError('KVD_OVERLOADED', wait);
  if (needs.length > 0) await enter(token);

  // ?key= is for keys that a path cannot express: every URL library treats the key `..` as the parent directory.
  const { rawKey, rest } = path === '/v1/kv' ? splitKey(rawQuery) : { rawKey: undefined, rest: rawQuery };
  const chosen = rawKey === undefined ? found : ROUTES['/v1/kv/'];
  const call = new Call(
    request,
    response,
    expectsContinue,
    shared.requesters.of(token),
    rawKey ?? tail,
    rest,
  );
  if (chosen === undefined || chosen.isThere?.(call, shared) === false)
    throw new KvdError('KVD_NOT_FOUND', 'no such path; keys are at /v1/kv/KEY');
  const handler = chosen.isStream && request.method === 'HEAD' ? undefined : chosen[method as 'GET'];
  if (handler === undefined || !METHODS.includes(method))
    return call.send(notAllowed(chosen.isStream ? (request.method ?? '') : method, chosen));
  try {
    const answer = await handler(call, shared);
    if (answer !== undefined) call.send(answer);
  } catch (error) {
    const { changeNeeds = NOTHING } = chosen;
    if (method === 'GET' || !(error instanceof KvdError && BAD_REQUESTS.includes(error.code))) throw error;
    const denial = await shared.door.refusalOf(
      typeof changeNeeds === 'function' ? changeNeeds(call.rawKey) : changeNeeds,
      token,
    );
    throw denial?.code === 'KVD_FORBIDDEN' ? new KvdError(denial.code, denial.message) : error;
  }
}

const BAD_REQUESTS: readonly ErrorCode[] = ['KVD_BAD_REQUEST', 'KVD_TOO_LARGE'];
const METHODS = ['GET', 'PUT', 'POST', 'DELETE'];

/** The reduced response for a client without a token, or null if the path has none. */
function anonymousResponse(
  { replica, requiresTls }: HttpTargets,
  path: string,
  request: IncomingMessage,
): HttpResponse | null {
  if (path === '/v1/status') return anonymousStatus(replica.status(), mayJoin(request, requiresTls));
  return path === '/metrics' ? anonymousMetrics(replica.status()) : null;
}

/**
 * Returns the path and query. Proxies, and clients that treat this server as one, send the absolute URL. (RFC 9112,
 * 3.2.2)
 */
function originForm(target: string): string {
  return target.replace(/^https?:\/\/[^/?]*/i, '');
}

function notAllowed(method: string, route: Route): HttpResponse {
  const allowed = METHODS.filter((each) => route[each as 'GET'] !== undefined);
  const allow = allowed
    .flatMap((each) => (each === 'GET' && !route.isStream ? ['GET', 'HEAD'] : [each]))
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
