/**
 * Reads LevelDB's own write-ahead log files, `NUMBER.log` (LevelDB's doc/log_format.md and db/write_batch.cc). In this
 * folder, "WAL file" means one of these. kvd's own WAL is something else (wal/write-ahead-log.ts).
 *
 * Each write batch is one record in the file. The file consists of 32 KiB blocks, and a record is split into fragments
 * so that none crosses a block boundary.
 */
import { readdirSync } from 'node:fs';
import type { StoreOp } from '../database/ordered-store.js';
import { damaged } from '../errors.js';
import { LevelByteReader } from './level-format.js';

const NAME = /^(\d+)\.log$/;
const BLOCK_BYTES = 32 * 1024;
/** The header of a fragment: checksum (4 bytes), length (2) and type (1). */
const HEADER_BYTES = 7;
/** The fragment types that start a record: a whole record, and the first of several fragments. */
const FULL = 1;
const FIRST = 2;
/** The header of a batch: the sequence number of its first operation, and the number of operations. */
const BATCH_HEADER_BYTES = 12;
/** The tag of an operation that deletes a key. */
const DELETION = 0;

/** Names of the WAL files numbered `from` or higher, in order. The last is the one in use. */
export function levelLogFiles(directory: string, from = 0): readonly string[] {
  const numberOf = (name: string): number => Number(NAME.exec(name)?.[1]);
  return readdirSync(directory)
    .filter((name) => NAME.test(name) && numberOf(name) >= from)
    .sort((a, b) => numberOf(a) - numberOf(b));
}

export interface WrittenBatch {
  /** Offset in the file. */
  readonly start: number;
  readonly fragments: readonly Buffer[];
}

/**
 * Returns a batch counted from the end; 1 is the last one.
 * @throws StoreError damaged: the file has fewer batches
 */
export function batchFromEnd(file: Buffer, number: number): WrittenBatch {
  const batch = [...batchesIn(file)].at(-number);
  if (batch === undefined) throw damaged(`a LevelDB log file has fewer than ${number} batches`);
  return batch;
}

/** All batches. The last one may be incomplete, if a crash truncated it. */
export function* batchesIn(file: Buffer): Generator<WrittenBatch> {
  let start = file.length;
  let fragments: Buffer[] = [];
  for (let at = 0; at + HEADER_BYTES <= file.length;) {
    const left = BLOCK_BYTES - (at % BLOCK_BYTES);
    // The end of a block is padding if it is too short for a header.
    if (left < HEADER_BYTES) {
      at += left;
      continue;
    }
    const end = at + HEADER_BYTES + file.readUInt16LE(at + 4);
    const type = file.readUInt8(at + 6);
    if (type === FULL || type === FIRST) {
      if (fragments.length > 0) yield { start, fragments };
      start = at;
      fragments = [];
    }
    fragments.push(file.subarray(at + HEADER_BYTES, end));
    at = end;
  }
  if (fragments.length > 0) yield { start, fragments };
}

/** Decodes the puts and deletes of a batch. @throws StoreError damaged */
export function operationsOf({ fragments }: WrittenBatch): readonly StoreOp[] {
  if (fragments.length === 0) return [];
  const reader = new LevelByteReader(Buffer.concat(fragments));
  reader.readBytes(BATCH_HEADER_BYTES);
  const ops: StoreOp[] = [];
  while (!reader.isAtEnd) {
    const isDeletion = reader.readVarint() === DELETION;
    const key = reader.readBytes(reader.readVarint());
    ops.push({ key, value: isDeletion ? null : reader.readBytes(reader.readVarint()) });
  }
  return ops;
}
