/**
 * Route, the declaration of one method on one path of the HTTP API. The declarations are in api/. Each one drives
 * routing, authorization, the parsing of the query, the headers and the body, and the OpenAPI document.
 *
 * A client authenticates with a token. A route requires NO_PERMISSIONS (open to all), ANY_TOKEN (any valid token),
 * ANY_WRITE (write access to some key), BACKUP or ADMIN.
 *
 * The "replica" is the part of this process that runs Paxos and serves reads and writes. The "daemon" is the rest.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Certificates, HttpResponse, ProtectedMode } from '@kvd/host';
import type { Refusal, RequiredPermission, TokenId } from '@kvd/store-protocol';
import type { TransferBudget } from '@kvd/socket';
import type { ReplicaApi } from '@kvd/store-service';
import type { Authorizer } from '../auth/authorizer.js';
import type { ReadAuditLog } from '../auth/read-audit-log.js';
import type { Chaos } from '../faults/chaos.js';
import type { HourStatsCollector } from '../live/hour-stats-collector.js';
import type { RequesterCache } from '../requests/requester-cache.js';
import type { HttpCall, ListFormat } from './call.js';
import type { Success } from './openapi/content.js';
import type { Properties, Schema } from './openapi/json-schema.js';
import type { Tag } from './openapi/overview.js';
import type { RequestBody } from './request-body.js';
import type { DaemonInfo } from './routes/admin-routes.js';
import type { LogStreams } from './routes/backup/log-routes.js';
import type { SnapshotStreams } from './routes/backup/snapshot-routes.js';
import type { LiveStreams } from './routes/console/live-routes.js';
import type { LocalRoutes } from './routes/console/local-routes.js';
import type { SlotRoutes } from './routes/console/slot-routes.js';
import type { WatchStreams } from './routes/kv/watch-routes.js';

/** Routes by method and path, such as `GET /v1/kv/{key}`. */
export type Routes = Readonly<Record<string, Route>>;

export interface Route<Parsed = unknown> {
  /** Generated clients name their functions after it, so it must not change. */
  readonly operationId: string;
  readonly tag: Tag;
  readonly summary: string;
  readonly description?: string;
  readonly handler: RouteHandler<NoInfer<Parsed>>;

  /** One for each placeholder in the path. */
  readonly pathParameters?: Properties;
  /** The handler reports a missing one, with advice on what to pass. */
  readonly requiredQuery?: Properties;
  /** Any other parameter is rejected, and so is an integer outside the range of its schema. */
  readonly query?: Properties;
  /** The query is ignored instead, because probes and scrapers add parameters of their own. */
  readonly ignoresQuery?: true;
  /** Others are ignored. A route that declares Idempotency-Key writes with prepareMutation() or once(). */
  readonly headers?: Properties;
  readonly body?: RequestBody<Parsed>;
  readonly responses: Readonly<Record<number, Success>>;
  /** What an error status means for this route. The errors that any route may return are added. */
  readonly errors?: Readonly<Record<number, string>>;
  /** For a route that responds with JSON lines: adds its counterpart below /v1/json (route-table.ts). */
  readonly jsonList?: JsonList;

  /**
   * Set for routes that the daemon answers itself, without a request to the replica. Other routes need only a valid
   * token here: the replica then authorizes each request by the keys that it touches (AUTH.md).
   */
  readonly requiredPermissions?: readonly RequiredPermission[];
  /** The route has `requiredPermissions`, but sends a request to the replica, which applies the token's rate limit. */
  readonly isRateLimitedByReplica?: true;
  /**
   * The least that a token needs for any write on this route. Used only to choose the error for a malformed write,
   * which never reaches the replica's authorization: a client without these gets "forbidden" instead of "bad request".
   */
  readonly writePermissions?:
    | readonly RequiredPermission[]
    | ((rawKey: string) => readonly RequiredPermission[]);
  /** Returns the reduced response for a client that was denied, or null to refuse the request. */
  readonly reducedResponse?: (
    request: IncomingMessage,
    token: TokenId,
    targets: RouteTargets,
    refusal: Refusal,
  ) => HttpResponse | null;
  /** Health probes have no client certificate, and need none. The response must reveal nothing about the data. */
  readonly isHealthCheck?: true;

  /** Monitoring must work under overload, so the request does not count against the limit on concurrent requests. */
  readonly isUnlimited?: true;
  /** The request reads many entries and then ends. Such requests have a lower concurrency limit of their own. */
  readonly isListing?: true | ((rawQuery: string) => boolean);
  /** The response is endless or costs a snapshot, so HEAD is not supported. */
  readonly isStream?: true;
  /** Whether the path exists on this replica. */
  readonly isAvailable?: (response: ServerResponse, targets: RouteTargets) => boolean;
  /** A hint for clients that use an unsupported method on this path, naming what they probably meant. */
  readonly hint?: string;
}

/** Declares a route with a body. The compiler checks that the handler accepts what the declaration parses. */
export function withBody<Parsed>(route: Route<Parsed>): Route {
  return route as Route;
}

/** Returns the response, or nothing if it has sent the response itself. */
export type RouteHandler<Parsed = unknown> = (
  call: HttpCall<Parsed>,
  targets: RouteTargets,
) => Promise<HttpResponse | void> | HttpResponse | void;

/** A list as one JSON object, with the lines in its array `items`. */
export interface JsonList {
  /** The name of the object's schema. */
  readonly name: string;
  /** Default: the schema of a line. */
  readonly item?: Schema;
  /** The fields of the list's ListSummary (json-lines.ts), if it always ends with one. */
  readonly fields?: Properties;
  readonly optionalFields?: Properties;
  /** What differs from the route that sends lines. */
  readonly overrides?: Partial<Pick<Route, 'summary' | 'description' | 'query'>>;
}

/** The objects that the routes use. */
export interface RouteTargets {
  readonly replica: Pick<ReplicaApi, 'status' | 'chargeRateLimit' | 'refusalOf'>;
  /** Provides, for each token, an object that sends requests to the replica with that token's permissions. */
  readonly requesters: RequesterCache;
  readonly authorizer: Pick<Authorizer, 'refusalOf'>;
  readonly protectedMode: ProtectedMode;
  /** Null without TLS. */
  readonly certificates: Certificates | null;
  /** The audit log of reads, or null if it is disabled. */
  readonly auditLog?: ReadAuditLog | null;
  readonly transfers: TransferBudget;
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

/** A route as the table of all routes has it. */
export interface TableRoute extends Route {
  readonly method: string;
  /** With placeholders, such as `/v1/kv/{key}`. */
  readonly path: string;
  /** Both the required and the optional query parameters. */
  readonly querySchemas: Properties;
  readonly listFormat: ListFormat;
}
