/**
 * The index at the end of a sealed segment. It has one row for each slot, in order. Numbers are big-endian.
 *
 *     row    offset (4) | length (4) | CRC-32 of the entry (4) | checksum of its value (4) | CRC-32 of the row (4)
 *
 * The row's own CRC also covers its slot. So each row is read and checked alone, and damage costs only the slots that it
 * hits. A length of 0 marks a slot that still awaits its repair.
 */
import type { Slot } from '@kvd/paxos';
import { crc32Of } from '../bytes/crc32.js';
import type { EntryPointer, SealedSegment } from '../records/log-records.js';
import type { ByteRange } from './wal-files.js';

export const ROW_BYTES = 20;
const ROW_CRC_OFFSET = 16;

const checksumOfRow = (rows: Buffer, at: number, slot: Slot): number =>
  crc32Of(rows, at, at + ROW_CRC_OFFSET, slot >>> 0);

export function encodeIndex(pointers: readonly EntryPointer[]): Buffer {
  const rows = Buffer.allocUnsafe(ROW_BYTES * pointers.length);
  const numbers = new DataView(rows.buffer, rows.byteOffset, rows.length);
  for (const [i, { slot, offset, length, crc, valueCrc }] of pointers.entries()) {
    const at = ROW_BYTES * i;
    numbers.setUint32(at, offset);
    numbers.setUint32(at + 4, length);
    numbers.setUint32(at + 8, crc);
    numbers.setUint32(at + 12, valueCrc);
    numbers.setUint32(at + ROW_CRC_OFFSET, checksumOfRow(rows, at, slot));
  }
  return rows;
}

/** Where the rows of these slots are. */
export function rangeOfRows(
  { firstSlot, indexOffset }: SealedSegment,
  fromSlot: Slot,
  throughSlot: Slot,
): ByteRange {
  const start = indexOffset + ROW_BYTES * (fromSlot - firstSlot);
  return { start, end: start + ROW_BYTES * (throughSlot - fromSlot + 1) };
}

/** `rows` may end early. A row that is missing or damaged yields a pointer to nothing. */
export function decodeRows(
  rows: Buffer,
  { segment }: SealedSegment,
  fromSlot: Slot,
  throughSlot: Slot,
): EntryPointer[] {
  return Array.from({ length: throughSlot - fromSlot + 1 }, (_, i) => {
    const slot = fromSlot + i;
    const at = ROW_BYTES * i;
    if (
      at + ROW_BYTES > rows.length ||
      rows.readUInt32BE(at + ROW_CRC_OFFSET) !== checksumOfRow(rows, at, slot)
    )
      return pointerToNothing(slot, segment);
    return {
      slot,
      segment,
      offset: rows.readUInt32BE(at),
      length: rows.readUInt32BE(at + 4),
      crc: rows.readUInt32BE(at + 8),
      valueCrc: rows.readUInt32BE(at + 12),
    };
  });
}

export function pointerToNothing(slot: Slot, segment: number, valueCrc = 0): EntryPointer {
  return { slot, segment, offset: 0, length: 0, crc: 0, valueCrc };
}
