/**
 * Archive retention and compaction, which keep the number of files small: deletes expired files and merges small log
 * segments. The small segments are removed only after the merged file is on disk. Only the holder of the archive's lock
 * may do this.
 *
 * An archive, kept for point-in-time recovery, holds base backups (the full state at `slot`, taken at `wallMs`) and log
 * segments (slots `first` to `last`). A segment's `completeMs` is the time up to which it makes the archive complete. A
 * recovery window is a run of segments without gaps, together with its base backups.
 */
import { createHash, type Hash } from 'node:crypto';
import { type ArchiveDirectory, segmentName } from './archive-directory.js';
import { encodeLogItem, LOG_MAGIC, type LogEnd } from './log-format.js';
import { readSegmentBlocks } from './segments.js';
import { type BaseBackup, maxOf, type ArchiveSegment, type RecoveryWindow } from './recovery-windows.js';

/** Minimum number of consecutive segments that are merged into one. */
const MERGED_SEGMENTS_MIN = 64;
const MERGED_BYTES_MAX = 64 * 1024 * 1024;
/** Larger files are left as they are. */
const SMALL_BYTES = 16 * 1024 * 1024;
/**
 * Segments that cover less than a minute are merged first, then those that cover less than an hour. So each byte is
 * written three times: once when it is archived, and once in each merge.
 */
const SPANS_MS = [60_000, 3_600_000];

/**
 * The files that are not needed to restore any point since `oldestMs`. A pure function.
 * @param segments all segments in the directory, including those outside any recovery window
 */
export function expiredFilesOf(
  bases: readonly BaseBackup[],
  segments: readonly ArchiveSegment[],
  oldestMs: number,
): string[] {
  const ascending = [...bases].sort((a, b) => a.slot - b.slot);
  // A replica with a slow clock must not make its base backup, and everything before it, look expired. So a backup
  // counts as no older than the backups before it, and than the segment that contains its slot.
  let latestMs = 0;
  const isOld = ascending.map(({ slot, wallMs }) => {
    const segment = segments.find(({ first, last }) => first <= slot && slot <= last);
    latestMs = Math.max(latestMs, wallMs, segment?.completeMs ?? 0);
    return latestMs <= oldestMs;
  });
  // The first backup to keep is the newest one taken by `oldestMs`: a restore to `oldestMs` starts from it.
  const first = ascending[isOld.lastIndexOf(true)] ?? ascending[0];
  if (first === undefined) return [];
  const old = bases.filter(({ slot }) => slot < first.slot);
  return [...old, ...segments.filter(({ last }) => last <= first.slot)].map(({ name }) => name);
}

/** Consecutive segments that should be merged; empty if there are too few. A pure function. */
export function segmentsToMerge({ segments, bases }: RecoveryWindow): readonly ArchiveSegment[] {
  for (const spanMs of SPANS_MS) {
    let group: ArchiveSegment[] = [];
    let bytes = 0;
    // Where the time span of the next segment begins: at the end of the previous segment.
    let sinceMs = bases[0]?.wallMs ?? 0;
    for (const segment of segments) {
      const isSmall = segment.bytes < SMALL_BYTES && segment.completeMs - sinceMs < spanMs;
      sinceMs = segment.completeMs;
      if (group.length >= MERGED_SEGMENTS_MIN && (!isSmall || bytes + segment.bytes > MERGED_BYTES_MAX))
        return group;
      if (!isSmall || bytes + segment.bytes > MERGED_BYTES_MAX) {
        group = [];
        bytes = 0;
      }
      if (isSmall) {
        group.push(segment);
        bytes += segment.bytes;
      }
      if (group.length >= 2 * MERGED_SEGMENTS_MIN) return group;
    }
    if (group.length >= MERGED_SEGMENTS_MIN) return group;
  }
  return [];
}

/**
 * Merges the segments into one file, then removes them.
 * @throws ArchiveError damaged: one of them is damaged
 */
export async function mergeSegments(
  directory: ArchiveDirectory,
  segments: readonly ArchiveSegment[],
): Promise<void> {
  const [first, last] = [segments[0], segments.at(-1)];
  if (first === undefined || last === undefined || first === last) return;
  // `joined` is only the temporary name; commit() sets the final one.
  const file = await directory.createFile('joined');
  const hash: Hash = createHash('sha256');
  const write = async (bytes: Buffer): Promise<void> => {
    hash.update(bytes);
    await file.write(bytes);
  };
  try {
    await write(LOG_MAGIC);
    for (const segment of segments)
      for await (const { item, bytes } of readSegmentBlocks(directory, segment))
        if (item.type !== 'end') await write(bytes);
    const end: LogEnd = {
      lastSlot: last.last,
      latestMs: maxOf(segments, 'latestMs'),
      completeMs: last.completeMs,
      revision: last.revision,
      sha256: hash.digest(),
    };
    await file.write(encodeLogItem({ type: 'end', ...end }));
    await file.commit(segmentName(first.first, last.last));
  } catch (error) {
    await file.discard();
    throw error;
  }
  await directory.remove(segments.map(({ name }) => name));
}
