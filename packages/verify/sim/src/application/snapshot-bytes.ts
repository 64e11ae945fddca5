/** Reads, splits and compares the bytes of an application's snapshots. */
import { isUint8Array } from 'node:util/types';
import type { SnapshotChunks } from '@kvd/machine';
import type { Random } from '../run/random.js';

const EXCERPT_BYTES = 60;

export async function readAll(chunks: SnapshotChunks): Promise<Buffer> {
  const parts: Buffer[] = [];
  for await (const chunk of chunks) {
    if (!isUint8Array(chunk))
      throw new TypeError(`each chunk must be a Uint8Array, but one is of type ${typeof chunk}`);
    parts.push(Buffer.from(chunk));
  }
  return Buffer.concat(parts);
}

/** Splits a small snapshot at arbitrary places, as the log splits a large one. */
export async function* inRandomChunks(bytes: Buffer, random: Random): AsyncGenerator<Uint8Array> {
  for (let start = 0; start < bytes.length;) {
    const end = start + random.integer(1, bytes.length);
    yield Buffer.from(bytes.subarray(start, end));
    start = end;
  }
}

/** Equal states may list their entries in different orders. */
export function isEqualApartFromOrder(a: Buffer, b: Buffer): boolean {
  return a.equals(b) || (a.length === b.length && Buffer.compare(a.toSorted(), b.toSorted()) === 0);
}

/** Shows `bytes` around the first place at which they differ from `other`. */
export function excerptOf(bytes: Buffer, other: Buffer): string {
  let offset = 0;
  while (offset < bytes.length && bytes[offset] === other[offset]) offset += 1;
  const start = Math.max(0, offset - EXCERPT_BYTES);
  const end = offset + EXCERPT_BYTES;
  const text = bytes
    .toString('latin1', start, end)
    .replace(/[^ -~]/g, (byte) => `\\x${byte.charCodeAt(0).toString(16).padStart(2, '0')}`);
  return `${start > 0 ? '…' : ''}${text}${end < bytes.length ? '…' : ''} (${bytes.length} bytes)`;
}
