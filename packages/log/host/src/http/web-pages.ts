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
import { isLoopback } from '../network/loopback.js';
import { type HostPort, parseAddress } from '../options/addresses.js';

/** Where a request comes from. A header that was not sent is undefined. */
export interface RequestSource {
  /** Whether the connection comes from this machine. */
  readonly overLoopback: boolean;
  readonly host: string | undefined;
  readonly origin: string | undefined;
  /** The header `Sec-Fetch-Site`. */
  readonly site: string | undefined;
}

export function requestSourceOf({ headers, socket }: IncomingMessage): RequestSource {
  return {
    overLoopback: isLoopback(socket.remoteAddress ?? ''),
    host: headers.host,
    origin: headers.origin,
    site: headers['sec-fetch-site']?.toString(),
  };
}

export function isFromBrowser({ origin, site }: RequestSource): boolean {
  return origin !== undefined || site !== undefined;
}

/** The names of the replica that advertises `address`, normalized by hostIn(). */
export function ownHostNames(address: string, listen: HostPort | null): string[] {
  return [parseAddress(address).host, listen?.host ?? '', hostname()].flatMap((host) => hostIn(host) ?? []);
}

/**
 * Returns why a request with this `Host` is rejected, or null. HTTP/1.0 clients may omit `Host`; browsers never do.
 * @param remedyFor says what to do about a name that is not among `ownNames`
 */
export function hostRefusalOf(
  host: string | undefined,
  ownNames: ReadonlySet<string>,
  remedyFor: (name: string) => string,
): string | null {
  if (host === undefined || host === '') return null;
  // Fast path: most requests name an IPv4 address, and parsing a URL is slower.
  if (isIPv4(host.slice(0, host.indexOf(':')))) return null;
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
