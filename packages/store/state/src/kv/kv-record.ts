/**
 * The binary format of a key's record, on disk and in memory. Sizes in bytes are in parentheses; the leading 1 or 2 is
 * a format byte. A small value is stored inline:
 *
 *     1 | hash (8) | createRevision (8) | modRevision (8) | version (8) | lease (8) | value
 *
 * A large value is stored separately (out of line), under its own key (state-records.ts). It is therefore written only
 * once, even though its record is written again when it becomes an earlier version. The rest of the record is called a
 * **stub**. In memory, the stub and the value's record are contiguous:
 *
 *     2 | hash .. lease, as above | length of the value (4) |  1 | check of the value (4)   | value
 *     `------------------------------ stub ------------------------------------------------'
 *                                                              `-------- the value's record ----'
 *
 * The three numbers after the hash take 53 bits each. The 11 bits above each of them hold the key's quota **account**,
 * lowest bits first (quota-accounts.ts). It is 0 in all records written before the cluster reached
 * capability `quotas`. The account says which token's storage quota the key counts against.
 *
 * A key with a time to live has no lease. Its `lease` field holds the expiry time instead, marked by the highest bit,
 * which no lease id uses.
 *
 * A journal entry stores its **authorship**. Its `lease` field is marked by the two highest bits, and holds the length
 * of the author's name (9 bits) and the time (53 bits). The name precedes the value, and is stored and checked with it.
 * The key that makes a job ready uses the same field for its time (ready-times.ts).
 *
 * The check is a checksum: the CRC-32 of the value, mixed with its length. The hash covers the key, the numbers and
 * the value, wherever the value is stored. The hash is the record's share of the hash of the whole state, and its
 * on-disk checksum. It detects any burst of up to 32 flipped bits in the key or the value.
 *
 * Known weakness: it does not detect the same bits being flipped in both, at the same distance from their ends. A
 * single flipped bit can cause that where LevelDB has compressed text that the key and the value share. The checksums
 * of LevelDB's tables detect such a bit (table-check.ts).
 */
import type { Entry, LeaseId, RevisionNote } from '@kvd/store-protocol';
import { damaged, mixA, mixB, formatKey, crc32Of, writeU32 } from '@kvd/storage';
import { type LeaseIdentity, longLeaseId, readLease, writeLease } from '../lease/lease-name.js';

const INLINE = 1;
const OUT_OF_LINE = 2;
/** The format byte with which the value's own record begins. */
const VALUE_FORMAT = 1;
// Byte offsets of the fields.
const HASH_A_OFFSET = 1;
const HASH_B_OFFSET = 5;
const CREATE_REVISION_OFFSET = 9;
const MOD_REVISION_OFFSET = 17;
const VERSION_OFFSET = 25;
const LEASE_OFFSET = 33;
const INLINE_VALUE_OFFSET = 41;
/** In a stub, the value's length takes the place of the inline value. */
const VALUE_LENGTH_OFFSET = 41;
/** The offset of the value's own record, if the value is stored separately. */
const VALUE_RECORD_OFFSET = 45;
const CHECK_OFFSET = 46;
const STUB_BYTES = 50;
/** The bits in a number's high word: those that belong to the number, and the spare ones. */
const HIGH_BITS = 21;
const SPARE_BITS = 32 - HIGH_BITS;
/** Set in the first byte of the lease field if the field holds an expiry time. */
const EXPIRY_FLAG = 0x80;
/** Set in the first byte of the lease field if the field holds authorship. */
const AUTHORSHIP_FLAGS = 0xc0;
/** The largest length that fits beside the flags. It exceeds the limits on the names of principals and tokens. */
const AUTHOR_BYTES_MAX = 0x1ff;
const NO_VALUE = new Uint8Array(0);

/**
 * Values of this size or larger are stored separately. For smaller ones, a second disk read costs more than writing the
 * value twice.
 */
export const DEFAULT_OUT_OF_LINE_BYTES = 512;

/** The bytes of a record, which are immutable. */
export type KvRecord = Buffer;

/** A change to one key. `after` is null if the key is deleted. */
export interface KeyRecordChange {
  /** The key, as a key string (one character per byte). */
  readonly key: string;
  /** The key's record before the change, or null if the key did not exist. */
  readonly before: KvRecord | null;
  readonly after: KvRecord | null;
}

