/**
 * The keys and record formats with which the state machine's state is stored in LevelDB. No I/O.
 *
 * Most keys begin with a generation number. A snapshot is written under a new generation, alongside the current state,
 * so that it can replace the state atomically (safety rule S10 of PROTOCOL.md). In the table, single letters are
 * literal bytes and sizes in bytes are in parentheses. `key'` is the user's key as history-records.ts encodes it, and
 * `span` numbers a range of revisions.
 *
 *     G + generation (4) + c + revision + part    the events of the compact revision (compacted-revision.ts)
 *     G + generation (4) + e + id                 an erasure (erasure-table.ts)
 *     G + generation (4) + g + span + key' + revision
 *                                                 an earlier version of a key (history-records.ts)
 *     G + generation (4) + h + key' + revision    the same, in older directories (identity-file.ts)
 *     G + generation (4) + i + idempotency key    an idempotency key of an older cluster version
 *     G + generation (4) + j + lease + key        a key's attachment to a lease
 *     G + generation (4) + k + key                a key's record (kv-record.ts)
 *     G + generation (4) + l + lease              a lease
 *     G + generation (4) + m                      the summary of the keys with an expiry time (expiry-table.ts)
 *     G + generation (4) + n + prefix             the prefix's last allocated sequence number (journal-table.ts)
 *     G + generation (4) + p + …                  the summary of the result store (result-records.ts)
 *     G + generation (4) + q + …                  its entries and indexes: idempotency keys and idle sessions
 *     G + generation (4) + r + name               a token, role or other auth record (auth-records.ts)
 *     G + generation (4) + s + session            a session
 *     G + generation (4) + t + session + block    a session's stored results for RESULTS_PER_BLOCK sequence numbers
 *     G + generation (4) + u + session + number   a stored result too large for a block
 *     G + generation (4) + w + revision + part    the events of a revision (history-records.ts)
 *     G + generation (4) + x + time + key         a key's entry in the expiry index (expiry-index.ts)
 *     H                                           the head: generation, last slot applied, hashes
 *     L                                           key of the last value written (state-store.ts); empty if removed
 *     M + number                                  marker of the flush with this number, for the last MARKERS_RETAINED
 *     O + a value's key                           marks the value as outdated (unreferenced); holds its size
 *     R                                           space still used by values deleted from their database
 *
 * In a separate database (in older directories, among the records):
 *
 *     V + generation (4) + v + revision + key     out-of-line value (kv-record.ts) of the record with this modRevision
 *
 * The part after the generation is the unprefixed key, and its first letter is the record's kind (`KIND_…`). Values
 * sort in the order in which they are written, so LevelDB moves their tables down its levels without rewriting them. A
 * flush is one atomic write of recent changes. The checksummed envelope is defined in record-envelope.ts.
 */
import type { ConfigurationAt, Slot } from '@kvd/paxos';
import {
  bool,
  type ClusterMs,
  type Codec,
  codec,
  DEFAULT_KEEP_MS,
  DEFAULT_KEEP_REVISIONS,
  encodeAs,
  fields,
  type HistoryPosition,
  list,
  positionCodec,
  record,
  type Revision,
  uint,
} from '@kvd/store-protocol';
import { configurationsCodec, type LeaderBallot, NO_LEADER } from '@kvd/log-core';
import type { HistoryMark, HistoryMarks } from '@kvd/store-service';
import {
  decodeRecord,
  extendedRecord,
  Hash64,
  type KeyRange,
  numberKey,
  readU53,
  addChecksum,
  U53_BYTES,
  verifyChecksum,
  writeU53,
  writeKeyText,
  writeU32,
} from '@kvd/storage';
import { MARKS_MAX } from '../history/history-meter.js';

