/**
 * Tokens, roles and permissions, and their MessagePack encoding in commands, in responses and on disk. The encoding
 * never changes. A token is kvd's equivalent of an etcd user: a name, a secret and permissions. The string passed to a
 * codec, as in `uint('end')`, names the field in decoding errors.
 *
 * Errors raised here while a command is decoded can become its result, which is replicated state. All releases must
 * agree on those messages byte for byte, including the field names in them, so they must not be reworded.
 */
import {
  bin,
  bool,
  codec,
  type Codec,
  type Decoded,
  identifier,
  KvdError,
  list,
  optional,
  record,
  str,
  stringEnum,
  uint,
} from '@kvd/protocol';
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

export const NO_EXTENDED_PERMISSIONS: ExtendedPermissions = { ranges: [], roles: [] };

/** This role grants all permissions, as in etcd. */
export const ROOT_ROLE = 'root';

/** This role permits taking backups and reading the log. It need not be created, and cannot have range permissions. */
export const BACKUP_ROLE = 'kvd-backup';

/** Whether this is a built-in role, which can be granted without being created. */
export function isBuiltInRole(role: string): boolean {
  return role === ROOT_ROLE || role === BACKUP_ROLE;
}

/** A name is printed in tables and logs, so it has no white space and no control characters. */
const NAME = /^[\p{L}\p{N}\p{P}\p{S}]+$/u;
/**
 * The names that NAME rejects in every version of Unicode. The state machine relies on names having no control
 * characters.
 */
const ALWAYS_INVALID_NAME = /^$|[ \p{Cc}]/u;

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
 * The codec of a token or role name in the log, the stored state and responses.
 *
 * Rule: NAME is checked when a request arrives, and never afterwards.
 * Why: what counts as a letter depends on the runtime's version of Unicode. A replica on an older runtime must apply
 *   and load a name that a replica on a newer runtime has accepted.
 */
const storedName: Codec<string> = codec(
  (out, name) => out.str(name, TOKEN_NAME_BYTES_MAX),
  (reader) => {
    const name = reader.readStr('token name', TOKEN_NAME_BYTES_MAX);
    if (reader.purpose === 'request' || ALWAYS_INVALID_NAME.test(name)) checkTokenName(name);
    return name;
  },
);

/** A token or role name in a command. Unlike `storedName`, it is also validated when it is encoded. */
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
/** 'erase' includes nothing else, and nothing else includes it. Roles cannot have it, because etcd's API defines them. */
export type TokenAccess = RangeAccess | 'erase';

/** Permission for all keys that begin with a prefix. */
const grant = record('grant', {
  // The value is encoded as its index in this list; index 0 is unused.
  access: stringEnum<Access>('access', ['', 'read', 'write']),
  prefix: bin('prefix', KEY_BYTES_MAX),
});
export type Grant = Decoded<typeof grant>;

const RANGE_ACCESS = ['', 'read', 'write', 'write-only'] as const;
const bounds = { from: bin('from', KEY_BYTES_MAX), to: bin('to', RANGE_END_BYTES_MAX) };

/** Permission for all keys k with from <= k < to. An empty `to` means no upper bound. */
export const rangeGrant = record('range grant', {
  access: stringEnum<RangeAccess>('access', RANGE_ACCESS),
  ...bounds,
});
export type RangeGrant = Decoded<typeof rangeGrant>;

/** A token's own permission for a range. Unless it is one to erase, it has the same bytes as a RangeGrant. */
const tokenRangeGrant = record('range grant', {
  access: stringEnum<TokenAccess>('access', [...RANGE_ACCESS, 'erase']),
  ...bounds,
});
export type TokenRangeGrant = Decoded<typeof tokenRangeGrant>;

export const roleRanges = list('ranges', ROLE_GRANTS_MAX, rangeGrant);

/** A role: a named set of range permissions that many tokens can share. */
export const roleCodec = record('role', { name: storedName, ranges: roleRanges });
export type Role = Decoded<typeof roleCodec>;

const roleNames = list('roles', TOKEN_ROLES_MAX, storedName);

/** Permissions that clusters without capability `roles` do not support. Commands and reports call this field `more`. */
export const extendedPermissionsCodec = record('more rights', {
  ranges: list('ranges', TOKEN_GRANTS_MAX, tokenRangeGrant),
  /** Role names. The token has all permissions of each role. */
  roles: roleNames,
});
export type ExtendedPermissions = Decoded<typeof extendedPermissionsCodec>;

/** Decodes like `extendedPermissionsCodec`, but rejects a permission to erase, as releases without erasure do. */
export const permissionsWithoutEraseCodec = record('more rights', {
  ranges: list('ranges', TOKEN_GRANTS_MAX, rangeGrant),
  roles: roleNames,
});

export function grantsErase(permissions: ExtendedPermissions | undefined): boolean {
  return permissions?.ranges.some(({ access }) => access === 'erase') === true;
}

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

const grantFields = { admin: bool('admin'), grants: list('grants', TOKEN_GRANTS_MAX, grant) };
/** The wall-clock time at which the token expires; 0 if it never does. */
const endsMs = uint('end');
/** The rate limit in requests per second; 0 if the token has no limit of its own. */
const rate = uint('rate', TOKEN_RATE_MAX);

/** A token's admin flag, prefix permissions, expiry and rate limit. Commands and records call this field `rights`. */
export const tokenPermissionsCodec = record('rights', { ...grantFields, endsMs, rate });
export type TokenPermissions = Decoded<typeof tokenPermissionsCodec>;

const limits = { endsMs: optional(endsMs), rate: optional(rate) };
/** A new expiry and rate limit for a token. Null fields are left unchanged. */
export const limitsUpdate = record('limits', limits);

/** New permissions for a token. Null fields are left unchanged. */
export const permissionsUpdateCodec = record('rights', { ...grantFields, ...limits });
export type PermissionsUpdate = Decoded<typeof permissionsUpdateCodec>;

/** A token as the state machine stores it. */
export const tokenFields = {
  name: storedName,
  /** The hash of the token's secret (tokens.ts). The secret itself is never stored. */
  id: identifier('token id'),
  rights: tokenPermissionsCodec,
  /** The wall-clock time at which it got its current secret. */
  createdMs: uint('creation'),
};
export type Token = Decoded<typeof tokenFields>;

/** How many of the cluster-wide limited resources a token holds. */
export const resourceCountsCodec = record('held', {
  sessions: uint('sessions'),
  leases: uint('leases'),
  idempotencyKeys: uint('idempotency keys'),
});
export type HeldResourceCounts = Decoded<typeof resourceCountsCodec>;
