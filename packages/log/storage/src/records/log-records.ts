/**
 * The keys and record formats of the database that holds a replica's Paxos log:
 *
 *     a          only in logs of earlier releases (ahead-file.ts)
 *     c          configurations: the cluster's sets of members
 *     e + slot   what was accepted in the slot, or a pointer to where the write-ahead log (WAL) has that
 *     h          the head: promised ballot, chosenThrough, truncatedThrough, the WAL's checkpoint; written with every batch
 *     i          identity: the replica's id and its incarnation (the id of its data directory)
 *     m + number commit record of the batch with this number, which lists what the batch wrote. From cluster version 14 on, it
 *                also has the batch's pointers to chosen slots, and those slots have no records of their own
 *     s + slot   the sealed segment that ends with this slot. Its slots have no records of their own
 *
 * Each `encode…Record` function encodes a record and wraps it in an envelope with a checksum and the number of the
 * batch (`commitNumber`) that stores it (record-envelope.ts). Each `decode…Record` function verifies and decodes one.
 * No I/O.
 */
import type {
  Ballot,
  ConfigurationAt,
  Identity,
  LogGap,
  SlotEntry,
  Persist,
  Slot,
  WriteNumber,
} from '@kvd/paxos';
import { bin, bool, type Codec, codec, encodeAs, list, optional, record, str, uint } from '@kvd/protocol';
import {
  ballotCodec,
  decodeConfigurations,
  decodeSlotEntry,
  encodeConfigurations,
  encodeSlotEntry,
} from '@kvd/log-core';
import { numberKey, readU53 } from '../bytes/bytes.js';
import { extendedRecord } from '../bytes/extended-record.js';
import {
  decodeBody,
  decodeRecord,
  formatKey,
  addChecksum,
  verifyChecksum,
} from '../bytes/record-envelope.js';
import type { KeyRange } from '../database/ordered-store.js';
import { damaged } from '../errors.js';
import { nextSlot } from './gaps.js';

export const CONFIGURATIONS_KEY = Buffer.from('c');
export const HEAD_KEY = Buffer.from('h');
export const IDENTITY_KEY = Buffer.from('i');
const ENTRY_PREFIX = 'e';
const COMMIT_PREFIX = 'm';
const SEALED_PREFIX = 's';

export const entryKey = (slot: Slot): Buffer => numberKey(ENTRY_PREFIX, slot);
export const entriesFrom = (slot: Slot): KeyRange => ({
  gte: entryKey(slot),
  lt: entryKey(Number.MAX_SAFE_INTEGER),
});
export const commitKey = (commitNumber: CommitNumber): Buffer => numberKey(COMMIT_PREFIX, commitNumber);
export const commitsFrom = (commitNumber: CommitNumber): KeyRange => ({
  gte: commitKey(commitNumber),
  lt: commitKey(Number.MAX_SAFE_INTEGER),
});
export const sealedKey = (lastSlot: Slot): Buffer => numberKey(SEALED_PREFIX, lastSlot);
/** The slot or the commit number in a key. */
export const keyNumber = (key: Buffer): number => readU53(key, 1);

/** More slots than one batch can write. A commit record that lists more is corrupt. */
const COMMIT_SLOTS_MAX = 1_000_000;
/** An incarnation is 32 hex digits. */
const INCARNATION_BYTES = 32;

/** The first byte of an encoded pointer: an array of five, or of six with `valueCrc`. An entry is an array of four. */
const POINTER_FIRST_BYTE = 0x95;
const LONG_POINTER_FIRST_BYTE = 0x96;
const SALT_BYTES_MAX = 8;

/** A place in the WAL. */
export interface WalPosition {
  readonly segment: number;
  readonly offset: number;
}

export interface EntryPointer extends WalPosition {
  readonly slot: Slot;
  readonly length: number;
  readonly crc: number;
  /** The `checksumOfValue()`, against which a peer's copy is checked. 0 if it is unknown, as before cluster version 11. */
  readonly valueCrc: number;
}

/** A segment that has the chosen slots from `firstSlot` through `lastSlot`, and an index of them (sealed-index.ts). */
export interface SealedSegment {
  readonly segment: number;
  readonly firstSlot: Slot;
  readonly lastSlot: Slot;
  readonly indexOffset: number;
}

