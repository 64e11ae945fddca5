/**
 * Recognizes the requests of web pages. A browser sends requests on behalf of any open page, so any page could otherwise
 * use every replica that its user can reach. Headers that a page cannot forge show where a request comes from:
 *
 * - `Origin` and `Sec-Fetch-Site` identify the page that sent it (CSRF). Non-browser clients send neither.
 * - `Host` reveals a page whose own name was made to resolve to the replica's address (DNS rebinding). The browser treats
 *   the replica as that page's server, and may omit the other two headers.
 */
import type { IncomingMessage } from 'node:http';
import { isIPv4 } from 'node:net';
import { hostname } from 'node:os';
import { TLSSocket } from 'node:tls';
import { type HostPort, parseAddress } from '../addresses.js';

/**
 * The paths that a program may call by any host name. Probes and metrics reveal no keys or values, and a supervisor
 * whose probe was rejected would restart the replica. The others are WebSockets, which a page cannot open without
 * sending `Origin`.
 */
const ANY_HOST_PATHS = new Set(['/livez', '/readyz', '/healthz', '/health', '/metrics', '/peer', '/client']);

const HOST_NAME = /^[a-z0-9_]([a-z0-9_.-]*[a-z0-9_])?$/;

/** Where a request comes from. A header that was not sent is undefined. */
export interface RequestSource {
  readonly overTls: boolean;
  readonly host: string | undefined;
  readonly origin: string | undefined;
  /** The header `Sec-Fetch-Site`. */
  readonly site: string | undefined;
}

export function requestSourceOf({ headers, socket }: IncomingMessage): RequestSource {
  return {
    overTls: socket instanceof TLSSocket,
    host: headers.host,
    origin: headers.origin,
    site: headers['sec-fetch-site']?.toString(),
  };
}

export function isFromBrowser({ origin, site }: RequestSource): boolean {
  return origin !== undefined || site !== undefined;
}

/** The names by which the replica that advertises `address` may be called, normalized by hostIn(). */
export function ownHostNames(
  address: string,
  { listen, allowHosts }: { readonly listen: HostPort | null; readonly allowHosts: readonly string[] },
): ReadonlySet<string> {
  const hosts = [parseAddress(address).host, listen?.host ?? '', hostname(), ...allowHosts];
  return new Set(hosts.flatMap((host) => hostIn(host) ?? []));
}

/**
 * The check against DNS rebinding. Returns why a request is rejected for its `Host`, or null. The address of the caller
 * does not matter, because a browser on this machine reaches a port that Docker has published through a bridge.
 * @param remedyFor says what to do about a name that is not among `ownNames`
 */
export function hostRefusalOf(
  source: RequestSource,
  path: string,
  ownNames: ReadonlySet<string>,
  remedyFor: (name: string) => string,
): string | null {
  const { host, overTls } = source;
  // With TLS, the browser itself defeats DNS rebinding, because the certificate does not have the page's name.
  if (overTls || (ANY_HOST_PATHS.has(path) && !isFromBrowser(source))) return null;
  // HTTP/1.0 clients may omit `Host`; browsers never do.
  if (host === undefined || host === '') return null;
  // Fast path for the usual forms, because parsing a URL is slower.
  const beforePort = host.slice(0, Math.max(0, host.indexOf(':')));
  if (isIPv4(beforePort) || ownNames.has(beforePort)) return null;
  const name = hostIn(host);
  if (name === null) return `${JSON.stringify(host)} is not a valid host`;
  const isAddress = name.startsWith('[') || isIPv4(name);
  // DNS rebinding needs a domain name that the attacker controls, so IP addresses and names without a dot pass.
  if (isAddress || !name.includes('.') || ownNames.has(name)) return null;
  return `${name} is not a name of this replica: ${remedyFor(name)}`;
}

/**
 * Returns the host of `HOST` or `HOST:PORT` in lowercase, without the port and the trailing dot. IPv6 addresses are in
 * brackets. Returns null if it is not a valid URL host.
 */
export function hostIn(text: string): string | null {
  if (/[\s/?#@\\]/.test(text) || !URL.canParse(`http://${text}/`)) return null;
  return new URL(`http://${text}/`).hostname.replace(/\.$/, '');
}

/** @throws Error when `text` is not the name of a host */
export function parseHostName(text: string): string {
  const host = text.includes(':') ? null : hostIn(text);
  if (host === null || !HOST_NAME.test(host))
    throw new Error(`"${text}" is not a plain host name such as kvd.example.com`);
  return host;
}
