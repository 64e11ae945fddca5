/** How much of its log a replica retains for archivers. One that never returns must not fill the disk. */
import type { Slot } from '@kvd/paxos';

const RETAINED_BYTES_MAX = 1024 * 1024 * 1024;
/** With less free disk space than this, nothing is retained for archivers. */
const FREE_BYTES_MIN = 256 * 1024 * 1024;

/**
 * The first slot that the log must retain for archivers, or Infinity. The log keeps no more than the disk has free.
 *
 * @param neededFrom the first slot that an archiver has not saved, or Infinity
 * @param slotOfLast returns the slot with which the newest `bytes` of the log begin
 */
export function retainedForArchivers(
  neededFrom: Slot,
  freeBytes: number,
  slotOfLast: (bytes: number) => Slot,
): Slot {
  if (!Number.isFinite(neededFrom) || freeBytes < FREE_BYTES_MIN) return Number.POSITIVE_INFINITY;
  return Math.max(neededFrom, slotOfLast(Math.min(RETAINED_BYTES_MAX, freeBytes)));
}
