/** The ranges that a range deletion covers: it spares the system keyspace, unless it lies inside it (K1). */
import { crossesSystemKeyspace, scopedRanges, supports, type TxnOperation } from '@kvd/store-protocol';

type RangeDeletion = Extract<TxnOperation, { type: 'delete-range' }>;

/** Preparation and apply identify a range by its object, so both must get the same objects for a command. */
const rangesByDeletion = new WeakMap<RangeDeletion, readonly RangeDeletion[]>();

/** Returns one range, or the two on either side of the system keyspace, in ascending order. */
export function deletedRangesOf(deletion: RangeDeletion, clusterVersion: number): readonly RangeDeletion[] {
  if (!supports(clusterVersion, 'scoped-deletion') || !crossesSystemKeyspace(deletion)) return [deletion];
  const ranges =
    rangesByDeletion.get(deletion) ??
    scopedRanges(deletion).map(({ from, to }): RangeDeletion => ({ type: 'delete-range', from, to }));
  rangesByDeletion.set(deletion, ranges);
  return ranges;
}
