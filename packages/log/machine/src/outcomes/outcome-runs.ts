/**
 * Records which commands apply() has rejected. A *run* is a range of consecutive commands whose outcomes are known, so a
 * command in no run has an unknown outcome, and never counts as accepted.
 */
import { bin, type Decoded, list, record, uint } from '@kvd/protocol';
import { OUTCOME_BYTES_MAX } from '@kvd/protocol/machine';
import { type IndexRange, IndexSet, search } from './index-set.js';

/** The lengths of lists and blocks are limited only by the size of their file. */
export const UNLIMITED = 2 ** 32 - 1;
/** The most that the offset of a rejected command and the header of its Rejection take when they are encoded. */
const OVERHEAD_BYTES = 16;

const runCodec = record('run', {
  firstIndex: uint('index'),
  count: uint('count'),
  /** The rejected commands, by their offsets from `firstIndex`. */
  rejected: list('rejected', UNLIMITED, uint('offset')),
  /** The encoded outcomes of those with an id. A replay that leaves such a command out needs that to answer a retry. */
  rejections: list(
    'rejections',
    UNLIMITED,
    record('rejection', { offset: uint('offset'), outcome: bin('outcome', OUTCOME_BYTES_MAX) }),
  ),
});
export const runsCodec = list('runs', UNLIMITED, runCodec);

export type OutcomeRun = Decoded<typeof runCodec>;

export type RecordedOutcome =
  { readonly isRejected: false } | { readonly isRejected: true; readonly rejection: Uint8Array | null };

export const ACCEPTED: RecordedOutcome = { isRejected: false };

export const rangeOf = ({ firstIndex, count }: OutcomeRun): IndexRange => ({
  first: firstIndex,
  end: firstIndex + count,
});

/** About how many bytes a rejected command adds to a run. */
export const bytesOf = (rejection: Uint8Array | null): number => OVERHEAD_BYTES + (rejection?.length ?? 0);

export function rejectionBytesOf(runs: readonly OutcomeRun[]): number {
  let bytes = 0;
  for (const { rejected, rejections } of runs) {
    bytes += OVERHEAD_BYTES * rejected.length;
    for (const { outcome } of rejections) bytes += outcome.length;
  }
  return bytes;
}

interface RejectedCommand {
  readonly index: number;
  readonly rejection: Uint8Array | null;
}

/** Finds outcomes by index. Its size and the cost of its methods grow with the rejected commands only. */
export class OutcomeTable {
  /** The commands that have an outcome here. Only this class changes it. */
  readonly known = new IndexSet();
  rejectionBytes = 0;
  /** Ascending. */
  private readonly rejected: RejectedCommand[] = [];

  /** Where runs overlap, the later one counts. */
  constructor(runs: readonly OutcomeRun[] = []) {
    this.add(runs);
  }

  /** Undefined if the outcome is unknown. */
  get(index: number): RecordedOutcome | undefined {
    if (!this.known.has(index)) return undefined;
    const found = this.rejected[this.positionOf(index)];
    return found?.index === index ? { isRejected: true, rejection: found.rejection } : ACCEPTED;
  }

  /** Gives all commands of the range this outcome. */
  set(range: IndexRange, outcome: RecordedOutcome): void {
    const rejected: RejectedCommand[] = [];
    if (outcome.isRejected)
      for (let index = range.first; index < range.end; index += 1)
        rejected.push({ index, rejection: outcome.rejection });
    this.replace(range, rejected);
  }

  add(runs: readonly OutcomeRun[]): void {
    for (const run of runs) {
      // A view would keep all of its buffer in memory.
      const rejections = new Map(
        run.rejections.map(({ offset, outcome }) => [offset, new Uint8Array(outcome)]),
      );
      this.replace(
        rangeOf(run),
        run.rejected.map((offset) => ({
          index: run.firstIndex + offset,
          rejection: rejections.get(offset) ?? null,
        })),
      );
    }
  }

  /** Takes from the other table those outcomes of the range that this one lacks, and returns them. */
  fillFrom(other: OutcomeTable, range: IndexRange): readonly OutcomeRun[] {
    const runs = this.known.absentIn(range).flatMap((absent) => other.runsIn(absent));
    this.add(runs);
    return runs;
  }

  delete(range: IndexRange): void {
    this.known.delete(range);
    const start = this.positionOf(range.first);
    for (const { rejection } of this.rejected.splice(start, this.positionOf(range.end) - start))
      this.rejectionBytes -= bytesOf(rejection);
  }

  runsIn(range: IndexRange): readonly OutcomeRun[] {
    return this.known.rangesIn(range).map(({ first, end }) => {
      const rejected = this.rejectedIn({ first, end });
      return {
        firstIndex: first,
        count: end - first,
        rejected: rejected.map(({ index }) => index - first),
        rejections: rejected.flatMap(({ index, rejection }) =>
          rejection === null ? [] : { offset: index - first, outcome: rejection },
        ),
      };
    });
  }

  /** The indexes in the range at which an outcome may differ from the one before. */
  boundsIn(range: IndexRange): readonly number[] {
    return [
      ...this.known.rangesIn(range).flatMap(({ first, end }) => [first, end]),
      ...this.rejectedIn(range).flatMap(({ index }) => [index, index + 1]),
    ];
  }

  /** Shortens the range, so that it ends with the rejection that reaches this many bytes. */
  limit(range: IndexRange, bytesMax: number): IndexRange {
    let bytes = 0;
    for (let at = this.positionOf(range.first); at < this.rejected.length; at += 1) {
      const { index, rejection } = this.rejected[at] as RejectedCommand;
      if (index >= range.end) break;
      bytes += bytesOf(rejection);
      if (bytes >= bytesMax) return { first: range.first, end: index + 1 };
    }
    return range;
  }

  private replace(range: IndexRange, rejected: readonly RejectedCommand[]): void {
    if (range.first < this.known.end) this.delete(range);
    this.known.add(range);
    if (rejected.length === 0) return;
    const later = this.rejected.splice(this.positionOf(range.first));
    for (const each of rejected) this.rejectionBytes += bytesOf(each.rejection);
    for (const each of [...rejected, ...later]) this.rejected.push(each);
  }

  private rejectedIn({ first, end }: IndexRange): readonly RejectedCommand[] {
    return this.rejected.slice(this.positionOf(first), this.positionOf(end));
  }

  private positionOf(index: number): number {
    return search(this.rejected, (each) => each.index >= index);
  }
}
