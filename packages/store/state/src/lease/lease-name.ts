/**
 * Encodes a lease id as eight bytes in disk keys and records.
 *
 * An etcd client may choose an id of up to 63 bits, but a JavaScript number holds only 53. So the full id is stored,
 * and all other code identifies the lease by a number: the id itself if it fits, otherwise a number that
 * `leaseNumber()` derives from it.
 */
import { type LeaseId, leaseNumber } from '@kvd/store-protocol';
import { readU53, writeU53 } from '@kvd/storage';

export interface LeaseIdentity {
  /** The number that identifies the lease within kvd. */
  readonly id: LeaseId;
  /** The full id. Present only if it is above 2^53 - 1. */
  readonly leaseId?: bigint;
}

/** A high word at or above this value belongs to an id above 2^53 - 1. */
const LONG_ID_HIGH_WORD_MIN = 2 ** (53 - 32);

export function leaseIdentityOf(id: bigint): LeaseIdentity {
  return id > Number.MAX_SAFE_INTEGER ? { id: leaseNumber(id), leaseId: id } : { id: Number(id) };
}

export function writeLease(into: Buffer, { id, leaseId }: LeaseIdentity, offset: number): void {
  if (leaseId === undefined) writeU53(into, id, offset);
  else into.writeBigUInt64BE(leaseId, offset);
}

export function readLease(from: Buffer, offset: number): LeaseId {
  const long = longLeaseId(from, offset);
  return long === undefined ? readU53(from, offset) : leaseNumber(long);
}

/** Reads the full id if it is above 2^53 - 1. Returns undefined for a smaller id. */
export function longLeaseId(from: Buffer, offset: number): bigint | undefined {
  return from.readUInt32BE(offset) < LONG_ID_HIGH_WORD_MIN ? undefined : from.readBigUInt64BE(offset);
}
