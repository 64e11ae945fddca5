/** The view of a replica's log for the code that copies it to archivers (`kvctl archive run`). */
import { type ArchivedEntry, encodeLogItem, type LogOrigin, type StateCheckpoint } from '@kvd/archive';
import type { Slot } from '@kvd/paxos';

export interface LogSource {
  origin(): Omit<LogOrigin, 'firstSlot'>;
  /** The range of chosen slots that the on-disk log holds: those after `truncatedThrough`, up to `chosenThrough`. */
  storedSlots(): { readonly truncatedThrough: Slot; readonly chosenThrough: Slot };
  /** The last slot of the hole that has this slot, or null if it is in none. */
  holeThrough(slot: Slot): Slot | null;
  /** The latest state that may be archived. The log on disk must record its slot as chosen soon. */
  checkpoint(): StateCheckpoint;
  /** Reads about `bytesMax` of entries from slot `from` on, and at least one if that slot can be archived now. */
  read(from: Slot, through: Slot, bytesMax: number): Promise<readonly ArchivedEntry[]>;
}

/** Encodes the header block that identifies the cluster and replica whose log follows. */
export function encodeOriginBlock(source: Pick<LogSource, 'origin'>, firstSlot: Slot): Buffer {
  return encodeLogItem({ type: 'origin', ...source.origin(), firstSlot });
}
