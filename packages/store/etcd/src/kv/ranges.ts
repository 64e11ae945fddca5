/** Converts key ranges from etcd's representation to kvd's, and provides operations on them. */
import { KEY_BYTES_MAX, rangeOfKey } from '@kvd/store-protocol';
import { status } from '../services/status.js';

/** The keys k with from <= k < to. An empty `to` means no upper bound. */
export interface KeyRange {
  readonly from: Uint8Array;
  readonly to: Uint8Array;
}

export const NO_BYTES = Buffer.alloc(0);
/** The key that consists of one zero byte. Every client may read it, whatever its permissions. */
export const SMALLEST_KEY = Buffer.alloc(1);

/** A request addresses a single key unless it has a range end. An end of one zero byte means no upper bound. */
export function isSingleKey({ range_end: end }: { readonly range_end: Uint8Array }): boolean {
  return end.length === 0;
}

/** @throws StatusError when no key was given, or one that is too long */
export function rangeOf({ key, range_end: end }: { key: Uint8Array; range_end: Uint8Array }): KeyRange {
  if (key.length === 0) throw status('emptyKey');
  if (key.length > KEY_BYTES_MAX || end.length > KEY_BYTES_MAX + 1) throw status('tooLarge');
  if (end.length === 0) return rangeOfKey(key);
  return { from: key, to: end.length === 1 && end[0] === 0 ? NO_BYTES : end };
}

export function isEmpty({ from, to }: KeyRange): boolean {
  return to.length > 0 && Buffer.compare(from, to) >= 0;
}

export function containsKey({ from, to }: KeyRange, key: Uint8Array): boolean {
  return Buffer.compare(from, key) <= 0 && (to.length === 0 || Buffer.compare(key, to) < 0);
}

export function rangesOverlap(a: KeyRange, b: KeyRange): boolean {
  const endsBefore = (first: KeyRange, second: KeyRange): boolean =>
    first.to.length > 0 && Buffer.compare(first.to, second.from) <= 0;
  return !isEmpty(a) && !isEmpty(b) && !endsBefore(a, b) && !endsBefore(b, a);
}

/** The parts of a range that are not in `removed`. */
export function subtractRange(range: KeyRange, removed: KeyRange): readonly KeyRange[] {
  if (!rangesOverlap(range, removed)) return [range];
  const before = { from: range.from, to: removed.from };
  const after = { from: removed.to, to: range.to };
  return [before, ...(removed.to.length === 0 ? [] : [after])].filter((each) => !isEmpty(each));
}
