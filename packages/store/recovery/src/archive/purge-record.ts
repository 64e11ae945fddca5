/**
 * The file `purge.json` of an archive, which records what the archiver knows about erasures. It is always written
 * before the files that it describes, so after a crash it may overstate the outstanding work, but never understates it.
 */
import type { ArchiveDirectory } from '@kvd/archive';
import type { Slot } from '@kvd/paxos';
import { type Erasure, type ErasureId, erasureJson, KvdError, readErasure } from '@kvd/store-protocol';

export const PURGE_RECORD = 'purge.json';

export interface PurgeRecord {
  /** No file of the archive contains a value that this erasure or an earlier one has erased. */
  readonly purgedThrough: ErasureId;
  /** The slot of the base backup up to which the archive was last purged, or 0. No earlier slot may be archived again. */
  readonly purgedThroughSlot: Slot;
  /** The last archived slot with an erase command, until a purge has dealt with it. Otherwise 0. */
  readonly eraseSlot: Slot;
  /** The erasures that were found in a backup's erasure table and still require a purge, in ascending order. */
  readonly unpurged: readonly Erasure[];
  /** While a purge is outstanding: the time of the oldest erasure that needs it, or earlier. */
  readonly outstandingSinceMs: number;
  /** The last erasure that was purged from the redacted files too. Absent in the files of release 0.5.0. */
  readonly redactedThrough: ErasureId;
  /** The slot of the base backup before which a purge by release 0.5.0 has deleted all recovery points, or 0. */
  readonly shortenedToSlot: Slot;
}

export const EMPTY_PURGE_RECORD: PurgeRecord = {
  purgedThrough: 0,
  purgedThroughSlot: 0,
  eraseSlot: 0,
  unpurged: [],
  outstandingSinceMs: 0,
  redactedThrough: 0,
  shortenedToSlot: 0,
};

/** True if the archive may still contain erased values. */
export function isPurgeOutstanding({ eraseSlot, unpurged }: PurgeRecord): boolean {
  return eraseSlot > 0 || unpurged.length > 0;
}

/** Returns null if the file is missing or damaged. loadPurgeRecord() then rebuilds the record. */
export async function readPurgeRecord(directory: ArchiveDirectory): Promise<PurgeRecord | null> {
  try {
    const json = await directory.readJson(PURGE_RECORD);
    const { purgedThrough, eraseSlot, unpurged, shortenedToSlot } = json;
    const { purgedThroughSlot = shortenedToSlot, outstandingSinceMs = 0, redactedThrough = 0 } = json;
    if (
      isCount(purgedThrough) &&
      isCount(purgedThroughSlot) &&
      isCount(eraseSlot) &&
      isCount(outstandingSinceMs) &&
      isCount(redactedThrough) &&
      isCount(shortenedToSlot) &&
      Array.isArray(unpurged)
    )
      return {
        purgedThrough,
        purgedThroughSlot,
        eraseSlot,
        outstandingSinceMs,
        redactedThrough,
        shortenedToSlot,
        unpurged: unpurged.map((each) => readErasure(each)),
      };
  } catch (error) {
    if (!(error instanceof KvdError)) throw error;
  }
  return null;
}

export function writePurgeRecord(directory: ArchiveDirectory, record: PurgeRecord): Promise<void> {
  const json = { ...record, unpurged: record.unpurged.map((erasure) => erasureJson(erasure)) };
  return directory.writeJson(PURGE_RECORD, json);
}

function isCount(value: unknown): value is number {
  return typeof value === 'number' && Number.isSafeInteger(value) && value >= 0;
}
