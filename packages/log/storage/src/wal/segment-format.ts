/**
 * The format of a segment of the write-ahead log. No I/O. Numbers are big-endian.
 *
 *     segment    header | frame | frame | … | zeros, or what a recycled file had before
 *     header     salt (8) | CRC-32 (4) | segment number (8)                              padded to a sector
 *     frame      salt (8) | CRC-32 (4) | write number (8) | entry count (4) | length of the changes (4)
 *                | length (4) and CRC-32 (4) of each entry | changes | entries
 *     changes    the other fields of the write, such as the promised ballot, as MessagePack
 *     entry      the log entry with an empty batch, as MessagePack | the bytes of its batch
 *
 * A frame is one write of the log. Its CRC covers everything before the entries, so each byte is checksummed once, and an
 * entry can be read and checked alone.
 *
 * There may be zeros between frames, to align them. A sealed segment ends with an index (sealed-index.ts).
 *
 * The salt is random, and different in each segment. So a reader can search for the frames that follow a damaged one: no
 * user's value, and no leftover of a deleted or recycled file, looks like a frame.
 */
import { ballotCodec, checksumOfValue, configurationsCodec, slotEntryCodec } from '@kvd/log-core';
import type { SlotEntry, WriteNumber, Persist } from '@kvd/paxos';
import { decodeAs, encodeAs, MsgpackReader, optional, record, uint } from '@kvd/protocol';
import { readU53, U53_BYTES, writeU32, writeU53 } from '../bytes/bytes.js';
import { combineCrc32, crc32Of } from '../bytes/crc32.js';
import { damaged } from '../errors.js';
import type { EntryPointer, LogUpdate, WalPosition } from '../records/log-records.js';
import type { SegmentNumber } from './wal-files.js';

export const SECTOR_BYTES = 512;
export const SALT_BYTES = 8;
export const FIRST_FRAME_OFFSET = SECTOR_BYTES;

const CRC_OFFSET = SALT_BYTES;
const NUMBER_OFFSET = CRC_OFFSET + 4;
const COUNT_OFFSET = NUMBER_OFFSET + U53_BYTES;
const CHANGES_LENGTH_OFFSET = COUNT_OFFSET + 4;
const TABLE_OFFSET = CHANGES_LENGTH_OFFSET + 4;
const TABLE_ROW_BYTES = 8;
const EMPTY_BATCH = { type: 'batch', bytes: new Uint8Array(0) } as const;

const CHANGES = record('changes', {
  promised: optional(ballotCodec),
  configurations: optional(configurationsCodec),
  chosenThrough: uint('chosen through'),
  truncatedThrough: uint('truncated through'),
  installedThrough: uint('installed through'),
});

export function encodeSegmentHeader(segment: SegmentNumber, salt: Buffer): Buffer {
  const header = Buffer.alloc(SECTOR_BYTES);
  header.set(salt);
  writeU53(header, segment, NUMBER_OFFSET);
  writeU32(header, crc32Of(header, NUMBER_OFFSET, COUNT_OFFSET, crc32Of(salt)), CRC_OFFSET);
  return header;
}

/** Null if the header is not intact. */
export function saltOf(segment: SegmentNumber, header: Buffer): Buffer | null {
  if (header.length < SECTOR_BYTES) return null;
  const salt = header.subarray(0, SALT_BYTES);
  return encodeSegmentHeader(segment, salt).compare(header, 0, COUNT_OFFSET, 0, COUNT_OFFSET) === 0
    ? salt
    : null;
}

export interface EncodedFrame {
  /** The bytes of the frame. Those of its batches are not copied. */
  readonly chunks: readonly Uint8Array[];
  readonly length: number;
  /** Where the write's entries will be. */
  readonly pointers: readonly EntryPointer[];
}

/** The bytes of an entry are `head`, followed by `body`. */
export interface EncodedEntry extends Pick<EntryPointer, 'crc' | 'valueCrc'> {
  readonly head: Uint8Array;
  readonly body: Uint8Array;
}

export function encodeEntry({ slot, ballot, value, chosen }: SlotEntry): EncodedEntry {
  const valueCrc = checksumOfValue(value);
  const isBatch = value.type === 'batch';
  const head = encodeAs(slotEntryCodec, { slot, ballot, value: isBatch ? EMPTY_BATCH : value, chosen });
  const body = isBatch ? value.bytes : EMPTY_BATCH.bytes;
  const crc = isBatch ? combineCrc32(crc32Of(head), valueCrc, body.length) : crc32Of(head);
  return { head, body, crc, valueCrc };
}

