/**
 * The table of HTTP paths: who may ask, which methods there are, and who answers. Paths are not normalised, so every
 * key can be named.
 */
import type { IncomingMessage } from 'node:http';
import {
  ADMIN,
  ANY_TOKEN,
  BACKUP,
  KvdError,
  type Need,
  NO_TOKEN,
  NOTHING,
  OWN_TOKEN,
  type TokenId,
} from '@kvd/protocol';
import type { ReplicaApi } from '@kvd/replica';
import type { Chaos } from '../chaos.js';
import type { PastHour } from '../live/past-hour.js';
import type { Requester } from '../requests/requester.js';
import type { Requesters } from '../requests/requesters.js';
import type { Door } from '../rights/door.js';
import { mayJoin, tokenOf } from '../rights/identity.js';
import type { ReadLog } from '../rights/read-log.js';
import {
  chaosAnswer,
  type DaemonFacts,
  littleMetrics,
  littleStatus,
  liveAnswer,
  metricsAnswer,
  readyAnswer,
  setChaos,
  statusAnswer,
} from './admin-routes.js';
import { getAuth, postAuth } from './auth-routes.js';
import type { RoutedCall, Call } from './call.js';
import { folders } from './folder-routes.js';
import { history, postCompact } from './history-routes.js';
import { deleteKey, deletePrefix, getKey, putKey } from './kv-routes.js';
import { grantLease, keepLeaseAlive, listLeases, revokeLease, showLease } from './lease-routes.js';
import { appendEntry, listJournals, readEntries } from './journal-routes.js';
import type { LiveStreams } from './live-routes.js';
import type { LocalRoutes } from './local-routes.js';
import type { LogStreams } from './log-routes.js';
import { getMembers, postMembers } from './member-routes.js';
import { pageAnswer } from './page-routes.js';
import { queueRoute, scheduleRoute } from './queue-routes.js';
import { Query, splitKey } from './query.js';
import { withRevisions } from './query-times.js';
import { type Answer, errorAnswer, jsonAnswer, sendAnswer } from './respond.js';
import { restore } from './restore-routes.js';
import { scan } from './scan-routes.js';
import { search } from './search-routes.js';
import type { SlotRoutes } from './slot-routes.js';
import type { SnapshotStreams } from './snapshot-routes.js';
import { postOutcome, postTxn } from './txn-routes.js';
import type { WatchStreams } from './watch-routes.js';

/** The objects that the routes use. */
export interface HttpTargets {
  readonly replica: Pick<ReplicaApi, 'status' | 'takeTurn'>;
  readonly requesters: Requesters;
  readonly door: Pick<Door, 'refusalOf'>;
  /** Is TLS required here? */
  readonly requiresTls: boolean;
  /** Null: nobody wants to know who reads what. */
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
  readonly facts: () => DaemonFacts;
}

/** The objects that serve one request. `requester` has the token that came with it. */
type Targets = HttpTargets & { readonly requester: Requester };

/** Returns the answer, or nothing once it has served the request itself. */
type Handler = (targets: Targets, asked: RoutedCall) => Promise<Answer | void> | Answer | void;

interface Route {
  readonly GET?: Handler;
  readonly PUT?: Handler;
  readonly POST?: Handler;
  readonly DELETE?: Handler;
  /**
   * The right to ask at all, for what this process answers alone. Other requests go to the replica, which judges them by
   * their content (RIGHTS.md).
   */
  readonly needs?: readonly Need[];
  /** The answer has no end, or costs a snapshot, so there is no HEAD. */
  readonly isStream?: true;
  /** Some paths are only there for some replicas. */
  readonly isThere?: (targets: HttpTargets, call: Call) => boolean;
  /** What clients probably wanted that use a method which is not there. */
  readonly hint?: string;
}

/** Refuses query parameters. */
const plain =
  (handler: Handler): Handler =>
  (targets, asked) => {
    new Query(asked.rawQuery, []);
    return handler(targets, asked);
  };
/** A handler that needs no more than a requester, the request and its query. */
const simple =
  (handler: (requester: Requester, call: RoutedCall, rawQuery: string) => Promise<Answer | void>): Handler =>
  ({ requester }, asked) =>
    handler(requester, asked, asked.rawQuery);
const noteBackup = ({ reads }: Targets, { token, request }: RoutedCall): void =>
  reads?.onBackup(token, request.socket.remoteAddress ?? '');

/** The same for reads that may be of the past. */
const past =
  (handler: Parameters<typeof simple>[0]): Handler =>
  async ({ requester }, asked) => {
    const rawQuery = await withRevisions(requester, asked);
    return handler(requester, { ...asked, rawQuery }, rawQuery);
  };

