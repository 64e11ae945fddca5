/**
 * The permissions that a request can require of its auth token. authorize.ts checks them. command-permissions.ts and
 * requests.ts define which request requires which.
 */
import type { LeaseId, SessionId } from '../commands/base-types.js';
import { journalPrefix, JOURNALS_PREFIX } from '../journal/journals.js';
import { prefixEnd } from '../prefix.js';
import { queuePrefix } from '../queue/queues.js';
import type { Access } from './token-records.js';

export type RequiredPermission =
  /** Any token that is valid. */
  | { readonly type: 'token' }
  | { readonly type: 'admin' }
  /** Access to all data, through backups and the log. */
  | { readonly type: 'backup' }
  | { readonly type: 'key'; readonly access: Access; readonly key: Uint8Array }
  /** All keys k with from <= k < to. An empty `to` means no upper bound. */
  | { readonly type: 'range'; readonly access: Access; readonly from: Uint8Array; readonly to: Uint8Array }
  /** A new key with this prefix, chosen by the state machine. */
  | { readonly type: 'new-key'; readonly access: 'write'; readonly prefix: Uint8Array }
  /** Write permission on at least one key. */
  | { readonly type: 'some-write' }
  /** Permission to erase all keys k with from <= k < to. An empty `to` means no upper bound. */
  | { readonly type: 'erase'; readonly from: Uint8Array; readonly to: Uint8Array }
  /** Permission to erase at least one key. */
  | { readonly type: 'some-erase' }
  /**
   * Permission to grant a lease: like `some-write` in clusters without capability `etcd-compat`, and any token from
   * that version on.
   */
  | { readonly type: 'new-lease' }
  /** Ownership of the client session, which deduplicates retried writes: the token must have opened it. */
  | { readonly type: 'session'; readonly session: SessionId }
  /** Ownership of the lease: it must have been granted to the token. */
  | { readonly type: 'lease'; readonly lease: LeaseId };

/** For requests that require no permission, not even a token. */
export const NO_PERMISSIONS: readonly RequiredPermission[] = [];
export const ANY_TOKEN: readonly RequiredPermission[] = [{ type: 'token' }];
export const ADMIN: readonly RequiredPermission[] = [{ type: 'admin' }];
export const BACKUP: readonly RequiredPermission[] = [{ type: 'backup' }];
export const ANY_WRITE: readonly RequiredPermission[] = [{ type: 'some-write' }];
export const ANY_ERASE: readonly RequiredPermission[] = [{ type: 'some-erase' }];

export const readPermission = (key: Uint8Array): RequiredPermission => ({ type: 'key', access: 'read', key });
export const writePermission = (key: Uint8Array): RequiredPermission => ({
  type: 'key',
  access: 'write',
  key,
});
export const newKeyPermission = (prefix: string): RequiredPermission => ({
  type: 'new-key',
  access: 'write',
  prefix: Buffer.from(prefix),
});
export function rangePermission(
  access: Access,
  { from, to }: { from: Uint8Array; to: Uint8Array },
): RequiredPermission {
  return { type: 'range', access, from, to };
}

/** Requires nothing for session 0, which means no session. */
export function sessionPermissions(session: SessionId): readonly RequiredPermission[] {
  return session === 0 ? NO_PERMISSIONS : [{ type: 'session', session }];
}

/**
 * Permission for all entries of a journal (an append-only list stored under a key prefix), or of all journals if the
 * name is empty.
 */
export function journalPermission(access: Access, name: string): RequiredPermission {
  const from = Buffer.from(name === '' ? JOURNALS_PREFIX : journalPrefix(name));
  return rangePermission(access, { from, to: prefixEnd(from) });
}

/** Permission for all keys of a queue. */
export function queuePermission(access: Access, name: string): RequiredPermission {
  const from = Buffer.from(queuePrefix(name));
  return rangePermission(access, { from, to: prefixEnd(from) });
}

/** Requires nothing for lease 0, which means no lease. */
export function leasePermissions(lease: LeaseId): readonly RequiredPermission[] {
  return lease === 0 ? NO_PERMISSIONS : [{ type: 'lease', lease }];
}