export type StoredEntry = SlotEntry | EntryPointer;

export const isPointer = (entry: StoredEntry): entry is EntryPointer => 'segment' in entry;

/** One write of the log, or several merged ones. */
export interface LogUpdate<Entry extends StoredEntry = StoredEntry> extends Omit<Persist, 'entries'> {
  readonly entries: readonly Entry[];
}

/** What one batch of the database changes. */
export interface DatabaseUpdate extends LogUpdate, Partial<Pick<StoredLogHead, 'historyThrough' | 'salts'>> {
  /** Follows the last sealed segment, or replaces the one with the same last slot. */
  readonly sealed?: SealedSegment;
}

/** The database has the writes through `lastWrite`. The frame of the next one is at this position, or in a later segment. */
export interface WalCheckpoint extends WalPosition {
  readonly lastWrite: WriteNumber;
  /** The segments that are not sealed, in ascending order, with the highest slot in each. */
  readonly segments: readonly { readonly segment: number; readonly lastSlot: Slot }[];
}

export interface StoredLogHead {
  readonly promised: Ballot;
  /** All slots up to and including this one are known to be chosen. */
  readonly chosenThrough: Slot;
  /** The entries up to and including this slot have been deleted. */
  readonly truncatedThrough: Slot;
  /** Slots up to here were replaced by the most recently installed snapshot; 0 if none was installed. */
  readonly installedThrough: Slot;
  /** No entry has a higher slot. */
  readonly lastSlot: Slot;
  /** The number of the oldest commit record that is still stored. */
  readonly oldestCommit: CommitNumber;
  /** Null until the first write, and in a log of a release before 0.8.0. */
  readonly wal: WalCheckpoint | null;
  /** Paxos no longer needs the slots through this one. The later ones are votes. (L9) */
  readonly historyThrough: Slot;
  /** The slots through this one are in sealed segments, unless they are truncated. */
  readonly sealedThrough: Slot;
  /** Those of the segments that a replay reads, which then need no header. None before cluster version 11. */
  readonly salts: readonly { readonly segment: number; readonly salt: Uint8Array }[];
  /** Those that end after `truncatedThrough`, in ascending order. None before cluster version 12. (L15) */
  readonly gaps: readonly LogGap[];
}

/** The slots after this one have records of their own, unless they are in a gap. The next slot is in none. */
export function recordsAfter({
  truncatedThrough,
  sealedThrough,
  gaps,
}: Pick<StoredLogHead, 'truncatedThrough' | 'sealedThrough' | 'gaps'>): Slot {
  return nextSlot(gaps, Math.max(truncatedThrough, sealedThrough)) - 1;
}

/**
 * The number of the last write that the database has. In a log without a checkpoint, each write has a commit record of
 * its own.
 */
export function lastWriteOf({
  commitNumber,
  head,
}: {
  commitNumber: CommitNumber;
  head: StoredLogHead;
}): WriteNumber {
  return head.wal?.lastWrite ?? commitNumber;
}

/** Numbers the batches of the database. One batch holds many writes of the WAL, which have numbers of their own. */
export type CommitNumber = number;

/** The commit record of one batch: lists what it wrote, apart from the head and the commit record itself. */
export interface CommitRecord {
  /** This field and the next repeat the head as of this write, so that loading can cross-check the two records. */
  readonly promised: Ballot;
  readonly oldestCommit: CommitNumber;
  /** The slots whose records were written. */
  readonly slots: readonly Slot[];
  /** For other slots, which are chosen. (L25) */
  readonly pointers: readonly EntryPointer[];
  /** True if the identity record was written. */
  readonly identity: boolean;
  /** True if the configurations record was written. */
  readonly configurations: boolean;
  /** Sum of the CRCs of the listed entries, modulo 2^32. */
  readonly checksum: number;
}

const segment = uint('segment');
const offset = uint('offset');

const pointerFields = { slot: uint('slot'), segment, offset, length: uint('length'), crc: uint('checksum') };
const POINTER = record<Omit<EntryPointer, 'valueCrc'>>('pointer', pointerFields);
const LONG_POINTER = record<EntryPointer>('pointer', { ...pointerFields, valueCrc: uint('checksum') });

