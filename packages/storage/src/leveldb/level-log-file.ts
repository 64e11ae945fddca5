/**
 * Reads LevelDB's own write-ahead log files, `NUMBER.log` (LevelDB's doc/log_format.md and db/write_batch.cc). In this
 * folder, "WAL file" means one of these. kvd's WAL is something else (log/wal-file.ts).
 */
import { readdirSync } from 'node:fs';
import type { StoreOp } from '../database/ordered-store.js';
import { damaged } from '../errors.js';
import { LevelByteReader } from './level-format.js';

const NAME = /^(\d+)\.log$/;
const BLOCK_BYTES = 32 * 1024;
/** Checksum, length and type of a fragment. */
const HEADER_BYTES = 7;
const FULL = 1;
const FIRST = 2;
/** Sequence number of the first operation, and the number of operations. */
const BATCH_HEADER_BYTES = 12;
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
  for (let at = 0; at + HEADER_BYTES <= file.length; ) {
    const left = BLOCK_BYTES - (at % BLOCK_BYTES);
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

/** @throws StoreError damaged */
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
