/**
 * The keys and record formats of the database that holds a replica's Paxos log:
 *
 *     a          exists once the write-ahead log file has been created (wal-file.ts)
 *     c          configurations: the cluster's sets of members
 *     e + slot   what was accepted in the slot
 *     h          the head: promised ballot, chosenThrough, truncatedThrough; written with every batch
 *     i          identity: the replica's id and its incarnation (the id of its data directory)
 *     m + number marker of the write with this number: a commit record that lists what it wrote
 *
 * Each `encode…Record` function encodes a record and wraps it in an envelope with a checksum and the number of the
 * write (`marker`) that stores it (record-envelope.ts). Each `decode…Record` function verifies and decodes one. No I/O.
 */
import type { Ballot, ConfigurationAt, Identity, LogEntry, MarkerNumber, Slot } from '@kvd/paxos';
import { bool, encodeAs, list, record, str, uint } from '@kvd/protocol/base';
import {
  ballotCodec,
  decodeConfigurations,
  decodeLogEntry,
  encodeConfigurations,
  encodeLogEntry,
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
import { damaged } from '../errors.js';

export const CONFIGURATIONS_KEY = Buffer.from('c');
export const HEAD_KEY = Buffer.from('h');
export const IDENTITY_KEY = Buffer.from('i');
const ENTRY_PREFIX = 'e';
const MARKER_PREFIX = 'm';

export const entryKey = (slot: Slot): Buffer => numberKey(ENTRY_PREFIX, slot);
export const markerKey = (marker: MarkerNumber): Buffer => numberKey(MARKER_PREFIX, marker);
/** Comes after every marker key. */
export const MARKERS_END = Buffer.from('n');
/** The slot or the marker number in a key. */
export const keyNumber = (key: Buffer): number => readU53(key, 1);

/** More slots than one batch can write. A marker that lists more is corrupt. */
const MARKER_SLOTS_MAX = 1_000_000;
/** An incarnation is 32 hex digits. */
const INCARNATION_BYTES = 32;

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
  /** The number of the oldest marker that is still stored. */
  readonly oldestMarker: MarkerNumber;
}

/** The commit record of one write: lists what it wrote, apart from the head and the marker itself. */
export interface LogMarker {
  /** This field and the next repeat the head as of this write, so that loading can cross-check the two records. */
  readonly promised: Ballot;
  readonly oldestMarker: MarkerNumber;
  /** The slots whose entries were written. */
  readonly slots: readonly Slot[];
  /** True if the identity record was written. */
  readonly identity: boolean;
  /** True if the configurations record was written. */
  readonly configurations: boolean;
  /** Sum of the CRCs of the listed entries, modulo 2^32. */
  readonly checksum: number;
}

const HEAD = extendedRecord(
  'head',
  {
    promised: ballotCodec,
    chosenThrough: uint('chosenThrough'),
    truncatedThrough: uint('cutThrough'),
    lastSlot: uint('last slot'),
    oldestMarker: uint('oldest marker'),
  },
  // A field that was added later. In older data directories (identity-file.ts), it defaults to `truncatedThrough`.
  { installedThrough: uint('installed through') },
  ({ truncatedThrough }) => ({ installedThrough: truncatedThrough }),
);

const MARKER = record<LogMarker>('marker', {
  promised: ballotCodec,
  oldestMarker: uint('oldest marker'),
  identity: bool('identity'),
  configurations: bool('configurations'),
  checksum: uint('checksum'),
  slots: list('slots', MARKER_SLOTS_MAX, uint('slot')),
});

const IDENTITY = record<Identity>('identity', {
  replicaId: uint('replica id'),
  incarnation: str('incarnation', INCARNATION_BYTES),
});

export function encodeHeadRecord(marker: MarkerNumber, head: StoredLogHead): Buffer {
  return addChecksum(HEAD_KEY, marker, encodeAs(HEAD, head));
}

export function decodeHeadRecord(record: Buffer): {
  readonly marker: MarkerNumber;
  readonly head: StoredLogHead;
} {
  const { marker, body } = verifyChecksum(HEAD_KEY, record);
  return { marker, head: decodeRecord(HEAD_KEY, body, HEAD) };
}

export function encodeMarkerRecord(number: MarkerNumber, marker: LogMarker): Buffer {
  return addChecksum(markerKey(number), number, encodeAs(MARKER, marker));
}

export function decodeMarkerRecord(key: Buffer, record: Buffer): LogMarker {
  const { marker, body } = verifyChecksum(key, record);
  if (marker !== keyNumber(key)) throw damaged(`marker ${formatKey(key)} carries the number ${marker}`);
  return decodeRecord(key, body, MARKER);
}

export function encodeEntryRecord(marker: MarkerNumber, key: Buffer, entry: LogEntry): Buffer {
  return addChecksum(key, marker, encodeLogEntry(entry));
}

export function decodeEntryRecord(
  key: Buffer,
  record: Buffer,
): { readonly marker: MarkerNumber; readonly entry: LogEntry } {
  const { marker, body } = verifyChecksum(key, record);
  const entry = decodeBody(key, body, decodeLogEntry);
  if (entry.slot !== keyNumber(key)) throw damaged(`entry ${formatKey(key)} contains slot ${entry.slot}`);
  return { marker, entry };
}

export function encodeIdentityRecord(marker: MarkerNumber, identity: Identity): Buffer {
  return addChecksum(IDENTITY_KEY, marker, encodeAs(IDENTITY, identity));
}

export function decodeIdentityRecord(record: Buffer): {
  readonly marker: MarkerNumber;
  readonly identity: Identity;
} {
  const { marker, body } = verifyChecksum(IDENTITY_KEY, record);
  return { marker, identity: decodeRecord(IDENTITY_KEY, body, IDENTITY) };
}

export function encodeConfigurationsRecord(
  marker: MarkerNumber,
  configurations: readonly ConfigurationAt[],
): Buffer {
  return addChecksum(CONFIGURATIONS_KEY, marker, encodeConfigurations(configurations));
}

export function decodeConfigurationsRecord(record: Buffer): {
  readonly marker: MarkerNumber;
  readonly configurations: readonly ConfigurationAt[];
} {
  const { marker, body } = verifyChecksum(CONFIGURATIONS_KEY, record);
  return { marker, configurations: decodeBody(CONFIGURATIONS_KEY, body, decodeConfigurations) };
}
