/**
 * Recognizes presence keys: those that stand for a running process, such as the holder of a lock (SYSTEM-KEYS.md).
 *
 * Rule K2: a restore or a load neither writes nor deletes a presence key.
 * Why: no process would release a key that is brought back, and deleting one would give a lock a second holder.
 */
import type { Entry } from '../commands/commands.js';
import { leaseNumber } from '../commands/lease-id.js';
import { hasSystemPrefix } from '../system-keyspace.js';

/** These are recognized by name, because some have no lease, and old dumps do not mark the others. */
const PRESENCE_KEYS = [
  /^kvd\/(?:lock|election|semaphore)\/.+\/[0-9a-f]{16}(?:-\d+|-shared)?$/s,
  /^kvd\/group\/.+\//s,
  /^kvd\/queue\/[^/]+\/(?:worker|started|offline|completed)\//,
  /^kvd\/object\/[^/]+\/copy\//,
];
/** etcd's locks and elections use the key `NAME/LEASE`, in hexadecimal. Fewer digits could match by coincidence. */
const ETCD_CONTENDER = /\/([0-9a-f]{4,16})$/;

/** True for a contender for a lock, election or semaphore, a group member, a worker, or an instance of an object. */
export function isPresenceKey(key: Uint8Array): boolean {
  if (!hasSystemPrefix(key)) return false;
  const text = Buffer.from(key).toString('latin1');
  return PRESENCE_KEYS.some((pattern) => pattern.test(text));
}

/** Like isPresenceKey(), but also recognizes the contenders for etcd's locks and elections, by their lease. */
export function isPresenceEntry({ key, lease }: Pick<Entry, 'key' | 'lease'>): boolean {
  if (isPresenceKey(key)) return true;
  if (lease === 0) return false;
  const [, digits] = ETCD_CONTENDER.exec(Buffer.from(key).toString('latin1')) ?? [];
  return digits !== undefined && leaseNumber(BigInt(`0x${digits}`)) === lease;
}
