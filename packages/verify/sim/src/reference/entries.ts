/** How the simulator's reference model represents bytes, names and numbers, and the entry that a put creates. */
import type { ModelEntry, MvccModel } from './versions.js';

/** Sequence numbers and times in keys are padded to this many digits. */
export const NUMBER_DIGITS = 16;

/** The entry that a put would create in the next revision. */
export function putEntry(
  versions: MvccModel,
  key: string,
  value: string,
  lease = 0,
  expiresMs?: number,
): ModelEntry {
  const before = versions.get(key);
  const modRevision = versions.revision + 1;
  const { createRevision = modRevision, version = 0 } = before ?? {};
  return {
    key,
    value,
    createRevision,
    modRevision,
    version: version + 1,
    lease,
    ...(expiresMs !== undefined && { expiresMs }),
  };
}

/** Converts bytes to this model's representation of them: a latin1 string, with one character per byte. */
export function text(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('latin1');
}

/** Pads a number to 16 digits, so that keys sort in numeric order. */
export function digits(number: number): string {
  return String(number).padStart(NUMBER_DIGITS, '0');
}

/** Encodes a name as UTF-8, in this model's representation of bytes: a latin1 string, with one byte per character. */
export function utf8(name: string): string {
  return Buffer.from(name, 'utf8').toString('latin1');
}
