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
import { isArchiveDamage } from '../errors.js';
import { type ArchiveDirectory, lastSlotOf, segmentName } from './archive-directory.js';
import type { ArchiveReport } from './read-archive.js';
import { encodeLogItem, LOG_MAGIC, type LogEnd } from './log-format.js';
import { readSegmentBlocks, writeSegmentTail } from './segments.js';
import { type BaseBackup, maxOf, type ArchiveSegment, type RecoveryWindow } from './recovery-windows.js';

/** How many consecutive segments are merged into one. */
const MERGED_SEGMENTS_MIN = 64;
const MERGED_SEGMENTS_MAX = 2 * MERGED_SEGMENTS_MIN;
const MERGED_BYTES_MAX = 64 * 1024 * 1024;
/** Of a busy cluster's segments, this many are enough if they have half of that size. */
const MERGED_LARGE_SEGMENTS_MIN = 16;
const WRITE_BYTES = 1024 * 1024;
/** Larger files are left as they are. */
const SMALL_SEGMENT_BYTES_MAX = 16 * 1024 * 1024;
/**
 * Segments that cover less than 20 seconds are merged first, then those that cover less than an hour. So each byte is
 * written three times: once when it is archived, and once in each merge.
 */
const MERGE_TIERS_MS = [20_000, 3_600_000];

/** Reads a file to its end. The caller takes note of the damage that it finds. */
type IsIntact = (name: string) => Promise<boolean>;

/**
 * Deletes the files that are not needed to restore any point in the last `keepMs`, and merges small files. The current
 * time is capped at the latest time that the replicas reported, so that a fast local clock cannot cause the archive to be
 * deleted. A step that fails stops no other.
 * @param replicaNowMs the cluster's current time, if known. The files of an idle cluster do not show that time passes
 * @throws the first failure that no damaged file explains
 */
export async function maintainArchive(
  directory: ArchiveDirectory,
  report: ArchiveReport,
  keepMs: number,
  nowMs = Date.now(),
  replicaNowMs = 0,
  isIntact: IsIntact = async () => true,
): Promise<void> {
  const { bases, segments, logWindows } = report;
  const newestMs = Math.max(replicaNowMs, maxOf(bases, 'wallMs'), maxOf(segments, 'latestMs'));
  const failures: unknown[] = [];
  await deleteExpired(directory, report, Math.min(nowMs, newestMs) - keepMs, isIntact).catch(
    (error: unknown) => failures.push(error),
  );
  const remaining = new Set(await directory.dataFiles());
  for (const run of logWindows.flatMap((window) => runsToMerge(window, keepMs))) {
    const merged = run.filter(({ name }) => remaining.has(name));
    try {
      await mergeSegments(directory, merged);
    } catch (error) {
      let isExplained = false;
      for (const { name } of merged) if (!(await isIntact(name))) isExplained = true;
      if (!isExplained) failures.push(error);
    }
  }
  if (failures.length > 0) throw failures[0];
}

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

/**
 * Deletes what is not needed to restore any point since `cutoffMs`.
 *
 * Rule: the base backup that becomes the oldest is read to its end first.
 * Why: if it is damaged, only the files before it can restore the points that follow it.
 */
async function deleteExpired(
  directory: ArchiveDirectory,
  { bases, segments, damagedFiles }: Pick<ArchiveReport, 'bases' | 'segments' | 'damagedFiles'>,
  cutoffMs: number,
  isIntact: IsIntact,
): Promise<void> {
  const oldestKept = lastBaseBy(bases, segments, cutoffMs);
  const expired = expiredFilesOf(bases, segments, cutoffMs);
  if (oldestKept === undefined) {
    // The log before the first base backup stays for its period, because a copy of a lost earlier backup may exist.
    const old = segments.filter(
      (each) => expired.includes(each.name) && Math.max(each.completeMs, each.latestMs) <= cutoffMs,
    );
    if (old.length > 0) await directory.remove(old.map(({ name }) => name));
    return;
  }
  const { slot } = oldestKept;
  for (const { name } of damagedFiles)
    if ((lastSlotOf(name) ?? 0) <= slot && !(await directory.isDanglingLink(name))) expired.push(name);
  // The segments that a service has written in a format of its own cannot be shortened.
  const spanning = segments.filter(
    ({ name, first, last }) => first <= slot && slot < last && name === segmentName(first, last),
  );
  if (expired.length + spanning.length === 0 || !(await isIntact(oldestKept.name))) return;
  // These go first, so that a full disk gets space for the shortened segment.
  if (expired.length > 0) await directory.remove(expired);
  for (const segment of spanning) {
    try {
      await writeSegmentTail(directory, segment, slot);
    } catch (error) {
      // The points before the damage can still be restored. The file expires with the next base backup.
      if (!(await isIntact(segment.name)) || isArchiveDamage(error)) continue;
      throw error;
    }
    await directory.remove([segment.name]);
  }
}

/** The runs of consecutive segments that should each become one. They do not overlap. A pure function. */
function runsToMerge(window: RecoveryWindow, keepMs: number): (readonly ArchiveSegment[])[] {
  const tierMsMax = retentionStepMs(keepMs) / MERGED_SEGMENTS_MAX;
  const runs: (readonly ArchiveSegment[])[] = [];
  for (const tierMs of MERGE_TIERS_MS)
    runs.push(...mergeableRuns(window, Math.min(tierMs, tierMsMax), new Set(runs.flat())));
  return runs;
}

/** The long enough runs of consecutive small segments that each cover less than `tierMs`, and are not `taken`. */
function mergeableRuns(
  { segments, bases }: RecoveryWindow,
  tierMs: number,
  taken: ReadonlySet<ArchiveSegment>,
): (readonly ArchiveSegment[])[] {
  let run: ArchiveSegment[] = [];
  let runBytes = 0;
  const runs = [run];
  // A segment covers the time from the end of the previous segment to its own `completeMs`.
  let previous = { completeMs: bases[0]?.wallMs ?? 0, last: 0 };
  for (const segment of segments) {
    const isSmall =
      segment.bytes < SMALL_SEGMENT_BYTES_MAX &&
      segment.completeMs - previous.completeMs < tierMs &&
      !taken.has(segment);
    const isFull = run.length >= MERGED_SEGMENTS_MAX || runBytes + segment.bytes > MERGED_BYTES_MAX;
    if (!isSmall || isFull || segment.first !== previous.last + 1) {
      run = [];
      runBytes = 0;
      runs.push(run);
    }
    previous = segment;
    if (!isSmall) continue;
    run.push(segment);
    runBytes += segment.bytes;
  }
  return runs.filter(isWorthMerging);
}

function isWorthMerging(run: readonly ArchiveSegment[]): boolean {
  const isLarge = run.reduce((sum, { bytes }) => sum + bytes, 0) >= MERGED_BYTES_MAX / 2;
  return run.length >= (isLarge ? MERGED_LARGE_SEGMENTS_MIN : MERGED_SEGMENTS_MIN);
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
  const blocks: Buffer[] = [LOG_MAGIC];
  let bufferedBytes = 0;
  const writeBlocks = async (): Promise<void> => {
    const bytes = Buffer.concat(blocks.splice(0));
    bufferedBytes = 0;
    hash.update(bytes);
    await file.write(bytes);
  };
  try {
    for (const segment of segments)
      for await (const { item, bytes } of readSegmentBlocks(directory, segment)) {
        if (item.type === 'end') continue;
        blocks.push(bytes);
        bufferedBytes += bytes.length;
        if (bufferedBytes >= WRITE_BYTES) await writeBlocks();
      }
    await writeBlocks();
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
