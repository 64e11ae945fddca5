/**
 * Reads files on a disk that may be unable to read some sectors. Such a read is tried again; if it still
 * fails, that is damage. LevelDB cannot do this: it maps its tables into memory, and a page that cannot be
 * read ends the process.
 */
import { closeSync, fstatSync, openSync, readSync } from 'node:fs';
import { damaged } from './errors.js';

/**
 * What file systems report for sectors, or structures of their own, that they cannot read (EIO, EBADMSG,
 * EUCLEAN). Errors about limits, rights or room (EMFILE, EACCES, ENOSPC) say nothing about the data.
 */
const UNREADABLE = /\bEIO\b|\bEBADMSG\b|unknown system error -(74|117)\b|input\/output error/i;
/** Pauses before the second and the third attempt. */
const PAUSES_MS = [100, 900];
const PIECE_BYTES = 1024 * 1024;

export function isUnreadable(error: unknown): boolean {
  return error instanceof Error && UNREADABLE.test(error.message);
}

/**
 * Calls `read`, and calls it again a few times while the disk cannot read.
 * @throws StoreError damaged: all attempts failed. Other errors of `read` are thrown at once.
 */
export function steadily<T>(name: string, read: () => T): T {
  for (const pauseMs of PAUSES_MS) {
    try {
      return read();
    } catch (error) {
      if (!isUnreadable(error)) throw error;
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, pauseMs);
    }
  }
  try {
    return read();
  } catch (error) {
    throw isUnreadable(error) ? damaged(`${name} cannot be read: ${(error as Error).message}`) : error;
  }
}

/** @throws StoreError damaged: the disk cannot read it */
export function readBytes(name: string, path: string): Buffer {
  return steadily(name, () =>
    withFile(path, 'r', (file) => {
      const bytes = Buffer.alloc(fstatSync(file).size + 1);
      return bytes.subarray(0, readFully(file, bytes, 0));
    }),
  );
}

/** @throws as readBytes */
export function readText(name: string, path: string, encoding: 'utf8' | 'latin1' = 'utf8'): string {
  return readBytes(name, path).toString(encoding);
}

export function withFile<T>(path: string, flags: string, task: (file: number) => T): T {
  const file = openSync(path, flags);
  try {
    return task(file);
  } finally {
    closeSync(file);
  }
}

/** Fills `buffer` from `position` on, or to the end of the file. Returns the number of bytes read. */
export function readFully(file: number, buffer: Buffer, position: number): number {
  let length = 0;
  // A read that meets an unreadable page returns only the bytes before it.
  for (let read = 1; read > 0 && length < buffer.length; length += read)
    read = readSync(file, buffer, length, buffer.length - length, position + length);
  return length;
}

/** Reads a file to its end and drops the content. @throws StoreError damaged: the disk cannot read it */
export function checkReadable(name: string, path: string): void {
  const file = steadily(name, () => openSync(path, 'r'));
  const piece = Buffer.allocUnsafeSlow(PIECE_BYTES);
  try {
    for (let position = 0, read = piece.length; read === piece.length; position += read)
      read = steadily(name, () => readFully(file, piece, position));
  } finally {
    closeSync(file);
  }
}
