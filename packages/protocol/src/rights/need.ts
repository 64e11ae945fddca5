/** The rights that a request needs. command-needs.ts and requests.ts say which request needs what. */
import type { LeaseId, SessionId } from '../commands/parts.js';
import { journalPrefix, JOURNALS_PREFIX } from '../journals.js';
import { prefixEnd } from '../prefix.js';
import { queuePrefix } from '../queues.js';
import type { Access } from './tokens.js';

export type Need =
  /** Any token that is valid. */
  | { readonly type: 'token' }
  | { readonly type: 'admin' }
  /** All data, in backups and the log. */
  | { readonly type: 'backup' }
  | { readonly type: 'key'; readonly access: Access; readonly key: Uint8Array }
  /** All keys k with from <= k < to. An empty `to` means no upper bound. */
  | { readonly type: 'range'; readonly access: Access; readonly from: Uint8Array; readonly to: Uint8Array }
  /** A key with this prefix. The state decides which one. */
  | { readonly type: 'new-key'; readonly access: 'write'; readonly prefix: Uint8Array }
  /** The right to write any key at all. */
  | { readonly type: 'some-write' }
  /** The same below ETCD_LEVEL. From there on, any token. */
  | { readonly type: 'new-lease' }
  /** The session that the token has opened. */
  | { readonly type: 'session'; readonly session: SessionId }
  /** The lease that the token was granted. */
  | { readonly type: 'lease'; readonly lease: LeaseId };

/** For what everybody may do, also without a token. */
export const NOTHING: readonly Need[] = [];
export const ANY_TOKEN: readonly Need[] = [{ type: 'token' }];
export const ADMIN: readonly Need[] = [{ type: 'admin' }];
export const BACKUP: readonly Need[] = [{ type: 'backup' }];
export const SOME_WRITE: readonly Need[] = [{ type: 'some-write' }];

export const read = (key: Uint8Array): Need => ({ type: 'key', access: 'read', key });
export const write = (key: Uint8Array): Need => ({ type: 'key', access: 'write', key });
export const newKey = (prefix: string): Need => ({
  type: 'new-key',
  access: 'write',
  prefix: Buffer.from(prefix),
});
export function range(access: Access, { from, to }: { from: Uint8Array; to: Uint8Array }): Need {
  return { type: 'range', access, from, to };
}

/** Needs nothing without a session, which has the number 0. */
export function ofSession(session: SessionId): readonly Need[] {
  return session === 0 ? NOTHING : [{ type: 'session', session }];
}

/** The right to all entries of a journal; without a name to those of all journals. */
export function ofJournal(access: Access, name: string): Need {
  const from = Buffer.from(name === '' ? JOURNALS_PREFIX : journalPrefix(name));
  return range(access, { from, to: prefixEnd(from) });
}

/** The right to all keys of a queue. */
export function ofQueue(access: Access, name: string): Need {
  const from = Buffer.from(queuePrefix(name));
  return range(access, { from, to: prefixEnd(from) });
}

/** Needs nothing without a lease, which has the number 0. */
export function ofLease(lease: LeaseId): readonly Need[] {
  return lease === 0 ? NOTHING : [{ type: 'lease', lease }];
}
