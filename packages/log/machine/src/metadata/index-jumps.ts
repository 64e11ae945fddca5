/**
 * The indexes that restores and recoveries have left out. The former cluster may have given them to commands that are lost.
 *
 * Rule: an index that may have been seen never means another command.
 * Why safe: a new cluster continues at the time of its creation, in microseconds since 1970. No cluster applies a million
 *   commands a second for its whole life, so that is above the indexes of all earlier ones, also of those that were restored from
 *   the same backup. A fixed step would give two such clusters the same indexes. If the clock is behind the state, it tells them
 *   apart no better, so the step is random: two clusters of n commands then share an index with a probability of 2n in 10^12.
 *
 * A reader's *position* is the index after which it continues.
 * Rule: a position is accepted only if this lineage has the same commands through it as the one that the reader has seen.
 * Why safe: the positions of lost commands were jumped over, or lie beyond the last command (entry-reader.ts). A replay with `skip` keeps the
 *   indexes, and changes the state at them. So its last index is no position, and that state gets the last index that was jumped over instead.
 */
import { type Decoded, KvdError, list, record, uint } from '@kvd/protocol';

const INDEXES_PER_MS = 1_000;
/** The smallest jump if the clock is wrong, and how much larger it may be. */
const FALLBACK_STEP = 1_000_000_000;
const FALLBACK_SPREAD = 1_000_000_000_000;
/** The year 2200. A later time would leave too few safe integers. */
const CLOCK_MS_MAX = Date.UTC(2200, 0);
const JUMPS_MAX = 65_536;

/** No command has an index between these two. */
const jumpCodec = record('jump', { lastIndex: uint('index'), nextIndex: uint('index') });
export const jumpsCodec = list('jumps', JUMPS_MAX, jumpCodec);

export class IndexJumps {
  /** In ascending order. */
  all: readonly Decoded<typeof jumpCodec>[] = [];
  /** The last index of the latest replay with `skip` that has led to this state, or 0. */
  rewrittenThrough = 0;

  /** A jump that no command has followed is extended. */
  add(lastIndex: number, nextIndex: number): void {
    this.all = [...this.all.filter((jump) => jump.lastIndex < lastIndex), { lastIndex, nextIndex }];
  }

  /** The index of the command that follows the last one. */
  after(lastIndex: number): number {
    const jump = this.all.at(-1);
    return jump?.lastIndex === lastIndex ? jump.nextIndex : lastIndex + 1;
  }

  /**
   * The first index of a cluster that is created now from this state.
   * @param random from 0 to below 1
   */
  chooseNext(
    state: { readonly index: number; readonly timeMs: number },
    nowMs: number,
    random: number,
  ): number {
    const byClock = Math.floor(nowMs * INDEXES_PER_MS);
    const unused = this.after(state.index);
    if (byClock > unused && nowMs >= state.timeMs && nowMs < CLOCK_MS_MAX) return byClock;
    const byState = state.timeMs < CLOCK_MS_MAX ? state.timeMs * INDEXES_PER_MS : 0;
    return Math.max(unused, byState) + FALLBACK_STEP + Math.floor(random * FALLBACK_SPREAD);
  }

  /** The position of a reader that has the state after this command. */
  positionAt(index: number): number {
    return this.isRewritten(index) ? this.begin(index + 1) - 1 : index;
  }

  /** True if a reader that asks for this index has seen a command that this cluster lacks. */
  isLost(from: number): boolean {
    return this.jumpOverPredecessorOf(from) !== undefined;
  }

  /** The index at which a reader begins that has seen nothing, if the commands before this one are gone. */
  begin(from: number): number {
    return this.all.find(({ lastIndex }) => lastIndex === from - 1)?.nextIndex ?? from;
  }

  /** The index at which a reader continues that asks for this one. @throws KvdError KVD_COMPACTED if isLost() */
  resume(from: number): number {
    const jump = this.jumpOverPredecessorOf(from);
    if (jump === undefined) return this.begin(from);
    const { lastIndex, nextIndex } = jump;
    if (this.isRewritten(lastIndex))
      throw foreignPositionError(from, `a point-in-time recovery to index ${lastIndex} has skipped commands`);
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

  private isRewritten(index: number): boolean {
    return index > 0 && index === this.rewrittenThrough;
  }

  private jumpOverPredecessorOf(from: number): Decoded<typeof jumpCodec> | undefined {
    const position = from - 1;
    return this.all.find(
      ({ lastIndex, nextIndex }) =>
        from < nextIndex && (position > lastIndex || (position === lastIndex && this.isRewritten(position))),
    );
  }
}

export function foreignPositionError(from: number, reason: string): KvdError {
  return new KvdError(
    'KVD_COMPACTED',
    `a reader at index ${from - 1} cannot continue in this log, because ${reason}; discard the reader's data, copy the state with read() or a client's snapshot(), and continue after the index that it gives`,
  );
}
