/**
 * Archive retention and compaction, which keep the number of files small: deletes expired files and merges small log
 * segments. The small segments are removed only after the merged file is on disk. Only the holder of the archive's lock
 * may do this.
 *
 * An archive, kept for point-in-time recovery, holds base backups (the full state at `slot`, taken at `wallMs`) and log
 * segments (slots `first` to `last`). A segment's `completeMs` says that everything chosen up to that time is archived.
 * A recovery window is a run of segments without gaps, together with its base backups.
 *
 * Rule: every point of the retention period can be restored, and a change leaves the archive within half a period more.
 * Why: a change leaves when the next base backup is older than the period. That backup follows within one retention
 *   step, and the segment that dates it ends within another.
 */
import { createHash, type Hash } from 'node:crypto';
import { type ArchiveDirectory, isRedacted, segmentName } from './archive-directory.js';
import { isDamage } from './damage.js';
import { encodeLogItem, LOG_MAGIC, type LogEnd } from './log-format.js';
import { readSegmentBlocks, writeSegmentTail } from './segments.js';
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

/** The longest time from a change to the next base backup, and the longest that a merged segment may cover. */
export function retentionStepMs(keepMs: number): number {
  return keepMs / 4;
}

/**
 * The files that are not needed to restore any point since `cutoffMs`. A pure function.
 * @param segments all segments in the directory, including those outside any recovery window
 */
export function expiredFilesOf(
  bases: readonly BaseBackup[],
  segments: readonly ArchiveSegment[],
  cutoffMs: number,
): string[] {
  const oldestKept = lastBaseBy(bases, segments, cutoffMs) ?? bases.toSorted((a, b) => a.slot - b.slot)[0];
  if (oldestKept === undefined) return [];
  const expiredBases = bases.filter(({ slot }) => slot < oldestKept.slot);
  return [...expiredBases, ...segments.filter(({ last }) => last <= oldestKept.slot)].map(({ name }) => name);
}

/** The newest base backup that was taken by `cutoffMs`. A restore to that time starts from it. */
function lastBaseBy(
  bases: readonly BaseBackup[],
  segments: readonly ArchiveSegment[],
  cutoffMs: number,
): BaseBackup | undefined {
  const ascending = [...bases].sort((a, b) => a.slot - b.slot);
  // A replica with a slow clock must not make its base backup, and everything before it, look expired. So a backup's
  // time is the latest of: its own, that of the backups before it, and that of the segment that contains its slot.
  let latestMs = 0;
  const isTakenByCutoff = ascending.map(({ slot, wallMs }) => {
    const segment = segments.find(({ first, last }) => first <= slot && slot <= last);
    latestMs = Math.max(latestMs, wallMs, segment?.completeMs ?? 0);
    return latestMs <= cutoffMs;
  });
  return ascending[isTakenByCutoff.lastIndexOf(true)];
}

/** Deletes what is not needed to restore any point since `cutoffMs`. Returns the names of the files that are gone. */
export async function deleteExpired(
  directory: ArchiveDirectory,
  bases: readonly BaseBackup[],
  segments: readonly ArchiveSegment[],
  cutoffMs: number,
): Promise<readonly string[]> {
  const expired = expiredFilesOf(bases, segments, cutoffMs);
  // These go first, so that a full disk gets space for the shortened segment.
  if (expired.length > 0) await directory.remove(expired);
  const slot = lastBaseBy(bases, segments, cutoffMs)?.slot ?? 0;
  for (const segment of segments) {
    if (segment.first > slot || segment.last <= slot || isRedacted(segment)) continue;
    try {
      await writeSegmentTail(directory, segment, slot);
    } catch (error) {
      // The points before the damage can still be restored. The file expires with the next base backup.
      if (isDamage(error)) continue;
      throw error;
    }
    await directory.remove([segment.name]);
    expired.push(segment.name);
  }
  return expired;
}

/** Consecutive segments that should be merged; empty if there are too few. A pure function. */
export function segmentsToMerge(window: RecoveryWindow, keepMs: number): readonly ArchiveSegment[] {
  const tierMsMax = retentionStepMs(keepMs) / MERGED_SEGMENTS_MAX;
  for (const tierMs of MERGE_TIERS_MS) {
    const run = firstMergeableRun(window, Math.min(tierMs, tierMsMax));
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