/** A handler of the paths that break a replica of a cluster on this machine. */
const local =
  (handler: (routes: LocalRoutes, call: Call) => ReturnType<Handler>): Handler =>
  ({ local: routes }, asked) =>
    routes ? handler(routes, asked) : undefined;
const isLocal = ({ local: routes }: HttpTargets, call: Call): boolean => routes?.isThereFor(call) ?? false;

/** A path that ends with a slash stands for all below it. */
const ROUTES: Readonly<Record<string, Route>> = {
  // Probes and scrapers add parameters of their own to these four.
  '/livez': { needs: NOTHING, GET: ({ replica, facts }) => liveAnswer(replica.status(), facts()) },
  '/readyz': { needs: NOTHING, GET: ({ replica, facts }) => readyAnswer(replica.status(), facts()) },
  '/metrics': { needs: ANY_TOKEN, GET: async ({ metrics }) => metricsAnswer(await metrics.text()) },
  '/v1/status': {
    needs: ANY_TOKEN,
    GET: ({ replica, facts }) => statusAnswer(replica.status(), facts()),
  },
  '/v1/hour': { needs: ANY_TOKEN, GET: plain(async ({ hour }) => jsonAnswer(200, await hour.json())) },
  '/v1/slots': {
    needs: ADMIN,
    GET: ({ slots, requester }, asked) => slots.serve(requester, asked, asked.rawQuery),
  },
  '/v1/live': { needs: ADMIN, isStream: true, GET: ({ live }, asked) => live.serve(asked, asked.rawQuery) },
  '/v1/snapshot': {
    needs: BACKUP,
    isStream: true,
    GET: (targets, asked) => {
      noteBackup(targets, asked);
      // The right was judged above. A token for backups need not have one to read keys.
      return targets.snapshots.serve(asked, asked.rawQuery, targets.requesters.of(OWN_TOKEN));
    },
  },
  '/v1/log': {
    needs: BACKUP,
    isStream: true,
    GET: (targets, asked) => {
      noteBackup(targets, asked);
      return targets.log.serve(asked, asked.rawQuery);
    },
  },
  '/v1/local': {
    needs: ADMIN,
    isThere: isLocal,
    GET: local((routes) => routes.show()),
    POST: local((routes, call) => routes.act(call)),
  },
  '/v1/local/faults': {
    needs: ADMIN,
    isThere: isLocal,
    GET: local((routes) => routes.showFaults()),
    PUT: local((routes, call) => routes.setFaults(call)),
  },
  '/v1/chaos': {
    needs: ADMIN,
    GET: ({ chaos, replica }) => chaosAnswer(chaos, replica.status()),
    PUT: plain(async ({ chaos, replica }, asked) => {
      await setChaos(chaos, asked);
      return chaosAnswer(chaos, replica.status());
    }),
  },
  '/v1/chaos/campaign': {
    needs: ADMIN,
    POST: ({ chaos }) => {
      chaos.campaign();
      return jsonAnswer(200, { status: 'ok' });
    },
  },
  '/v1/kv': { GET: past(scan), DELETE: simple(deletePrefix), hint: 'PUT /v1/kv/KEY stores a value' },
  '/v1/kv/': { GET: past(getKey), PUT: simple(putKey), DELETE: simple(deleteKey) },
  '/v1/history': { GET: past(history) },
  '/v1/folders': { GET: past(folders) },
  '/v1/search': { GET: past(search) },
  '/v1/watch': {
    isStream: true,
    GET: ({ watches, reads = null }, asked) => watches.serve(asked, asked.rawQuery, reads),
  },
  '/v1/leases': { GET: simple(listLeases), POST: plain(simple(grantLease)) },
  '/v1/leases/': { GET: simple(showLease), DELETE: plain(simple(revokeLease)) },
  '/v1/leases/*/keep-alive': { POST: plain(simple(keepLeaseAlive)) },
  '/v1/journals': { GET: simple(listJournals), hint: 'POST /v1/journals/NAME adds an entry' },
  '/v1/journals/': {
    GET: ({ requester, watches }, asked) =>
      readEntries(requester, watches, asked, asked.rawKey, asked.rawQuery),
    POST: plain(simple(appendEntry)),
  },
  '/v1/queues/': { GET: simple(queueRoute), POST: simple(queueRoute), DELETE: plain(simple(queueRoute)) },
  '/v1/schedules/': {
    GET: simple(scheduleRoute),
    PUT: simple(scheduleRoute),
    DELETE: plain(simple(scheduleRoute)),
  },
  '/v1/txn': { POST: plain(simple(postTxn)) },
  '/v1/outcome': { POST: plain(simple(postOutcome)) },
  '/v1/compact': { POST: plain(simple(postCompact)) },
  '/v1/restore': { POST: simple(restore) },
  '/v1/members': { GET: plain(simple(getMembers)), POST: plain(simple(postMembers)) },
  '/v1/auth': {
    GET: simple(getAuth),
    POST: plain(({ requester, replica }, asked) => postAuth(requester, asked, replica.status())),
  },
};

