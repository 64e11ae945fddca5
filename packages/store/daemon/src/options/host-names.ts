/**
 * Parses host names and page origins in the form that browsers use, for the `Host` and `Origin` headers and the options
 * --allow-host and --allow-origin. No I/O.
 */
import { hostIn } from '@kvd/host';

const HOST_NAME = /^[a-z0-9_]([a-z0-9_.-]*[a-z0-9_])?$/;

/** Returns SCHEME://HOST:PORT of a URL, omitting a default port, or null if no page can have such an origin. */
export function originIn(text: string): string | null {
  if (!URL.canParse(text)) return null;
  const { protocol, host } = new URL(text);
  return host === '' ? null : `${protocol}//${host}`;
}

/** @throws Error when `text` is not the name of a host */
export function parseHostName(text: string): string {
  const host = text.includes(':') ? null : hostIn(text);
  if (host === null || !HOST_NAME.test(host))
    throw new Error(`"${text}" is not a plain host name such as kvd.example.com`);
  return host;
}

/** @throws Error when `text` is not a URL with a host */
export function parseOrigin(text: string): string {
  const origin = originIn(text);
  if (origin === null || origin.includes('*'))
    throw new Error(`"${text}" is not an origin URL such as https://app.example.com`);
  return origin;
}
