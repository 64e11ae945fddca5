/**
 * `kvctl archive`: continuous archiving of the store or of kvd/log, and point-in-time recovery of the store.
 *
 * An archive is a directory of base snapshots (full backups) and segments (files with consecutive slots, or positions,
 * of the replicated log). A restore replays the log on a base snapshot. If replicas truncated slots before they were
 * archived, the archive has a gap. A recovery window is a stretch between gaps that can be restored.
 *
 * Each command is keyed by its usage string. `withRecoveryModule()` imports @kvd/recovery on demand.
 */
import { parseMetricsAddress } from '../archive/metrics-port.js';
import {
  checkUnpurgedErasures,
  erasuresOption,
  readErasuresFile,
  reappliedOutput,
  reportUnknownErasures,
} from '../backup/erasures-file.js';
import { ARCHIVE_RESTORE_HELP, ARCHIVE_RUN_HELP, ARCHIVE_STATUS_HELP } from '../backup/help-texts.js';
import { withScratchDirectory } from '../backup/scratch-directory.js';
import { withRecoveryModule } from '../backup/with-recovery.js';
import { printRestored } from '../backup/print-restored.js';
import { CONNECTION_OPTIONS } from '../cli/define/globals.js';
import { timeOption, number, read, scratch, parseDurationMs, text } from '../cli/option-kinds.js';
import { NEW_CLUSTER_OPTIONS, requirePeers } from '../cli/peers.js';
import { command, type CommandRows } from '../cli/command-table.js';
import { usage } from '../errors.js';
import { pointInTimeText, timeOf } from '../io/entries.js';
import { checkDirectory } from '../io/files.js';
import { stopwatch, withProgress } from '../io/progress.js';
import { requireReplicaPlatform } from '../platform.js';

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
      withRecoveryModule(async () =>
        (await import('../archive/run.js')).runArchiver(context, {
          path: archivePath,
          keepMs: keep,
          purgeWithinMs: purgeWithin,
          metrics,
        }),
      ),
  }),

  'archive status <directory>': command({
    summary: 'show the time ranges that can be restored',
    globalOptions: [],
    options: { directory },
    epilogue: ARCHIVE_STATUS_HELP,
    run: (context, args) =>
      withRecoveryModule(async () =>
        (await import('../archive/status.js')).printStatus(context.out, args.directory, 'summary'),
      ),
  }),

  'archive check <directory>': command({
    summary: 'verify the archive; list damaged or missing files',
    globalOptions: [],
    options: { directory },
    run: (context, args) =>
      withRecoveryModule(async () =>
        (await import('../archive/status.js')).printStatus(context.out, args.directory, 'full'),
      ),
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
        checkDirectory(args.data);
        await (await import('../archive/status.js')).refuseLogArchive(args.directory);
        // The options that an archive needs are no advice for a directory that is not one.
        if (args.peers === undefined)
          await recovery.readStoreArchive(
            new (await import('@kvd/archive')).ArchiveDirectory(args.directory),
          );
        const members = requirePeers(args.peers);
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
              members,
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
