/**
 * `kvctl archive`: continuous archiving of a cluster, and point-in-time recovery into a new cluster.
 *
 * An archive is a directory of base snapshots (full backups) and segments (files with consecutive slots, or positions,
 * of the replicated log). A restore replays the log on a base snapshot. If replicas truncated slots before they were
 * archived, the archive has a gap. A recovery window is a stretch between gaps that can be restored.
 *
 * Each command is keyed by its usage string. `withRecoveryModule()` imports @kvd/recovery on demand.
 */
import type { ArchiveDirectory, ArchiveReport } from '@kvd/recovery';
import { parseMetricsAddress, serveMetrics } from '../archive/metrics-port.js';
import {
  checkUnpurgedErasures,
  erasuresOption,
  readErasuresFile,
  reappliedOutput,
  reportUnknownErasures,
} from '../backup/erasures-file.js';
import { ARCHIVE_RESTORE_HELP, ARCHIVE_RUN_HELP, ARCHIVE_STATUS_HELP } from '../backup/help-texts.js';
import { withScratchDirectory } from '../backup/scratch-directory.js';
import { type RecoveryModule, withRecoveryModule } from '../backup/with-recovery.js';
import { printRestored } from '../backup/print-restored.js';
import { CONNECTION_OPTIONS } from '../cli/define/globals.js';
import { timeOption, number, read, scratch, parseDurationMs, text } from '../cli/option-kinds.js';
import { NEW_CLUSTER_OPTIONS } from '../cli/peers.js';
import { command, type CommandRows } from '../cli/command-table.js';
import type { Context } from '../context.js';
import { EXIT, type ExitCode, usage } from '../errors.js';
import { pointInTimeText, timeOf } from '../io/entries.js';
import { stopwatch, withProgress } from '../io/progress.js';
import { requireReplicaPlatform } from '../platform.js';
import { StopHandler } from '../stop.js';

const directory = text('the archive directory');

/** Parses --keep into ms. Seconds are not accepted as a unit. */
function parseRetention(input: string): number {
  if (parseDurationMs(input) > 0 && !input.endsWith('s')) return parseDurationMs(input);
  throw usage(`--keep: expected a duration such as 30d, 12h or 90m, got '${input}'`);
}

function parsePurgePeriod(input: string): number {
  if (parseDurationMs(input) > 0) return parseDurationMs(input);
  throw usage(`--purge-within: expected a duration such as 7d, 12h or 90m, got '${input}'`);
}

/** What a recovery point from before a purge lacks, as JSON and as text. */
const OMITTED = ['sessions', 'idempotencyKeys'];
const OMITTED_TEXT =
  'sessions and idempotency keys are not restored, because this point precedes a purge: a retry of an earlier write is applied again';

