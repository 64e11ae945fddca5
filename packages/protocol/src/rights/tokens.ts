/** Tokens, and what they may do (RIGHTS.md). */
import { createHash } from 'node:crypto';
import { IDENTITY_LEVEL } from '../commands/levels.js';
import { TOKEN_NAME_BYTES_MAX } from '../limits.js';

/** The first 16 bytes of a token's SHA-256, as 32 hex digits. */
export type TokenId = string & { readonly _flavour?: 'TokenId' };

/** Names of tokens have no control characters. */
const OWNER_SEPARATOR = '\x01';
/** An owner's name, the separator, and a number below 2^53. */
export const OWNER_BYTES_MAX = TOKEN_NAME_BYTES_MAX + 17;

/** The id when no token was shown. */
export const NO_TOKEN: TokenId = '';
/** The id with which replicas ask for something by themselves. No token has it. */
export const OWN_TOKEN: TokenId = '0'.repeat(32);

export const TOKEN_PREFIX = 'kvd_';

/** Write includes read. */
export type Access = 'read' | 'write';

/** The right to all keys that begin with a prefix. */
export interface Grant {
  readonly access: Access;
  readonly prefix: Uint8Array;
}

/** 'write' includes reading, 'write-only' does not. */
export type RangeAccess = Access | 'write-only';

/** The right to all keys k with from <= k < to. An empty `to` means no upper bound. */
export interface RangeGrant {
  readonly access: RangeAccess;
  readonly from: Uint8Array;
  readonly to: Uint8Array;
}

/** Rights that members below ROLES_LEVEL do not know. */
export interface MoreRights {
  readonly ranges: readonly RangeGrant[];
  /** Names of roles. The token has all rights of each. */
  readonly roles: readonly string[];
}

export const NO_MORE: MoreRights = { ranges: [], roles: [] };

/** Rights by range that have a name, so that many tokens can have them. */
export interface Role {
  readonly name: string;
  readonly ranges: readonly RangeGrant[];
}

/** Who has this role may do everything, as in etcd. */
export const ROOT_ROLE = 'root';

/** Who has this role may take backups and read the log. It need not be made, and cannot have rights by range. */
export const BACKUP_ROLE = 'kvd-backup';

/** Is it a role that everybody can be given, though nobody has made it? */
export function isBuiltIn(role: string): boolean {
  return role === ROOT_ROLE || role === BACKUP_ROLE;
}

/** A password as the cluster keeps it. */
export interface Password {
  /** What a slow hash made of it (password-hash.ts in kvd). */
  readonly hash: string;
  /** Random, and new with each password: the id with which somebody asks who has logged in by it. */
  readonly login: TokenId;
}

export interface TokenRights {
  readonly admin: boolean;
  readonly grants: readonly Grant[];
  /** Wall-clock time at which the token ends; 0: it has no end. */
  readonly endsMs: number;
  /** Requests a second; 0: the token has no limit of its own. */
  readonly rate: number;
}

/** New rights for a token. What is null stays as it is. */
export interface RightsUpdate extends Pick<TokenRights, 'admin' | 'grants'> {
  readonly endsMs: number | null;
  readonly rate: number | null;
}

/** A token as the state keeps it. */
export interface Token {
  readonly name: string;
  readonly id: TokenId;
  readonly rights: TokenRights;
  /** Wall-clock time at which it got its present secret. */
  readonly createdMs: number;
}

/**
 * The owner of sessions, leases and Idempotency-Keys: a token, by its name and number. So a later token with the
 * same name owns nothing of the earlier one. Tokens from before IDENTITY_LEVEL have the number 0, and own by
 * their name alone.
 */
export function ownerOf(name: string, identity: number): string {
  return identity === 0 ? name : `${name}${OWNER_SEPARATOR}${identity}`;
}

/** The name of the token, for people. */
export function nameOfOwner(owner: string): string {
  return owner.split(OWNER_SEPARATOR, 1)[0] ?? '';
}

