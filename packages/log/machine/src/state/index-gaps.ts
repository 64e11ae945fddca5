/**
 * The indexes that restores and recoveries have left out. The former cluster may have given them to commands that are lost.
 *
 * Rule: an index that may have been seen never means another command.
 * Why safe: a new cluster continues at the time of its creation, in microseconds since 1970. No cluster applies a million
 *   commands a second for its whole life, so that is above the indexes of all earlier ones, also of those that were restored from
 *   the same backup. A fixed step would give two such clusters the same indexes.
 */
import { type Decoded, KvdError, list, record, uint } from '@kvd/protocol';

const INDEXES_PER_MS = 1_000;
/** The size of a gap if the clock is behind the indexes. */
const FALLBACK_STEP = 1_000_000_000;
const GAPS_MAX = 65_536;

/** No command has an index between these two. */
const gapCodec = record('gap', { lastIndex: uint('index'), nextIndex: uint('index') });
export const gapsCodec = list('gaps', GAPS_MAX, gapCodec);

export class IndexGaps {
  /** In ascending order. */
  all: readonly Decoded<typeof gapCodec>[] = [];

  /** A gap that no command has followed is extended. */
  add(lastIndex: number, nextIndex: number): void {
    this.all = [...this.all.filter((gap) => gap.lastIndex < lastIndex), { lastIndex, nextIndex }];
  }

  /** The index of the command that follows the last one. */
  after(lastIndex: number): number {
    const gap = this.all.at(-1);
    return gap?.lastIndex === lastIndex ? gap.nextIndex : lastIndex + 1;
  }

  /** The first index of a cluster that is created now, from a state with this last command. */
  chooseNext(lastIndex: number, nowMs: number): number {
    const byClock = Math.floor(nowMs) * INDEXES_PER_MS;
    const unused = this.after(lastIndex);
    return byClock > unused ? byClock : unused + FALLBACK_STEP;
  }

  /** True if a reader that asks for this index has seen a command that this cluster lacks. */
  isLost(from: number): boolean {
    return this.gapWithPredecessorOf(from) !== undefined;
  }

  /** The index at which a reader continues that asks for this one. @throws KvdError KVD_COMPACTED if isLost() */
  resume(from: number): number {
    const gap = this.gapWithPredecessorOf(from);
    if (gap === undefined) return this.all.find(({ lastIndex }) => lastIndex === from - 1)?.nextIndex ?? from;
    const { lastIndex, nextIndex } = gap;
    const message = `command ${from - 1} is not in this log, which was restored or recovered to index ${lastIndex}; discard what was derived from later commands, and continue from index ${nextIndex}`;
    throw Object.assign(new KvdError('KVD_COMPACTED', message), { nextIndex });
  }

  /** How many commands there are through this one. */
  countThrough(index: number): number {
    return this.all.reduce(
      (count, { lastIndex, nextIndex }) => (nextIndex <= index ? count - (nextIndex - lastIndex - 1) : count),
      index,
    );
  }

  private gapWithPredecessorOf(from: number): Decoded<typeof gapCodec> | undefined {
    return this.all.find(({ lastIndex, nextIndex }) => from - 1 > lastIndex && from < nextIndex);
  }
}