interface PutOptions {
  readonly revision: number;
  readonly lease: LeaseIdentity;
  /** See `DEFAULT_OUT_OF_LINE_BYTES`. At least 1. */
  readonly outOfLineBytes: number;
  /** The number of the quota account. Below 2^32. */
  readonly account?: number;
  /** The expiry time, which takes the place of the lease. 0 means none. */
  readonly expiresMs?: number;
}

/** Builds the record that results from a put. `before` is the key's previous record. */
export function putRecord(
  key: Uint8Array,
  value: Uint8Array,
  before: KvRecord | null,
  { revision, lease, outOfLineBytes, account = 0, expiresMs = 0 }: PutOptions,
): KvRecord {
  const isOutOfLine = value.length >= outOfLineBytes;
  const start = isOutOfLine ? STUB_BYTES : INLINE_VALUE_OFFSET;
  const record = Buffer.allocUnsafe(start + value.length);
  record[0] = isOutOfLine ? OUT_OF_LINE : INLINE;
  // The account is split over the spare bits of the next three numbers, 11 bits at a time.
  writeNumber(
    record,
    CREATE_REVISION_OFFSET,
    before === null ? revision : numberAt(before, CREATE_REVISION_OFFSET),
    account,
  );
  writeNumber(record, MOD_REVISION_OFFSET, revision, account >>> SPARE_BITS);
  writeNumber(
    record,
    VERSION_OFFSET,
    before === null ? 1 : numberAt(before, VERSION_OFFSET) + 1,
    account >>> (2 * SPARE_BITS),
  );
  if (expiresMs === 0) writeLease(record, lease, LEASE_OFFSET);
  else writeNumber(record, LEASE_OFFSET, expiresMs, EXPIRY_FLAG << (SPARE_BITS - 8));
  record.set(value, start);
  return seal(key, record, value);
}

/** Writes the checksums of a record whose other fields are complete. `value` is everything after those fields. */
function seal(key: Uint8Array, record: Buffer, value: Uint8Array): KvRecord {
  const crc = crc32Of(value);
  if (isOutOfLine(record)) {
    writeU32(record, value.length, VALUE_LENGTH_OFFSET);
    record.writeUInt8(VALUE_FORMAT, VALUE_RECORD_OFFSET);
    writeU32(record, mixWithLength(crc, value.length), CHECK_OFFSET);
  }
  writeHash(record, crc32Of(key), crc);
  return record;
}

/** When a record was written, and by whom. */
export type Authorship = Pick<RevisionNote, 'wallMs' | 'principal'>;

/** Returns a copy of a record with its authorship. It must have its value, and neither a lease nor an expiry time. */
export function withAuthorship(
  key: Uint8Array,
  record: KvRecord,
  { wallMs, principal }: Authorship,
): KvRecord {
  const author = Buffer.from(principal).subarray(0, AUTHOR_BYTES_MAX);
  const start = headerBytesOf(record);
  const copy = Buffer.concat([record.subarray(0, start), author, valueOf(record)]);
  writeNumber(copy, LEASE_OFFSET, wallMs, (AUTHORSHIP_FLAGS << (SPARE_BITS - 8)) | author.length);
  return seal(key, copy, copy.subarray(start));
}

/** Returns null if the record has none. It must not be a stub. */
export function authorshipOf(record: KvRecord): Authorship | null {
  if (!hasAuthorship(record)) return null;
  const start = headerBytesOf(record);
  const principal = record.toString('utf8', start, start + authorBytesOf(record));
  return { wallMs: numberAt(record, LEASE_OFFSET), principal };
}

const hasAuthorship = (record: KvRecord): boolean => (record[LEASE_OFFSET] as number) >= AUTHORSHIP_FLAGS;
const authorBytesOf = (record: KvRecord): number =>
  hasAuthorship(record) ? spareAt(record, LEASE_OFFSET) & AUTHOR_BYTES_MAX : 0;
const headerBytesOf = (record: KvRecord): number => (isOutOfLine(record) ? STUB_BYTES : INLINE_VALUE_OFFSET);

/** Writes a number, and above it the lowest SPARE_BITS of `spare`. */
function writeNumber(record: Buffer, offset: number, value: number, spare: number): void {
  writeU32(record, ((spare << HIGH_BITS) | Math.floor(value / 2 ** 32)) >>> 0, offset);
  writeU32(record, value >>> 0, offset + 4);
}

