/**
 * Hashes of a replica's state machine (ARCHITECTURE, "The state"). Replicas compare them to detect divergence and
 * corruption (safety rule S12 in PROTOCOL.md: equal logs must give equal states). They are not cryptographic.
 *
 * Hash64 is used in two ways. The content hash is the sum of the hashes of all records (`add()`, `subtract()`), so it
 * is independent of their order and cheap to update when one record changes. The running hash is a hash chain over the
 * log slots that were applied (`mix()`).
 */
import { crc32 } from 'node:zlib';
import { storedCrc } from './record-envelope.js';

const TWO_TO_32 = 2 ** 32;

/** A 64-bit hash as two 32-bit halves. */
export class Hash64 {
  a: number;
  b: number;

  constructor(a = 0, b = 0) {
    this.a = a;
    this.b = b;
  }

  add({ a, b }: Hash64): void {
    this.addHalves(a, b);
  }

  subtract({ a, b }: Hash64): void {
    this.subtractHalves(a, b);
  }

  addHalves(a: number, b: number): void {
    this.a = (this.a + a) >>> 0;
    this.b = (this.b + b) >>> 0;
  }

  subtractHalves(a: number, b: number): void {
    this.a = (this.a - a) >>> 0;
    this.b = (this.b - b) >>> 0;
  }

  /** Mixes an integer up to 2^53 - 1 into the hash chain. */
  mix(value: number): void {
    const high = Math.floor(value / TWO_TO_32);
    this.a = mixA(mixA(this.a, value), high) >>> 0;
    this.b = mixB(mixB(this.b, value), high) >>> 0;
  }

  equals(other: Hash64): boolean {
    return this.a === other.a && this.b === other.b;
  }

  clone(): Hash64 {
    return new Hash64(this.a, this.b);
  }

  /** 16 hex digits. */
  toString(): string {
    return this.a.toString(16).padStart(8, '0') + this.b.toString(16).padStart(8, '0');
  }
}

/** One mixing round for the first half. For a given state, different values always give different results. */
export function mixA(state: number, value: number): number {
  const h = Math.imul(state ^ value, 0x9e3779b1);
  return h ^ (h >>> 15);
}

/** One mixing round for the second half. */
export function mixB(state: number, value: number): number {
  const h = Math.imul(state ^ value, 0x85ebca77);
  return h ^ (h >>> 13);
}

/** The hash of a record's key and body, for adding to or subtracting from a content hash. */
export function recordHash(key: Buffer, body: Uint8Array): Hash64 {
  const hash = new Hash64(crc32(key), crc32(body));
  hash.mix(key.length);
  hash.mix(hash.a);
  return hash;
}

/**
 * Adds a stored record to a sum of record hashes. The record is wrapped in an envelope with a CRC (record-envelope.ts).
 * That CRC is reused, so the record need not be hashed again.
 */
export function addRecordToHash(hash: Hash64, record: Buffer): void {
  const crc = storedCrc(record);
  hash.addHalves(crc, mixB(crc, record.length) >>> 0);
}

export function subtractRecordFromHash(hash: Hash64, record: Buffer): void {
  const crc = storedCrc(record);
  hash.subtractHalves(crc, mixB(crc, record.length) >>> 0);
}
