/**
 * The record formats of the result store (RESULT-STORE.md). No I/O. Keys lack the generation prefix. Single letters are
 * literal bytes, `number` counts the entries in the order of their creation, and `key'` is an escaped user key.
 *
 *     p                      the summary
 *     p + u + owner          what an owner has stored
 *     q + i + key' + number  the erasure index: the entry's result has a value of this key. Holds its revision
 *     q + l + name           the lookup index. Holds the number of the newest entry with this name
 *     q + n + number         an entry
 *     q + v + number         the entry's payload: its result, if that contains values. Empty once it is vacuumed
 */
import {
  bin,
  type Decoded,
  KEY_BYTES_MAX,
  list,
  OWNER_BYTES_MAX,
  record,
  REQUEST_BYTES_MAX,
  str,
  TXN_OPERATIONS_MAX,
  uint,
} from '@kvd/store-protocol';
import { type Hash64, keyBytes, type KeyRange, numberKey, recordHash } from '@kvd/storage';
import { escapeKey } from '../history/history-records.js';
import type { KeyStringRange } from '../kv/key-range.js';
import { stateKey } from '../persistence/state-records.js';

export const SUMMARY_KEY = Buffer.from('p');
export const USAGE_PREFIX = 'pu';
const ERASURE_INDEX_PREFIX = 'qi';
const ERASURE_INDEX_END = 'qj';
const LOOKUP_PREFIX = 'ql';
const ENTRY_PREFIX = 'qn';
const PAYLOAD_PREFIX = 'qv';

/** The first character of an entry's name, which says what it stores. */
export const NAMESPACES = { idempotencyKey: 'k', session: 's', sessionResult: 'r' } as const;

export const VACUUMED_PAYLOAD = new Uint8Array(0);

/** The entries have the numbers from `first` to `next - 1`. The hash is the sum over all records of kind `q`. */
export const SUMMARY = record('summary of stored results', {
  first: uint('first'),
  next: uint('next'),
  hashA: uint('hash'),
  hashB: uint('hash'),
});

export const USAGE = record('usage', { idempotencyKeys: uint('idempotency keys'), bytes: uint('bytes') });
export type Usage = Decoded<typeof USAGE>;

export const NUMBER = uint('number');

export const ENTRY = record('stored result', {
  name: bin('name', KEY_BYTES_MAX),
  owner: str('owner', OWNER_BYTES_MAX),
  createdMs: uint('creation'),
  metadata: bin('metadata', REQUEST_BYTES_MAX),
  /** Never contains a value. If the entry has a payload, this is the redacted result. */
  result: bin('result', REQUEST_BYTES_MAX),
  /** The keys whose values the payload contains. Without any there is no payload, and the fields below are 0. */
  valueKeys: list('keys', TXN_OPERATIONS_MAX, bin('key', KEY_BYTES_MAX)),
  revision: uint('revision'),
  payloadBytes: uint('payload size'),
});
export type EntryRecord = Decoded<typeof ENTRY>;

export const usageKey = (owner: string): Buffer => Buffer.from(USAGE_PREFIX + owner);
export const lookupKey = (name: string): Buffer => keyBytes(LOOKUP_PREFIX + name);
export const entryKey = (number: number): Buffer => numberKey(ENTRY_PREFIX, number);
export const payloadKey = (number: number): Buffer => numberKey(PAYLOAD_PREFIX, number);

export function erasureIndexKey(key: string, number: number): Buffer {
  return numberKey(`${ERASURE_INDEX_PREFIX}${escapeKey(key)}\0\0`, number);
}

export function isPayloadKey(key: Buffer): boolean {
  return key[0] === PAYLOAD_PREFIX.charCodeAt(0) && key[1] === PAYLOAD_PREFIX.charCodeAt(1);
}

export function isIdempotencyKey({ name }: EntryRecord): boolean {
  return name[0] === NAMESPACES.idempotencyKey.charCodeAt(0);
}

/** Only the existence of a payload is hashed, because each replica vacuums it in its own time. */
export function resultRecordHash(key: Buffer, body: Uint8Array): Hash64 {
  return recordHash(key, isPayloadKey(key) ? VACUUMED_PAYLOAD : body);
}

/** The disk range of the erasure index for these keys. */
export function erasureIndexRange(generation: number, { from, to }: KeyStringRange): KeyRange {
  const end = to === '' ? ERASURE_INDEX_END : ERASURE_INDEX_PREFIX + escapeKey(to);
  return {
    gte: stateKey(generation, keyBytes(ERASURE_INDEX_PREFIX + escapeKey(from))),
    lt: stateKey(generation, keyBytes(end)),
  };
}

export const entriesRange = (generation: number): KeyRange => numberedRange(generation, entryKey);
export const payloadsRange = (generation: number): KeyRange => numberedRange(generation, payloadKey);

function numberedRange(generation: number, keyOf: (number: number) => Buffer): KeyRange {
  return { gte: stateKey(generation, keyOf(0)), lt: stateKey(generation, keyOf(Number.MAX_SAFE_INTEGER)) };
}
