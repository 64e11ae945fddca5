/** The binary encoding of an entry: a key with its value, revisions, version, lease and expiry time. */
import { codec, type Codec, VALUE_BYTES_MAX } from '@kvd/protocol';
import { KEY_BYTES_MAX } from '../limits.js';
import type { Entry } from './base-types.js';
import { leaseIdCodec } from './lease-id.js';

const OVERHEAD_BYTES = 64;

/**
 * A handwritten codec, for speed: scans have thousands of entries. `lease` is a 53-bit number. If the lease's id is
 * longer than that (lease-id.ts), the full id follows as a seventh field, which is not sent to clients. An entry that
 * expires has eight fields: that id or nil, and `expiresMs`.
 */
export const entryCodec: Codec<Entry> = codec(
  (out, { key, value, createRevision, modRevision, version, lease, leaseId, expiresMs }) => {
    const hasLeaseId = leaseId !== undefined && !out.isForClients;
    const hasExpiry = expiresMs !== undefined;
    if (hasExpiry) out.array(8);
    else out.array(hasLeaseId ? 7 : 6);
    out.bin(key);
    out.bin(value);
    out.uint(createRevision);
    out.uint(modRevision);
    out.uint(version);
    out.uint(lease);
    if (hasLeaseId) leaseIdCodec.write(out, leaseId);
    else if (hasExpiry) out.nil();
    if (hasExpiry) out.uint(expiresMs);
  },
  (reader) => {
    const length = reader.readArrayHeader(8, 'entry');
    if (length < 6) reader.refuse(`entry: an array of 6 expected, not of ${length}`);
    const entry = {
      key: reader.readBin('key', KEY_BYTES_MAX),
      value: reader.readBin('value', VALUE_BYTES_MAX),
      createRevision: reader.readUint('create revision'),
      modRevision: reader.readUint('mod revision'),
      version: reader.readUint('version'),
      lease: reader.readUint('lease'),
    };
    if (length === 6) return entry;
    if (length === 7) return { ...entry, leaseId: leaseIdCodec.read(reader) };
    const withLeaseId = reader.readNil() ? entry : { ...entry, leaseId: leaseIdCodec.read(reader) };
    return { ...withLeaseId, expiresMs: reader.readUint('expiry time') };
  },
);

/** About how many bytes an entry takes. */
export function entryBytesHint(entry: Entry): number {
  return entry.key.length + entry.value.length + OVERHEAD_BYTES;
}
