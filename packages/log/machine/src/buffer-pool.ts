/**
 * Makes the copies of bytes that apply() gets. Allocating and freeing an ArrayBuffer costs more than all else that a replica does
 * for a small command, so small copies share one, as in the pool of Node.js's Buffer. Each byte is handed out once, and is not
 * changed afterward.
 */
import { markAsUntransferable } from 'node:worker_threads';

/** The most that one small copy keeps in memory. */
export const POOL_BYTES = 8 * 1024;
/** Larger copies have a buffer of their own. */
export const POOLED_BYTES_MAX = 1024;
/** Any typed array can be made over a copy. */
const ALIGNMENT = 8;

let buffer = new ArrayBuffer(0);
let pool = new Uint8Array(buffer);
let used = 0;

/** Copies the bytes from `start` on. */
export function pooledCopyOf(bytes: Uint8Array, start: number): Uint8Array {
  const length = bytes.length - start;
  if (length > POOLED_BYTES_MAX) return new Uint8Array(bytes.subarray(start));
  // Copying the bytes before `start` too saves a view.
  if (used + bytes.length + ALIGNMENT > pool.length) {
    buffer = new ArrayBuffer(POOL_BYTES);
    // A transfer to another thread would empty the other copies.
    markAsUntransferable(buffer);
    pool = new Uint8Array(buffer);
    used = 0;
  }
  const offset = Math.ceil((used + start) / ALIGNMENT) * ALIGNMENT;
  pool.set(bytes, offset - start);
  used = offset + length;
  return new Uint8Array(buffer, offset, length);
}
