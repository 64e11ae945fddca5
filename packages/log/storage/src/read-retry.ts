/**
 * Reads files from a disk that may have bad sectors. A read that fails with an I/O error is retried; if it keeps
 * failing, the file counts as damaged. kvd reads LevelDB's files this way to check them, because LevelDB cannot retry:
 * it memory-maps its tables, so an unreadable page kills the process. Each `name` parameter is what error messages call
 * the file.
 */
import { closeSync, fstatSync, openSync, readSync } from 'node:fs';
import { damaged, diskErrorMessage, isUnreadable } from './errors.js';

/** Delays before the second and the third attempt. */
export const RETRY_DELAYS_MS = [100, 900];
const CHUNK_BYTES = 1024 * 1024;

/**
 * Calls `read`, and retries a few times if it fails with an I/O error.
 * @throws StoreError damaged: all attempts failed. Other errors from `read` are thrown immediately.
 */
export function withReadRetries<T>(name: string, read: () => T): T {
  for (const pauseMs of RETRY_DELAYS_MS) {
    try {
      return read();
    } catch (error) {
      if (!isUnreadable(error)) throw error;
      sleepSync(pauseMs);
    }
  }
  try {
    return read();
  } catch (error) {
    throw isUnreadable(error)
      ? damaged(`${name} cannot be read: ${diskErrorMessage(error as Error)}`)
      : error;
  }
}

export function sleepSync(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

/** Reads a whole file. @throws StoreError damaged: the disk cannot read it */
export function readBytes(name: string, path: string): Buffer {
  return withReadRetries(name, () =>
    withFile(path, 'r', (file) => {
      const bytes = Buffer.alloc(fstatSync(file).size + 1);
      return bytes.subarray(0, readFully(file, bytes, 0));
    }),
  );
}

/** @throws the same errors as readBytes */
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
  // A read that hits an unreadable page returns only the bytes before it, so keep reading until a read returns 0.
  while (length < buffer.length) {
    const bytesRead = readSync(file, buffer, length, buffer.length - length, position + length);
    if (bytesRead === 0) break;
    length += bytesRead;
  }
  return length;
}

/**
 * Reads a file to its end and discards the content.
 * @throws StoreError damaged: the disk cannot read it
 */
export function checkReadable(name: string, path: string): void {
  const file = withReadRetries(name, () => openSync(path, 'r'));
  const chunk = Buffer.allocUnsafeSlow(CHUNK_BYTES);
  try {
    for (let position = 0; ; position += chunk.length) {
      const bytesRead = withReadRetries(name, () => readFully(file, chunk, position));
      if (bytesRead < chunk.length) return;
    }
  } finally {
    closeSync(file);
  }
}
