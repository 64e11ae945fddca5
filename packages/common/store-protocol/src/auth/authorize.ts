/**
 * Authorization: the single permission check that decides whether a token (kvd's equivalent of an etcd user) may do
 * something. It depends only on its arguments, because every replica authorizes commands when it applies them, and all
 * must reach the same result.
 *
 * A refusal can become the result of a command, which is replicated state. All releases must agree on its message byte
 * for byte, so the messages in this file must not be reworded.
 */
import { CLUSTER_VERSION, type ErrorCode } from '@kvd/protocol';
import { supports } from '../capabilities.js';
import type { LeaseId, SessionId } from '../commands/base-types.js';
import { REASON_TEXTS } from '../error-reasons.js';
import { prefixEnd } from '../prefix.js';
import type { RequiredPermission } from './required-permission.js';
import { NO_QUOTA, type Quota } from './quotas.js';
import { ownerOf } from './tokens.js';
import {
  type Access,
  BACKUP_ROLE,
  type TokenAccess,
  type TokenPermissions,
  type TokenRangeGrant,
} from './token-records.js';
import { KeyRanges } from './key-ranges.js';

/** The principal: an authenticated token and its permissions. */
export interface Principal {
  readonly name: string;
  /** The name under which the token owns sessions and leases (ownerOf in tokens.ts). */
  readonly owner: string;
  readonly admin: boolean;
  /** Whether it may take backups. */
  readonly mayTakeBackups: boolean;
  /** The keys that it may read, write and erase. */
  readonly readable: KeyRanges;
  readonly writable: KeyRanges;
  readonly erasable: KeyRanges;
  readonly quota: Quota;
}

/**
 * Looks up which token owns a session or a lease in the state machine. A session numbers a client's writes, so that a
 * retry is applied only once.
 */
export interface OwnerLookup {
  /** The owner of the session; undefined: it is not open. */
  sessionOwner(session: SessionId): string | undefined;
  /** The owner of the lease. Empty if it was granted before tokens existed; undefined if there is no such lease. */
  leaseOwner(lease: LeaseId): string | undefined;
  keysOfLease(lease: LeaseId): Iterable<Uint8Array>;
}

/** Why a request is denied. */
export interface Refusal {
  /** KVD_UNAVAILABLE: the decision cannot be made yet. */
  readonly code: Extract<
    ErrorCode,
    'KVD_UNAUTHENTICATED' | 'KVD_FORBIDDEN' | 'KVD_SESSION_EXPIRED' | 'KVD_UNAVAILABLE'
  >;
  readonly message: string;
}

/** There is no valid token. */
const UNAUTHENTICATED: Refusal = {
  code: 'KVD_UNAUTHENTICATED',
  message: `${REASON_TEXTS['token-required']}, and the request has no valid one`,
};

const ALL_KEYS = new KeyRanges([rangeOfPrefix(new Uint8Array(0))]);

/** Builds the principal of a token, merging its prefix permissions (`rights`) and its range permissions. */
export function principalOf({
  name,
  identity = 0,
  rights,
  ranges = [],
  roles = [],
  quota = NO_QUOTA,
}: {
  readonly name: string;
  /** Distinguishes the token from earlier tokens with the same name (ownerOf in tokens.ts). Default: 0. */
  readonly identity?: number;
  /** Its admin flag, and its permissions on key prefixes (`grants`). */
  readonly rights: Pick<TokenPermissions, 'admin' | 'grants'>;
  /** Its range permissions, including those of its roles. */
  readonly ranges?: readonly TokenRangeGrant[];
  /** The names of its roles. */
  readonly roles?: readonly string[];
  readonly quota?: Quota;
}): Principal {
  const { admin, grants } = rights;
  const allGrants = [
    ...grants.map(({ access, prefix }): TokenRangeGrant => ({ access, ...rangeOfPrefix(prefix) })),
    ...ranges,
  ];
  const rangesWith = (accessTypes: readonly TokenAccess[]): KeyRanges =>
    new KeyRanges(allGrants.filter(({ access }) => accessTypes.includes(access)));
  return {
    name,
    owner: ownerOf(name, identity),
    admin,
    mayTakeBackups: admin || roles.includes(BACKUP_ROLE),
    readable: rangesWith(['read', 'write']),
    writable: admin ? ALL_KEYS : rangesWith(['write', 'write-only']),
    erasable: admin ? ALL_KEYS : rangesWith(['erase']),
    quota,
  };
}

/**
 * Checks the required permissions. Returns why the request is denied, or null if it is allowed. A null principal means
 * that there is no valid token. For a command that is being applied, `clusterVersion` is the cluster version in effect
 * at the command's position in the log.
 */
