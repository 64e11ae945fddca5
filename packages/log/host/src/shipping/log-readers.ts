/**
 * Tracks the readers of the Paxos log: archivers (`kvctl archive run`) that copy it to a backup. For each, it records
 * the position that the reader has certainly saved, so that the later slots are retained. All replicas share this
 * information, because a returning archiver may connect to any of them.
 *
 * Rule: a reader's progress releases slots only once its new position is synced to the file `log-readers`.
 * Why it matters: after a restart, a position before the first retained slot would look like that of a reader that has
 *   to start over, and the slots that the reader still needs would be deleted.
 */
import type { Slot } from '@kvd/paxos';

/** An archiver that was offline for longer than this is forgotten, and may have to start over from a snapshot. */
const READER_TTL_MS = 24 * 3_600_000;
/** Only this many of the most recently seen readers are tracked. */
const READERS_MAX = 16;

/** A reader's position, as exchanged between replicas and as stored on disk. */
export interface ReaderReport {
  readonly name: string;
  /** The archive has everything before this slot. */
  readonly from: Slot;
  /** The time since the reader was last seen. */
  readonly agoMs: number;
}

export class LogReaders {
  /** Called when a reader is new or has another position. */
  onChange = (): void => {};
  /** The positions that a restart would load. */
  persisted: readonly ReaderReport[] = [];
  readonly #positions = new Map<string, { readonly from: Slot; readonly atMs: number }>();

  /** @param nowMs a monotonic clock */
  constructor(private readonly nowMs: () => number) {}

  /** The first slot at or after `slot` that some reader still needs, or Infinity if there is none. */
  firstNeededFrom(slot: Slot, seenWithinMs = READER_TTL_MS): Slot {
    return Math.min(
      ...this.report().flatMap(({ name, from, agoMs }) => {
        if (from < slot || agoMs > seenWithinMs) return [];
        const persisted = this.persisted.find((reader) => reader.name === name && reader.from >= slot);
        return [from, persisted?.from ?? from];
      }),
    );
  }

  /** The first slot that the named reader needs, or Infinity if the reader is unknown. */
  positionOf(name: string): Slot {
    return this.#positions.get(name)?.from ?? Number.POSITIVE_INFINITY;
  }

  /** Records that a connected reader has everything before the slot. */
  setPosition(name: string, from: Slot): void {
    this.merge([{ name, from, agoMs: 0 }]);
  }

  /** Drops the expired readers, and returns the others. */
  report(): readonly ReaderReport[] {
    const nowMs = this.nowMs();
    for (const [name, { atMs }] of this.#positions)
      if (nowMs - atMs > READER_TTL_MS) this.#positions.delete(name);
    return [...this.#positions].map(([name, { from, atMs }]) => ({ name, from, agoMs: nowMs - atMs }));
  }

  /** Adopts reports from another replica or from disk. For each reader, the most recent sighting wins. */
  merge(reports: readonly ReaderReport[]): void {
    const nowMs = this.nowMs();
    let hasChanged = false;
    for (const { name, from, agoMs } of reports) {
      const atMs = nowMs - agoMs;
      if (atMs <= (this.#positions.get(name)?.atMs ?? Number.NEGATIVE_INFINITY)) continue;
      hasChanged ||= from !== this.positionOf(name);
      // Delete first, so that the map stays ordered with the oldest reports first.
      this.#positions.delete(name);
      this.#positions.set(name, { from, atMs });
    }
    for (const name of [...this.#positions.keys()].slice(0, -READERS_MAX)) this.#positions.delete(name);
    if (hasChanged) this.onChange();
  }
}
