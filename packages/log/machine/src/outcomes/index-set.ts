/** A set of the indexes of commands, stored as ranges. */
import { partitionPoint } from '@kvd/protocol';

/** The indexes from `first` up to, but not including, `end`. */
export interface IndexRange {
  readonly first: number;
  readonly end: number;
}

export const at = (index: number): IndexRange => ({ first: index, end: index + 1 });
export const from = (first: number): IndexRange => ({ first, end: Number.POSITIVE_INFINITY });
export const through = (last: number): IndexRange => ({ first: 0, end: last + 1 });
export const ALL = from(0);

export class IndexSet {
  /** Ascending, and not adjacent. */
  private readonly ranges: { readonly first: number; end: number }[] = [];

  constructor(ranges: readonly IndexRange[] = []) {
    for (const range of ranges) this.add(range);
  }

  /** One more than the highest index, or 0. */
  get end(): number {
    return this.ranges.at(-1)?.end ?? 0;
  }

  /** The lowest range. */
  get head(): IndexRange | undefined {
    return this.ranges[0];
  }

  has(index: number): boolean {
    if (index >= this.end) return false;
    return (this.ranges[partitionPoint(this.ranges, ({ end }) => end <= index)] as IndexRange).first <= index;
  }

  add({ first, end }: IndexRange): void {
    const { ranges } = this;
    const last = ranges.at(-1);
    if (first >= end) return;
    if (last?.end === first) return void (last.end = end);
    const start = partitionPoint(ranges, (range) => range.end < first);
    const touched = ranges.splice(start, partitionPoint(ranges, (range) => range.first <= end) - start);
    ranges.splice(start, 0, {
      first: Math.min(first, touched[0]?.first ?? first),
      end: Math.max(end, touched.at(-1)?.end ?? end),
    });
  }

  delete({ first, end }: IndexRange): void {
    const { ranges } = this;
    if (first >= end) return;
    const start = partitionPoint(ranges, (range) => range.end <= first);
    const touched = ranges.splice(start, partitionPoint(ranges, (range) => range.first < end) - start);
    this.add({ first: touched[0]?.first ?? first, end: first });
    this.add({ first: end, end: touched.at(-1)?.end ?? end });
  }

  /** The parts of the range that the set has. */
  rangesIn({ first, end }: IndexRange): readonly IndexRange[] {
    const { ranges } = this;
    if (first >= end) return [];
    return ranges
      .slice(
        partitionPoint(ranges, (range) => range.end <= first),
        partitionPoint(ranges, (range) => range.first < end),
      )
      .map((range) => ({ first: Math.max(first, range.first), end: Math.min(end, range.end) }));
  }

  /** The parts of the range that the set lacks. */
  absentIn(range: IndexRange): readonly IndexRange[] {
    const absent: IndexRange[] = [];
    let { first } = range;
    for (const next of [...this.rangesIn(range), { first: range.end, end: range.end }]) {
      if (first < next.first) absent.push({ first, end: next.first });
      first = next.end;
    }
    return absent;
  }
}
