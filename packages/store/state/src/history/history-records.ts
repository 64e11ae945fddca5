/**
 * The on-disk format of the history: earlier versions of keys, and the events of each revision. The records are wrapped
 * in a checksummed envelope (record-envelope.ts). The keys below lack the generation prefix (state-records.ts). Sizes
 * in bytes are in parentheses. The first letter is the record's kind. No I/O.
 *
 *     g + span (5) + key' + revision (8)
 *                                  body: revision that superseded it (8) | the record as it was (kv-record.ts)
 *     h + key' + revision (8)      the same, in older directories (identity-file.ts)
 *     w + revision (8) + index (4) body: [part, …], a part
 *                                  [revision, note, index, more, [kind, key, previousRevision, …]]
 *                                  and, from capability `time-index` on, the cluster time
 *
 * Versions: a span is a partition that covers a fixed number of revisions (version-spans.ts). key' is the key with 00
 * escaped as 00 FF, followed by 00 00. The versions of a key are therefore adjacent, and keys sort in byte order. A
 * version is valid from its revision until the one that superseded it.
 *
 * Revisions: small ones share a record, and a large one is split into parts across several records. `index` is the
 * position of the part's first event within the revision. `more` means that another part follows in the next record.
 * The record's key identifies its first part. `previousRevision` is the revision of the version that an event
 * superseded, or 0 if the key did not exist. `note` holds the revision's author, reason and time.
 */
import {
  KEY_BYTES_MAX,
  MsgpackReader,
  MsgpackWriter,
  noteCodec,
  type Revision,
  type RevisionNote,
} from '@kvd/store-protocol';
import {
  decodeBody,
  keyBytes,
  keyText,
  type Pair,
  readU53,
  addChecksumWithNumber,
  U53_BYTES,
  verifyChecksum,
  writeU53,
} from '@kvd/storage';
import { checkRecord, type KvRecord, storedPartOf } from '../kv/kv-record.js';
import { KIND_OLD_VERSION, KIND_REVISION, KIND_VERSION, PREFIX_BYTES } from '../persistence/state-records.js';

export interface Version {
  /** The revision that created the version. */
  readonly revision: number;
  /** The revision that replaced or deleted it. */
  readonly superseded: number;
  /** The key's record. If its value is large and stored separately, the record may lack it (a stub, kv-record.ts). */
  readonly record: KvRecord;
}

/** A change to one key. */
export interface StoredEvent {
  readonly kind: 'put' | 'delete';
  /** The key, as a key string (one character per byte). */
  readonly key: string;
  /** The revision of the version that it superseded; 0 if the key was absent. */
  readonly previousRevision: number;
}

/** All changes of one revision. */
export interface CommittedRevision {
  readonly revision: number;
  readonly note: RevisionNote;
  readonly events: readonly StoredEvent[];
}

/** A consecutive part of one revision's changes. */
export interface RevisionPart extends CommittedRevision {
  /** The index of the part's first event within the revision. */
  readonly index: number;
  /** True if another part follows. */
  readonly more: boolean;
}

/** A revision record that has not been written yet. */
export interface BufferedRevisionRecord {
  readonly key: Buffer;
  /** The revision of its last part. */
  readonly through: Revision;
  /** The current body. */
  body(): Buffer;
  /** Captures the record's current parts. The returned function decodes them. */
  snapshot(): () => readonly RevisionPart[];
}

const PUT = 1;
const DELETE = 2;
/** A record ends with the event that reaches one of these limits. */
export const RECORD_EVENTS_MAX = 128;
export const RECORD_BYTES_MAX = 16 * 1024;
const PART_FIELDS = 5;
const EVENT_FIELDS = 3;
/** Approximate size of an event without its key. */
export const EVENT_BYTES = 16;

const SPAN_BYTES = 5;

const writer = new MsgpackWriter();

/** The number of a span. Null for versions that are not in spans, as in older data directories. */
export type Span = number | null;

/** The first possible key of a span. */
function spanKey(span: Span): Buffer {
  if (span === null) return Buffer.of(KIND_OLD_VERSION);
  const unprefixedKey = Buffer.allocUnsafe(1 + SPAN_BYTES);
  unprefixedKey.writeUInt8(KIND_VERSION, 0);
  unprefixedKey.writeUIntBE(span, 1, SPAN_BYTES);
  return unprefixedKey;
}

/** The first possible key after a span. */
export function spanEnd(span: Span): Buffer {
  return span === null ? Buffer.of(KIND_OLD_VERSION + 1) : spanKey(span + 1);
}

/** Where the versions of `key` and later keys begin in a span. */
export function versionsFrom(span: Span, key: string): Buffer {
  return Buffer.concat([spanKey(span), keyBytes(escapeKey(key))]);
}

export function versionKey(span: Span, key: string, revision: number): Buffer {
  const escaped = escapeKey(key);
  const start = span === null ? 1 : 1 + SPAN_BYTES;
  const end = start + escaped.length;
  const unprefixedKey = Buffer.allocUnsafe(end + 2 + U53_BYTES);
  unprefixedKey.writeUInt8(span === null ? KIND_OLD_VERSION : KIND_VERSION, 0);
  if (span !== null) unprefixedKey.writeUIntBE(span, 1, SPAN_BYTES);
  unprefixedKey.write(escaped, start, 'latin1');
  unprefixedKey.writeUInt16BE(0, end);
  writeU53(unprefixedKey, revision, end + 2);
  return unprefixedKey;
}

/**
 * Offset of key' in the unprefixed key of a version. From there on, versions of different spans can be compared.
 */