const numberAt = (record: KvRecord, offset: number): number =>
  (record.readUInt32BE(offset) % 2 ** HIGH_BITS) * 2 ** 32 + record.readUInt32BE(offset + 4);
const spareAt = (record: KvRecord, offset: number): number => record.readUInt32BE(offset) >>> HIGH_BITS;

export const accountOf = (record: KvRecord): number =>
  (spareAt(record, CREATE_REVISION_OFFSET) |
    (spareAt(record, MOD_REVISION_OFFSET) << SPARE_BITS) |
    (spareAt(record, VERSION_OFFSET) << (2 * SPARE_BITS))) >>>
  0;

/** `hashA` and `hashB` return the two 32-bit halves of the record's hash. */
export const hashA = (record: KvRecord): number => record.readUInt32BE(HASH_A_OFFSET);
export const hashB = (record: KvRecord): number => record.readUInt32BE(HASH_B_OFFSET);

/** Builds the entry that clients see. With `keysOnly`, the value is omitted. */
export function entryOf(key: Uint8Array, record: KvRecord, keysOnly = false): Entry {
  const entry = {
    key,
    value: keysOnly ? NO_VALUE : valueOf(record),
    createRevision: numberAt(record, CREATE_REVISION_OFFSET),
    modRevision: numberAt(record, MOD_REVISION_OFFSET),
    version: numberAt(record, VERSION_OFFSET),
    lease: leaseOf(record),
  };
  if (hasExpiry(record)) return { ...entry, expiresMs: expiresMsOf(record) };
  if (hasAuthorship(record)) return entry;
  const leaseId = longLeaseId(record, LEASE_OFFSET);
  return leaseId === undefined ? entry : { ...entry, leaseId };
}

export const modRevisionOf = (record: KvRecord): number => numberAt(record, MOD_REVISION_OFFSET);
const hasExpiry = (record: KvRecord): boolean =>
  ((record[LEASE_OFFSET] as number) & AUTHORSHIP_FLAGS) === EXPIRY_FLAG;
export const leaseOf = (record: KvRecord): LeaseId =>
  hasExpiry(record) || hasAuthorship(record) ? 0 : readLease(record, LEASE_OFFSET);
/** When the key expires, in milliseconds since 1970. 0 if it has no time to live, or if there is no record. */
export const expiresMsOf = (record: KvRecord | null): number =>
  record !== null && hasExpiry(record) ? numberAt(record, LEASE_OFFSET) : 0;
/** The record must not be a stub. */
export const valueOf = (record: KvRecord): Buffer =>
  record.subarray(headerBytesOf(record) + authorBytesOf(record));

/**
 * The offset of the value in a record read from disk, or null if it is stored separately. The record may be corrupt.
 */
export const valueStart = (record: Buffer): number | null =>
  isOutOfLine(record) || record.length < INLINE_VALUE_OFFSET
    ? null
    : INLINE_VALUE_OFFSET + authorBytesOf(record);

/** Size of record and value, wherever the value is stored. The same on all replicas. */
export function sizeOf(record: KvRecord): number {
  return isOutOfLine(record) ? INLINE_VALUE_OFFSET + record.readUInt32BE(VALUE_LENGTH_OFFSET) : record.length;
}

export const valueLengthOf = (record: KvRecord): number =>
  sizeOf(record) - INLINE_VALUE_OFFSET - authorBytesOf(record);

/** True if the value is stored separately on disk. */
export const isOutOfLine = (record: KvRecord): boolean => record[0] === OUT_OF_LINE;

/** True if these bytes lack the value, so that it has to be read. */
export const isStub = (record: KvRecord): boolean => isOutOfLine(record) && record.length === STUB_BYTES;

/** The part that is written under the record's own key. Shares the bytes. */
export const storedPartOf = (record: KvRecord): KvRecord =>
  isOutOfLine(record) ? record.subarray(0, STUB_BYTES) : record;

/** The value's own record, if the value is stored separately. Shares the bytes. */
export const valueRecordOf = (record: KvRecord): Buffer => record.subarray(VALUE_RECORD_OFFSET);

