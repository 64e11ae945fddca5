/**
 * The outcomes of the commands that had an id, for a retention period of cluster time.
 *
 * There may be millions, so they are stored outside the JavaScript heap, in append-only segments. A snapshot therefore
 * copies nothing, and expiry drops whole segments. id-index.ts finds a record by the hash of its id.
 */
import { hash } from 'node:crypto';
import { crc32 } from 'node:zlib';
import { type ClusterMs, IDEMPOTENCY_KEY_BYTES_MAX, IDEMPOTENCY_TTL_MS, supports } from '@kvd/protocol';
import { encodeOutcome, withoutBufferPrefix } from '@kvd/protocol/machine';
import type { EncodedCommand } from '../wire.js';
import { hashOf, IdIndex } from './id-index.js';

const SEGMENT_BYTES = 256 * 1024;
/** An address is the number of a segment times this, plus an offset. A large record has a segment to itself. */
const ADDRESSES_PER_SEGMENT = 2 ** 21;

// The offsets of a record's fields. The id and the outcome follow. The first 8 bytes have no meaning.
const INDEX = 8;
const APPLIED_MS = 14;
const FINGERPRINT = 20;
const ID_LENGTH = 26;
/** The bits of the index above the 48 that INDEX has. They are 0 until a restore (index-jumps.ts). */
const INDEX_HIGH = 28;
const OUTCOME_LENGTH = 29;
const HEADER_BYTES = 32;
const INDEX_HIGH_UNIT = 2 ** 48;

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

/** The id that was looked up or added last, in UTF-8. A character that was not valid there takes three bytes. */
const encodedId = Buffer.alloc(3 * IDEMPOTENCY_KEY_BYTES_MAX);
let encoded = { id: '', length: 0, hash: hashOf(encodedId, 0, 0) };

/** An id is added right after it was looked up. */
function encode(id: string): typeof encoded {
  if (id === encoded.id) return encoded;
  const length = encodedId.write(id);
  encoded = { id, length, hash: hashOf(encodedId, 0, length) };
  return encoded;
}

/** Has 6 bytes. A collision would hide a caller's mistake, and apply nothing, so it needs no cryptographic hash. */
export function fingerprintOf(bytes: Uint8Array, clusterVersion: number): number {
  // A retry must be recognized although only one of the attempts was sent with the capability `buffer-values`.
  const command = withoutBufferPrefix(bytes);
  return supports(clusterVersion, 'crc-fingerprints') ? crcOf(command) : sha256Of(command);
}

/** A record does not say at which cluster version it was added. */
export function isSameCommand({ fingerprint }: IdRecord, bytes: Uint8Array): boolean {
  const command = withoutBufferPrefix(bytes);
  return fingerprint === crcOf(command) || fingerprint === sha256Of(command);
}

const crcOf = (command: Uint8Array): number => (command.length % 2 ** 16) * 2 ** 32 + crc32(command);
const sha256Of = (command: Uint8Array): number => Number.parseInt(hash('sha256', command).slice(0, 12), 16);

export class IdTable {
  /** The memory that the segments take. */
  bytes = 0;
  retentionMs = IDEMPOTENCY_TTL_MS;
  /** Earlier records have expired. It never decreases, so a longer retention period brings none of them back. */
  oldestMs: ClusterMs = 0;
  private readonly segments: Segment[] = [];
  private droppedSegments = 0;
  private index = new IdIndex();

  get(id: string): IdRecord | null {
    const { length, hash: idHash } = encode(id);
    return this.index.find(idHash, (address) => this.recordAt(address, length));
  }

  /** The encoded outcome of this very command, or null if it was not applied with its id. */
  outcomeOf({ id, bytes }: EncodedCommand): Uint8Array | null {
    const earlier = this.get(id);
    if (earlier === null || !isSameCommand(earlier, bytes)) return null;
    if (earlier.outcome.length > 0) return earlier.outcome;
    const message =
      'apply() has run once for the command, but this replica lacks its outcome; another may have it';
    return encodeOutcome({ type: 'failed', code: 'KVD_RESULT_LOST', message });
  }

