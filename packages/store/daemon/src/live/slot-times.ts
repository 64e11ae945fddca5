/**
 * Records when the latest log slots reached each stage on this replica, for GET /v1/slots and the live view. The stages
 * are: arrived (the slot's first request reached the leader), proposed, accepted, durable (on this replica's disk),
 * chosen and applied. Recording is always on, so it uses a flat ring buffer of numbers with one row for each slot. A
 * row takes 72 bytes (a little more on the leader), and each record costs one clock read.
 */
import type { SlotStage } from '@kvd/log-core';

/** Wall-clock milliseconds, or null if the slot has not reached the stage or the record is gone. */
export type StageTimes = Readonly<Record<SlotStage, number | null>>;

const RING_SLOTS = 16_384;
/** The number of columns in a row. */
const ROW_WIDTH = 9;
/** The column of each stage in a row. Column 0 holds the slot number. A time of 0 means "not reached". */
const COLUMNS: Readonly<Record<SlotStage, number>> = {
  arrived: 8,
  proposed: 1,
  accepted: 2,
  durable: 3,
  chosen: 4,
  applied: 5,
};
/** The column of the state's revision after the slot, plus one. 0 means unknown. */
const REVISION_COLUMN = 6;
/** The column that says whether the live view (GET /v1/live), which samples under load, shows this slot's events. */
const SAMPLED_COLUMN = 7;
/** The values of SAMPLED_COLUMN. */
const UNDECIDED = 0;
const SAMPLED = 1;
const NOT_SAMPLED = 2;
/** The names of the stages, in the order in which they come. */
export const STAGES = ['arrived', 'proposed', 'accepted', 'durable', 'chosen', 'applied'] as const;

export class SlotTimes {
  readonly #rows = new Float64Array(RING_SLOTS * ROW_WIDTH);
  /** By row offset: the ids of the voters that this replica, as leader, had counted when the slot was chosen. */
  readonly #votes = new Map<number, readonly number[]>();

  /** Records that `slot` reached `stage`. `revision`, given with `applied`, is the store's revision after the slot. */
  mark(stage: SlotStage, slot: number, atMs: number, revision?: number): void {
    const rowOffset = this.#findOrClaimRow(slot);
    // A later leader may propose a chosen slot again. Keep the times from when the slot was first chosen.
    if (stage === 'accepted' && this.#rows[rowOffset + COLUMNS.chosen] !== 0) return;
    if (stage === 'durable' && this.#rows[rowOffset + COLUMNS.durable] !== 0) return;
    // Accepted again, at a higher ballot: what is on disk is the old value.
    if (stage === 'accepted') this.#rows[rowOffset + COLUMNS.durable] = 0;
    this.#rows[rowOffset + COLUMNS[stage]] = atMs;
    if (revision !== undefined) this.#rows[rowOffset + REVISION_COLUMN] = revision + 1;
  }

  /** Returns null if the slot is not in the ring buffer. */
  timesOf(slot: number): StageTimes | null {
    const rowOffset = this.#findRow(slot);
    if (rowOffset === null) return null;
    return stageTimes((stage) => this.#rows[rowOffset + COLUMNS[stage]] || null);
  }

  /** Records the votes that this replica had counted when the slot was chosen. */
  recordVotes(slot: number, votes: readonly number[]): void {
    this.#votes.set(this.#findOrClaimRow(slot), votes);
  }

  /** The votes that this replica counted, or null if it counted none or no longer has the record. */
  votesOf(slot: number): readonly number[] | null {
    const rowOffset = this.#findRow(slot);
    return rowOffset === null ? null : (this.#votes.get(rowOffset) ?? null);
  }

  /** The state's revision after the slot, or null if unknown. */
  revisionOf(slot: number): number | null {
    const rowOffset = this.#findRow(slot);
    const revisionPlusOne = rowOffset === null ? 0 : (this.#rows[rowOffset + REVISION_COLUMN] ?? 0);
    return revisionPlusOne === 0 ? null : revisionPlusOne - 1;
  }

  /** The last revision that the slot produced, or null if it produced none or that is unknown. */
  revisionCreatedIn(slot: number): number | null {
    const revision = this.revisionOf(slot);
    return revision === this.revisionOf(slot - 1) || revision === 0 ? null : revision;
  }

  /** The highest slot that has reached any stage, or 0 if there is none. */
  get newest(): number {
    let newest = 0;
    for (let rowOffset = 0; rowOffset < this.#rows.length; rowOffset += ROW_WIDTH)
      newest = Math.max(newest, this.#rows[rowOffset] ?? 0);
    return newest;
  }

  /** The slot that produced a revision, or null if unknown. */
  slotOf(revision: number): number | null {
    // Find the lowest slot that ended at `revision` or later. The column holds revision + 1, hence `>`.
    let candidateSlot: number | null = null;
    for (let rowOffset = 0; rowOffset < this.#rows.length; rowOffset += ROW_WIDTH) {
      const slot = this.#rows[rowOffset] ?? 0;
      if (
        (this.#rows[rowOffset + REVISION_COLUMN] ?? 0) > revision &&
        (candidateSlot === null || slot < candidateSlot)
      )
        candidateSlot = slot;
    }
    // That slot produced `revision` only if the previous slot is known to have ended at a lower revision.
    const previousRevision = candidateSlot === null ? null : this.revisionOf(candidateSlot - 1);
    return previousRevision !== null && previousRevision < revision ? candidateSlot : null;
  }

  /** Returns the sampling decision for a slot. `decide` is called only the first time. */
  isSampled(slot: number, decide: () => boolean): boolean {
    const index = this.#findOrClaimRow(slot) + SAMPLED_COLUMN;
    if (this.#rows[index] === UNDECIDED) this.#rows[index] = decide() ? SAMPLED : NOT_SAMPLED;
    return this.#rows[index] === SAMPLED;
  }

  /** Returns the offset of the slot's row in `#rows`, or null if the slot has no row. */
  #findRow(slot: number): number | null {
    const rowOffset = (slot % RING_SLOTS) * ROW_WIDTH;
    return slot > 0 && this.#rows[rowOffset] === slot ? rowOffset : null;
  }

  /** Returns the offset of the slot's row. If another slot occupies that row, the row is cleared and reused. */
  #findOrClaimRow(slot: number): number {
    const rowOffset = (slot % RING_SLOTS) * ROW_WIDTH;
    if (this.#rows[rowOffset] !== slot) {
      this.#rows.fill(0, rowOffset, rowOffset + ROW_WIDTH);
      this.#votes.delete(rowOffset);
      this.#rows[rowOffset] = slot;
    }
    return rowOffset;
  }
}

export function stageTimes(timeOf: (stage: SlotStage, index: number) => number | null): StageTimes {
  return Object.fromEntries(STAGES.map((stage, index) => [stage, timeOf(stage, index)])) as StageTimes;
}
