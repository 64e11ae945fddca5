/** Tells a purge where on disk the values of erased keys may have been, so that it need not rewrite everything. */
import { type Erasure, rangesOfErasure } from '@kvd/store-protocol';
import { type KeyRange, normalizeRanges } from '@kvd/storage';
import type { VersionSpans } from '../history/version-spans.js';
import { diskRange, type KeyStringRange, keyStringRangeOf } from '../kv/key-range.js';
import { KIND_OLD_VERSION, KIND_VERSION, kindRange, type StateHead } from '../persistence/state-records.js';

/**
 * Beyond this many ranges of a kind, one range covers all of them. Building and sorting more would block the event loop,
 * and a new replica purges all erasures that the cluster ever had at once.
 */
export const PURGE_RANGES_MAX = 20_000;

const ALL_KEYS: KeyStringRange = { from: '', to: '' };

interface ErasedDiskRanges {
  /** The keys' own records. Sorted and disjoint. */
  readonly records: readonly KeyRange[];
  /** Their earlier versions, including those that were compacted long ago. */
  readonly versions: readonly KeyRange[];
}

/** `head` is the head on disk. */
export function diskRangesOfErasures(
  spans: VersionSpans,
  { generation, revision, retainedHistory: { compactedThrough } }: StateHead,
  erasures: readonly Erasure[],
): ErasedDiskRanges {
  const keyRanges = keyRangesOf(erasures);
  const records = normalizeRanges(keyRanges.map((range) => diskRange(generation, range)));
  if (keyRanges.length * spans.countSince(compactedThrough, revision) > PURGE_RANGES_MAX)
    return { records, versions: [kindRange(generation, KIND_VERSION, KIND_OLD_VERSION)] };
  const retained = keyRanges.flatMap((range) =>
    spans.rangesOf(generation, range, compactedThrough, revision),
  );
  // The compacted spans hold no live record, and there are thousands of them after a restore has raised the revision.
  return { records, versions: [spans.rangeBefore(generation, compactedThrough), ...retained] };
}

function keyRangesOf(erasures: readonly Erasure[]): readonly KeyStringRange[] {
  const ranges: KeyStringRange[] = [];
  for (const { target } of erasures) {
    ranges.push(...rangesOfErasure(target).map(keyStringRangeOf));
    if (ranges.length > PURGE_RANGES_MAX) return [ALL_KEYS];
  }
  return ranges;
}