  add(id: string, { index, appliedMs, fingerprint, outcome }: IdRecord): void {
    const { length: idLength, hash: idHash } = encode(id);
    const segment = this.segmentWithRoom(HEADER_BYTES + idLength + outcome.length);
    const { bytes, used: offset } = segment;
    bytes.writeUIntBE(index % INDEX_HIGH_UNIT, offset + INDEX, 6);
    bytes.writeUInt8(Math.floor(index / INDEX_HIGH_UNIT), offset + INDEX_HIGH);
    bytes.writeUIntBE(appliedMs, offset + APPLIED_MS, 6);
    bytes.writeUIntBE(fingerprint, offset + FINGERPRINT, 6);
    bytes.writeUInt16BE(idLength, offset + ID_LENGTH);
    bytes.writeUIntBE(outcome.length, offset + OUTCOME_LENGTH, 3);
    for (let i = 0; i < idLength; i += 1) bytes[offset + HEADER_BYTES + i] = encodedId[i] as number;
    bytes.set(outcome, offset + HEADER_BYTES + idLength);
    const firstAddress = this.droppedSegments * ADDRESSES_PER_SEGMENT;
    this.index.add(idHash, this.lastSegmentAddress + offset, firstAddress);
    segment.used += HEADER_BYTES + idLength + outcome.length;
    segment.lastMs = appliedMs;
  }

  /** Lets the records expire whose retention period has ended, and frees their memory. */
  expire(nowMs: ClusterMs): void {
    this.oldestMs = Math.max(this.oldestMs, nowMs - this.retentionMs);
    for (let first = this.segments[0]; first && first.lastMs < this.oldestMs; first = this.segments[0]) {
      this.bytes -= first.bytes.length;
      this.segments.shift();
      this.droppedSegments += 1;
      if (this.segments.length === 0) this.index = new IdIndex();
    }
  }

  /** The current records, for load(). Later changes do not affect them. */
  capture(): readonly Buffer[] {
    return this.segments.map(({ bytes, used }) => bytes.subarray(0, used));
  }

  /** Takes over one captured segment. No id may have been added or looked up yet. */
  load(bytes: Buffer): void {
    const segment = this.addSegment(bytes);
    const address = this.lastSegmentAddress;
    let last = 0;
    for (let offset = 0; offset < bytes.length;) {
      last = offset;
      const idEnd = offset + HEADER_BYTES + bytes.readUInt16BE(offset + ID_LENGTH);
      this.index.load(hashOf(bytes, offset + HEADER_BYTES, idEnd), address + offset);
      offset = idEnd + bytes.readUIntBE(offset + OUTCOME_LENGTH, 3);
    }
    segment.used = bytes.length;
    segment.lastMs = bytes.readUIntBE(last + APPLIED_MS, 6);
  }

  private get lastSegmentAddress(): number {
    return (this.droppedSegments + this.segments.length - 1) * ADDRESSES_PER_SEGMENT;
  }

  /** Returns null unless the record has the id in `encodedId`, and has not expired. */
  private recordAt(address: number, idLength: number): IdRecord | null {
    const bytes = this.segments[Math.floor(address / ADDRESSES_PER_SEGMENT) - this.droppedSegments]?.bytes;
    if (bytes === undefined) return null;
    const offset = address % ADDRESSES_PER_SEGMENT;
    const idEnd = offset + HEADER_BYTES + bytes.readUInt16BE(offset + ID_LENGTH);
    const appliedMs = bytes.readUIntBE(offset + APPLIED_MS, 6);
    if (
      appliedMs < this.oldestMs ||
      bytes.compare(encodedId, 0, idLength, offset + HEADER_BYTES, idEnd) !== 0
    )
      return null;
    return {
      index: bytes.readUInt8(offset + INDEX_HIGH) * INDEX_HIGH_UNIT + bytes.readUIntBE(offset + INDEX, 6),
      appliedMs,
      fingerprint: bytes.readUIntBE(offset + FINGERPRINT, 6),
      outcome: bytes.subarray(idEnd, idEnd + bytes.readUIntBE(offset + OUTCOME_LENGTH, 3)),
    };
  }

  private segmentWithRoom(length: number): Segment {
    const last = this.segments.at(-1);
    if (last !== undefined && last.used + length <= last.bytes.length) return last;
    return this.addSegment(Buffer.alloc(Math.max(SEGMENT_BYTES, length)));
  }

  private addSegment(bytes: Buffer): Segment {
    const segment = { bytes, used: 0, lastMs: 0 };
    this.segments.push(segment);
    this.bytes += bytes.length;
    return segment;
  }
}
