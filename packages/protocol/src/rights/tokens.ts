/** Tokens, and what they may do (RIGHTS.md). */
import { createHash } from 'node:crypto';
import { IDENTITY_LEVEL } from '../commands/levels.js';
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
import type { Quota, Used } from './quotas.js';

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

export const NO_MORE: MoreRights = { ranges: [], roles: [] };

/** Who has this role may do everything, as in etcd. */
export const ROOT_ROLE = 'root';

/** Who has this role may take backups and read the log. It need not be made, and cannot have rights by range. */
export const BACKUP_ROLE = 'kvd-backup';

/** Is it a role that everybody can be given, though nobody has made it? */
export function isBuiltIn(role: string): boolean {
  return role === ROOT_ROLE || role === BACKUP_ROLE;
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
  /** Both are absent below QUOTAS_LEVEL. */
  readonly quota?: Quota;
  readonly used?: Used;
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

// Names and rights of tokens, with their bytes in commands, answers and on disk. Numbers never change.

/** A name is printed in tables and logs, so it has no white space and no control characters. */
const NAME = /^[\p{L}\p{N}\p{P}\p{S}]+$/u;
/** What NAME refuses in every version of Unicode. The state relies on names without control characters. */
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

/** The right to all keys that begin with a prefix. */
const grant = record('grant', {
  access: word<Access>('access', ['', 'read', 'write']),
  prefix: bin('prefix', KEY_BYTES_MAX),
});
export type Grant = Decoded<typeof grant>;

/** The right to all keys k with from <= k < to. An empty `to` means no upper bound. */
export const rangeGrant = record('range grant', {
  access: word<RangeAccess>('access', ['', 'read', 'write', 'write-only']),
  from: bin('from', KEY_BYTES_MAX),
  to: bin('to', RANGE_END_BYTES_MAX),
});
export type RangeGrant = Decoded<typeof rangeGrant>;

export const roleRanges = list('ranges', ROLE_GRANTS_MAX, rangeGrant);

/** Rights by range that have a name, so that many tokens can have them. */
export const roleCodec = record('role', { name: storedName, ranges: roleRanges });
export type Role = Decoded<typeof roleCodec>;

/** Rights that members below ROLES_LEVEL do not know. */
export const moreRights = record('more rights', {
  ranges: list('ranges', TOKEN_GRANTS_MAX, rangeGrant),
  /** Names of roles. The token has all rights of each. */
  roles: list('roles', TOKEN_ROLES_MAX, storedName),
});
export type MoreRights = Decoded<typeof moreRights>;

/** A password as the cluster keeps it. */
export const password = record('password', {
  /** What a slow hash made of it (password-thread.ts in kvd). */
  hash: str('password hash', PASSWORD_HASH_BYTES_MAX),
  /** Random, and new with each password: the id with which somebody asks who has logged in by it. */
  login: identifier('login id'),
});
export type Password = Decoded<typeof password>;

const granted = { admin: bool('admin'), grants: list('grants', TOKEN_GRANTS_MAX, grant) };
/** Wall-clock time at which the token ends; 0: it has no end. */
const endsMs = uint('end');
/** Requests a second; 0: the token has no limit of its own. */
const rate = uint('rate', TOKEN_RATE_MAX);

export const tokenRights = record('rights', { ...granted, endsMs, rate });
export type TokenRights = Decoded<typeof tokenRights>;

const limits = { endsMs: optional(endsMs), rate: optional(rate) };
export const limitsUpdate = record('limits', limits);

/** New rights for a token. What is null stays as it is. */
export const rightsUpdate = record('rights', { ...granted, ...limits });
export type RightsUpdate = Decoded<typeof rightsUpdate>;

/** A token as the state keeps it. */
export const tokenFields = {
  name: storedName,
  id: identifier('token id'),
  rights: tokenRights,
  /** Wall-clock time at which it got its present secret. */
  createdMs: uint('creation'),
};
export type Token = Decoded<typeof tokenFields>;
export const tokenCodec = record('token', tokenFields);

/** How much a token holds of what is counted for all. */
export const heldCodec = record('held', {
  sessions: uint('sessions'),
  leases: uint('leases'),
  idempotencyKeys: uint('idempotency keys'),
});
export type Held = Decoded<typeof heldCodec>;
