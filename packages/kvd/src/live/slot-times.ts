/**
 * The times at which the latest slots reached each stage on this replica. They are always kept, so this is a flat
 * ring of numbers: a slot takes 72 bytes, a leader's some more, and an entry costs a look at the clock.
 */
import type { SlotStage } from '@kvd/replica';

/** Milliseconds by the wall clock; null: the slot did not reach the stage, or that is forgotten. */
export type StageTimes = Readonly<Record<SlotStage, number | null>>;

const SLOTS_KEPT = 16_384;
const WIDTH = 9;
/** The place of each stage in a row. The first place holds the slot's number. */
const PLACES: Readonly<Record<SlotStage, number>> = {
  arrived: 8,
  proposed: 1,
  accepted: 2,
  durable: 3,
  chosen: 4,
  applied: 5,
};
const REVISION = 6;
const SAMPLED = 7;
/** The names of the stages, in the order in which they come. */
export const STAGES = ['arrived', 'proposed', 'accepted', 'durable', 'chosen', 'applied'] as const;

export class SlotTimes {
  readonly #rows = new Float64Array(SLOTS_KEPT * WIDTH);
  /** For each row, the votes that this replica had counted when the slot was chosen. */
  readonly #votes = new Map<number, readonly number[]>();

  /** @param revision the state's, once the slot is applied */
  mark(stage: SlotStage, slot: number, atMs: number, revision?: number): void {
    const row = this.#rowFor(slot);
    // A later leader proposes the slot again. That does not change when it was chosen.
    if (stage === 'accepted' && this.#rows[row + PLACES.chosen] !== 0) return;
    if (stage === 'durable' && this.#rows[row + PLACES.durable] !== 0) return;
    // Accepted again, at a higher ballot: what is on disk is the old value.
    if (stage === 'accepted') this.#rows[row + PLACES.durable] = 0;
    this.#rows[row + PLACES[stage]] = atMs;
    if (revision !== undefined) this.#rows[row + REVISION] = revision + 1;
  }

  /** Null: the slot is not in the ring. */
  timesOf(slot: number): StageTimes | null {
    const row = this.#find(slot);
    if (row === null) return null;
    return stageTimes((stage) => this.#rows[row + PLACES[stage]] || null);
  }

  decided(slot: number, votes: readonly number[]): void {
    this.#votes.set(this.#rowFor(slot), votes);
  }

  /** The votes that this replica counted; null: it counted none, or does not remember. */
  votesOf(slot: number): readonly number[] | null {
    const row = this.#find(slot);
    return row === null ? null : (this.#votes.get(row) ?? null);
  }

  /** The revision of the state after the slot; null: not known. */
  revisionOf(slot: number): number | null {
    const row = this.#find(slot);
    const kept = row === null ? 0 : (this.#rows[row + REVISION] ?? 0);
    return kept === 0 ? null : kept - 1;
  }

  /** The last revision that the slot made. Null: it made none, or that is not known. */
  revisionMadeIn(slot: number): number | null {
    const revision = this.revisionOf(slot);
    return revision === this.revisionOf(slot - 1) || revision === 0 ? null : revision;
  }

  /** The highest slot that reached any stage; 0: none. */
  get newest(): number {
    let newest = 0;
    for (let row = 0; row < this.#rows.length; row += WIDTH) newest = Math.max(newest, this.#rows[row] ?? 0);
    return newest;
  }

  /** The slot that made a revision. Null: it is not known. */
  slotOf(revision: number): number | null {
    let found: number | null = null;
    for (let row = 0; row < this.#rows.length; row += WIDTH) {
      const slot = this.#rows[row] ?? 0;
      if ((this.#rows[row + REVISION] ?? 0) > revision && (found === null || slot < found)) found = slot;
    }
    // The revisions of a slot begin after that of the slot before.
    const before = found === null ? null : this.revisionOf(found - 1);
    return before !== null && before < revision ? found : null;
  }

  /** Returns what `decide` said when it was first asked about this slot. */
  isSampled(slot: number, decide: () => boolean): boolean {
    const place = this.#rowFor(slot) + SAMPLED;
    if (this.#rows[place] === 0) this.#rows[place] = decide() ? 1 : 2;
    return this.#rows[place] === 1;
  }

  #find(slot: number): number | null {
    const row = (slot % SLOTS_KEPT) * WIDTH;
    return slot > 0 && this.#rows[row] === slot ? row : null;
  }

  #rowFor(slot: number): number {
    const row = (slot % SLOTS_KEPT) * WIDTH;
    if (this.#rows[row] !== slot) {
      this.#rows.fill(0, row, row + WIDTH);
      this.#votes.delete(row);
      this.#rows[row] = slot;
    }
    return row;
  }
}

export function stageTimes(timeOf: (stage: SlotStage, index: number) => number | null): StageTimes {
  return Object.fromEntries(STAGES.map((stage, index) => [stage, timeOf(stage, index)])) as StageTimes;
}
