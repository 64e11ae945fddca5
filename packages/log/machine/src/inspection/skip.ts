/**
 * Decides which commands a replay with `skip` withholds from the machine. They keep their indexes and their ids, because the
 * numbering follows from the log alone.
 *
 * Rule: a command that had been rejected stays rejected, and a replay that cannot know whether it was is refused.
 * Why safe: its caller was told that nothing had happened. Without the skipped command, the machine might accept it.
 */
import { crc32 } from 'node:zlib';
import { KvdError } from '@kvd/protocol';
import { decodeOutcome, type Outcome, rejected } from '@kvd/protocol/machine';
import { Rejection } from '../machine.js';
import type { AppliedSlot } from '../command-index/index-records.js';
import type { Outcomes } from './source.js';

export class SkipList {
  /** The lowest index, or Infinity if the list is empty. */
  readonly first: number;
  private readonly indexes: ReadonlySet<number>;
  /** Those that no slot has had so far. */
  private readonly unseen: Set<number>;
  private firstUnknown = Number.POSITIVE_INFINITY;

  constructor(indexes: readonly number[]) {
    this.indexes = new Set(indexes);
    this.unseen = new Set(indexes);
    this.first = indexes.reduce((a, b) => Math.min(a, b), Number.POSITIVE_INFINITY);
  }

  get isEmpty(): boolean {
    return this.indexes.size === 0;
  }

  /** True for a command whose result may depend on a skipped one. */
  affects(index: number): boolean {
    return index > this.first && !this.indexes.has(index);
  }

  affectsAnyThrough(lastIndex: number): boolean {
    return lastIndex - this.first >= this.indexes.size;
  }

  /** An empty list leaves it as it is. */
  extendChecksum(checksum: number): number {
    return this.isEmpty ? checksum : crc32([...this.indexes].sort((a, b) => a - b).join(), checksum);
  }

  /** Called while the replay is planned, for each slot with a command from `first` on. */
  onPlanned({ firstIndex, lastIndex }: AppliedSlot, outcomes: Outcomes): void {
    for (let index = Math.max(firstIndex, this.first); index <= lastIndex; index += 1) {
      if (this.indexes.has(index)) this.unseen.delete(index);
      else if (outcomes.get(index) === undefined) this.firstUnknown = Math.min(this.firstUnknown, index);
    }
  }

  /** Called with the index at which the replay will end. @throws KvdError */
  check(lastIndex: number): void {
    for (const index of this.indexes)
      if (index > lastIndex || this.unseen.has(index))
        throw new KvdError(
          'KVD_BAD_REQUEST',
          `skip has the index ${index}, but the replay ends at index ${lastIndex} and has no such command; nothing was replayed`,
        );
    if (this.firstUnknown <= lastIndex)
      throw new KvdError(
        'KVD_STORAGE',
        `skip needs to know whether command ${this.firstUnknown} had been rejected, but this source has no outcome on which the replicas have agreed; nothing was replayed: use another replica's directory, or end before that command`,
      );
  }

  /** The outcome of a command that the machine must not get, and otherwise null. */
  withhold(index: number, outcomes: Outcomes): Outcome | null {
    if (this.indexes.has(index))
      return rejected(new Rejection(`command ${index} was skipped in a point-in-time recovery`));
    return this.earlierRejection(index, outcomes);
  }

  earlierRejection(index: number, outcomes: Outcomes): Outcome | null {
    const original = this.isEmpty ? undefined : outcomes.get(index);
    if (original?.isRejected !== true) return null;
    return original.rejection === null ? REJECTED : decodeOutcome(original.rejection);
  }
}

/** For a command without an id, and for one whose Rejection was too large to record. */
const REJECTED = rejected(new Rejection('the command was rejected before a point-in-time recovery'));