export const ARCHIVE_COMMANDS: CommandRows = {
  'archive run <directory>': command({
    summary: 'archive the cluster continuously until stopped',
    globalOptions: CONNECTION_OPTIONS,
    options: {
      directory,
      keep: read('retention period, such as 30d, 12h or 90m [forever]', parseRetention),
      'purge-within': read(
        'how long the archive may keep erased values, such as 7d [purge at once]',
        parsePurgePeriod,
      ),
      metrics: read('serve Prometheus metrics on this loopback PORT, or on HOST:PORT', parseMetricsAddress),
    },
    epilogue: ARCHIVE_RUN_HELP,
    run: (context, { directory: archivePath, keep = Number.POSITIVE_INFINITY, purgeWithin = 0, metrics }) =>
      withRecoveryModule(async (recovery) => {
        const { endpoints, timeoutMs, tls, out } = context;
        const { ArchiveFollower: Follower } = await import('../archive/follower.js');
        const archiveDirectory = new recovery.ArchiveDirectory(archivePath);
        // Throws if the directory is neither empty nor a valid archive.
        await archiveDirectory.clusterId();
        await archiveDirectory.create();
        const unlock = await recovery.lockArchive(archivePath);
        // Its signal aborts when kvctl is interrupted, as by Ctrl-C.
        const stop = new StopHandler(context.stop);
        let closeMetrics: (() => void) | undefined;
        try {
          const follower = await Follower.open(recovery, archiveDirectory, {
            endpoints,
            timeoutMs,
            tls,
            signal: stop.signal,
            keepMs: keep,
            purgeWithinMs: purgeWithin,
            report: (event, fields, message) =>
              out.result({ time: timeOf(Date.now()), event, ...fields }, `kvctl: ${message}`),
          });
          closeMetrics = metrics && (await serveMetrics(metrics, () => follower.metrics));
          await follower.run();
        } finally {
          stop.dispose();
          closeMetrics?.();
          await unlock();
        }
      }),
  }),

  'archive status <directory>': command({
    summary: 'show the time ranges that can be restored',
    globalOptions: [],
    options: { directory },
    epilogue: ARCHIVE_STATUS_HELP,
    run: (context, args) =>
      withRecoveryModule(async (recovery) => {
        const archiveDirectory = new recovery.ArchiveDirectory(args.directory);
        return printArchiveReport(
          context,
          recovery,
          archiveDirectory,
          await recovery.readArchive(archiveDirectory),
        );
      }),
  }),

  'archive check <directory>': command({
    summary: 'verify the archive; list damaged or missing files',
    globalOptions: [],
    options: { directory },
    run: (context, args) =>
      withRecoveryModule(async (recovery) => {
        const archiveDirectory = new recovery.ArchiveDirectory(args.directory);
        return printArchiveReport(
          context,
          recovery,
          archiveDirectory,
          await withProgress('checking', 'files', (onProgress) =>
            recovery.checkArchive(archiveDirectory, onProgress),
          ),
        );
      }),
  }),

  'archive restore <directory>': command({
    summary: 'create a new cluster from a point in time',
    globalOptions: [],
    options: {
      directory,
      at: timeOption(
        'restore to this time, such as 2026-01-31T12:00:00Z; local time without the Z [the latest]',
      ),
      revision: number('restore to this revision'),
      ...NEW_CLUSTER_OPTIONS,
      erasures: erasuresOption,
      scratch,
    },
    epilogue: ARCHIVE_RESTORE_HELP,
    run: (context, { at: atMs, revision, ...args }) =>
      withRecoveryModule(async (recovery) => {
        // Throws on an operating system on which replicas cannot run.
        requireReplicaPlatform();
        const listed = await readErasuresFile(args.erasures);
        const elapsed = stopwatch();
        await withScratchDirectory(args.scratch, 'restore', async (scratchPath) => {
          const restored = await withProgress('reading', 'keys', (onProgress) =>
            recovery.restoreFromArchive(
              args.directory,
              { atMs, revision },
              { scratch: scratchPath, onProgress },
            ),
          );
          try {
            // `comparedThrough` is the last slot at which the replayed state was verified against the replicas' state
            // hash. `changedMs` is when the restored revision was created.
            const { clusterId, state, comparedThrough, changedMs } = restored;
            const { appliedThrough: slot, revision: oldRevision } = state;
            // The latest point already includes every erasure in the log.
            const afterSlot = (atMs ?? revision) === undefined ? slot + 1 : slot;
            const unpurged = await recovery.unpurgedErasures(args.directory, afterSlot, {
              scratch: scratchPath,
            });
            checkUnpurgedErasures(context, unpurged, listed);
            const point = recovery.restorePointOf(state, restored.wallMs);
            const reapplied = await recovery.reapplyErasures(state, point, unpurged.erasures, listed ?? []);
            const erased = reappliedOutput(
              listed !== undefined || reapplied.applied > 0 ? reapplied : undefined,
            );
            // Writes the data directories of the new cluster, one for each member in --peers, below --data.
            const cluster = await recovery.bootstrapFromRestoredState(
              restored,
              args.data,
              args.peers,
              args.revisionStep,
            );
            const [ms, elapsedText] = elapsed();
            const archive = {
              clusterId,
              slot,
              revision: oldRevision,
              changed: timeOf(changedMs),
              comparedThrough,
              ...(restored.isRedacted && { omitted: OMITTED }),
            };
            const verificationText =
              comparedThrough >= slot
                ? "verified against the replicas' state"
                : `verified against the replicas' state up to slot ${comparedThrough} of ${slot}`;
            reportUnknownErasures(context, listed);
            await printRestored(context, cluster, { archive, ...erased.fields, ms }, [
              `restored ${cluster.keys} keys as of ${pointInTimeText(oldRevision, changedMs, atMs)}`,
              `${verificationText}, in ${elapsedText}`,
              ...(restored.isRedacted ? [OMITTED_TEXT] : []),
              ...erased.lines,
              `new cluster ${cluster.clusterId}, revision ${cluster.revision}`,
            ]);
          } finally {
            await restored.close();
          }
        });
      }),
  }),
};