export const STATE_HEAD_KEY = Buffer.from('H');
export const LAST_VALUE_KEY = Buffer.from('L');
export const DEAD_BYTES_KEY = Buffer.from('R');
// The first byte of the other disk keys in the table above, each also as its ASCII code.
const RECORDS = 'G';
const RECORDS_BYTE = 0x47;
const VALUES = 'V';
const VALUES_BYTE = 0x56;
const OUTDATED = Buffer.from('O');
const OUTDATED_BYTE = 0x4f;
/** The values of all generations. */
export const ALL_VALUES: KeyRange = { gte: Buffer.of(VALUES_BYTE), lt: Buffer.of(VALUES_BYTE + 1) };
export const OUTDATED_VALUES: KeyRange = { gte: OUTDATED, lt: Buffer.of(OUTDATED_BYTE + 1) };
/** The exclusive upper bound of the flush markers, whose keys begin with `M`. */
export const FLUSHES_END = Buffer.from('N');
/**
 * The number of flushes whose markers are retained. A gap among them shows at startup that LevelDB lost a write. A
 * LevelDB WAL file rarely holds more flushes than this.
 */
export const MARKERS_RETAINED = 1024;

// The ASCII codes of the lowercase letters in the table above, from `c` (0x63) to `x` (0x78).
export const KIND_COMPACT_REVISION = 0x63;
export const KIND_ERASURE = 0x65;
export const KIND_VERSION = 0x67;
export const KIND_OLD_VERSION = 0x68;
export const KIND_IDEMPOTENCY = 0x69;
export const KIND_LEASE_ATTACHMENT = 0x6a;
export const KIND_KEY = 0x6b;
export const KIND_LEASE = 0x6c;
export const KIND_EXPIRY_SUMMARY = 0x6d;
export const KIND_JOURNAL = 0x6e;
export const KIND_RESULT_SUMMARY = 0x70;
export const KIND_RESULT_STORE = 0x71;
export const KIND_AUTH = 0x72;
export const KIND_SESSION = 0x73;
export const KIND_RESULTS = 0x74;
export const KIND_RESULT = 0x75;
export const KIND_VALUE = 0x76;
export const KIND_REVISION = 0x77;
export const KIND_EXPIRY_INDEX = 0x78;

const GENERATION_BYTES = 4;
/** Length of the generation prefix. */
export const PREFIX_BYTES = 1 + GENERATION_BYTES;
/** The offset of the user key within the disk key of its record. */
export const USER_KEY_OFFSET = PREFIX_BYTES + 1;
export const GENERATION_MAX = 2 ** 32 - 1;
/** The maximum of each 32-bit half of a hash. */
const HASH_HALF_MAX = 2 ** 32 - 1;

/** The head: the state's metadata record, which every flush rewrites. */
export interface StateHead {
  readonly generation: number;
  readonly appliedThrough: Slot;
  readonly revision: Revision;
  readonly clusterMs: ClusterMs;
  /** A hash that is extended as the log is applied. Replicas compare it to detect divergence. */
  readonly runningHash: Hash64;
  /** The sum of the hashes of all current records. The records on disk are verified against it. */
  readonly contentHash: Hash64;
  /** Number of keys in the state. */
  readonly keys: number;
  readonly configurations: readonly ConfigurationAt[];
  /** Reads below this revision are refused. */
  readonly compactRevision: Revision;
  readonly retention: Retention;
  /** True if `retention` was set in a cluster with capability `size-limited-retention`, and has a bound. */
  readonly isRetentionSizeLimited: boolean;
  readonly retainedHistory: RetainedHistory;
  /** The highest ballot of any applied batch. */
  readonly leader: LeaderBallot;
  /**
   * The compact revision of the system keys (those below `kvd/`), whose history is compacted separately. Reads of them
   * below this revision are also rejected. 0 if it was never set.
   */
  readonly systemCompactRevision: Revision;
  /**
   * The position from which the disk still has the events of system keys. Like `retainedHistory`, it differs between
   * replicas.
   */
  readonly systemHistoryFrom: HistoryPosition;
  /** Samples of the history's size over time (history-meter.ts). */
  readonly marks: HistoryMarks;
  /**
   * The disk has no version that an erasure up to this revision has erased (erasure/vacuum.ts). Like `retainedHistory`,
   * it differs between replicas. 0 until the first erasure is vacuumed.
   */
  readonly vacuumedRevision: Revision;
}

/** The history retention policy. 0 disables the respective limit. */
export interface Retention {
  readonly keepRevisions: number;
  readonly keepMs: ClusterMs;
}

