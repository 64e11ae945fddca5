/**
 * The origin check, which runs before routing: CORS, and protection against CSRF and DNS rebinding. web-pages.ts in
 * @kvd/host explains the headers that it uses.
 *
 * checkOrigin() makes the decision, and enforceOriginCheck() applies it.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import { KvdError } from '@kvd/store-protocol';
import {
  COMMON_HEADERS,
  hostIn,
  hostRefusalOf,
  isFromBrowser,
  isLoopback,
  ownHostNames,
  parseAddress,
  type RequestSource,
  requestSourceOf,
} from '@kvd/host';
import { originIn } from '../options/origins.js';
import type { KvdOptions } from '../options/kvd-options.js';

export interface OriginRules {
  /** This replica's own host names and those given with --allow-host, normalized by hostIn(). */
  readonly hosts: ReadonlySet<string>;
  /** The origins given with --allow-origin, normalized by originIn(). */
  readonly origins: ReadonlySet<string>;
  /**
   * Whether a cluster member serves pages at this origin. The web console of one member may call the others, so that it
   * can fail over when its own member dies. Absent if there are no other members.
   */
  readonly isMemberOrigin?: (origin: string) => boolean;
}

/** The properties of a request that the origin check uses. A header that was not sent is undefined. */
export interface RequestOrigin extends RequestSource {
  readonly method: string;
  readonly path: string;
  /** The method named in a CORS preflight request. */
  readonly preflightMethod: string | undefined;
}

export type OriginDecision =
  /** Allowed without CORS headers: from a non-browser client, a same-origin page, or a link to the console. */
  | { readonly type: 'taken' }
  /** Allowed with CORS headers: from a page of --allow-origin or of another member, which may read the response. */
  | { readonly type: 'shared'; readonly origin: string; readonly isMemberOrigin: boolean }
  /** A CORS preflight request from such a page. */
  | { readonly type: 'preflight'; readonly origin: string }
  | { readonly type: 'refused'; readonly message: string };

/**
 * The web console's page, which itself reveals nothing about the cluster. Other pages may link to it, as the consoles
 * of other replicas do. The requests that it then makes come from this replica's own origin.
 */
const CONSOLE_PATH = '/';

/** The responses to third-party pages, that is, pages not served by the cluster. */
const thirdPartyResponses = new WeakSet<ServerResponse>();

const METHODS = 'GET, HEAD, PUT, POST, DELETE';
/** The response headers exposed to cross-origin pages, in addition to the CORS-safelisted ones. */
const EXPOSED_HEADERS = [
  'Kvd-Revision',
  'Kvd-Create-Revision',
  'Kvd-Mod-Revision',
  'Kvd-Version',
  'Kvd-Lease',
  'Kvd-Expires-Ms',
  'Kvd-Time',
  'Kvd-Compact-Revision',
  'Kvd-Content-Hash',
  'Allow',
  'Retry-After',
].join(', ');
const PREFLIGHT_SECONDS = 600;

/** @param members returns the current addresses of all members */
export function createOriginRules(
  options: Pick<KvdOptions, 'listen' | 'allowHosts' | 'allowOrigins'>,
  address: string,
  members: () => readonly string[] = () => [],
  scheme: 'http' | 'https' = 'http',
): OriginRules {
  const isMemberOrigin = (origin: string): boolean =>
    members().some((member) => originsOf(scheme, member).includes(origin));
  return { hosts: ownHostNames(address, options), origins: new Set(options.allowOrigins), isMemberOrigin };
}

/** The origins of the pages that the member at `address` serves. A loopback address also counts as `localhost`. */
function originsOf(scheme: string, address: string): readonly (string | null)[] {
  const { host, port } = parseAddress(address);
  const localhostOrigins = isLoopback(host) ? [`${scheme}://localhost:${port}`] : [];
  return [`${scheme}://${address}`, ...localhostOrigins].map(originIn);
}