const KEEP_ALIVE = '/keep-alive';

/** Returns the route of a path, and what stands in the place of a key or an id. */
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
export function needsOfRoute(method: string, path: string): readonly Need[] {
  // Everybody may ask whether rights are on.
  if (path === '/v1/auth' && method === 'GET') return NOTHING;
  const [route] = find(path);
  return route === undefined ? ADMIN : (route.needs ?? ANY_TOKEN);
}

/**
 * Answers a request, or throws an error for answerTo(). `enter` gets the token of whoever may ask. What it returns is
 * waited for before the body is read.
 */
export async function route(
  shared: HttpTargets,
  call: Call,
  enter: (token: TokenId) => Promise<void> | undefined = () => undefined,
): Promise<void> {
  const { request, response } = call;
  const target = originForm(request.url ?? '');
  const mark = target.indexOf('?');
  const path = mark < 0 ? target : target.slice(0, mark);
  const rawQuery = mark < 0 ? '' : target.slice(mark + 1);
  const method = request.method === 'HEAD' ? 'GET' : (request.method ?? '');
  const page = method === 'GET' ? await pageAnswer(path, request.headers) : null;
  if (page !== null) {
    sendAnswer(request, response, page);
    return;
  }
  const token = tokenOf(request);
  const needs = needsOfRoute(method, path);
  const refusal = await shared.door.refusalOf(needs, token);
  if (refusal !== null) {
    const little = method === 'GET' && token === NO_TOKEN ? littleAnswer(shared, path, request) : null;
    if (little === null) throw new KvdError(refusal.code, refusal.message);
    sendAnswer(request, response, little);
    return;
  }
  const [found, tail] = find(path);
  const wait = found?.needs !== undefined ? shared.replica.takeTurn(token) : null;
  if (wait !== null) throw new KvdError('KVD_OVERLOADED', wait);
  if (needs.length > 0) await enter(token);
  if (found === undefined || found.isThere?.(shared, call) === false)
    throw new KvdError('KVD_NOT_FOUND', 'there is no such path; keys are at /v1/kv/KEY');
  // ?key= is for keys that no path can have: every URL library takes the key `..` for the parent directory.
  const { rawKey, rest } = path === '/v1/kv' ? splitKey(rawQuery) : { rawKey: undefined, rest: rawQuery };
  const chosen = rawKey === undefined ? found : (ROUTES['/v1/kv/'] ?? found);
  const asked = { ...call, token, rawKey: rawKey ?? tail, rawQuery: rest };
  const handler = chosen.isStream && request.method === 'HEAD' ? undefined : chosen[method as 'GET'];
  const answer =
    handler === undefined || !METHODS.includes(method)
      ? notAllowed(chosen.isStream ? (request.method ?? '') : method, chosen)
      : await handler({ ...shared, requester: shared.requesters.of(token) }, asked);
  if (answer !== undefined) sendAnswer(request, response, answer);
}

const METHODS = ['GET', 'PUT', 'POST', 'DELETE'];

/** The little that somebody without a token may see. Null: nothing. */
function littleAnswer(
  { replica, requiresTls }: HttpTargets,
  path: string,
  request: IncomingMessage,
): Answer | null {
  if (path === '/v1/status') return littleStatus(replica.status(), mayJoin(request, requiresTls));
  return path === '/metrics' ? littleMetrics(replica.status()) : null;
}

/**
 * Returns the path and query. Proxies, and clients that take this server for one, send the whole URL. (RFC
 * 9112, 3.2.2)
 */
function originForm(target: string): string {
  return target.replace(/^https?:\/\/[^/?]*/i, '');
}

function notAllowed(method: string, route: Route): Answer {
  const there = METHODS.filter((each) => route[each as 'GET'] !== undefined);
  const allow = there
    .flatMap((each) => (each === 'GET' && !route.isStream ? ['GET', 'HEAD'] : [each]))
    .join(', ');
  const hint = route.hint === undefined ? '' : `; ${route.hint}`;
  return errorAnswer('KVD_METHOD_NOT_ALLOWED', `${method} is not allowed here; allowed: ${allow}${hint}`, {
    Allow: allow,
  });
}
