/**
 * How an auth token is identified (AUTH.md). A token has a name and usually a secret, such as `kvd_…`. Requests and the
 * log refer to it by a `TokenId`: the hash of the secret, or of the name if the client presents a TLS certificate
 * instead. Sessions and leases refer to it by an *owner* string, built from its name.
 */
import { createHash } from 'node:crypto';
import { TOKEN_NAME_BYTES_MAX } from '../limits.js';
import type { Token } from './token-records.js';

/** The first 16 bytes of the SHA-256 of a token's secret, as 32 hex digits. */
export type TokenId = string & { readonly _flavour?: 'TokenId' };

/** Cannot occur in a token's name, because names have no control characters. */
const OWNER_SEPARATOR = '\x01';
/** The maximum size of an owner: a name, the separator, and a number below 2^53. */
export const OWNER_BYTES_MAX = TOKEN_NAME_BYTES_MAX + 17;

/** The id of a request that has no token. */
export const NO_TOKEN: TokenId = '';
/** The id that replicas use for their own internal requests. No token has it. */
export const INTERNAL_TOKEN: TokenId = '0'.repeat(32);

export const TOKEN_PREFIX = 'kvd_';

/**
 * The owner of sessions, leases and Idempotency-Keys: a token, identified by its name and by `identity`, a number
 * unique to the token. A later token with the same name therefore owns nothing of the earlier one. Tokens created in
 * clusters without capability `token-identity` have the number 0, and are identified by name alone.
 */
export function ownerOf(name: string, identity: number): string {
  return identity === 0 ? name : `${name}${OWNER_SEPARATOR}${identity}`;
}

/** The token's name, for display. */
export function nameOfOwner(owner: string): string {
  const end = owner.indexOf(OWNER_SEPARATOR);
  return end < 0 ? owner : owner.slice(0, end);
}

/** The id of a token: its hash, which is all that the cluster stores of the secret. */
export function tokenIdOf(token: string): TokenId {
  return createHash('sha256').update(token).digest('hex').slice(0, 32);
}

/**
 * The id of the token `name` for a client that authenticates with a certificate of this name. It uses a different hash
 * function, so that no secret has the same id.
 */
export function certificateIdOf(name: string): TokenId {
  return createHash('sha512').update(name).digest('hex').slice(0, 32);
}

/** False for a certificate-only token, which has no secret and uses the id of its certificate. */
export function hasSecret({ name, id }: Pick<Token, 'name' | 'id'>): boolean {
  return id !== certificateIdOf(name);
}

/** The length of an id, in hex digits. */
const ID_DIGITS = 32;
/** In a certificate's id on the wire, this many digits come from the name's hash. The other 12 are a date. */
const NAME_DIGITS = 20;

/**
 * A 44-digit id: `certificateIdOf()`, then the certificate's start of validity in seconds as 12 hex digits. The date
 * lets kvd reject a certificate issued before a token of that name was last revoked. Only the replica that the client
 * is connected to uses this form.
 */
export function datedCertificateIdOf(name: string, validFromMs: number): TokenId {
  const seconds = Math.max(0, Math.floor(validFromMs / 1_000));
  return certificateIdOf(name) + seconds.toString(16).padStart(ID_DIGITS - NAME_DIGITS, '0');
}

/**
 * Shortens a 44-digit certificate id to the 32 digits that are sent to other replicas: 20 digits of the name's hash,
 * then the date. Other ids are returned unchanged.
 */
export function wireIdOf(id: TokenId): TokenId {
  return id.length <= ID_DIGITS ? id : id.slice(0, NAME_DIGITS) + id.slice(ID_DIGITS);
}

/** Splits an id that was sent with a date into the same id with the date zeroed (1970), and the date. */
export function splitWireId(id: TokenId): { readonly undated: TokenId; readonly validFromMs: number } {
  const undated = id.slice(0, NAME_DIGITS).padEnd(ID_DIGITS, '0');
  return { undated, validFromMs: Number.parseInt(id.slice(NAME_DIGITS), 16) * 1_000 };
}

/** The HTTP headers that present a token. An empty token gives no headers. */
export function tokenHeaders(token: string): Readonly<Record<string, string>> {
  return token === '' ? {} : { authorization: `Bearer ${token}` };
}

/** The id of the token in an `Authorization` header. A header of another kind is ignored. */
export function bearerOf(header: string | undefined): TokenId {
  const [, token] = /^Bearer +(\S+) *$/i.exec(header ?? '') ?? [];
  return token === undefined ? NO_TOKEN : tokenIdOf(token);
}
