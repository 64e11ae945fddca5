/** The final block of a backup and of an archived log (blocks.ts in @kvd/storage). */
import { U53_BYTES, writeU53 } from '@kvd/storage';

export const SHA256_BYTES = 32;

/** Encodes the body of a file's final block: 8-byte numbers followed by a SHA-256. */
export function encodeEndBody(numbers: readonly number[], sha256: Buffer): Buffer {
  const bytes = Buffer.alloc(numbers.length * U53_BYTES);
  for (const [i, number] of numbers.entries()) writeU53(bytes, number, i * U53_BYTES);
  return Buffer.concat([bytes, sha256]);
}
