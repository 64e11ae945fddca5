/**
 * Records which commands apply() has rejected. A *run* is a range of consecutive commands whose outcomes are known, so a
 * command in no run has an unknown outcome, and never counts as accepted.
 */
import { bin, type Decoded, list, record, uint } from '@kvd/protocol';
import { OUTCOME_BYTES_MAX } from '../outcome.js';

/** The lengths of lists and blocks are limited only by the size of their file. */
export const UNLIMITED = 2 ** 32 - 1;
/** A slot's record must fit into a message. Further commands are recorded as rejected, but without their Rejection. */
const REJECTION_BYTES_PER_SLOT = 512 * 1024;
/** The most that an offset takes when it is encoded. */
const OFFSET_BYTES = 5;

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

/** About how many bytes the rejections add to a record. */
export function rejectionBytesOf(runs: readonly OutcomeRun[]): number {
  let bytes = 0;
  for (const { rejected, rejections } of runs) {
    bytes += OFFSET_BYTES * rejected.length;
    for (const { outcome } of rejections) bytes += outcome.length;
  }
  return bytes;
}

interface OpenRun extends OutcomeRun {
  count: number;
  readonly rejected: number[];
  readonly rejections: OutcomeRun['rejections'][number][];
}

/** Turns the outcomes of one slot's commands, in ascending order, into runs. */
export class RunBuilder {
  private runs: OpenRun[] = [];
  private bytesLeft = REJECTION_BYTES_PER_SLOT;

  add(index: number, outcome: RecordedOutcome): void {
    let run = this.runs.at(-1);
    if (run === undefined || run.firstIndex + run.count !== index) {
      run = { firstIndex: index, count: 0, rejected: [], rejections: [] };
      this.runs.push(run);
    }
    const offset = run.count;
    run.count += 1;
    if (!outcome.isRejected) return;
    run.rejected.push(offset);
    const { rejection } = outcome;
    if (rejection === null || rejection.length > this.bytesLeft) return;
    this.bytesLeft -= rejection.length;
    // A view would keep all of its buffer in memory.
    run.rejections.push({ offset, outcome: new Uint8Array(rejection) });
  }

  /** The runs since the last call. */
  take(): readonly OutcomeRun[] {
    const { runs } = this;
    this.runs = [];
    return runs;
  }
}

/** Finds outcomes by index. Where runs overlap, the one that was added last counts. */
export class OutcomeTable {
  /** The commands from `first` to before `end`. Ascending, and not adjacent. */
  private ranges: { readonly first: number; readonly end: number }[] = [];
  private readonly rejected = new Map<number, Uint8Array | null>();

  constructor(runs: readonly OutcomeRun[] = []) {
    for (const run of runs) this.add(run);
  }

  add({ firstIndex, count, rejected, rejections }: OutcomeRun): void {
    const end = firstIndex + count;
    if (firstIndex < (this.ranges.at(-1)?.end ?? 0))
      for (let index = firstIndex; index < end; index += 1) this.rejected.delete(index);
    for (const offset of rejected) this.rejected.set(firstIndex + offset, null);
    for (const { offset, outcome } of rejections)
      this.rejected.set(firstIndex + offset, new Uint8Array(outcome));
    const before = this.ranges.filter((range) => range.end < firstIndex);
    const after = this.ranges.filter((range) => range.first > end);
    const touched = this.ranges.slice(before.length, this.ranges.length - after.length);
    const merged = {
      first: Math.min(firstIndex, touched[0]?.first ?? firstIndex),
      end: Math.max(end, touched.at(-1)?.end ?? end),
    };
    this.ranges = [...before, merged, ...after];
  }

  /** Undefined if the outcome is unknown. */
  get(index: number): RecordedOutcome | undefined {
    if (!this.ranges.some(({ first, end }) => first <= index && index < end)) return undefined;
    const rejection = this.rejected.get(index);
    return rejection === undefined ? ACCEPTED : { isRejected: true, rejection };
  }

  /** True if the same commands of the run are accepted and rejected here. */
  has({ firstIndex, count, rejected }: OutcomeRun): boolean {
    let next = 0;
    for (let offset = 0; offset < count; offset += 1) {
      const isRejected = rejected[next] === offset;
      if (isRejected) next += 1;
      if (this.get(firstIndex + offset)?.isRejected !== isRejected) return false;
    }
    return true;
  }
}
