/**
 * Key range arithmetic, with which the web console works out what a token may read or write. Most permissions cover a
 * prefix, but those of etcd roles can cover any range, or a single key. `Bytes` is a string with one character per
 * byte, so `<` compares keys in the cluster's order. No I/O.
 */
import { type Bytes, escapeForDisplay } from '../api/bytes.js';

export interface KeySpan {
  readonly from: Bytes;
  /** The exclusive end of the range. Empty means unbounded. */
  readonly to: Bytes;
}

/** A span of keys with the access that a token has to it. `write` includes reading; the others do not. */
export interface KeyRange extends KeySpan {
  readonly access: 'read' | 'write' | 'write-only' | 'erase';
}

export function isInSpan(key: Bytes, { from, to }: KeySpan): boolean {
  return key >= from && isBefore(key, to);
}

/** The key, if the range has only one. */
export function singleKeyOf({ from, to }: KeySpan): Bytes | null {
  return to === `${from}\0` ? from : null;
}

export function describeRange(range: KeySpan): string {
  const key = singleKeyOf(range);
  if (key !== null) return escapeForDisplay(key);
  return `keys from ${escapeForDisplay(range.from)}${range.to === '' ? ' onward' : ` to ${escapeForDisplay(range.to)} (exclusive)`}`;
}

/** The range of all keys with this prefix. */
export function spanOf(prefix: Bytes): KeySpan {
  // The end is the prefix with its last byte incremented: `a/` ends at `a0`. Trailing 0xff bytes cannot be incremented,
  // so they are dropped first.
  const start = prefix.replace(/\xff+$/, '');
  const last = start.length - 1;
  const to = last < 0 ? '' : start.slice(0, last) + String.fromCharCode(start.charCodeAt(last) + 1);
  return { from: prefix, to };
}

/**
 * Intersects `spans` with the keys that have this prefix. The result is sorted, and adjacent or overlapping spans are
 * merged.
 */
export function spansWithin(prefix: Bytes, spans: readonly KeySpan[]): readonly KeySpan[] {
  const all = spanOf(prefix);
  const merged: KeySpan[] = [];
  for (const span of spans.toSorted((a, b) => (a.from < b.from ? -1 : 1))) {
    const from = span.from < all.from ? all.from : span.from;
    const to = endsBefore(span.to, all.to) ? span.to : all.to;
    if (!isBefore(from, to)) continue;
    const last = merged.at(-1);
    if (last === undefined || (last.to !== '' && last.to < from)) merged.push({ from, to });
    else if (endsBefore(last.to, to)) merged[merged.length - 1] = { from: last.from, to };
  }
  return merged;
}

/** The longest folder (a prefix that ends in `/`, or the empty prefix) that contains all keys of the range. */
export function folderOf({ from, to }: KeySpan): Bytes {
  let folder = from.slice(0, from.lastIndexOf('/') + 1);
  while (folder !== '' && endsBefore(spanOf(folder).to, to))
    folder = folder.slice(0, folder.lastIndexOf('/', folder.length - 2) + 1);
  return folder;
}

/** An empty end sorts after all keys. */
function isBefore(key: Bytes, end: Bytes): boolean {
  return end === '' || key < end;
}

/** True if the range end `a` is lower than the range end `b`. An empty end is unbounded. */
function endsBefore(a: Bytes, b: Bytes): boolean {
  return a !== '' && isBefore(a, b);
}
