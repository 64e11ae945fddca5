/**
 * Returns the login token with one character of its signature changed, and still in canonical base64url. Overwriting
 * the end with fixed characters would not do: one Ed25519 signature in 16 already ends with a zero byte.
 */
export function withWrongSignature(token: string): string {
  const at = token.length - 10;
  return `${token.slice(0, at)}${token[at] === 'A' ? 'B' : 'A'}${token.slice(at + 1)}`;
}
