/** Arithmetic on the gaps of a log (WAL.md, "Gaps"), which are in ascending order and do not overlap. */
import type { LogGap, Slot } from '@kvd/paxos';

/** The gap that has this slot, or else the next one. */
export function gapFrom(gaps: readonly LogGap[], slot: Slot): LogGap | undefined {
  return gaps.find(({ lastSlot }) => lastSlot >= slot);
}

export function isInGap(gaps: readonly LogGap[], slot: Slot): boolean {
  return gaps.some(({ firstSlot, lastSlot }) => firstSlot <= slot && slot <= lastSlot);
}

/** The first slot after this one that is in no gap. */
export function nextSlot(gaps: readonly LogGap[], slot: Slot): Slot {
  let next = slot + 1;
  for (const { firstSlot, lastSlot } of gaps) if (firstSlot <= next && next <= lastSlot) next = lastSlot + 1;
  return next;
}

/** The last slot up to `throughSlot` that no gap separates from `fromSlot`, which is in none. */
export function contiguousThrough(gaps: readonly LogGap[], fromSlot: Slot, throughSlot: Slot): Slot {
  return Math.min(throughSlot, (gapFrom(gaps, fromSlot)?.firstSlot ?? Number.POSITIVE_INFINITY) - 1);
}
