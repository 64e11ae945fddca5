/**
 * The set of keys that a token may access. Overlapping and adjacent ranges are merged, so a range of keys is allowed if
 * a single range covers it.
 */

interface KeyRange {
  readonly from: Uint8Array;
  /** Exclusive. Empty: no upper bound. */
  readonly to: Uint8Array;
}

export class KeyRanges {
  /** The ranges, ascending. Between two of them there are keys that belong to neither. */
  private readonly ranges: readonly KeyRange[];

  constructor(ranges: readonly KeyRange[]) {
    const sorted = ranges.toSorted((a, b) => Buffer.compare(a.from, b.from));
    const merged: KeyRange[] = [];
    for (const range of sorted) {
      const last = merged.at(-1);
      if (last === undefined || hasGapBefore(range.from, last.to)) merged.push(range);
      else if (endsBefore(last.to, range.to)) merged[merged.length - 1] = { from: last.from, to: range.to };
    }
    this.ranges = merged;
  }

  get isEmpty(): boolean {
    return this.ranges.length === 0;
  }

  has(key: Uint8Array): boolean {
    return this.rangeContaining(key) !== undefined;
  }

  /** The range that contains the key. It is the same object each time. */
  rangeContaining(key: Uint8Array): KeyRange | undefined {
    return this.ranges.find(({ from, to }) => Buffer.compare(from, key) <= 0 && isBefore(key, to));
  }

  /** Whether the other range overlaps any of these. */
  overlaps(other: KeyRange): boolean {
    return this.ranges.some(({ from, to }) => isBefore(from, other.to) && isBefore(other.from, to));
  }

  /** Are all keys k with from <= k < to among these? An empty `to` means no upper bound. */
  covers(from: Uint8Array, to: Uint8Array): boolean {
    return this.ranges.some((range) => Buffer.compare(range.from, from) <= 0 && !endsBefore(range.to, to));
  }
}

function isBefore(key: Uint8Array, end: Uint8Array): boolean {
  return end.length === 0 || Buffer.compare(key, end) < 0;
}

/** Is there a gap between a range that ends at `to` (exclusive) and the next range, which starts at `from`? */
function hasGapBefore(from: Uint8Array, to: Uint8Array): boolean {
  return to.length > 0 && Buffer.compare(from, to) > 0;
}

/** Does a range that ends with `a` end before one that ends with `b`? */
function endsBefore(a: Uint8Array, b: Uint8Array): boolean {
  return a.length > 0 && (b.length === 0 || Buffer.compare(a, b) < 0);
}