/**
 * The history on this disk. Compaction removes it in the background, so it differs between replicas at the same slot.
 * It has its own hash and is not part of the content hash.
 */
interface RetainedHistory {
  /** Versions superseded at or below this revision were removed. */
  readonly compactedThrough: Revision;
  readonly records: number;
  readonly hash: Hash64;
}

/** The values of these head fields in clusters without capability `system-history`, which do not record them. */
export const NO_HISTORY_METRICS: Pick<StateHead, 'systemCompactRevision' | 'systemHistoryFrom' | 'marks'> = {
  systemCompactRevision: 0,
  systemHistoryFrom: { revision: 0, index: 0 },
  marks: { user: [], system: [] },
};

export function emptyHead(generation: number): StateHead {
  return {
    generation,
    appliedThrough: 0,
    revision: 0,
    clusterMs: 0,
    runningHash: new Hash64(),
    contentHash: new Hash64(),
    keys: 0,
    configurations: [],
    compactRevision: 0,
    retention: { keepRevisions: DEFAULT_KEEP_REVISIONS, keepMs: DEFAULT_KEEP_MS },
    isRetentionSizeLimited: false,
    retainedHistory: { compactedThrough: 0, records: 0, hash: new Hash64() },
    leader: NO_LEADER,
    ...NO_HISTORY_METRICS,
    vacuumedRevision: 0,
  };
}

/** The prefix of a generation's records. Separately stored values have a different one. */
export function generationPrefix(generation: number): Buffer {
  return prefixOf(RECORDS, generation);
}

/** `letter` is RECORDS or VALUES. */
function prefixOf(letter: string, generation: number): Buffer {
  const prefix = Buffer.alloc(PREFIX_BYTES);
  prefix.write(letter, 0, 'latin1');
  prefix.writeUInt32BE(generation, 1);
  return prefix;
}

/** All records and values of the generations from `from` to `through`. */
export function generationRanges(from: number, through: number): KeyRange[] {
  return [RECORDS, VALUES].map((letter) => ({
    gte: prefixOf(letter, from),
    lt:
      through >= GENERATION_MAX
        ? Buffer.of(letter.charCodeAt(0) + 1)
        : prefixOf(letter, Math.max(from, through + 1)),
  }));
}

/**
 * The records and values of the state that `head` describes. Values with higher revisions are excluded, because an
 * interrupted flush wrote them.
 */
export function rangesOf({ generation, revision }: StateHead): KeyRange[] {
  const [records, values] = generationRanges(generation, generation) as [KeyRange, KeyRange];
  return [records, { ...values, lt: firstValueOf(generation, revision + 1) }];
}

/** The values of the head's generation with a higher revision than the head's. */
export function valuesBeyond({ generation, revision }: StateHead): KeyRange {
  const [, values] = generationRanges(generation, generation) as [KeyRange, KeyRange];
  return { ...values, gte: firstValueOf(generation, revision + 1) };
}

function firstValueOf(generation: number, revision: Revision): Buffer {
  return stateKey(generation, valueKey(Buffer.alloc(0), revision));
}

/** True for the disk key of a record with a generation. */
export function isRecordKey(key: Buffer): boolean {
  return key[0] === RECORDS_BYTE;
}

/** True for the disk key of a separately stored value. */
export function isValueKey(key: Buffer): boolean {
  return key[0] === VALUES_BYTE;
}

/** True for a disk key of kind KIND_KEY, or a range bound of that kind. */
export function isKeyRecord(key: Buffer): boolean {
  return !isValueKey(key) && key[PREFIX_BYTES] === KIND_KEY;
}

/** The key of the record that marks a value, given by its disk key, as outdated. */
export function outdatedKey(key: Buffer): Buffer {
  return Buffer.concat([OUTDATED, key]);
}

export function isOutdatedKey(key: Buffer): boolean {
  return key[0] === OUTDATED_BYTE;
}

/** Verifies a record that marks a value as outdated, and returns the value's disk key. @throws StoreError damaged */
export function outdatedValueKeyOf(key: Buffer, record: Buffer): Buffer {
  verifyChecksum(key, record);
  return key.subarray(OUTDATED.length);
}

