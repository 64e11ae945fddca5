/**
 * The record of a key. It contains a small value:
 *
 *     1 | hash (8) | createRevision (8) | modRevision (8) | version (8) | lease (8) | value
 *
 * A large value is stored apart, under a key of its own (state-records.ts). So it is written only once,
 * although its record is written again when it becomes an earlier version. The rest of the record is called a
 * **stub**. In memory the stub and the value's record follow each other:
 *
 *     2 | hash .. lease, as above | length of the value (4) |  1 | check of the value (4)   | value
 *     `------------------------------ stub ------------------------------------------------'
 *                                                              `-------- the value's record ----'
 *
 * The three numbers after the hash take 53 bits each. The 11 bits above each of them hold the key's **account**, the
 * lowest bits first (accounts.ts). It is 0 in all records from below QUOTAS_LEVEL.
 *
 * The check is the CRC-32 of the value, mixed with its length. The hash covers key, numbers and value,
 * wherever the value is stored. It is the record's part of the content hash, and its checksum on disk. It
 * notices every burst of up to 32 flipped bits in key or value.
 *
 * Known weakness: it does not notice the same bits flipped in both, at the same distance from their ends. One
 * flipped bit can do that where LevelDB compressed text that key and value share. The checksums of its tables
 * show such a bit (table-check.ts).
 */
import { crc32 } from 'node:zlib';
import { type Entry, type LeaseId, leaseNumber } from '@kvd/protocol';
import { readU53, writeU53 } from '../../bytes/bytes.js';
import { mixA, mixB } from '../../bytes/content-hash.js';
import { nameOf } from '../../bytes/sealed.js';
import { damaged } from '../../errors.js';

const INLINE = 1;
const APART = 2;
const HASH_A = 1;
const HASH_B = 5;
const CREATE = 9;
const MOD = 17;
const VERSION = 25;
const LEASE = 33;
const VALUE = 41;
const LENGTH = 41;
/** Offset of the value's own record, if the value is stored apart. */
const VALUE_RECORD = 45;
const VALUE_FORMAT = 1;
const CHECK = 46;
const STUB_BYTES = 50;
/** The bits of a number's first word: those that belong to it, and the others. */
const HIGH_BITS = 21;
const SPARE_BITS = 32 - HIGH_BITS;
const NO_VALUE = new Uint8Array(0);

/**
 * Values of this size or more are stored apart. For smaller ones, a second read from disk costs more than
 * writing the value twice.
 */
export const DEFAULT_APART_BYTES = 512;

/** The bytes of a record. They never change. */
export type KvRecord = Buffer;

/** A change of one key. `after` is null if the key is deleted. */
export interface Change {
  /** The key as text. */
  readonly key: string;
  readonly before: KvRecord | null;
  readonly after: KvRecord | null;
}

interface PutNumbers {
  readonly revision: number;
  readonly lease: LeaseName;
  /** As DEFAULT_APART_BYTES; at least 1. */
  readonly apartBytes: number;
  /** Below 2^32. */
  readonly account?: number;
}

/** The record after a put; `before` is the record that the key had. */
export function putRecord(
  key: Uint8Array,
  value: Uint8Array,
  before: KvRecord | null,
  { revision, lease, apartBytes, account = 0 }: PutNumbers,
): KvRecord {
  const isApart = value.length >= apartBytes;
  const start = isApart ? STUB_BYTES : VALUE;
  const record = Buffer.allocUnsafe(start + value.length);
  record.writeUInt8(isApart ? APART : INLINE, 0);
  writeNumber(record, CREATE, before === null ? revision : numberAt(before, CREATE), account);
  writeNumber(record, MOD, revision, account >>> SPARE_BITS);
  writeNumber(
    record,
    VERSION,
    before === null ? 1 : numberAt(before, VERSION) + 1,
    account >>> (2 * SPARE_BITS),
  );
  writeLease(record, lease, LEASE);
  record.set(value, start);
  const crc = crc32(value);
  if (isApart) {
    record.writeUInt32BE(value.length, LENGTH);
    record.writeUInt8(VALUE_FORMAT, VALUE_RECORD);
    record.writeUInt32BE(mixed(crc, value.length), CHECK);
  }
  writeHash(record, crc32(key), crc);
  return record;
}

