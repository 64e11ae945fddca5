/**
 * The outcomes of the commands that had an id, for an hour of cluster time.
 *
 * There may be millions, so they are stored outside the JavaScript heap, in append-only segments. A snapshot therefore
 * copies nothing, and expiry drops whole segments. The records of a hash bucket form a chain from the newest to the
 * oldest, which ends at the first expired record.
 */
import { createHash } from 'node:crypto';
import { crc32 } from 'node:zlib';
import { type ClusterMs, IDEMPOTENCY_TTL_MS } from '@kvd/protocol/base';

const SEGMENT_BYTES = 256 * 1024;
/** An address is the number of a segment times this, plus an offset. A large record has a segment to itself. */
const ADDRESSES_PER_SEGMENT = 2 ** 21;
const BUCKETS = 2 ** 20;
const NO_ADDRESS = -1;

// The offsets of a record's fields. The id and the outcome follow.
const PREVIOUS = 0;
const INDEX = 8;
const APPLIED_MS = 14;
const FINGERPRINT = 20;
const ID_LENGTH = 26;
const OUTCOME_LENGTH = 28;
const HEADER_BYTES = 32;

export interface IdRecord {
  readonly index: number;
  readonly appliedMs: ClusterMs;
  /** Distinguishes a retry from another command with the same id. */
  readonly fingerprint: number;
  readonly outcome: Uint8Array;
}

interface Segment {
  readonly bytes: Buffer;
  used: number;
  lastMs: ClusterMs;
}

export function fingerprintOf(command: Uint8Array): number {
  return createHash('sha256').update(command).digest().readUIntBE(0, 6);
}

export class IdTable {
  /** The memory that the segments take. */
  bytes = 0;
  private readonly segments: Segment[] = [];
  private droppedSegments = 0;
  private readonly newestByBucket = new Map<number, number>();

  get(id: string, nowMs: ClusterMs): IdRecord | null {
    const wanted = Buffer.from(id);
    let address = this.newestByBucket.get(crc32(wanted) % BUCKETS) ?? NO_ADDRESS;
    for (;;) {
      const segment = this.segments[Math.floor(address / ADDRESSES_PER_SEGMENT) - this.droppedSegments];
      if (segment === undefined) return null;
      const offset = address % ADDRESSES_PER_SEGMENT;
      const record = readRecord(segment.bytes, offset);
      if (isExpired(record.appliedMs, nowMs)) return null;
      if (wanted.equals(record.id)) return record;
      address = segment.bytes.readDoubleBE(offset + PREVIOUS);
    }
  }

  add(id: Uint8Array, { index, appliedMs, fingerprint, outcome }: IdRecord): void {
    const length = HEADER_BYTES + id.length + outcome.length;
    const segment = this.segmentWithRoom(length);
    const { bytes, used: offset } = segment;
    const bucket = crc32(id) % BUCKETS;
    bytes.writeDoubleBE(this.newestByBucket.get(bucket) ?? NO_ADDRESS, offset + PREVIOUS);
    bytes.writeUIntBE(index, offset + INDEX, 6);
    bytes.writeUIntBE(appliedMs, offset + APPLIED_MS, 6);
    bytes.writeUIntBE(fingerprint, offset + FINGERPRINT, 6);
    bytes.writeUInt16BE(id.length, offset + ID_LENGTH);
    bytes.writeUInt32BE(outcome.length, offset + OUTCOME_LENGTH);
    bytes.set(id, offset + HEADER_BYTES);
    bytes.set(outcome, offset + HEADER_BYTES + id.length);
    segment.used += length;
    segment.lastMs = appliedMs;
    this.newestByBucket.set(
      bucket,
      (this.droppedSegments + this.segments.length - 1) * ADDRESSES_PER_SEGMENT + offset,
    );
  }

  /** Frees memory. What get() returns does not depend on it. */
  expire(nowMs: ClusterMs): void {
    for (let first = this.segments[0]; first && isExpired(first.lastMs, nowMs); first = this.segments[0]) {
      this.bytes -= first.bytes.length;
      this.segments.shift();
      this.droppedSegments += 1;
      if (this.segments.length === 0) this.newestByBucket.clear();
    }
  }

  /** The current records, for load(). Later changes do not affect them. */
  capture(): readonly Buffer[] {
    return this.segments.map(({ bytes, used }) => bytes.subarray(0, used));
  }

  load(records: Buffer): void {
    for (let offset = 0; offset < records.length; ) {
      const record = readRecord(records, offset);
      this.add(record.id, record);
      offset += HEADER_BYTES + record.id.length + record.outcome.length;
    }
  }

  private segmentWithRoom(length: number): Segment {
    const last = this.segments.at(-1);
    if (last !== undefined && last.used + length <= last.bytes.length) return last;
    const segment = { bytes: Buffer.allocUnsafeSlow(Math.max(SEGMENT_BYTES, length)), used: 0, lastMs: 0 };
    this.segments.push(segment);
    this.bytes += segment.bytes.length;
    return segment;
  }
}

const isExpired = (appliedMs: ClusterMs, nowMs: ClusterMs): boolean => nowMs - appliedMs > IDEMPOTENCY_TTL_MS;

function readRecord(bytes: Buffer, offset: number): IdRecord & { readonly id: Buffer } {
  const idEnd = offset + HEADER_BYTES + bytes.readUInt16BE(offset + ID_LENGTH);
  return {
    index: bytes.readUIntBE(offset + INDEX, 6),
    appliedMs: bytes.readUIntBE(offset + APPLIED_MS, 6),
    fingerprint: bytes.readUIntBE(offset + FINGERPRINT, 6),
    id: bytes.subarray(offset + HEADER_BYTES, idEnd),
    outcome: bytes.subarray(idEnd, idEnd + bytes.readUInt32BE(offset + OUTCOME_LENGTH)),
  };
}