/** The check (checksum) as stored in a value's record. */
export const checkOfValueRecord = (record: Buffer): number =>
  record.readUInt32BE(CHECK_OFFSET - VALUE_RECORD_OFFSET);
/** The check of the value, as stored in its stub. */
export const checkOfStub = (stub: KvRecord): number => stub.readUInt32BE(CHECK_OFFSET);

/** Mixes a CRC-32 with a length. The same call turns the result back into the CRC-32. */
const mixWithLength = (crcOrCheck: number, length: number): number =>
  (crcOrCheck ^ Math.imul(length, 0x9e3779b1)) >>> 0;

/** Checks the record of a value. @throws StoreError damaged */
export function checkValueRecord(name: Uint8Array, record: Buffer): void {
  const start = STUB_BYTES - VALUE_RECORD_OFFSET;
  const isWellFormed = record.length >= start && record.readUInt8(0) === VALUE_FORMAT;
  const value = record.subarray(start);
  if (!isWellFormed || mixWithLength(crc32Of(value), value.length) !== checkOfValueRecord(record))
    throw damaged(`the value ${formatKey(name)} fails its checksum`);
}

/** Joins a stub and its value. @throws StoreError damaged: the value belongs to another stub */
export function joinRecord(key: Uint8Array, stub: KvRecord, valueRecord: Buffer): KvRecord {
  checkValueRecord(key, valueRecord);
  if (checkOfValueRecord(valueRecord) !== checkOfStub(stub))
    throw damaged(`the value of ${formatKey(key)} belongs to another version`);
  return Buffer.concat([stub.subarray(0, VALUE_RECORD_OFFSET), valueRecord]);
}

/** Converts a record whose value is stored separately to one with the value inline. */
export function inlineRecord(record: KvRecord): KvRecord {
  if (!isOutOfLine(record)) return record;
  const inline = Buffer.concat([record.subarray(0, INLINE_VALUE_OFFSET), record.subarray(STUB_BYTES)]);
  inline.writeUInt8(INLINE, 0);
  return inline;
}

/** A copy of an inline record in which `filler` replaces the value. Its size stays, so quota totals remain correct. */
export function withBlankValue(key: Uint8Array, record: KvRecord, filler: Uint8Array | 0 = 0): KvRecord {
  const blank = Buffer.from(record).fill(filler, INLINE_VALUE_OFFSET);
  writeHash(blank, crc32Of(key), crc32Of(blank, INLINE_VALUE_OFFSET));
  return blank;
}

/**
 * Checks a record that was read from disk or a snapshot: one with its value, or a stub.
 * @throws StoreError damaged
 */
export function checkRecord(key: Uint8Array, record: Buffer): KvRecord {
  const isRecord = record.length >= INLINE_VALUE_OFFSET && (record.readUInt8(0) === INLINE || isStub(record));
  if (!isRecord) throw damaged(`the record of ${formatKey(key)} has an unknown form`);

  const valueCrc = isStub(record)
    ? mixWithLength(checkOfStub(record), record.readUInt32BE(VALUE_LENGTH_OFFSET))
    : crc32Of(record, INLINE_VALUE_OFFSET);
  for (let i = CREATE_REVISION_OFFSET; i < INLINE_VALUE_OFFSET; i += 1) SCRATCH[i] = record[i] as number;
  writeHash(SCRATCH, crc32Of(key), valueCrc);
  if (hashA(SCRATCH) !== hashA(record) || hashB(SCRATCH) !== hashB(record))
    throw damaged(`the record of ${formatKey(key)} fails its checksum`);
  return record;
}

/** A reused buffer in which `checkRecord()` recomputes the hash without modifying the record. */
const SCRATCH = Buffer.alloc(INLINE_VALUE_OFFSET);

/** Hashes the numbers in `record` and the checksums of key and value, and writes the hash into the record. */
function writeHash(record: Buffer, keyCrc: number, valueCrc: number): void {
  let a = mixA(keyCrc, valueCrc);
  let b = mixB(valueCrc, keyCrc);
  for (let offset = CREATE_REVISION_OFFSET; offset < INLINE_VALUE_OFFSET; offset += 4) {
    const word = record.readUInt32BE(offset);
    a = mixA(a, word);
    b = mixB(b, word);
  }
  writeU32(record, a >>> 0, HASH_A_OFFSET);
  writeU32(record, b >>> 0, HASH_B_OFFSET);
}