/** Writes a number, and above it the lowest SPARE_BITS of `spare`. */
function writeNumber(record: Buffer, offset: number, value: number, spare: number): void {
  record.writeUInt32BE(((spare << HIGH_BITS) | Math.floor(value / 2 ** 32)) >>> 0, offset);
  record.writeUInt32BE(value >>> 0, offset + 4);
}

const numberAt = (record: KvRecord, offset: number): number =>
  (record.readUInt32BE(offset) % 2 ** HIGH_BITS) * 2 ** 32 + record.readUInt32BE(offset + 4);
const spareAt = (record: KvRecord, offset: number): number => record.readUInt32BE(offset) >>> HIGH_BITS;

export const accountOf = (record: KvRecord): number =>
  (spareAt(record, CREATE) |
    (spareAt(record, MOD) << SPARE_BITS) |
    (spareAt(record, VERSION) << (2 * SPARE_BITS))) >>>
  0;

export const hashA = (record: KvRecord): number => record.readUInt32BE(HASH_A);
export const hashB = (record: KvRecord): number => record.readUInt32BE(HASH_B);

/** The entry for clients; with `keysOnly` without its value. */
export function entryOf(key: Uint8Array, record: KvRecord, keysOnly = false): Entry {
  const entry = {
    key,
    value: keysOnly ? NO_VALUE : valueOf(record),
    createRevision: numberAt(record, CREATE),
    modRevision: numberAt(record, MOD),
    version: numberAt(record, VERSION),
    lease: leaseOf(record),
  };
  const leaseId = longLeaseId(record, LEASE);
  return leaseId === undefined ? entry : { ...entry, leaseId };
}

export const modRevisionOf = (record: KvRecord): number => numberAt(record, MOD);
export const leaseOf = (record: KvRecord): LeaseId => readLease(record, LEASE);
/** The record must not be a stub. */
export const valueOf = (record: KvRecord): Buffer => record.subarray(isApart(record) ? STUB_BYTES : VALUE);

/** Where the value begins in a record from disk. Null: it is stored apart. The record may be damaged. */
export const valueStart = (record: Buffer): number | null => (isApart(record) ? null : VALUE);

/** Size of record and value, wherever the value is stored. The same on all replicas. */
export function sizeOf(record: KvRecord): number {
  return isApart(record) ? VALUE + record.readUInt32BE(LENGTH) : record.length;
}

export const valueLengthOf = (record: KvRecord): number => sizeOf(record) - VALUE;

/** True if the value is stored apart on disk. */
export const isApart = (record: KvRecord): boolean => record[0] === APART;

/** True if the value is missing in these bytes and has to be read. */
export const isStub = (record: KvRecord): boolean => isApart(record) && record.length === STUB_BYTES;

/** The part that is written under the record's own key. Shares the bytes. */
export const storedOf = (record: KvRecord): KvRecord =>
  isApart(record) ? record.subarray(0, STUB_BYTES) : record;

/** The value's own record, if the value is stored apart. Shares the bytes. */
export const valueRecordOf = (record: KvRecord): Buffer => record.subarray(VALUE_RECORD);

/** The check in a value's record, and below in the stub that belongs to it. */
export const checkOfValueRecord = (record: Buffer): number => record.readUInt32BE(CHECK - VALUE_RECORD);
export const checkOfStub = (stub: KvRecord): number => stub.readUInt32BE(CHECK);

/** Mixes a CRC-32 with a length. The same call turns the result back into the CRC-32. */
const mixed = (crcOrCheck: number, length: number): number =>
  (crcOrCheck ^ Math.imul(length, 0x9e3779b1)) >>> 0;

