/** route() finds the declaration of a request's route, authorizes the request, parses it and calls its handler. */
import type { IncomingMessage, ServerResponse } from 'node:http';
import { type HttpResponse, noRoomError, readBody, sendResponse } from '@kvd/host';
import {
  ADMIN,
  ANY_TOKEN,
  type ErrorCode,
  KvdError,
  NO_PERMISSIONS,
  type RequiredPermission,
  type TokenId,
} from '@kvd/store-protocol';
import { tokenOf } from '../auth/identity.js';
import { HttpCall, type RequestInput } from './call.js';
import { Query, splitKey } from './query.js';
import { parseHeaders } from './request-headers.js';
import { httpErrorResponse } from './respond.js';
import type { Route, RouteTargets, TableRoute } from './route.js';
import { matchRoute, type Resource } from './route-table.js';
import { pageResponse } from './routes/console/page-routes.js';
import { hasTime, resolveTimesToRevisions } from './routes/kv/point-in-time.js';

const NO_BODY = new Uint8Array(0);
const VALIDATION_ERROR_CODES: readonly ErrorCode[] = ['KVD_BAD_REQUEST', 'KVD_TOO_LARGE'];

/** The concurrency limits that apply to a request. */
export interface Admission {
  readonly isUnlimited: boolean;
  readonly isListing: boolean;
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
  admit: (token: TokenId, admission: Admission) => Promise<void> | undefined,
): Promise<void> {
  const { path, rawQuery } = splitTarget(request.url ?? '');
  const method = request.method === 'HEAD' ? 'GET' : (request.method ?? '');
  // The web console's static files need no token.
  const consoleFile =
    method === 'GET' && !path.startsWith('/v1/') ? await pageResponse(path, request.headers) : null;
  if (consoleFile !== null) return sendResponse(request, response, consoleFile);

  const token = tokenOf(request);
  const pathMatch = matchRoute(method, path);
  // Only a client that may use a path learns which methods it has, and only an admin which paths do not exist.
  const guard = pathMatch?.route ?? pathMatch?.resource.guard;
  const requiredPermissions = guard === undefined ? ADMIN : (guard.requiredPermissions ?? ANY_TOKEN);
  const refusal = await targets.authorizer.refusalOf(requiredPermissions, token, request);
  if (refusal !== null) {
    const reducedResponse = pathMatch?.route?.reducedResponse?.(request, token, targets, refusal) ?? null;
    if (reducedResponse === null) throw new KvdError(refusal.code, refusal.message);
    return sendResponse(request, response, reducedResponse);
  }

  // The replica rate-limits the requests that reach it. Those that the daemon answers itself are charged here.
  const isChargedHere = guard?.requiredPermissions !== undefined && !guard.isRateLimitedByReplica;
  const rateLimitMessage = isChargedHere ? targets.replica.chargeRateLimit(token) : null;
  if (rateLimitMessage !== null) throw new KvdError('KVD_OVERLOADED', rateLimitMessage);
  if (requiredPermissions.length > 0) await admit(token, admissionOf(pathMatch?.route, rawQuery));

  // ?key= is for keys that a path cannot express: every URL library treats the key `..` as the parent directory.
  // So `/v1/kv?key=K` is served like `/v1/kv/K`.
  const { rawKey: queryKey, rest: remainingQuery } =
    path === '/v1/kv' ? splitKey(rawQuery) : { rawKey: undefined, rest: rawQuery };
  const match = queryKey === undefined ? pathMatch : matchRoute(method, `/v1/kv/${queryKey}`);
  if (match === undefined || guard?.isAvailable?.(response, targets) === false)
    throw new KvdError('KVD_NOT_FOUND', 'no such path; keys are at /v1/kv/KEY');
  const { route: selected, resource, rawKey } = match;
  if (selected === undefined) return sendResponse(request, response, noRouteResponse(method, resource));
  if (selected.isStream && request.method === 'HEAD')
    return sendResponse(request, response, notAllowed('HEAD', resource));

  const exchange = { request, response, transfers: targets.transfers, owner: token };
  try {
    let input = parseHead(selected, request, rawKey, remainingQuery);
    if (selected.body !== undefined) {
      const rawBody = await readBody(exchange, selected.body.bytesMax, expectsContinue);
      const body = selected.body.parse(rawBody, request.headers['content-type'] ?? '', input.query);
      input = { ...input, rawBody, body };
    }
    // The result of a transaction may be large, and cannot be refused once it has run.
    if (path === '/v1/txn' && !targets.transfers.output.hasRoomFor(token, 0)) throw noRoomError();
    const call = new HttpCall(exchange, targets.requesters.forToken(token), input);
    if (hasTime(call.query)) await resolveTimesToRevisions(call);
    const httpResponse = await selected.handler(call, targets);
    if (httpResponse !== undefined) call.send(httpResponse);
  } catch (error) {
    const isMalformedWrite =
      method !== 'GET' && error instanceof KvdError && VALIDATION_ERROR_CODES.includes(error.code);
    if (!isMalformedWrite) throw error;
    // Prefer a permission error to the validation error (see `Route.writePermissions`).
    const writeRefusal = await targets.authorizer.refusalOf(writePermissionsOf(selected, rawKey), token);
    throw writeRefusal?.code === 'KVD_FORBIDDEN'
      ? new KvdError(writeRefusal.code, writeRefusal.message)
      : error;
  }
}

/** Parses all of a request but its body. @throws KvdError KVD_BAD_REQUEST */
export function parseHead(
  declared: TableRoute,
  request: IncomingMessage,
  rawKey: string,
  rawQuery: string,
): RequestInput {
  const { operationId, listFormat } = declared;
  const query = new Query(declared.ignoresQuery ? '' : rawQuery, declared.querySchemas);
  const headers = parseHeaders(request, declared.headers);
  return { operationId, listFormat, rawKey, query, headers, body: undefined, rawBody: NO_BODY };
}

function admissionOf(route: Route | undefined, rawQuery: string): Admission {
  const isListing = route?.isListing ?? false;
  return {
    isUnlimited: route?.isUnlimited ?? false,
    isListing: typeof isListing === 'function' ? isListing(rawQuery) : isListing,
  };
}

function writePermissionsOf(
  { writePermissions = NO_PERMISSIONS }: Route,
  rawKey: string,
): readonly RequiredPermission[] {
  return typeof writePermissions === 'function' ? writePermissions(rawKey) : writePermissions;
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

function noRouteResponse(method: string, resource: Resource): HttpResponse {
  if (!resource.allowedMethods.includes(method)) return notAllowed(method, resource);
  const routes = [...resource.routes.keys()].join(', ');
  return httpErrorResponse('KVD_NOT_FOUND', `no such path; the routes below a queue name are ${routes}`);
}

function notAllowed(method: string, { allowedMethods, hint }: Resource): HttpResponse {
  const allow = allowedMethods.join(', ');
  const message = `${method} is not allowed here; allowed: ${allow}${hint === undefined ? '' : `; ${hint}`}`;
  return httpErrorResponse('KVD_METHOD_NOT_ALLOWED', message, { Allow: allow });
}
