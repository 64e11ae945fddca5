/**
 * Makes the synced writes to the active segment. It waits for the disk in another thread, so that a replica whose disk hangs can
 * still report that and transfer leadership. Frames pass through one buffer, which is aligned for O_DIRECT, and shared with that thread.
 */
import { closeSync, constants, openSync, write, writev } from 'node:fs';
import type { Durability } from '../durability.js';
import { WriterThread, type Written } from './writer-thread.js';

/**
 * Only the pages in use take memory. Larger writes are made in parts. The buffer is never replaced, because the thread allocates
 * too little ever to collect an old one.
 */
const BUFFER_BYTES = 4 * 1024 * 1024;
/** set() copies into shared memory word by word. For longer chunks, the call of fill() is worth its cost. */
const SHORT_CHUNK_BYTES_MAX = 256;

type Completion = (error: Error | null, isWhole: boolean) => void;

export class SegmentWriter {
  private file: { readonly path: string; readonly fd: number; directFd: number | null } | null = null;
  /** False once the platform or the file system has refused O_DIRECT. */
  private hasDirectIo: boolean;
  private buffer: Buffer | null = null;
  /** Undefined until the first write. */
  private thread: WriterThread | null | undefined;

  constructor(
    private readonly hasOwnThread: boolean,
    private readonly durability: Durability,
  ) {
    this.hasDirectIo = durability.isDsyncEnough && constants.O_DIRECT !== undefined;
  }

  /** Further writes go to this file. @throws if it cannot be opened */
  open(path: string): void {
    this.closeFile();
    const flags = this.durability.isDsyncEnough ? constants.O_WRONLY | constants.O_DSYNC : 'r+';
    this.file = { path, fd: openSync(path, flags), directFd: null };
  }

  /** Only one write may be in flight. */
  write(offset: number, chunks: readonly Uint8Array[], isDirect: boolean, done: Completion): void {
    const { isDsyncEnough, flush } = this.durability;
    const { fd } = this.file as { readonly fd: number };
    const directFd = isDirect ? this.openDirect() : null;
    let length = 0;
    for (const chunk of chunks) length += chunk.length;
    const onWritten: Written = (error, written) => {
      if (directFd !== null && isRefusal(error)) {
        // The device has larger blocks. Writing the same bytes again does no harm.
        this.hasDirectIo = false;
        this.write(offset, chunks, false, done);
      } else if (error !== null || written < length || isDsyncEnough) done(error, written === length);
      else flush(fd, (failure) => done(failure, true));
    };
    if (this.thread === undefined)
      this.thread = this.hasOwnThread && isDsyncEnough ? WriterThread.start(this.bytes) : null;
    if (directFd === null && this.thread?.isReady !== true) writev(fd, chunks, offset, onWritten);
    else this.writeInParts(directFd ?? fd, chunks, offset, onWritten);
  }

  /** No write may be in flight. The writer can be used again afterward. */
  close(): void {
    this.thread?.stop();
    this.thread = undefined;
    this.closeFile();
  }

  /** V8 reserves whole pages for a growable buffer. Ordinary buffers come from malloc(), and are not aligned. */
  private get bytes(): Buffer {
    this.buffer ??= Buffer.from(
      new SharedArrayBuffer(BUFFER_BYTES, { maxByteLength: BUFFER_BYTES }),
      0,
      BUFFER_BYTES,
    );
    return this.buffer;
  }

  /** A direct write still needs O_DSYNC, which flushes the drive's cache. Returns null if there is no direct I/O. */
  private openDirect(): number | null {
    const { file } = this;
    if (file === null || !this.hasDirectIo) return null;
    try {
      file.directFd ??= openSync(file.path, constants.O_WRONLY | constants.O_DSYNC | constants.O_DIRECT);
    } catch (error) {
      // The other descriptor is as safe. An error such as EMFILE may pass.
      this.hasDirectIo = !isRefusal(error);
    }
    return file.directFd;
  }

  private writeInParts(fd: number, chunks: readonly Uint8Array[], offset: number, done: Written): void {
    const { bytes } = this;
    let length = 0;
    for (let index = 0; index < chunks.length; index += 1) {
      const chunk = chunks[index] as Uint8Array;
      if (length + chunk.length <= BUFFER_BYTES) {
        length = copyInto(bytes, chunk, length);
        continue;
      }
      const rest = [chunk.subarray(BUFFER_BYTES - length), ...chunks.slice(index + 1)];
      copyInto(bytes, chunk.subarray(0, BUFFER_BYTES - length), length);
      return this.writeBuffer(fd, BUFFER_BYTES, offset, (error, written) => {
        if (error !== null || written < BUFFER_BYTES) return done(error, written);
        this.writeInParts(fd, rest, offset + written, (failure, more) => done(failure, written + more));
      });
    }
    this.writeBuffer(fd, length, offset, done);
  }

  private writeBuffer(fd: number, length: number, offset: number, done: Written): void {
    if (this.thread?.isReady === true) this.thread.write(fd, length, offset, done);
    else write(fd, this.bytes, 0, length, offset, done);
  }

  private closeFile(): void {
    const { file } = this;
    this.file = null;
    if (file === null) return;
    closeSync(file.fd);
    if (file.directFd !== null) closeSync(file.directFd);
  }
}

/** Returns where the chunk ends in the buffer. */
function copyInto(buffer: Buffer, chunk: Uint8Array, start: number): number {
  const end = start + chunk.length;
  if (chunk.length <= SHORT_CHUNK_BYTES_MAX) buffer.set(chunk, start);
  else buffer.fill(chunk, start, end);
  return end;
}

const isRefusal = (error: unknown): boolean => (error as NodeJS.ErrnoException | null)?.code === 'EINVAL';
