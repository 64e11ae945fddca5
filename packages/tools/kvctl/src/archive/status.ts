/** Runs `kvctl archive status` and `kvctl archive check`. */
import { ArchiveDirectory, type ArchiveReport, type Verified, verifyArchive } from '@kvd/archive';
import { ARCHIVED_LOG } from '@kvd/log-library/archive';
import { checkStoreArchive, isPurgeOutstanding, loadPurgeRecord } from '@kvd/recovery';
import { EXIT, type ExitCode, refused } from '../errors.js';
import { timeOf } from '../io/entries.js';
import { fieldsTable } from '../io/fitted-table.js';
import type { Output } from '../io/output.js';
import { withProgress } from '../io/progress.js';

/** How much is read to the end, beginning with the newest files. */
const VERIFIED_BYTES_MAX = { summary: 128 * 1024 * 1024, full: Number.POSITIVE_INFINITY };
type Depth = keyof typeof VERIFIED_BYTES_MAX;
type OnFile = (done: number, total: number) => void;

/** An archive, with what only its service has to say. */
interface Description {
  readonly report: Verified<ArchiveReport>;
  readonly revisionName: string;
  readonly fields: object;
  readonly lines: readonly string[];
}

/**
 * Prints what can be restored. Returns exit code 1 if a file is damaged, there is a gap, or nothing can be restored. A
 * window's `completeMs` is the time up to which it has every change.
 */
export async function printStatus(out: Output, path: string, depth: Depth): Promise<ExitCode> {
  const directory = new ArchiveDirectory(path);
  const describe = (await isLogArchive(directory)) ? describeLog : describeStore;
  const { report, revisionName, ...own } = await withProgress('checking', 'files', (onFile) =>
    describe(directory, onFile, VERIFIED_BYTES_MAX[depth]),
  );
  const { clusterId, windows, bytes, damagedFiles, unreadFiles } = report;
  const last = windows.at(-1);
  const revision = last?.revision ?? null;
  const fields = {
    clusterId,
    from: timeOf(windows[0]?.bases[0]?.wallMs),
    to: timeOf(last?.completeMs),
    [revisionName]: revision,
    behindMs: last === undefined ? null : Math.max(0, Date.now() - last.completeMs),
    bytes,
  };
  const gaps = gapsOf(report);
  const lines = [
    fieldsTable(fields),
    ...(last === undefined ? ['nothing can be restored until archive run has taken a base snapshot'] : []),
    ...own.lines,
    ...gaps.map(({ from, to, afterRevision, beforeRevision }) =>
      beforeRevision === null
        ? `GAP: nothing after ${from} can be restored (after ${revisionName} ${afterRevision}) until archive run has fetched the missing log, or taken a new base snapshot`
        : `GAP: nothing between ${from} and ${to} can be restored (after ${revisionName} ${afterRevision}, before ${beforeRevision})`,
    ),
    ...damagedFiles.map(({ name, reason }) => `DAMAGED: ${name}: ${reason.replace(`${name}: `, '')}`),
    ...(unreadFiles === 0
      ? []
      : [`not verified: ${unreadFiles} large or older files, which kvctl archive check reads`]),
  ];
  // The JSON has `revision` for both services, so that one script can monitor either.
  await out.result(
    { ...fields, revision, ...own.fields, gaps, damages: damagedFiles, unreadFiles },
    lines.join('\n'),
  );
  return damagedFiles.length === 0 && last !== undefined && gaps.length === 0 ? EXIT.done : EXIT.negative;
}

/** @throws CliError refused */
export async function refuseLogArchive(path: string): Promise<void> {
  if (await isLogArchive(new ArchiveDirectory(path)))
    throw refused(
      `${path} is an archive of kvd/log, which only the application's machine can replay: use replayLog({ archive, machine }), and then restoreLog()`,
    );
}

async function isLogArchive(directory: ArchiveDirectory): Promise<boolean> {
  return (await directory.service()) === 'kvd/log';
}

async function describeLog(
  directory: ArchiveDirectory,
  onFile: OnFile,
  bytesMax: number,
): Promise<Description> {
  const { backups, revisionName } = ARCHIVED_LOG;
  const report = await verifyArchive(directory, ARCHIVED_LOG, { onFile, bytesMax });
  return { report, revisionName, fields: { service: backups.service }, lines: [] };
}

async function describeStore(
  directory: ArchiveDirectory,
  onFile: OnFile,
  bytesMax: number,
): Promise<Description> {
  const report = await checkStoreArchive(directory, onFile, bytesMax);
  const firstBase = report.windows[0]?.bases[0];
  const record = await loadPurgeRecord(directory);
  const fields = {
    purgedThrough: record.purgedThrough,
    purgeOutstanding: isPurgeOutstanding(record),
    redactedThroughRevision: report.redactedWindows.at(-1)?.revision ?? null,
    // False again once retention has deleted the base backup of that purge.
    shortenedByErasure: firstBase?.slot === record.shortenedToSlot,
  };
  const lines = [
    ...(fields.shortenedByErasure
      ? [`SHORTENED: an erasure has removed the recovery points before ${timeOf(firstBase?.wallMs)}`]
      : []),
    ...(fields.redactedThroughRevision === null
      ? []
      : [
          `redacted: points up to revision ${fields.redactedThroughRevision} are restored without erased keys, sessions and idempotency keys`,
        ]),
    ...(fields.purgeOutstanding
      ? ['PURGE OUTSTANDING: the files may contain erased values until archive run has purged them']
      : []),
  ];
  return { report, revisionName: 'revision', fields, lines };
}

/**
 * The stretches that cannot be restored. A gap follows every window but the last. One follows the last, too, if there
 * are later segments that do not connect to it: they become a window only once they have a base snapshot. So it does
 * if the archiver had reached a later slot, whose files are then missing, as after an interrupted copy.
 */
function gapsOf({ windows, segments, reachedSlot }: ArchiveReport) {
  const lastWindow = windows.at(-1);
  const endsWithGap =
    lastWindow !== undefined &&
    (reachedSlot > lastWindow.lastSlot || segments.some(({ first }) => first > lastWindow.lastSlot + 1));
  const windowsBeforeGaps = endsWithGap ? windows : windows.slice(0, -1);
  return windowsBeforeGaps.map((windowBefore, i) => {
    // The gap ends at the first base snapshot of the next window, if there is one.
    const nextBase = windows[i + 1]?.bases[0];
    return {
      from: timeOf(windowBefore.completeMs),
      to: timeOf(nextBase?.wallMs),
      afterRevision: windowBefore.revision,
      beforeRevision: nextBase?.revision ?? null,
    };
  });
}
