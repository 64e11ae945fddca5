/**
 * Deletes a range that may be too large for one revision. A range that fits is deleted atomically; a larger one is
 * deleted in batches, in key order. Each batch (a "part" in the API) is a separate revision, so that other requests are
 * served in between.
 */
import { KvdError, scopedRanges } from '@kvd/store-protocol';
import type { KeyRange } from './bytes.js';
import type { MutationOptions } from './options.js';
import type { Reads } from './reads.js';
import type { DeleteResult } from './results.js';

/** The maximum number of keys that a cluster deletes in one revision. */
const ATOMIC_KEYS_MAX = 100_000;
const PART_KEYS = 10_000;
/** The factor by which the batch size is reduced when a batch has too many bytes. */
const SHRINK_FACTOR = 8;

export interface DeleteInPartsRequest {
  readonly range: KeyRange;
  readonly options: MutationOptions;
  /** Deletes a range as one revision. */
  readonly deleteAtOnce: (range: KeyRange) => Promise<DeleteResult>;
  /** Called after each batch with the running total. */
  readonly onPart: (deletedSoFar: DeleteResult) => void;
}

/**
 * @throws KvdError With `outcome` 'unknown' once a batch has been deleted; the message then gives the number of deleted
 *   keys.
 */
export async function deleteInParts(reads: Reads, request: DeleteInPartsRequest): Promise<DeleteResult> {
  const { range, deleteAtOnce } = request;
  let count = 0;
  for (const scoped of scopedRanges(range))
    count += (await reads.countFirst(scoped, ATOMIC_KEYS_MAX + 1, request.options)).count;
  if (count <= ATOMIC_KEYS_MAX) {
    try {
      return await deleteAtOnce(range);
    } catch (error) {
      // Keys were added since they were counted, or they hold too many bytes.
      if (!isTooLarge(error)) throw error;
    }
  }
  return deleteEachPart(reads, request);
}

async function deleteEachPart(
  reads: Reads,
  { range, options, deleteAtOnce, onPart }: DeleteInPartsRequest,
): Promise<DeleteResult> {
  let partKeys = PART_KEYS;
  // Rule K1. Otherwise a batch could begin and end inside the system keyspace, and would then delete it.
  const ranges = [...scopedRanges(range)];
  let rest = ranges.shift();
  let soFar: DeleteResult = { revision: 0, deleted: 0 };
  try {
    while (rest !== undefined) {
      // `next` is the first key after this batch, or null if the batch is the last.
      const { next } = await reads.countFirst(rest, partKeys, options);
      try {
        const { revision, deleted } = await deleteAtOnce({ from: rest.from, to: next ?? rest.to });
        soFar = { revision, deleted: soFar.deleted + deleted };
      } catch (error) {
        if (!isTooLarge(error) || partKeys === 1) throw error;
        partKeys = Math.ceil(partKeys / SHRINK_FACTOR);
        continue;
      }
      onPart(soFar);
      rest = next === null ? ranges.shift() : { from: next, to: rest.to };
    }
  } catch (error) {
    throw soFar.deleted === 0 ? error : partlyDone(error, soFar.deleted);
  }
  return soFar;
}

function partlyDone(error: unknown, deleted: number): unknown {
  if (!(error instanceof KvdError)) return error;
  const message = `${error.message}; ${deleted} keys were deleted before; repeat the deletion for the rest`;
  const partialError = new KvdError(error.code, message, 'unknown');
  partialError.cause = error;
  return partialError;
}

function isTooLarge(error: unknown): boolean {
  return error instanceof KvdError && error.code === 'KVD_TOO_LARGE' && error.outcome === 'not-done';
}
