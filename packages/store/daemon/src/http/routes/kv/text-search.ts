/** Finds text in keys and values, and extracts an excerpt around a match, for GET /v1/search. No I/O. */
import { isAscii, isUtf8 } from 'node:buffer';
import { asBuffer } from '@kvd/storage';
import { badRequest } from '../../query.js';

export interface MatchRange {
  readonly start: number;
  readonly end: number;
}

/** Returns the position of the first match at or after `start`, or null. */
export type Matcher = (bytes: Uint8Array, start?: number) => MatchRange | null;

/**
 * Without `ignoreCase`, any byte string can be searched for.
 * @throws KvdError KVD_BAD_REQUEST if `ignoreCase` is set and the bytes are not UTF-8 text
 */
export function matcherOf(needle: Uint8Array, ignoreCase: boolean): Matcher {
  if (!ignoreCase) {
    return (bytes, from = 0) => {
      const start = asBuffer(bytes).indexOf(needle, from);
      return start < 0 ? null : { start, end: start + needle.length };
    };
  }
  if (!isUtf8(needle)) throw badRequest('ignore_case requires UTF-8 text');
  // Escape the characters that are special in a regular expression.
  const pattern = asBuffer(needle)
    .toString('utf8')
    .replaceAll(/[\\^$.*+?()[\]{}|/]/g, String.raw`\$&`);
  // In latin1 every byte is a character, so ASCII text is found among arbitrary other bytes.
  return isAscii(needle)
    ? regExpMatcher(new RegExp(pattern, 'i'), 'latin1')
    : regExpMatcher(new RegExp(pattern, 'iu'), 'utf8');
}

function regExpMatcher(pattern: RegExp, encoding: 'latin1' | 'utf8'): Matcher {
  return (bytes, from = 0) => {
    const text = asBuffer(bytes).toString(encoding, from);
    const found = pattern.exec(text);
    if (found === null) return null;
    const start = from + Buffer.byteLength(text.slice(0, found.index), encoding);
    return { start, end: start + Buffer.byteLength(found[0], encoding) };
  };
}

/** An excerpt starts this far before the match. */
const BEFORE_BYTES = 40;
const EXCERPT_BYTES = 200;

/** Extracts an excerpt around the match without splitting a UTF-8 character. */
export function excerptOf(bytes: Uint8Array, { start, end }: MatchRange): Uint8Array {
  let from = Math.max(0, start - BEFORE_BYTES);
  while (from < start && isContinuationByte(bytes[from])) from += 1;
  let to = Math.min(bytes.length, Math.max(end, from + EXCERPT_BYTES));
  while (to > end && isContinuationByte(bytes[to])) to -= 1;
  return bytes.subarray(from, to);
}

function isContinuationByte(byte = 0): boolean {
  return (byte & 0xc0) === 0x80;
}