export function refusalOf(
  requiredPermissions: readonly RequiredPermission[],
  principal: Principal | null,
  owners: OwnerLookup,
  clusterVersion = CLUSTER_VERSION,
): Refusal | null {
  if (requiredPermissions.length === 0) return null;
  if (principal === null) return UNAUTHENTICATED;
  if (principal.admin) return null;
  for (const permission of requiredPermissions) {
    // From this version on, any token may grant a lease, as in etcd. In older clusters it needs some write permission.
    if (permission.type === 'new-lease' && supports(clusterVersion, 'etcd-compat')) continue;
    const refusal = checkPermission(permission, principal, owners);
    if (refusal !== null) return refusal;
  }
  return null;
}

function checkPermission(
  permission: RequiredPermission,
  principal: Principal,
  owners: OwnerLookup,
): Refusal | null {
  switch (permission.type) {
    // Any valid token is enough.
    case 'token':
      return null;
    case 'admin':
      return forbidden(principal, 'is not for an admin');
    case 'backup':
      return principal.mayTakeBackups
        ? null
        : forbidden(principal, `may not take backups: it needs the role ${BACKUP_ROLE}`);
    // The token must be allowed to write at least one key, no matter which.
    case 'new-lease':
    case 'some-write':
      return principal.writable.isEmpty ? forbidden(principal, 'may not write anything') : null;
    case 'some-erase':
      return principal.erasable.isEmpty ? forbidden(principal, 'may not erase anything') : null;
    case 'erase':
      return principal.erasable.covers(permission.from, permission.to)
        ? null
        : forbidden(principal, `may not erase ${formatErasedKeys(permission.from, permission.to)}`);
    case 'key':
      return rangesFor(principal, permission.access).has(permission.key)
        ? null
        : forbidden(principal, `may not ${permission.access} ${formatKey(permission.key)}`);
    case 'range':
      return rangesFor(principal, permission.access).covers(permission.from, permission.to)
        ? null
        : forbidden(
            principal,
            `may not ${permission.access} all keys ${formatRange(permission.from, permission.to)}`,
          );
    // The state machine will pick a key with this prefix, so the token needs permission for the whole prefix.
    case 'new-key': {
      const { access, prefix } = permission;
      return checkPermission(
        { type: 'range', access, from: prefix, to: prefixEnd(prefix) },
        principal,
        owners,
      );
    }
    // A session or a lease may be used only by the token that owns it.
    case 'session': {
      const owner = owners.sessionOwner(permission.session);
      // An unknown session is not a permission problem, so it passes this check.
      if (owner === undefined || owner === principal.owner) return null;
      // The same error as for an expired session, so that the client opens its own.
      return {
        code: 'KVD_SESSION_EXPIRED',
        message: `session ${permission.session} is not one of ${principal.name}`,
      };
    }
    case 'lease':
      return ownsLease(permission.lease, principal, owners)
        ? null
        : forbidden(principal, `was not granted lease ${permission.lease}`);
  }
}

/** Every range of an erasure is either one key or a prefix. */
function formatErasedKeys(from: Uint8Array, to: Uint8Array): string {
  // Only the range of one key ends at a longer key than it begins with.
  return to.length > from.length ? formatKey(from) : `all keys with the prefix ${formatKey(from)}`;
}

function rangeOfPrefix(from: Uint8Array): { readonly from: Uint8Array; readonly to: Uint8Array } {
  return { from, to: prefixEnd(from) };
}

/** A lease from before tokens existed has no owner: a token may use it if it may write all of the lease's keys. */
function ownsLease(lease: LeaseId, principal: Principal, owners: OwnerLookup): boolean {
  const owner = owners.leaseOwner(lease);
  // An unknown lease (undefined) is not a permission problem, so it passes this check.
  if (owner !== '') return owner === undefined || owner === principal.owner;
  if (principal.writable.isEmpty) return false;
  for (const key of owners.keysOfLease(lease)) if (!principal.writable.has(key)) return false;
  return true;
}

function rangesFor(principal: Principal, access: Access): KeyRanges {
  return access === 'write' ? principal.writable : principal.readable;
}

function forbidden({ name }: Principal, reason: string): Refusal {
  return { code: 'KVD_FORBIDDEN', message: `the token ${name} ${reason}` };
}

/** The beginning of a key, on one line, for an error message. */
function formatKey(key: Uint8Array): string {
  return JSON.stringify(Buffer.from(key.subarray(0, 64)).toString('utf8'));
}

function formatRange(from: Uint8Array, to: Uint8Array): string {
  return to.length === 0 ? `from ${formatKey(from)} on` : `from ${formatKey(from)} to ${formatKey(to)}`;
}
