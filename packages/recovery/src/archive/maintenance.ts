/**
 * Archive retention and compaction, which keep the number of files small: deletes expired files and merges small log
 * segments. The small segments are removed only after the merged file is on disk. Only the holder of the archive's lock
 * may do this.
 *
 * An archive, kept for point-in-time recovery, holds base backups (the full state at `slot`, taken at `wallMs`) and log
 * segments (slots `first` to `last`). A segment's `completeMs` says that everything chosen up to that time is archived.
 * A recovery window is a run of segments without gaps, together with its base backups.
 */
import { createHash, type Hash } from 'node:crypto';
import { type ArchiveDirectory, segmentName } from './archive-directory.js';
import { encodeLogItem, LOG_MAGIC, type LogEnd } from './log-format.js';
import { readSegmentBlocks } from './segments.js';
import { type BaseBackup, maxOf, type ArchiveSegment, type RecoveryWindow } from './recovery-windows.js';

/** How many consecutive segments are merged into one. */
const MERGED_SEGMENTS_MIN = 64;
const MERGED_SEGMENTS_MAX = 2 * MERGED_SEGMENTS_MIN;
const MERGED_BYTES_MAX = 64 * 1024 * 1024;
/** Larger files are left as they are. */
const SMALL_SEGMENT_BYTES_MAX = 16 * 1024 * 1024;
/**
 * Segments that cover less than a minute are merged first, then those that cover less than an hour. So each byte is
 * written three times: once when it is archived, and once in each merge.
 */
const MERGE_TIERS_MS = [60_000, 3_600_000];

/**
 * The files that are not needed to restore any point since `cutoffMs`. A pure function.
 * @param segments all segments in the directory, including those outside any recovery window
 */
export function expiredFilesOf(
  bases: readonly BaseBackup[],
  segments: readonly ArchiveSegment[],
  cutoffMs: number,
): string[] {
  const ascending = [...bases].sort((a, b) => a.slot - b.slot);
  // A replica with a slow clock must not make its base backup, and everything before it, look expired. So a backup's
  // time is the latest of: its own, that of the backups before it, and that of the segment that contains its slot.
  let latestMs = 0;
  const isTakenByCutoff = ascending.map(({ slot, wallMs }) => {
    const segment = segments.find(({ first, last }) => first <= slot && slot <= last);
    latestMs = Math.max(latestMs, wallMs, segment?.completeMs ?? 0);
    return latestMs <= cutoffMs;
  });
  // The first backup to keep is the newest one taken by `cutoffMs`: a restore to `cutoffMs` starts from it.
  const oldestKept = ascending[isTakenByCutoff.lastIndexOf(true)] ?? ascending[0];
  if (oldestKept === undefined) return [];
  const expiredBases = bases.filter(({ slot }) => slot < oldestKept.slot);
  return [...expiredBases, ...segments.filter(({ last }) => last <= oldestKept.slot)].map(({ name }) => name);
}

/** Consecutive segments that should be merged; empty if there are too few. A pure function. */
export function segmentsToMerge(window: RecoveryWindow): readonly ArchiveSegment[] {
  for (const tierMs of MERGE_TIERS_MS) {
    const run = firstMergeableRun(window, tierMs);
    if (run.length > 0) return run;
  }
  return [];
}

/** The first long enough run of consecutive small segments that each cover less than `tierMs`. Empty if none. */
function firstMergeableRun({ segments, bases }: RecoveryWindow, tierMs: number): readonly ArchiveSegment[] {
  let run: ArchiveSegment[] = [];
  let runBytes = 0;
  // A segment covers the time from the end of the previous segment to its own `completeMs`.
  let previousEndMs = bases[0]?.wallMs ?? 0;
  for (const segment of segments) {
    const isSmall = segment.bytes < SMALL_SEGMENT_BYTES_MAX && segment.completeMs - previousEndMs < tierMs;
    previousEndMs = segment.completeMs;
    const endsRun = !isSmall || runBytes + segment.bytes > MERGED_BYTES_MAX;
    if (endsRun) {
      if (run.length >= MERGED_SEGMENTS_MIN) return run;
      run = [];
      runBytes = 0;
    }
    if (isSmall) {
      run.push(segment);
      runBytes += segment.bytes;
    }
    if (run.length >= MERGED_SEGMENTS_MAX) return run;
  }
  return run.length >= MERGED_SEGMENTS_MIN ? run : [];
}

/**
 * Merges the segments into one file, then removes them.
 * @throws ArchiveError damaged: one of them is damaged
 */
export async function mergeSegments(
  directory: ArchiveDirectory,
  segments: readonly ArchiveSegment[],
): Promise<void> {
  const [firstSegment, lastSegment] = [segments[0], segments.at(-1)];
  if (firstSegment === undefined || lastSegment === undefined || firstSegment === lastSegment) return;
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
      lastSlot: lastSegment.last,
      latestMs: maxOf(segments, 'latestMs'),
      completeMs: lastSegment.completeMs,
      revision: lastSegment.revision,
      sha256: hash.digest(),
    };
    await file.write(encodeLogItem({ type: 'end', ...end }));
    await file.commit(segmentName(firstSegment.first, lastSegment.last));
  } catch (error) {
    await file.discard();
    throw error;
  }
  await directory.remove(segments.map(({ name }) => name));
}
