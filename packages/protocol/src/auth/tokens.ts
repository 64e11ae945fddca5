/** Authentication tokens and their permissions (RIGHTS.md). */
import { createHash } from 'node:crypto';
import { IDENTITY_LEVEL } from '../cluster-version.js';
import {
  KEY_BYTES_MAX,
  PASSWORD_HASH_BYTES_MAX,
  RANGE_END_BYTES_MAX,
  ROLE_GRANTS_MAX,
  TOKEN_GRANTS_MAX,
  TOKEN_NAME_BYTES_MAX,
  TOKEN_RATE_MAX,
  TOKEN_ROLES_MAX,
} from '../limits.js';
import { KvdError } from '../errors.js';
import {
  bin,
  bool,
  type Codec,
  codec,
  type Decoded,
  list,
  optional,
  record,
  str,
  uint,
  word,
} from '../msgpack/codec.js';
import { identifier } from '../msgpack/identifier-codec.js';
import type { Quota, TokenStorageUsage } from './quotas.js';

/** The first 16 bytes of a token's SHA-256, as 32 hex digits. */
export type TokenId = string & { readonly _flavour?: 'TokenId' };

/** Names of tokens have no control characters. */
const OWNER_SEPARATOR = '\x01';
/** The maximum size of an owner: a name, the separator, and a number below 2^53. */
export const OWNER_BYTES_MAX = TOKEN_NAME_BYTES_MAX + 17;

/** The id of a request that has no token. */
export const NO_TOKEN: TokenId = '';
/** The id that replicas use for their own internal requests. No token has it. */
export const OWN_TOKEN: TokenId = '0'.repeat(32);

export const TOKEN_PREFIX = 'kvd_';

export const NO_EXTENDED_RIGHTS: ExtendedRights = { ranges: [], roles: [] };

/** This role grants all permissions, as in etcd. */
export const ROOT_ROLE = 'root';

/** This role permits taking backups and reading the log. It need not be created, and cannot have range permissions. */
export const BACKUP_ROLE = 'kvd-backup';

/** Whether this is a built-in role, which can be granted without being created. */
export function isBuiltIn(role: string): boolean {
  return role === ROOT_ROLE || role === BACKUP_ROLE;
}

/**
 * The owner of sessions, leases and Idempotency-Keys: a token, identified by its name and number. A later token with
 * the same name therefore owns nothing of the earlier one. Tokens created before IDENTITY_LEVEL have the number 0, and
 * are identified by name alone.
 */
export function ownerOf(name: string, identity: number): string {
  return identity === 0 ? name : `${name}${OWNER_SEPARATOR}${identity}`;
}

/** The token's name, for display. */
export function nameOfOwner(owner: string): string {
  return owner.split(OWNER_SEPARATOR, 1)[0] ?? '';
}

/** The response to an `auth` request. */
export interface AuthReport {
  /** Whether authentication is enabled. */
  readonly enabled: boolean;
  /** The name of the requesting token. Empty if there was none, or it was invalid. */
  readonly name: string;
  /** May the token do everything? */
  readonly admin: boolean;
  /** All tokens by name if the request asked for the list; otherwise only the requesting token. */
  readonly tokens: readonly ReportedToken[];
  /**
   * The roles of these tokens, or all roles if the request asked for all tokens. Absent if not every member supports
   * this.
   */
  readonly roles?: readonly Role[];
}