/**
 * Prints what can be restored. Returns exit code 1 if a file is damaged, there is a gap, or nothing can be restored. A
 * window's `completeMs` is the time up to which it has every change.
 */
async function printArchiveReport(
  { out }: Context,
  recovery: RecoveryModule,
  archiveDirectory: ArchiveDirectory,
  { clusterId, windows, redactedWindows, segments, bytes, damagedFiles }: ArchiveReport,
): Promise<ExitCode> {
  const last = windows.at(-1);
  const fields = {
    clusterId,
    from: timeOf(windows[0]?.bases[0]?.wallMs),
    to: timeOf(last?.completeMs),
    revision: last?.revision ?? null,
    behindMs: last === undefined ? null : Math.max(0, Date.now() - last.completeMs),
    bytes,
  };
  const gaps = gapsOf({ windows, segments });
  const purgeRecord = (await recovery.readPurgeRecord(archiveDirectory)) ?? recovery.EMPTY_PURGE_RECORD;
  const purge = {
    purgedThrough: purgeRecord.purgedThrough,
    purgeOutstanding: recovery.isPurgeOutstanding(purgeRecord),
    redactedThroughRevision: redactedWindows.at(-1)?.revision ?? null,
    // False again once retention has deleted the base backup of that purge.
    shortenedByErasure: windows[0]?.bases[0]?.slot === purgeRecord.shortenedToSlot,
  };
  const lines = [
    (await import('../io/fitted-table.js')).fieldsTable(fields),
    ...(last === undefined ? ['nothing can be restored until archive run has taken a base snapshot'] : []),
    ...(purge.shortenedByErasure
      ? [`SHORTENED: an erasure has removed the recovery points before ${fields.from}`]
      : []),
    ...(purge.redactedThroughRevision === null
      ? []
      : [
          `redacted: points up to revision ${purge.redactedThroughRevision} are restored without erased keys, sessions and idempotency keys`,
        ]),
    ...(purge.purgeOutstanding
      ? ['PURGE OUTSTANDING: the files may contain erased values until archive run has purged them']
      : []),
    ...gaps.map(({ from, to, afterRevision, beforeRevision }) =>
      beforeRevision === null
        ? `GAP: nothing after ${from} can be restored (after revision ${afterRevision}) until archive run has taken a new base snapshot`
        : `GAP: nothing between ${from} and ${to} can be restored (after revision ${afterRevision}, before ${beforeRevision})`,
    ),
    ...damagedFiles.map(({ name, reason }) => `DAMAGED: ${name}: ${reason.replace(`${name}: `, '')}`),
  ];
  await out.result({ ...fields, ...purge, gaps, damages: damagedFiles }, lines.join('\n'));
  return damagedFiles.length === 0 && last !== undefined && gaps.length === 0 ? EXIT.done : EXIT.negative;
}

/**
 * The stretches that cannot be restored. A gap follows every window but the last. One follows the last, too, if there
 * are later segments that do not connect to it: they become a window only once they have a base snapshot.
 */
function gapsOf({ windows, segments }: Pick<ArchiveReport, 'windows' | 'segments'>) {
  const lastWindow = windows.at(-1);
  const hasLaterSegments =
    lastWindow !== undefined && segments.some(({ first: firstSlot }) => firstSlot > lastWindow.lastSlot + 1);
  const windowsBeforeGaps = hasLaterSegments ? windows : windows.slice(0, -1);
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
