/**
 * The files of the write-ahead log (WAL), which are called segments. They are in the directory of the log's database, so
 * copying, moving or removing a log includes them. disk-wal-files.ts and memory-wal-files.ts implement this interface.
 */
import type { Done, ReadSource } from '@kvd/log-core';
import { StoreError } from '../errors.js';

export type SegmentNumber = number;

export interface WalLimits {
  /** The WAL moves on to the next segment at about this size. */
  readonly segmentBytes: number;
  /** It also moves on at about this many entries. Segments are sealed while more slots than this have a record. */
  readonly segmentSlots: number;
  /** A small write that makes its segment grow also appends this many zeros, as room for the next ones. */
  readonly preallocateBytes: number;
  /** At most this many unused segments are kept for recycling. */
  readonly spareSegments: number;
  /** A write to a recycled segment ends at a multiple of this, so that the operating system need not read the old block. */
  readonly blockBytes: number;
  /** A frame of this size also begins at such a multiple there, and bypasses the page cache. */
  readonly directBytesMin: number;
  /** A checkpoint begins when the writes since the last one reach either of these, or half of `segmentSlots`. */
  readonly checkpointBytes: number;
  readonly checkpointWrites: number;
}

/** The bytes from `start` up to `end`, or up to the end of the file. */
export interface ByteRange {
  readonly start: number;
  readonly end: number;
}

export interface SegmentWrite {
  readonly segment: SegmentNumber;
  readonly offset: number;
  readonly chunks: readonly Uint8Array[];
  /** True if it overwrites whole blocks, and should bypass the page cache where the file system can. */
  readonly isDirect: boolean;
}

/** Unlike an unreadable sector, this fails every read of the segment. */
export class MissingSegmentError extends StoreError {
  constructor(segment: SegmentNumber) {
    super('damaged', `WAL segment ${segment} is missing`);
  }
}

/** All changes are on disk when `done` is called. A read that reaches the end of the file returns fewer bytes. */
export interface WalFiles {
  readonly limits: WalLimits;
  /** The pauses before further attempts at a read that has failed. */
  readonly retryDelaysMs: readonly number[];
  /** In ascending order. */
  list(): readonly SegmentNumber[];
  /** In bytes. 0 if the file is missing, or the disk does not tell. */
  sizeOf(segment: SegmentNumber): number;
  /** For startup. @throws StoreError damaged: the file is missing, or the disk cannot read it */
  readSync(segment: SegmentNumber, range: ByteRange): Buffer;
  /** Fails like readSync(), but does not retry. */
  read(segment: SegmentNumber, range: ByteRange, done: Done<Buffer>, source?: ReadSource): void;
  /** Bytes that no client can guess. */
  randomBytes(length: number): Buffer;
  /** Makes the file end with `bytes`, at `offset`. It is created if necessary. */
  writeEnd(segment: SegmentNumber, offset: number, bytes: Buffer, done: Done<void>): void;
  /** Overwrites the beginning of a segment with `header`, syncs that, and only then renames the file. Completes with its size. */
  recycle(from: SegmentNumber, to: SegmentNumber, header: Buffer, done: Done<number>): void;
  /** Only one may be in flight, and the chunks must not change meanwhile. */
  write(write: SegmentWrite, done: Done<void>): void;
  /** Overwrites the ranges with zeros. The file keeps its size, and may be missing. */
  clear(segment: SegmentNumber, ranges: readonly ByteRange[], done: Done<void>): void;
  remove(segments: readonly SegmentNumber[], done: Done<void>): void;
  removeExcept(segments: ReadonlySet<SegmentNumber>, done: Done<void>): void;
  /** The WAL of releases up to 0.7.0 (ahead-file.ts), or null. @throws StoreError damaged */
  readAheadFile(): Buffer | null;
  removeAheadFile(): void;
  /** No write may be in flight. The files can be used again afterwards. */
  close(): void;
}