/**
 * Returns the size of the value that the record marks as outdated, or 0 if the size is unknown.
 * @throws StoreError damaged
 */
export function outdatedValueBytesOf(key: Buffer, record: Buffer): number {
  return readU53(verifyChecksum(key, record).body, 0);
}

export function generationOf(key: Buffer): number {
  return key.readUInt32BE(1);
}

/** Adds the generation prefix to a key, which gives its disk key. */
export function stateKey(generation: number, unprefixedKey: Buffer): Buffer {
  const key = Buffer.allocUnsafe(PREFIX_BYTES + unprefixedKey.length);
  writeKeyText(key, unprefixedKey[0] === KIND_VALUE ? VALUES : RECORDS, 0);
  writeU32(key, generation, 1);
  key.set(unprefixedKey, PREFIX_BYTES);
  return key;
}

/** The disk key of a user's key. `prefix` is from `generationPrefix()`, and `key` has one character per byte. */
export function kvKey(prefix: Buffer, key: string): Buffer {
  const bytes = Buffer.allocUnsafe(PREFIX_BYTES + 1 + key.length);
  bytes.set(prefix);
  bytes[PREFIX_BYTES] = KIND_KEY;
  writeKeyText(bytes, key, PREFIX_BYTES + 1);
  return bytes;
}

/** True for a record of the present state: neither an earlier version nor a separately stored value. */
export function isCurrentRecord(unprefixedKey: Buffer): boolean {
  const kind = unprefixedKey[0] ?? 0;
  return kind === KIND_ERASURE || (kind >= KIND_IDEMPOTENCY && kind <= KIND_RESULT);
}

/** The ranges of the records for which isCurrentRecord is true, in ascending order. */
export function currentRecordsRanges(generation: number): KeyRange[] {
  return [
    kindRange(generation, KIND_ERASURE, KIND_ERASURE),
    kindRange(generation, KIND_IDEMPOTENCY, KIND_RESULT),
  ];
}

/** All records of the kinds from `first` through `last`. */
export function kindRange(generation: number, first: number, last: number): KeyRange {
  const begin = (kind: number): Buffer => Buffer.concat([generationPrefix(generation), Buffer.of(kind)]);
  return { gte: begin(first), lt: begin(last + 1) };
}

/**
 * The unprefixed key of the value of the key's record with this modRevision. The revision comes first, so values sort
 * in the order in which they are written.
 */
export function valueKey(key: Uint8Array, revision: Revision): Buffer {
  const unprefixedKey = Buffer.allocUnsafe(1 + U53_BYTES + key.length);
  unprefixedKey.writeUInt8(KIND_VALUE, 0);
  writeU53(unprefixedKey, revision, 1);
  unprefixedKey.set(key, 1 + U53_BYTES);
  return unprefixedKey;
}

/** The user's key in the disk key of a separately stored value. */
export function keyOfValue(key: Buffer): Buffer {
  return key.subarray(PREFIX_BYTES + 1 + U53_BYTES);
}

/** The user's key in a disk key of kind KIND_KEY. */
export function userKey(key: Buffer): Buffer {
  return key.subarray(USER_KEY_OFFSET);
}

export function sessionKey(session: number): Buffer {
  return numberKey('s', session);
}

/** The unprefixed key of a block of a session's stored results. */
export function resultsKey(session: number, block: number): Buffer {
  const key = Buffer.allocUnsafe(1 + 2 * U53_BYTES);
  key.writeUInt8(KIND_RESULTS, 0);
  writeU53(key, session, 1);
  writeU53(key, block, 1 + U53_BYTES);
  return key;
}

/** The unprefixed key of a single result that is too large for a block. */
export function resultKey(session: number, sequence: number): Buffer {
  const key = resultsKey(session, sequence);
  key.writeUInt8(KIND_RESULT, 0);
  return key;
}

export function sessionOf(unprefixedKey: Buffer): number {
  return readU53(unprefixedKey, 1);
}

/** The second number in the unprefixed key of stored results: the block, or the sequence number of a single result. */
export function blockOf(unprefixedKey: Buffer): number {
  return readU53(unprefixedKey, 1 + U53_BYTES);
}

export function flushKey(flush: number): Buffer {
  return numberKey('M', flush);
}

