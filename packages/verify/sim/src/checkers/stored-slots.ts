/** Reads a simulated disk directly, to find out which chosen slots of its log are intact. */
import type { MemoryDisk } from '@kvd/data-directory';
import type { Slot } from '@kvd/paxos';
import {
  commitsFrom,
  decodeCommitRecord,
  decodeEntryRecord,
  decodeHeadRecord,
  decodeRows,
  decodeSealedRecord,
  entryKey,
  HEAD_KEY,
  isInGap,
  MemoryStore,
  MemoryWalFiles,
  rangeOfRows,
  readEntriesSync,
  sealedKey,
  type StoredEntry,
  type StoredLogHead,
} from '@kvd/storage';

export interface StoredSlots {
  readonly head: StoredLogHead;
  /** The slots that the last checkpoint has, and that cannot be read. */
  readonly damaged: readonly Slot[];
  /** True if the slot is chosen, and can be read. */
  isIntact(slot: Slot): boolean;
}

/** Null if the log has no readable head. `memory` must not have read faults. A write after the checkpoint may have truncated the log. */
export function storedSlotsOf({ log, wal }: MemoryDisk, truncatedSince: Slot): StoredSlots | null {
  const head = log && orNull(() => decodeHeadRecord(log.get(HEAD_KEY) as Buffer).head);
  if (!head) return null;
  const files = new MemoryWalFiles({ content: () => wal, open: () => new MemoryStore(log) });
  const pointers = new Map(
    log
      .slice(commitsFrom(head.oldestCommit))
      .flatMap((pair) => orNull(() => decodeCommitRecord(...pair).pointers) ?? [])
      .map((pointer) => [pointer.slot, pointer]),
  );
  const entryOf = (slot: Slot): StoredEntry => {
    if (slot > head.sealedThrough) {
      const record = log.get(entryKey(slot));
      return record === undefined
        ? (pointers.get(slot) as StoredEntry)
        : decodeEntryRecord(entryKey(slot), record).entry;
    }
    const [pair] = log.slice({ gte: sealedKey(slot), lt: sealedKey(head.sealedThrough + 1) });
    const sealed = decodeSealedRecord(...(pair as [Buffer, Buffer]));
    return decodeRows(
      files.readSync(sealed.segment, rangeOfRows(sealed, slot, slot)),
      sealed,
      slot,
      slot,
    )[0] as StoredEntry;
  };
  const truncatedThrough = Math.max(head.truncatedThrough, truncatedSince);
  const damaged: Slot[] = [];
  for (let slot = truncatedThrough + 1; slot <= head.lastSlot; slot += 1) {
    const exists =
      slot <= head.chosenThrough ? !isInGap(head.gaps, slot) : log.get(entryKey(slot)) !== undefined;
    if (exists && orNull(() => readEntriesSync(files, [entryOf(slot)])) === null) damaged.push(slot);
  }
  return {
    head,
    damaged,
    isIntact: (slot) =>
      slot > truncatedThrough &&
      slot <= head.chosenThrough &&
      !isInGap(head.gaps, slot) &&
      !damaged.includes(slot),
  };
}

function orNull<T>(read: () => T): T | null {
  try {
    return read();
  } catch {
    return null;
  }
}