export function checkOrigin(request: RequestOrigin, rules: OriginRules): OriginDecision {
  const { method, path, origin, preflightMethod } = request;
  const message = hostRefusalOf(
    request,
    path,
    rules.hosts,
    (name) => `to use it, start kvd with --allow-host ${name}`,
  );
  if (message !== null) return { type: 'refused', message };
  if (!isFromBrowser(request)) return { type: 'taken' };
  // The normalized origin of the requesting page, or '' if `Origin` is missing or invalid.
  const pageOrigin = originIn(origin ?? '') ?? '';
  const isMemberOrigin = rules.isMemberOrigin?.(pageOrigin) === true && !isSameOrigin(request);
  if (origin !== undefined && (rules.origins.has(pageOrigin) || isMemberOrigin)) {
    if (method === 'OPTIONS' && preflightMethod !== undefined) return { type: 'preflight', origin };
    return { type: 'shared', origin, isMemberOrigin };
  }
  const isLinkToConsole = path === CONSOLE_PATH && method === 'GET' && origin === undefined;
  if (isLinkToConsole || isSameOrigin(request)) return { type: 'taken' };
  return { type: 'refused', message: crossOriginMessage(origin) };
}

/** Whether this replica served the page, or the user typed the address. */
function isSameOrigin({ host = '', origin, site }: RequestOrigin): boolean {
  // The browser did the comparison, so this also holds behind a proxy that rewrites `Host`.
  if (site === 'same-origin') return true;
  // 'none' means that the user started the request, by typing the address or opening a bookmark.
  if (site !== undefined && site !== 'none') return false;
  if (origin === undefined) return true;
  const pageOrigin = originIn(origin);
  if (pageOrigin === null || hostIn(host) === null) return false;
  // A proxy may terminate TLS in front of this replica, so use the scheme of the page.
  return pageOrigin === originIn(`${pageOrigin.slice(0, pageOrigin.indexOf(':'))}://${host}`);
}

function crossOriginMessage(origin: string | undefined): string {
  const pageOrigin = originIn(origin ?? '');
  if (pageOrigin !== null)
    return `pages of ${pageOrigin} may not use this replica: to allow them, start kvd with --allow-origin ${pageOrigin}`;
  return 'cross-origin request from a page that this replica did not serve: enter the address in the browser directly, or start kvd with --allow-origin URL to allow your own pages';
}

/**
 * Applies the origin check, and sets the CORS headers if the page may read the response. Returns false for a preflight
 * request, which is answered here.
 * @throws KvdError KVD_FORBIDDEN
 */
export function enforceOriginCheck(
  request: IncomingMessage,
  response: ServerResponse,
  path: string,
  rules: OriginRules,
): boolean {
  const decision = checkOrigin(requestOriginOf(request, path), rules);
  if (decision.type === 'taken') return true;
  if (decision.type === 'refused') throw new KvdError('KVD_FORBIDDEN', decision.message);
  response.setHeader('Access-Control-Allow-Origin', decision.origin);
  response.setHeader('Access-Control-Allow-Credentials', 'true');
  response.setHeader('Vary', 'Origin');
  if (decision.type === 'shared') {
    if (!decision.isMemberOrigin) thirdPartyResponses.add(response);
    response.setHeader('Access-Control-Expose-Headers', EXPOSED_HEADERS);
    return true;
  }
  const { headers } = request;
  response.writeHead(204, {
    ...COMMON_HEADERS,
    'Access-Control-Allow-Methods': METHODS,
    'Access-Control-Allow-Headers': headers['access-control-request-headers'] ?? '',
    'Access-Control-Max-Age': PREFLIGHT_SECONDS,
    // Chromium requires this for public pages that access a private address.
    ...('access-control-request-private-network' in headers && {
      'Access-Control-Allow-Private-Network': 'true',
    }),
  });
  response.end();
  return false;
}

/** Whether the request comes from an --allow-origin page that no replica served. */
export function isThirdPartyRequest(response: ServerResponse): boolean {
  return thirdPartyResponses.has(response);
}

/** Returns why a WebSocket is refused, or null. */
export function webSocketOriginRefusalOf(
  request: IncomingMessage,
  path: string,
  rules: OriginRules,
): string | null {
  const decision = checkOrigin(requestOriginOf(request, path), rules);
  return decision.type === 'refused' ? decision.message : null;
}

function requestOriginOf(request: IncomingMessage, path: string): RequestOrigin {
  const { method = '', headers } = request;
  const preflightMethod = headers['access-control-request-method'];
  return { method, path, preflightMethod, ...requestSourceOf(request) };
}