export function encodeFrame(
  number: WriteNumber,
  batch: Persist,
  { segment, offset }: WalPosition,
  salt: Buffer,
): EncodedFrame {
  const changes = encodeAs(CHANGES, {
    promised: batch.promised ?? null,
    configurations: batch.configurations ?? null,
    chosenThrough: batch.chosenThrough ?? 0,
    truncatedThrough: batch.truncatedThrough ?? 0,
    installedThrough: batch.installedThrough ?? 0,
  });
  const changesOffset = TABLE_OFFSET + TABLE_ROW_BYTES * batch.entries.length;
  const header = Buffer.allocUnsafe(changesOffset + changes.length);
  const chunks: Uint8Array[] = [header];
  const pointers: EntryPointer[] = [];
  let end = header.length;
  for (const entry of batch.entries) {
    const { head, body, crc, valueCrc } = encodeEntry(entry);
    const length = head.length + body.length;
    const row = TABLE_OFFSET + TABLE_ROW_BYTES * pointers.length;
    writeU32(header, length, row);
    writeU32(header, crc, row + 4);
    chunks.push(head, body);
    const { slot } = entry;
    pointers.push({ slot, segment, offset: offset + end, length, crc, valueCrc });
    end += length;
  }
  header.set(salt);
  writeU53(header, number, NUMBER_OFFSET);
  writeU32(header, pointers.length, COUNT_OFFSET);
  writeU32(header, changes.length, CHANGES_LENGTH_OFFSET);
  header.set(changes, changesOffset);
  writeU32(header, crc32Of(header, NUMBER_OFFSET), CRC_OFFSET);
  return { chunks, length: end, pointers };
}

/** A frame whose first part is intact. */
export interface Frame {
  readonly number: WriteNumber;
  /** Has only the entries that are intact. */
  readonly update: LogUpdate<EntryPointer>;
  readonly isComplete: boolean;
  readonly offset: number;
  /** Where it ends, without padding. */
  readonly end: WalPosition;
}

/** The frames in `bytes`, which were read from `start` on. It skips what was never written, or is torn or corrupt. */
export function* framesIn(bytes: Buffer, start: WalPosition, salt: Uint8Array): Generator<Frame> {
  for (let at = bytes.indexOf(salt); at >= 0 && at + TABLE_OFFSET <= bytes.length;) {
    const frame = decodeFrame(bytes.subarray(at), { ...start, offset: start.offset + at });
    if (frame !== null) yield frame;
    at = bytes.indexOf(salt, frame === null ? at + 1 : frame.end.offset - start.offset);
  }
}

function decodeFrame(bytes: Buffer, { segment, offset }: WalPosition): Frame | null {
  const count = bytes.readUInt32BE(COUNT_OFFSET);
  const changesOffset = TABLE_OFFSET + TABLE_ROW_BYTES * count;
  let end = changesOffset + bytes.readUInt32BE(CHANGES_LENGTH_OFFSET);
  if (end > bytes.length || bytes.readUInt32BE(CRC_OFFSET) !== crc32Of(bytes, NUMBER_OFFSET, end))
    return null;
  const { promised, configurations, ...slots } = decodeAs(
    CHANGES,
    bytes.subarray(changesOffset, end),
    'changes',
  );
  const entries: EntryPointer[] = [];
  for (let row = TABLE_OFFSET; row < changesOffset; row += TABLE_ROW_BYTES) {
    const start = end;
    const crc = bytes.readUInt32BE(row + 4);
    end += bytes.readUInt32BE(row);
    if (end > bytes.length || crc !== crc32Of(bytes, start, end)) continue;
    const { slot, value } = decodeEntry(bytes.subarray(start, end));
    entries.push({
      slot,
      segment,
      offset: offset + start,
      length: end - start,
      crc,
      valueCrc: checksumOfValue(value),
    });
  }
  return {
    number: readU53(bytes, NUMBER_OFFSET),
    update: { ...slots, ...(promised && { promised }), ...(configurations && { configurations }), entries },
    isComplete: entries.length === count,
    offset,
    end: { segment, offset: offset + end },
  };
}

/** `bytes` were read where `pointer` points. The entry's batch is a view of them. @throws StoreError damaged */
export function checkedEntryAt({ slot, segment, length, crc }: EntryPointer, bytes: Buffer): SlotEntry {
  const entry = length > 0 && bytes.length === length && crc32Of(bytes) === crc ? decodeEntry(bytes) : null;
  if (entry?.slot !== slot) throw damaged(`slot ${slot} in WAL segment ${segment} fails its checksum`);
  return entry;
}

function decodeEntry(bytes: Buffer): SlotEntry {
  const reader = new MsgpackReader(bytes);
  const entry = slotEntryCodec.read(reader);
  if (entry.value.type !== 'batch') return entry;
  const batch = new Uint8Array(bytes.buffer, bytes.byteOffset + reader.offset, reader.remaining);
  return { ...entry, value: { type: 'batch', bytes: batch } };
}

export const wholeSectors = (bytes: number): number => Math.ceil(bytes / SECTOR_BYTES) * SECTOR_BYTES;
