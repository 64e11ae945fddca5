/**
 * Validates and encodes lease ids. As in etcd, a client may choose a lease id of up to 63 bits. kvd's own clients
 * identify leases by JavaScript numbers, which have 53 bits, so a lease with a longer id also has a "lease number",
 * which is derived from the id.
 *
 * Errors raised here while a command is decoded can become its result, which is replicated state. All releases must
 * agree on those messages byte for byte, including the field names in them, so they must not be reworded.
 */
import { codec, type Codec, KvdError } from '@kvd/protocol';
import type { LeaseId } from './base-types.js';
import { int64, isInt64 } from './int64.js';

const NUMBER_BITS = 52;

/**
 * Returns the number of the lease with this id: up to 2^53 - 1, the id itself. Two longer ids with the same low 52 bits
 * map to the same number, so only one of them can be in use at a time.
 */
export function leaseNumber(id: bigint): LeaseId {
  if (id <= Number.MAX_SAFE_INTEGER) return Number(id);
  return 2 ** NUMBER_BITS + Number(BigInt.asUintN(NUMBER_BITS, id));
}

/** @throws KvdError KVD_BAD_REQUEST: no lease can have this id */
export function checkLeaseId(id: bigint): void {
  if (id >= 1n && isInt64(id)) return;
  throw new KvdError('KVD_BAD_REQUEST', `the id of a lease is a number from 1 to 2^63 - 1, not ${id}`);
}

const int64Codec = int64('lease id');

export const leaseIdCodec: Codec<bigint> = codec(
  (out, id) => {
    checkLeaseId(id);
    int64Codec.write(out, id);
  },
  (reader) => {
    const id = int64Codec.read(reader);
    if (id < 1n) reader.refuse('a lease id is a number from 1 to 2^63 - 1');
    return id;
  },
);
