/** Parses page origins in the form that browsers use, for the `Origin` header and the option --allow-origin. No I/O. */

/** Returns SCHEME://HOST:PORT of a URL, omitting a default port, or null if no page can have such an origin. */
export function originIn(text: string): string | null {
  if (!URL.canParse(text)) return null;
  const { protocol, host } = new URL(text);
  return host === '' ? null : `${protocol}//${host}`;
}

/** @throws Error when `text` is not a URL with a host */
export function parseOrigin(text: string): string {
  const origin = originIn(text);
  if (origin === null || origin.includes('*'))
    throw new Error(`"${text}" is not an origin URL such as https://app.example.com`);
  return origin;
}