/** How much a token holds of what is counted for all. */
export interface Held {
  readonly sessions: number;
  readonly leases: number;
  readonly idempotencyKeys: number;
}

/** The answer to an `auth` request. */
export interface AuthReport {
  /** Are rights on? */
  readonly enabled: boolean;
  /** The name of the token that asked; empty: none, or not a valid one. */
  readonly name: string;
  /** May the token do everything? */
  readonly admin: boolean;
  /** All tokens by name, if the request asked for them, or else the one that asked. */
  readonly tokens: readonly ReportedToken[];
  /** The roles of these tokens, or all if the request asked for all tokens. Absent: not every member can tell. */
  readonly roles?: readonly Role[];
}

export interface ReportedToken extends Token {
  /** Absent: it was not asked for, or not every member of the cluster can tell. */
  readonly held?: Held;
  /** Absent: not every member can tell. */
  readonly more?: MoreRights;
  /** Has the token a password? */
  readonly hasPassword?: boolean;
}

/** The id of a token, which is all that the cluster keeps of it. */
export function tokenIdOf(token: string): TokenId {
  return createHash('sha256').update(token).digest('hex').slice(0, 32);
}

/**
 * The id of the token `name` for a client with a certificate of this name. It is another kind of hash, so that no
 * secret has the same id.
 */
export function certificateIdOf(name: string): TokenId {
  return createHash('sha512').update(name).digest('hex').slice(0, 32);
}

/** A token that nobody has the secret of gets the id of its certificate. */
export function hasSecret({ name, id }: Pick<Token, 'name' | 'id'>): boolean {
  return id !== certificateIdOf(name);
}

const ID_DIGITS = 32;
const NAME_DIGITS = 20;

/**
 * The id of a certificate with the second from which it is valid, as 12 more digits. A certificate from before
 * the name was last revoked does not count. Only the replica that the client talks to uses this form.
 */
export function datedCertificateIdOf(name: string, validFromMs: number): TokenId {
  const seconds = Math.max(0, Math.floor(validFromMs / 1_000));
  return certificateIdOf(name) + seconds.toString(16).padStart(ID_DIGITS - NAME_DIGITS, '0');
}

/**
 * The id as other replicas get it. From IDENTITY_LEVEL on, the id of a certificate is the beginning of the name's
 * id, and the date. Members of lower levels know no date.
 */
export function sentIdOf(id: TokenId, level: number): TokenId {
  if (id.length <= ID_DIGITS) return id;
  return level < IDENTITY_LEVEL ? id.slice(0, ID_DIGITS) : id.slice(0, NAME_DIGITS) + id.slice(ID_DIGITS);
}

/** The parts of an id that was sent with a date: the same for the year 1970, and the date. */
export function splitSentId(id: TokenId): { readonly undated: TokenId; readonly validFromMs: number } {
  const undated = id.slice(0, NAME_DIGITS).padEnd(ID_DIGITS, '0');
  return { undated, validFromMs: Number.parseInt(id.slice(NAME_DIGITS), 16) * 1_000 };
}

/** The HTTP headers that show a token; empty: none. */
export function tokenHeaders(token: string): Readonly<Record<string, string>> {
  return token === '' ? {} : { authorization: `Bearer ${token}` };
}

/** The id of the token in an `Authorization` header. A header of another kind is ignored. */
export function bearerOf(header: string | undefined): TokenId {
  const [, token] = /^Bearer +(\S+) *$/i.exec(header ?? '') ?? [];
  return token === undefined ? NO_TOKEN : tokenIdOf(token);
}

/**
 * Gives the owner of a replica's machine a new token for an admin. kvctl writes the id of the token into a file
 * of the data directory. kvd makes the token valid, and writes its answer into the same file. Only the owner can
 * write there, and nobody can over the network.
 */
export const OWNER_REQUEST_FILE = 'admin-token.json';

export interface OwnerRequest {
  readonly id: string;
}

/** `refused` is the reason, or empty. */
export interface OwnerAnswer {
  readonly refused: string;
}
