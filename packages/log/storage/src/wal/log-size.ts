/** Measures the log by the sizes of its segments, for a retention that is limited in bytes. */
import type { Slot } from '@kvd/paxos';
import type { LogDatabase } from './log-database.js';
import { ROW_BYTES } from './sealed-index.js';
import type { WalFiles } from './wal-files.js';

/**
 * The slot with which the newest segments begin that take at most `bytes` together, or 1 if all do. It goes by the last
 * checkpoint, and asks the disk only about the segments that are not sealed.
 */
export function slotOfLast({ head, sealed }: LogDatabase, files: WalFiles, bytes: number): Slot {
  let total = 0;
  for (const { segment, lastSlot } of head.wal?.segments.toReversed() ?? []) {
    total += files.sizeOf(segment);
    if (total > bytes && lastSlot > 0) return lastSlot + 1;
  }
  for (const { firstSlot, lastSlot, indexOffset } of sealed.all.toReversed()) {
    total += indexOffset + (lastSlot - firstSlot + 1) * ROW_BYTES;
    if (total > bytes) return lastSlot + 1;
  }
  return 1;
}