export const orderOffset = (unprefixedKey: Buffer): number =>
  unprefixedKey[0] === KIND_VERSION ? 1 + SPAN_BYTES : 1;

export function keyOfVersion(unprefixedKey: Buffer): string {
  const escaped = unprefixedKey.toString(
    'latin1',
    orderOffset(unprefixedKey),
    unprefixedKey.length - 2 - U53_BYTES,
  );
  return escaped.includes('\0') ? escaped.replaceAll('\0\xff', '\0') : escaped;
}

/** Escapes zero bytes and keeps the order of keys, so that a terminator can follow. */
export function escapeKey(key: string): string {
  return key.includes('\0') ? key.replaceAll('\0', '\0\xff') : key;
}

/** Encodes a version for disk. `unprefixedKey` is its `versionKey()`, and `flush` the write's sequence number. */
export function encodeVersionRecord(
  unprefixedKey: Buffer,
  flush: number,
  { superseded, record }: Version,
): Buffer {
  return addChecksumWithNumber(unprefixedKey, flush, superseded, storedPartOf(record));
}

export const revisionOfVersion = (unprefixedKey: Buffer): number =>
  readU53(unprefixedKey, unprefixedKey.length - U53_BYTES);

/** The revision that superseded a version, from the body of its record. */
export const supersededBy = (body: Buffer): number => readU53(body, 0);

/** @throws StoreError damaged */
export function decodeVersion(unprefixedKey: Buffer, body: Buffer): Version {
  const superseded = decodeBody(unprefixedKey, body, (bytes) => readU53(bytes as Buffer, 0));
  const record = checkRecord(keyBytes(keyOfVersion(unprefixedKey)), body.subarray(U53_BYTES));
  return { revision: revisionOfVersion(unprefixedKey), superseded, record };
}

/** The unprefixed key of the record that begins with this part. */
export function revisionKey(revision: number, index = 0): Buffer {
  const key = Buffer.allocUnsafe(1 + U53_BYTES + 4);
  key.writeUInt8(KIND_REVISION, 0);
  writeU53(key, revision, 1);
  key.writeUInt32BE(index, 1 + U53_BYTES);
  return key;
}

export function encodePart({ revision, note, index, more, events }: RevisionPart): Uint8Array {
  writer.begin();
  const { clusterMs = 0 } = note;
  writer.array(PART_FIELDS + (clusterMs > 0 ? 1 : 0));
  writer.uint(revision);
  noteCodec.write(writer, note);
  writer.uint(index);
  writer.bool(more);
  writer.array(EVENT_FIELDS * events.length);
  for (const { kind, key, previousRevision } of events) {
    writer.uint(kind === 'put' ? PUT : DELETE);
    writer.bin(keyBytes(key));
    writer.uint(previousRevision);
  }
  if (clusterMs > 0) writer.uint(clusterMs);
  return writer.finish();
}

/** The body of a record made of encoded parts. */
export function recordBody(parts: number, encoded: Uint8Array): Buffer {
  writer.begin();
  writer.array(parts);
  return Buffer.concat([writer.finish(), encoded]);
}

/**
 * Verifies the checksum of an on-disk history record, and returns its unprefixed key and its body.
 * @throws StoreError damaged
 */
export function unwrapHistoryRecord([diskKey, checksummed]: Pair): [unprefixedKey: Buffer, body: Buffer] {
  const unprefixedKey = diskKey.subarray(PREFIX_BYTES);
  return [unprefixedKey, verifyChecksum(unprefixedKey, checksummed).body];
}

/** The parts in a record, at least one. @throws StoreError damaged */
export function decodeRevisions(unprefixedKey: Buffer, body: Buffer): RevisionPart[] {
  return decodeBody(unprefixedKey, body, (bytes) => {
    const reader = new MsgpackReader(bytes);
    const count = reader.readArrayHeader(RECORD_EVENTS_MAX, 'parts');
    if (count === 0) reader.refuse('a record without a revision');
    const parts: RevisionPart[] = [];
    for (let i = 0; i < count; i += 1) parts.push(readPart(reader));
    reader.end('revisions');
    return parts;
  });
}

/**
 * The longest key that can be stored. In clusters without capability `strict-queues`, a queue can build an internal key
 * from a key that a client wrote directly, and the result can exceed KEY_BYTES_MAX by a few bytes.
 */
export const STORED_KEY_BYTES_MAX = 2 * KEY_BYTES_MAX;

function readPart(reader: MsgpackReader): RevisionPart {
  const width = reader.readArrayHeader(PART_FIELDS + 1, 'part of a revision');
  if (width < PART_FIELDS) reader.refuse(`a part of a revision with ${width} fields`);
  const revision = reader.readUint('revision');
  const note = noteCodec.read(reader);
  const index = reader.readUint('index');
  const more = reader.readBool('more');
  const length = reader.readArrayHeader(EVENT_FIELDS * RECORD_EVENTS_MAX, 'events');
  const events: StoredEvent[] = [];
  for (let i = 0; i < length; i += EVENT_FIELDS) {
    const kind = reader.readUint('kind of an event') === PUT ? 'put' : 'delete';
    const key = keyText(reader.readBin('key', STORED_KEY_BYTES_MAX));
    events.push({ kind, key, previousRevision: reader.readUint('version before') });
  }
  if (width === PART_FIELDS) return { revision, note, index, more, events };
  return { revision, note: { ...note, clusterMs: reader.readUint('cluster time') }, index, more, events };
}
