/** Tells a purge where on disk the records of erased values were, so that it need not rewrite everything. */
import { type Erasure, rangesOfErasure } from '@kvd/protocol';
import type { KeyRange } from '@kvd/storage';
import { diskRange, keyStringRangeOf } from '../kv/key-range.js';
import {
  ALL_VALUES,
  KIND_IDEMPOTENCY,
  KIND_OLD_VERSION,
  KIND_RESULT,
  KIND_RESULTS,
  KIND_VERSION,
  kindRange,
  stateKey,
  valueKey,
} from '../persistence/state-records.js';

/**
 * Returns the disk key ranges in which the values that these erasures erased may have been written. They may overlap.
 *
 * - `records`, in the records database: the keys' own records; all earlier versions, because a key's versions are
 *   spread over all spans, including those that were compacted long ago; and all stored results. In older data
 *   directories, the ranges of `values` apply to this database too.
 * - `values`, in the values database. Values sort by revision, so an erased one can be anywhere below the erasure.
 *
 * All other generations, which snapshot installs have left, must be purged entirely (`generationRanges()`).
 * `scrubbedThrough` advances only once the erased values have been swept, and is 0 while a replaced generation is being
 * deleted. A purge therefore has nothing to delete, only files to rewrite.
 */
export function diskRangesOfErasures(
  generation: number,
  erasures: readonly Erasure[],
): { readonly records: readonly KeyRange[]; readonly values: readonly KeyRange[] } {
  const last = erasures.at(-1);
  if (last === undefined) return { records: [], values: [] };
  const keyRanges = erasures.flatMap(({ target }) => rangesOfErasure(target));
  return {
    records: [
      kindRange(generation, KIND_VERSION, KIND_OLD_VERSION),
      kindRange(generation, KIND_IDEMPOTENCY, KIND_IDEMPOTENCY),
      ...keyRanges.map((range) => diskRange(generation, keyStringRangeOf(range))),
      kindRange(generation, KIND_RESULTS, KIND_RESULT),
    ],
    values: [{ ...ALL_VALUES, lt: stateKey(generation, valueKey(Buffer.alloc(0), last.revision)) }],
  };
}