export interface ReportedToken extends Token {
  /** Absent if it was not requested, or if not every member of the cluster supports it. */
  readonly held?: HeldResourceCounts;
  /** Absent if not every member supports it. */
  readonly more?: ExtendedRights;
  /** Whether the token has a password. */
  readonly hasPassword?: boolean;
  /** Both are absent below QUOTAS_LEVEL. */
  readonly quota?: Quota;
  readonly used?: TokenStorageUsage;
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

const ID_DIGITS = 32;
const NAME_DIGITS = 20;

/**
 * The id of a certificate, followed by 12 more digits for the second from which it is valid. A certificate that
 * predates the last revocation of the name is rejected. Only the replica that the client is connected to uses this
 * form.
 */
export function datedCertificateIdOf(name: string, validFromMs: number): TokenId {
  const seconds = Math.max(0, Math.floor(validFromMs / 1_000));
  return certificateIdOf(name) + seconds.toString(16).padStart(ID_DIGITS - NAME_DIGITS, '0');
}

/**
 * The id as it is sent to other replicas. From IDENTITY_LEVEL on, the id of a certificate is a prefix of the name's id,
 * followed by the date. Members at lower cluster versions do not support the date.
 */
export function sentIdOf(id: TokenId, level: number): TokenId {
  if (id.length <= ID_DIGITS) return id;
  return level < IDENTITY_LEVEL ? id.slice(0, ID_DIGITS) : id.slice(0, NAME_DIGITS) + id.slice(ID_DIGITS);
}

/** Splits an id that was sent with a date into the same id with the date zeroed (1970), and the date. */
export function splitSentId(id: TokenId): { readonly undated: TokenId; readonly validFromMs: number } {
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

/**
 * Admin token recovery: gives the owner of a replica's machine a new admin token. kvctl writes the token's id to this
 * file in the data directory. kvd activates the token and writes its response to the same file. Only the owner can
 * write there, and it cannot be done over the network.
 */
export const OWNER_REQUEST_FILE = 'admin-token.json';

export interface OwnerRequest {
  readonly id: string;
}

/** `refused` is the reason, or empty. */
export interface OwnerResponse {
  readonly refused: string;
}

// Token names and permissions, and their encoding in commands, in responses and on disk. Type numbers never change.

/** A name is printed in tables and logs, so it has no white space and no control characters. */
const NAME = /^[\p{L}\p{N}\p{P}\p{S}]+$/u;
/** What NAME rejects in every version of Unicode. The state machine relies on names having no control characters. */
const NEVER_A_NAME = /^$|[ \p{Cc}]/u;

/** @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE */
export function checkTokenName(name: string): void {
  const bytes = Buffer.byteLength(name);
  if (bytes > TOKEN_NAME_BYTES_MAX)
    throw new KvdError(
      'KVD_TOO_LARGE',
      `the name of a token: ${bytes} bytes, at most ${TOKEN_NAME_BYTES_MAX} allowed`,
    );
  if (!NAME.test(name))
    throw new KvdError('KVD_BAD_REQUEST', 'the name of a token has letters, digits and signs, no spaces');
}

/**
 * A name as the log, the state and responses hold it.
 *
 * Rule: NAME is checked when a request arrives, and never afterwards.
 * Why: what counts as a letter depends on the runtime's version of Unicode. A replica on an older runtime must apply
 *   and load a name that a newer one has admitted.
 */
const storedName: Codec<string> = codec(
  (out, name) => out.str(name, TOKEN_NAME_BYTES_MAX),
  (reader) => {
    const name = reader.readStr('token name', TOKEN_NAME_BYTES_MAX);
    if (reader.purpose === 'request' || NEVER_A_NAME.test(name)) checkTokenName(name);
    return name;
  },
);

/** A name in a command. */
export const tokenName: Codec<string> = {
  ...storedName,
  write: (out, name) => {
    checkTokenName(name);
    storedName.write(out, name);
  },
};

/** Write includes read. */
export type Access = 'read' | 'write';
/** 'write' includes reading, 'write-only' does not. */
export type RangeAccess = Access | 'write-only';

/** Permission for all keys that begin with a prefix. */
const grant = record('grant', {
  access: word<Access>('access', ['', 'read', 'write']),
  prefix: bin('prefix', KEY_BYTES_MAX),
});
export type Grant = Decoded<typeof grant>;

/** Permission for all keys k with from <= k < to. An empty `to` means no upper bound. */
export const rangeGrant = record('range grant', {
  access: word<RangeAccess>('access', ['', 'read', 'write', 'write-only']),
  from: bin('from', KEY_BYTES_MAX),
  to: bin('to', RANGE_END_BYTES_MAX),
});
export type RangeGrant = Decoded<typeof rangeGrant>;

export const roleRanges = list('ranges', ROLE_GRANTS_MAX, rangeGrant);

/** A role: a named set of range permissions that many tokens can share. */
export const roleCodec = record('role', { name: storedName, ranges: roleRanges });
export type Role = Decoded<typeof roleCodec>;

/** Permissions that members below ROLES_LEVEL do not support. */
export const extendedRights = record('more rights', {
  ranges: list('ranges', TOKEN_GRANTS_MAX, rangeGrant),
  /** Role names. The token has all permissions of each role. */
  roles: list('roles', TOKEN_ROLES_MAX, storedName),
});
export type ExtendedRights = Decoded<typeof extendedRights>;

/** A password as the cluster stores it. */
export const password = record('password', {
  /** The output of a slow password hash (password-thread.ts in kvd). */
  hash: str('password hash', PASSWORD_HASH_BYTES_MAX),
  /**
   * The id under which a client that logged in with this password makes requests. It is random, and new for each
   * password.
   */
  login: identifier('login id'),
});
export type Password = Decoded<typeof password>;

const granted = { admin: bool('admin'), grants: list('grants', TOKEN_GRANTS_MAX, grant) };
/** The wall-clock time at which the token expires; 0 if it never does. */
const endsMs = uint('end');
/** The rate limit in requests per second; 0 if the token has no limit of its own. */
const rate = uint('rate', TOKEN_RATE_MAX);

export const tokenRights = record('rights', { ...granted, endsMs, rate });
export type TokenRights = Decoded<typeof tokenRights>;

const limits = { endsMs: optional(endsMs), rate: optional(rate) };
export const limitsUpdate = record('limits', limits);

/** New permissions for a token. Null fields are left unchanged. */
export const rightsUpdate = record('rights', { ...granted, ...limits });
export type RightsUpdate = Decoded<typeof rightsUpdate>;

/** A token as the state machine stores it. */
export const tokenFields = {
  name: storedName,
  id: identifier('token id'),
  rights: tokenRights,
  /** The wall-clock time at which it got its current secret. */
  createdMs: uint('creation'),
};
export type Token = Decoded<typeof tokenFields>;
export const tokenCodec = record('token', tokenFields);

/** How many of the cluster-wide limited resources a token holds. */
export const heldCodec = record('held', {
  sessions: uint('sessions'),
  leases: uint('leases'),
  idempotencyKeys: uint('idempotency keys'),
});
export type HeldResourceCounts = Decoded<typeof heldCodec>;
