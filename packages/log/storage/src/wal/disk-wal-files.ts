/** The segments of the write-ahead log on a real disk: the files `NUMBER.wal`. The methods are documented in wal-files.ts. */
import { randomBytes } from 'node:crypto';
import { constants, fstatSync, readdirSync, rmSync, statSync } from 'node:fs';
import { type FileHandle, open, readdir, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import type { Done, ReadSource } from '@kvd/log-core';
import { nextTick } from '@kvd/socket/timers';
import { type Durability, DURABILITY } from '../durability.js';
import { asStoreError, damaged, diskErrorMessage, isUnreadable, StoreError } from '../errors.js';
import { FileReader } from '../file-reader.js';
import { readBytes, readFully, RETRY_DELAYS_MS, withFile, withReadRetries } from '../read-retry.js';
import { syncDirectory, syncDirectoryAsync, syncFile, syncFileData } from '../synced-files.js';
import { SegmentWriter } from './segment-writer.js';
import {
  type ByteRange,
  MissingSegmentError,
  type SegmentNumber,
  type SegmentWrite,
  type WalFiles,
  type WalLimits,
} from './wal-files.js';

const KIB = 1024;
const MIB = 1024 * KIB;
export const DISK_WAL_LIMITS: WalLimits = {
  segmentBytes: 16 * MIB,
  segmentSlots: 8192,
  preallocateBytes: 256 * KIB,
  spareSegments: 8,
  blockBytes: 4 * KIB,
  directBytesMin: 32 * KIB,
  checkpointBytes: 8 * MIB,
  checkpointWrites: 512,
};
const AHEAD_FILE = 'AHEAD';

export const segmentFileName = (segment: SegmentNumber): string => `${String(segment).padStart(6, '0')}.wal`;

export class DiskWalFiles implements WalFiles {
  readonly limits = DISK_WAL_LIMITS;
  readonly retryDelaysMs = RETRY_DELAYS_MS;
  private readonly writer: SegmentWriter;
  /** The segment that the writer has open. */
  private written: SegmentNumber | null = null;

  /** With `hasOwnThread`, writes do not use the thread pool. That takes about 10 MiB of memory. */
  constructor(
    private readonly directory: string,
    hasOwnThread = false,
    durability: Durability = DURABILITY,
  ) {
    this.writer = new SegmentWriter(hasOwnThread, durability);
  }

  list(): readonly SegmentNumber[] {
    return segmentsAmong(withReadRetries('the directory of the log', () => readdirSync(this.directory)));
  }

  sizeOf(segment: SegmentNumber): number {
    try {
      return statSync(this.pathOf(segment)).size;
    } catch {
      return 0;
    }
  }

  readSync(segment: SegmentNumber, { start, end }: ByteRange): Buffer {
    try {
      return withReadRetries(segmentFileName(segment), () =>
        withFile(this.pathOf(segment), 'r', (fd) => {
          const bytes = Buffer.allocUnsafe(Math.max(0, Math.min(end, fstatSync(fd).size) - start));
          return bytes.subarray(0, readFully(fd, bytes, start));
        }),
      );
    } catch (error) {
      throw asReadError(segment, error);
    }
  }

  read(segment: SegmentNumber, { start, end }: ByteRange, done: Done<Buffer>, source?: ReadSource): void {
    const reading = FileReader.open(this.pathOf(segment), source).then(async (file) => {
      try {
        return await file.read(start, end - start);
      } finally {
        await file.close();
      }
    });
    complete(
      reading.catch((error: unknown) => Promise.reject(asReadError(segment, error))),
      done,
    );
  }

  randomBytes(length: number): Buffer {
    return randomBytes(length);
  }

  writeEnd(segment: SegmentNumber, offset: number, bytes: Buffer, done: Done<void>): void {
    const writing = withHandle(this.pathOf(segment), constants.O_WRONLY | constants.O_CREAT, async (file) => {
      if ((await file.write(bytes, 0, bytes.length, offset)).bytesWritten < bytes.length)
        throw shortWrite(segment);
      await file.truncate(offset + bytes.length);
      await syncFile(file);
    });
    // A file that has earlier bytes is not new.
    complete(offset > 0 ? writing : writing.then(() => syncDirectoryAsync(this.directory)), done);
  }

  recycle(from: SegmentNumber, to: SegmentNumber, header: Buffer, done: Done<number>): void {
    const recycle = async (): Promise<number> => {
      const { size } = await withHandle(this.pathOf(from), 'r+', async (file) => {
        if ((await file.write(header, 0, header.length, 0)).bytesWritten < header.length)
          throw shortWrite(from);
        await syncFileData(file);
        return file.stat();
      }).catch((error: unknown) => Promise.reject(asReadError(from, error)));
      await rename(this.pathOf(from), this.pathOf(to));
      await syncDirectoryAsync(this.directory);
      return size;
    };
    complete(recycle(), done);
  }

  write({ segment, offset, chunks, isDirect }: SegmentWrite, done: Done<void>): void {
    if (this.written !== segment) {
      this.written = null;
      this.writer.open(this.pathOf(segment));
      this.written = segment;
    }
    this.writer.write(offset, chunks, isDirect, (error, isWhole) =>
      done(error ?? (isWhole ? null : shortWrite(segment)), undefined),
    );
  }

  clear(segment: SegmentNumber, ranges: readonly ByteRange[], done: Done<void>): void {
    const zeros = Buffer.alloc(MIB);
    const clearing = withHandle(this.pathOf(segment), 'r+', async (file) => {
      const { size } = await file.stat();
      for (const range of ranges) {
        const end = Math.min(range.end, size);
        for (let offset = range.start; offset < end; offset += zeros.length) {
          const length = Math.min(zeros.length, end - offset);
          if ((await file.write(zeros, 0, length, offset)).bytesWritten < length) throw shortWrite(segment);
        }
      }
      await syncFileData(file);
    });
    complete(
      clearing.catch((error: unknown) => (isMissing(error) ? undefined : Promise.reject(error as Error))),
      done,
    );
  }

  remove(segments: readonly SegmentNumber[], done: Done<void>): void {
    complete(this.removeFiles(segments), done);
  }

  removeExcept(segments: ReadonlySet<SegmentNumber>, done: Done<void>): void {
    const removing = readdir(this.directory).then((names) =>
      this.removeFiles(segmentsAmong(names).filter((segment) => !segments.has(segment))),
    );
    complete(removing, done);
  }

  private async removeFiles(segments: readonly SegmentNumber[]): Promise<void> {
    for (const segment of segments) await rm(this.pathOf(segment), { force: true, recursive: true });
    await syncDirectoryAsync(this.directory);
  }

  readAheadFile(): Buffer | null {
    try {
      return readBytes(AHEAD_FILE, join(this.directory, AHEAD_FILE));
    } catch (error) {
      // Any other error is no proof that the file is missing.
      if (isMissing(error)) return null;
      throw error;
    }
  }

  removeAheadFile(): void {
    rmSync(join(this.directory, AHEAD_FILE));
    syncDirectory(this.directory);
  }

  close(): void {
    this.written = null;
    this.writer.close();
  }

  private pathOf(segment: SegmentNumber): string {
    return join(this.directory, segmentFileName(segment));
  }
}

function segmentsAmong(names: readonly string[]): SegmentNumber[] {
  return names
    .filter((name) => name === segmentFileName(Number.parseInt(name, 10)))
    .map((name) => Number.parseInt(name, 10))
    .sort((a, b) => a - b);
}

async function withHandle<T>(
  path: string,
  flags: string | number,
  use: (file: FileHandle) => Promise<T>,
): Promise<T> {
  const file = await open(path, flags);
  try {
    return await use(file);
  } finally {
    await file.close();
  }
}

/** Calls `done` outside the promise, so that an exception in it is not taken for a failure of the disk. */
function complete<T>(work: Promise<T>, done: Done<T>): void {
  work.then(
    (result) => nextTick(() => done(null, result)),
    (error: unknown) => nextTick(() => done(asStoreError(error), undefined as never)),
  );
}

const isMissing = (error: unknown): boolean => (error as NodeJS.ErrnoException).code === 'ENOENT';

function asReadError(segment: SegmentNumber, error: unknown): StoreError {
  if (isMissing(error) || (error as NodeJS.ErrnoException).code === 'EISDIR')
    return new MissingSegmentError(segment);
  return isUnreadable(error)
    ? damaged(`WAL segment ${segment} cannot be read: ${diskErrorMessage(error as Error)}`)
    : asStoreError(error);
}

const shortWrite = (segment: SegmentNumber): StoreError =>
  new StoreError('no-space', `no space left on device: a write to ${segmentFileName(segment)} was cut short`);
