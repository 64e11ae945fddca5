/**
 * The checksummed envelope of the records that a replica stores, both in its Paxos log and in its state machine. Only
 * the records of users' keys lack it, because they have their own checksum (kv-record.ts):
 *
 *     version (1 byte) | CRC-32 (4) | number of the commit record it was written with (8) | body
 *
 * The log numbers its database batches 1, 2, 3, …, and stores a commit record with each (records/commit-series.ts).
 * So the commit number tells which batch stored the record. The CRC covers the key, the commit number and the body, so
 * it also detects a record stored under the wrong key.
 */
import { type Codec, decodeAs, messageOf } from '@kvd/protocol';
import { damaged } from '../errors.js';
import { asBuffer, readU53, U53_BYTES, writeU32, writeU53 } from './bytes.js';
import { crc32Of } from './crc32.js';

const VERSION = 1;
const CRC_OFFSET = 1;
const COMMIT_NUMBER_OFFSET = 5;
const BODY_OFFSET = COMMIT_NUMBER_OFFSET + U53_BYTES;

const SLAB_BYTES = 256 * 1024;

let slab = Buffer.allocUnsafeSlow(SLAB_BYTES);
let slabUsed = 0;

interface VerifiedRecord {
  readonly commitNumber: number;
  readonly body: Buffer;
}

/** Wraps a copy of `body` in a checksummed envelope. */
export function addChecksum(key: Buffer, commitNumber: number, body: Uint8Array): Buffer {
  const record = allocate(BODY_OFFSET + body.length);
  record[0] = VERSION;
  writeU53(record, commitNumber, COMMIT_NUMBER_OFFSET);
  record.set(body, BODY_OFFSET);
  writeU32(record, checksum(key, record), CRC_OFFSET);
  return record;
}

/** Creates a checksummed record whose body is a number followed by `body`. */
export function addChecksumWithNumber(
  key: Buffer,
  commitNumber: number,
  number: number,
  body: Uint8Array,
): Buffer {
  const record = allocate(BODY_OFFSET + U53_BYTES + body.length);
  record[0] = VERSION;
  writeU53(record, commitNumber, COMMIT_NUMBER_OFFSET);
  writeU53(record, number, BODY_OFFSET);
  record.set(body, BODY_OFFSET + U53_BYTES);
  writeU32(record, checksum(key, record), CRC_OFFSET);
  return record;
}

/** @throws StoreError damaged */
export function verifyChecksum(key: Buffer, record: Buffer): VerifiedRecord {
  if (record.length < BODY_OFFSET) throw damaged(`record ${formatKey(key)} is truncated`);
  if (storedCrc(record) !== checksum(key, record))
    throw damaged(`record ${formatKey(key)} fails its checksum`);
  const version = record.readUInt8(0);
  if (version !== VERSION) throw damaged(`record ${formatKey(key)} has the unknown format ${version}`);
  return { commitNumber: readU53(record, COMMIT_NUMBER_OFFSET), body: record.subarray(BODY_OFFSET) };
}

/** The CRC in a record's envelope. */
export function storedCrc(record: Buffer): number {
  return record.readUInt32BE(CRC_OFFSET);
}

/** Decodes the body of the record at `key`. @throws StoreError damaged: `decode` threw an error */
export function decodeBody<T>(key: Buffer, body: Uint8Array, decode: (bytes: Uint8Array) => T): T {
  try {
    return decode(body);
  } catch (error) {
    throw damaged(`record ${formatKey(key)} cannot be decoded: ${messageOf(error)}`);
  }
}

/** Like `decodeBody()`, but takes a codec instead of a function. @throws StoreError damaged */
export function decodeRecord<T>(key: Buffer, body: Uint8Array, codec: Codec<T>): T {
  return decodeBody(key, body, (bytes) => decodeAs(codec, bytes, 'record'));
}

/** Formats a key for error messages: its first bytes as text if they are printable, otherwise as hex. */
export function formatKey(key: Uint8Array): string {
  const buffer = asBuffer(key);
  const text = buffer.toString('latin1', 0, Math.min(buffer.length, 40));
  return /^[\x20-\x7e]+$/.test(text)
    ? `'${text}'`
    : `0x${buffer.toString('hex', 0, Math.min(buffer.length, 40))}`;
}

/** Slab allocation: records live only until they are written, so many share one buffer. A slab is never reused. */
function allocate(bytes: number): Buffer {
  if (bytes > SLAB_BYTES / 8) return Buffer.allocUnsafe(bytes);
  if (slabUsed + bytes > SLAB_BYTES) {
    slab = Buffer.allocUnsafeSlow(SLAB_BYTES);
    slabUsed = 0;
  }
  slabUsed += bytes;
  return slab.subarray(slabUsed - bytes, slabUsed);
}

function checksum(key: Buffer, record: Buffer): number {
  return crc32Of(record, COMMIT_NUMBER_OFFSET, record.length, crc32Of(key));
}