const SEALED = record<SealedSegment>('sealed segment', {
  segment,
  firstSlot: uint('first slot'),
  lastSlot: uint('last slot'),
  indexOffset: offset,
});

const CHECKPOINT = record<WalCheckpoint>('checkpoint', {
  lastWrite: uint('last write'),
  segment,
  offset,
  segments: list(
    'segments',
    Number.MAX_SAFE_INTEGER,
    record('segment', { segment, lastSlot: uint('last slot') }),
  ),
});

const HEAD = extendedRecord(
  'head',
  {
    promised: ballotCodec,
    chosenThrough: uint('chosenThrough'),
    truncatedThrough: uint('cutThrough'),
    lastSlot: uint('last slot'),
    oldestCommit: uint('oldest commit record'),
  },
  // A field that was added later. In older data directories (identity-file.ts), it defaults to `truncatedThrough`.
  { installedThrough: uint('installed through') },
  ({ truncatedThrough }) => ({ installedThrough: truncatedThrough }),
  () => false,
  {
    added: { wal: optional(CHECKPOINT) },
    defaults: (): Pick<StoredLogHead, 'wal'> => ({ wal: null }),
    omitsFields: ({ wal }) => wal === null,
  },
  {
    added: {
      historyThrough: uint('history through'),
      sealedThrough: uint('sealed through'),
      salts: list(
        'salts',
        Number.MAX_SAFE_INTEGER,
        record('salt', { segment, salt: bin('salt', SALT_BYTES_MAX) }),
      ),
    },
    defaults: (): Pick<StoredLogHead, 'historyThrough' | 'sealedThrough' | 'salts'> => ({
      historyThrough: 0,
      sealedThrough: 0,
      salts: [],
    }),
    omitsFields: ({ historyThrough, sealedThrough, salts }) =>
      historyThrough + sealedThrough + salts.length === 0,
  },
  {
    added: {
      gaps: list(
        'gaps',
        Number.MAX_SAFE_INTEGER,
        record<LogGap>('gap', { firstSlot: uint('first slot'), lastSlot: uint('last slot') }),
      ),
    },
    defaults: (): Pick<StoredLogHead, 'gaps'> => ({ gaps: [] }),
    omitsFields: ({ gaps }) => gaps.length === 0,
  },
);

/** Big-endian: slot (8, a double) | segment (4) | offset (4) | length (4) | CRC-32 of the entry (4) | checksum of its value (4). */
const POINTER_ROW_BYTES = 28;

const pointerRows: Codec<readonly EntryPointer[]> = codec(
  (out, pointers) => {
    const rows = new DataView(new ArrayBuffer(POINTER_ROW_BYTES * pointers.length));
    let at = 0;
    for (const pointer of pointers) {
      rows.setFloat64(at, pointer.slot);
      rows.setUint32(at + 8, pointer.segment);
      rows.setUint32(at + 12, pointer.offset);
      rows.setUint32(at + 16, pointer.length);
      rows.setUint32(at + 20, pointer.crc);
      rows.setUint32(at + 24, pointer.valueCrc);
      at += POINTER_ROW_BYTES;
    }
    out.bin(new Uint8Array(rows.buffer));
  },
  (reader) => {
    const bytes = reader.readBin('pointers', POINTER_ROW_BYTES * COMMIT_SLOTS_MAX);
    const rows = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
    const pointers: EntryPointer[] = [];
    for (let at = 0; at < bytes.length; at += POINTER_ROW_BYTES)
      pointers.push({
        slot: rows.getFloat64(at),
        segment: rows.getUint32(at + 8),
        offset: rows.getUint32(at + 12),
        length: rows.getUint32(at + 16),
        crc: rows.getUint32(at + 20),
        valueCrc: rows.getUint32(at + 24),
      });
    return pointers;
  },
);

const COMMIT: Codec<CommitRecord> = extendedRecord(
  'commit record',
  {
    promised: ballotCodec,
    oldestCommit: uint('oldest commit record'),
    identity: bool('identity'),
    configurations: bool('configurations'),
    checksum: uint('checksum'),
    slots: list('slots', COMMIT_SLOTS_MAX, uint('slot')),
  },
  { pointers: pointerRows },
  (): Pick<CommitRecord, 'pointers'> => ({ pointers: [] }),
  ({ pointers }) => pointers.length === 0,
);