/** Checks the record of a value. @throws StoreError damaged */
export function checkValueRecord(name: Uint8Array, record: Buffer): void {
  const start = STUB_BYTES - VALUE_RECORD;
  const isOne = record.length >= start && record.readUInt8(0) === VALUE_FORMAT;
  const value = record.subarray(start);
  if (!isOne || mixed(crc32(value), value.length) !== checkOfValueRecord(record))
    throw damaged(`the value ${nameOf(name)} fails its checksum`);
}

/** Joins a stub and its value. @throws StoreError damaged: the value belongs to another stub */
export function joinRecord(key: Uint8Array, stub: KvRecord, valueRecord: Buffer): KvRecord {
  checkValueRecord(key, valueRecord);
  if (checkOfValueRecord(valueRecord) !== checkOfStub(stub))
    throw damaged(`the value of ${nameOf(key)} belongs to another version`);
  return Buffer.concat([stub.subarray(0, VALUE_RECORD), valueRecord]);
}

/** The record with its value in it, for one that was stored apart. */
export function inlineRecord(record: KvRecord): KvRecord {
  if (!isApart(record)) return record;
  const inline = Buffer.concat([record.subarray(0, VALUE), valueOf(record)]);
  inline.writeUInt8(INLINE, 0);
  return inline;
}

/**
 * Checks a record that was read from disk or a snapshot: one with its value, or a stub.
 * @throws StoreError damaged
 */
export function checkRecord(key: Uint8Array, record: Buffer): KvRecord {
  const isRecord = record.length >= VALUE && (record.readUInt8(0) === INLINE || isStub(record));
  if (!isRecord) throw damaged(`the record of ${nameOf(key)} has an unknown form`);

  const valueCrc = isStub(record)
    ? mixed(checkOfStub(record), record.readUInt32BE(LENGTH))
    : crc32(record.subarray(VALUE));
  record.copy(SCRATCH, 0, 0, VALUE);
  writeHash(SCRATCH, crc32(key), valueCrc);
  if (hashA(SCRATCH) !== hashA(record) || hashB(SCRATCH) !== hashB(record))
    throw damaged(`the record of ${nameOf(key)} fails its checksum`);
  return record;
}

const SCRATCH = Buffer.alloc(VALUE);

/** Hashes the numbers in `record` and the checksums of key and value, and writes the hash into the record. */
function writeHash(record: Buffer, keyCrc: number, valueCrc: number): void {
  let a = mixA(keyCrc, valueCrc);
  let b = mixB(valueCrc, keyCrc);
  for (let offset = CREATE; offset < VALUE; offset += 4) {
    const word = record.readUInt32BE(offset);
    a = mixA(a, word);
    b = mixB(b, word);
  }
  record.writeUInt32BE(a >>> 0, HASH_A);
  record.writeUInt32BE(b >>> 0, HASH_B);
}

// A lease in keys and records: eight bytes that hold its whole id of up to 63 bits. Everything else knows the
// lease by its number, which follows from the id (leaseNumber).

export interface LeaseName {
  readonly id: LeaseId;
  /** Only if the id is above 2^53 - 1. */
  readonly leaseId?: bigint;
}

/** High words from here on belong to ids above 2^53 - 1. */
const LONG_FROM = 2 ** HIGH_BITS;

export function leaseName(id: bigint): LeaseName {
  return id > Number.MAX_SAFE_INTEGER ? { id: leaseNumber(id), leaseId: id } : { id: Number(id) };
}

export function writeLease(into: Buffer, { id, leaseId }: LeaseName, offset: number): void {
  if (leaseId === undefined) writeU53(into, id, offset);
  else into.writeBigUInt64BE(leaseId, offset);
}

export function readLease(from: Buffer, offset: number): LeaseId {
  const long = longLeaseId(from, offset);
  return long === undefined ? readU53(from, offset) : leaseNumber(long);
}

/** The id if it is above 2^53 - 1. */
export function longLeaseId(from: Buffer, offset: number): bigint | undefined {
  return from.readUInt32BE(offset) < LONG_FROM ? undefined : from.readBigUInt64BE(offset);
}