const HASH: Codec<Hash64> = codec(
  (out, { a, b }) => {
    out.uint(a);
    out.uint(b);
  },
  (reader) => {
    const a = reader.readUint('hash', HASH_HALF_MAX);
    return new Hash64(a, reader.readUint('hash', HASH_HALF_MAX));
  },
  2,
);

export const leaderFields: Codec<LeaderBallot> = fields<LeaderBallot>({
  counter: uint('counter of the leader'),
  replicaId: uint('leader'),
});

const HISTORY_SIZE_SAMPLES = list(
  'marks',
  MARKS_MAX,
  record<HistoryMark>('mark', {
    revision: uint('revision'),
    clusterMs: uint('time'),
    revisions: uint('revisions'),
    bytes: uint('bytes'),
  }),
);

/** The head's schema was extended four times. Fields that were added are left out while they have their default values. */
export const stateHeadCodec: Codec<StateHead> = extendedRecord(
  'state head',
  // The original fields.
  {
    generation: uint('generation', GENERATION_MAX),
    appliedThrough: uint('appliedThrough'),
    revision: uint('revision'),
    clusterMs: uint('cluster time'),
    runningHash: HASH,
    contentHash: HASH,
    keys: uint('keys'),
    configurations: configurationsCodec,
    compactRevision: uint('compact revision'),
    retention: fields({ keepRevisions: uint('revisions to keep'), keepMs: uint('ms to keep') }),
    retainedHistory: fields({
      compactedThrough: uint('compacted through'),
      records: uint('history records'),
      hash: HASH,
    }),
  },
  // The first extension: its field, its default, and when it is left out. It is absent in a state that has never had a
  // leader, and in older data directories (identity-file.ts).
  { leader: leaderFields },
  () => ({ leader: NO_LEADER }),
  ({ leader }) => leader.counter === 0,
  // The second extension.
  {
    added: {
      // "Programs" is the released name of the system keyspace, the keys below `kvd/`.
      systemCompactRevision: uint('compact revision of programs'),
      systemHistoryFrom: positionCodec,
      marks: record<HistoryMarks>('marks', { user: HISTORY_SIZE_SAMPLES, system: HISTORY_SIZE_SAMPLES }),
    },
    // Absent in clusters without capability `system-history`.
    defaults: () => NO_HISTORY_METRICS,
    omitsFields: (head) =>
      head.systemCompactRevision + head.marks.user.length + head.marks.system.length === 0,
  },
  // The third extension. It is absent in a state that has no erasure.
  {
    added: { vacuumedRevision: uint('vacuumed revision') },
    defaults: () => ({ vacuumedRevision: 0 }),
    omitsFields: (head) => head.vacuumedRevision === 0,
  },
  // The fourth extension.
  {
    added: { isRetentionSizeLimited: bool('retention is limited by size') },
    defaults: () => ({ isRetentionSizeLimited: false }),
    omitsFields: (head) => !head.isRetentionSizeLimited,
  },
);

/** The marker of a flush: the last slot it applied, and how many records it wrote. */
const FLUSH = record('flush', { appliedThrough: uint('appliedThrough'), records: uint('records') });

export function encodeStateHeadRecord(flush: number, head: StateHead): Buffer {
  return addChecksum(STATE_HEAD_KEY, flush, encodeAs(stateHeadCodec, head));
}

export function decodeStateHeadRecord(checksummed: Buffer): {
  readonly flush: number;
  readonly head: StateHead;
} {
  const { commitNumber, body } = verifyChecksum(STATE_HEAD_KEY, checksummed);
  return { flush: commitNumber, head: decodeRecord(STATE_HEAD_KEY, body, stateHeadCodec) };
}

export function encodeFlushRecord(flush: number, appliedThrough: Slot, records: number): Buffer {
  return addChecksum(flushKey(flush), flush, encodeAs(FLUSH, { appliedThrough, records }));
}

/** The last slot that the flush applied. @throws StoreError damaged */
export function decodeFlushRecord(key: Buffer, checksummed: Buffer): Slot {
  return decodeRecord(key, verifyChecksum(key, checksummed).body, FLUSH).appliedThrough;
}