const IDENTITY = record<Identity>('identity', {
  replicaId: uint('replica id'),
  incarnation: str('incarnation', INCARNATION_BYTES),
});

export function encodeHeadRecord(commitNumber: CommitNumber, head: StoredLogHead): Buffer {
  return addChecksum(HEAD_KEY, commitNumber, encodeAs(HEAD, head));
}

export function decodeHeadRecord(record: Buffer): {
  readonly commitNumber: CommitNumber;
  readonly head: StoredLogHead;
} {
  const { commitNumber, body } = verifyChecksum(HEAD_KEY, record);
  return { commitNumber, head: decodeRecord(HEAD_KEY, body, HEAD) };
}

export function encodeCommitRecord(number: CommitNumber, commit: CommitRecord): Buffer {
  return addChecksum(commitKey(number), number, encodeAs(COMMIT, commit));
}

export function decodeCommitRecord(key: Buffer, record: Buffer): CommitRecord {
  const { commitNumber, body } = verifyChecksum(key, record);
  if (commitNumber !== keyNumber(key))
    throw damaged(`commit record ${formatKey(key)} carries the number ${commitNumber}`);
  return decodeRecord(key, body, COMMIT);
}

export function encodeEntryRecord(commitNumber: CommitNumber, key: Buffer, entry: StoredEntry): Buffer {
  if (!isPointer(entry)) return addChecksum(key, commitNumber, encodeSlotEntry(entry));
  return addChecksum(
    key,
    commitNumber,
    entry.valueCrc === 0 ? encodeAs(POINTER, entry) : encodeAs(LONG_POINTER, entry),
  );
}

export function decodeEntryRecord(
  key: Buffer,
  record: Buffer,
): { readonly commitNumber: CommitNumber; readonly entry: StoredEntry } {
  const { commitNumber, body } = verifyChecksum(key, record);
  const entry = decodeStoredEntry(key, body);
  if (entry.slot !== keyNumber(key)) throw damaged(`entry ${formatKey(key)} contains slot ${entry.slot}`);
  return { commitNumber, entry };
}

function decodeStoredEntry(key: Buffer, body: Buffer): StoredEntry {
  if (body[0] === LONG_POINTER_FIRST_BYTE) return decodeRecord(key, body, LONG_POINTER);
  if (body[0] === POINTER_FIRST_BYTE) return { ...decodeRecord(key, body, POINTER), valueCrc: 0 };
  return decodeBody(key, body, decodeSlotEntry);
}

export function encodeSealedRecord(commitNumber: CommitNumber, sealed: SealedSegment): Buffer {
  return addChecksum(sealedKey(sealed.lastSlot), commitNumber, encodeAs(SEALED, sealed));
}

export function decodeSealedRecord(key: Buffer, record: Buffer): SealedSegment {
  return decodeRecord(key, verifyChecksum(key, record).body, SEALED);
}

export function encodeIdentityRecord(commitNumber: CommitNumber, identity: Identity): Buffer {
  return addChecksum(IDENTITY_KEY, commitNumber, encodeAs(IDENTITY, identity));
}

export function decodeIdentityRecord(record: Buffer): {
  readonly commitNumber: CommitNumber;
  readonly identity: Identity;
} {
  const { commitNumber, body } = verifyChecksum(IDENTITY_KEY, record);
  return { commitNumber, identity: decodeRecord(IDENTITY_KEY, body, IDENTITY) };
}

export function encodeConfigurationsRecord(
  commitNumber: CommitNumber,
  configurations: readonly ConfigurationAt[],
): Buffer {
  return addChecksum(CONFIGURATIONS_KEY, commitNumber, encodeConfigurations(configurations));
}

export function decodeConfigurationsRecord(record: Buffer): {
  readonly commitNumber: CommitNumber;
  readonly configurations: readonly ConfigurationAt[];
} {
  const { commitNumber, body } = verifyChecksum(CONFIGURATIONS_KEY, record);
  return { commitNumber, configurations: decodeBody(CONFIGURATIONS_KEY, body, decodeConfigurations) };
}
