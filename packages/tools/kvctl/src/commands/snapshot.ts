/**
 * `kvctl snapshot`: saves a backup file of a running cluster, verifies such a file, and creates the data directories of
 * a new cluster from it, like `etcdctl snapshot`. `recovery` is the lazily loaded package @kvd/recovery, which
 * implements the file format. A backup's `header.head` summarizes its contents: revision, number of keys and hashes.
 */
import { KvdError } from '@kvd/client';
import type { CheckedBackup } from '@kvd/recovery';
import { randomBytes } from 'node:crypto';
import {
  erasuresOption,
  readErasuresFile,
  reappliedOutput,
  reportUnknownErasures,
} from '../backup/erasures-file.js';
import { fetchBytes } from '../backup/fetch-bytes.js';
import { type RecoveryModule, withRecoveryModule } from '../backup/with-recovery.js';
import { printRestored } from '../backup/print-restored.js';
import { SNAPSHOT_RESTORE_HELP, SNAPSHOT_SAVE_HELP, SNAPSHOT_STATUS_HELP } from '../backup/help-texts.js';
import { withScratchDirectory } from '../backup/scratch-directory.js';
import { READ_OPTIONS } from '../cli/define/globals.js';
import { flag, number, optionalText, scratch, text, single } from '../cli/option-kinds.js';
import { NEW_CLUSTER_OR_LOG_OPTIONS, REPLICA_ID_MAX, requirePeers } from '../cli/peers.js';
import { command, type CommandRows } from '../cli/command-table.js';
import type { Context } from '../context.js';
import { CliError, EXIT, unavailable, usage } from '../errors.js';
import { timeOf } from '../io/entries.js';
import { AtomicFileWriter, checkDirectory } from '../io/files.js';
import { stopwatch, withProgress } from '../io/progress.js';
import { requireReplicaPlatform } from '../platform.js';
import { type StopHandler, stoppable } from '../stop.js';

/** Imported lazily, because it loads LevelDB. */
const importLogBackups = () => import('../log/backups.js');

const backup = text('the backup; - reads it from stdin');

export const SNAPSHOT_COMMANDS: CommandRows = {
  'snapshot save <file>': command({
    summary: 'back up the cluster while it runs',
    globalOptions: READ_OPTIONS,
    options: {
      file: text('the file to write; - writes to stdout'),
      overwrite: flag('replace FILE if it exists'),
    },
    epilogue: SNAPSHOT_SAVE_HELP,
    run: (context, { file, overwrite }) =>
      withRecoveryModule(async (recovery) => {
        const { out } = context;
        if (file === '-' && out.isTerminal)
          throw usage('a backup is not written to a terminal: name a file, or redirect stdout');
        const elapsed = stopwatch();
        const sink = file === '-' ? null : await AtomicFileWriter.open(file, overwrite);
        return stoppable(context.stop, async (stop) => {
          try {
            const saved = await saveFromAny(context, recovery, sink, stop);
            await sink?.commit();
            const [ms, time] = elapsed();
            const json = { file, ...saved.fields, ms };
            const summary = `${saved.summary}, in ${time}`;
            // If the backup itself went to stdout, the summary must go to stderr.
            if (sink === null) out.log(out.format === 'json' ? JSON.stringify(json) : summary);
            else await out.result(json, summary);
            return EXIT.done;
          } finally {
            await sink?.close();
          }
        });
      }),
  }),

  'snapshot status <file>': command({
    summary: 'check a backup, and show what is in it',
    globalOptions: [],
    options: {
      file: backup,
      erasures: single(
        optionalText('count the erasures in this file of kvctl erasures --save that the backup lacks'),
      ),
    },
    epilogue: SNAPSHOT_STATUS_HELP,
    run: ({ out }, { file, ...args }) =>
      withRecoveryModule(async (recovery) => {
        const listed = await readErasuresFile(args.erasures, file);
        const { openBackup, printBackupStatus } = await importLogBackups();
        const { isOfLog, bytes } = await openBackup(file);
        if (isOfLog) return printBackupStatus(out, file, bytes, args);
        if (listed !== undefined) reportUnknownErasures({ out }, listed);
        try {
          const checked = await withProgress('checking', 'keys', (show) => recovery.checkBackup(bytes, show));
          const point = recovery.restorePointOfBackup(checked);
          const json = {
            file,
            ...backupJson(checked),
            ...(listed && { missingErasures: recovery.missingErasures(point, listed).length }),
          };
          await out.result(json, (await import('../io/fitted-table.js')).fieldsTable(json));
          return EXIT.done;
        } catch (error) {
          if (!(error instanceof recovery.BackupError)) throw error;
          const { kind, message } = error;
          await out.result({ file, whole: false, kind, message }, `${file}: ${message}`);
          return EXIT.negative;
        }
      }),
  }),

  'snapshot restore <file>': command({
    summary: 'create a new cluster from a backup',
    globalOptions: [],
    options: {
      file: backup,
      ...NEW_CLUSTER_OR_LOG_OPTIONS,
      id: number('for kvd/log, the replica id of the only member [1]', 1, REPLICA_ID_MAX),
      erasures: erasuresOption,
      scratch,
    },
    epilogue: SNAPSHOT_RESTORE_HELP,
    run: (context, { file, data, id, ...args }) =>
      withRecoveryModule(async (recovery) => {
        requireReplicaPlatform();
        checkDirectory(data);
        const erasures = await readErasuresFile(args.erasures, file);
        const { openBackup, restoreBackup } = await importLogBackups();
        const { isOfLog, bytes: input } = await openBackup(file);
        if (isOfLog) return restoreBackup(context.out, input, { data, id }, args);
        // The options that a backup of the store needs are no advice for a file that is not one.
        if (id !== undefined || args.peers === undefined) await checkHeader(recovery, input);
        if (id !== undefined) throw usage('--id is only for a backup of kvd/log; --peers has the ids');
        const members = requirePeers(args.peers);
        const elapsed = stopwatch();
        const restored = await withProgress('restoring', 'keys', async (onProgress) => {
          const options = {
            clusterId: randomBytes(16).toString('hex'),
            members,
            revisionStep: args.revisionStep,
            onProgress,
          };
          if (erasures === undefined)
            return { ...(await recovery.restoreBackup(data, input, options)), reapplied: undefined };
          return withScratchDirectory(args.scratch, 'restore', (path) =>
            recovery.restoreBackupWithErasures(data, input, { ...options, erasures, scratch: path }),
          );
        });
        const { backup: read, cluster } = restored;
        const [ms, time] = elapsed();
        const erased = reappliedOutput(restored.reapplied);
        const isUnchanged = cluster.contentHash === read.header.head.contentHash.toString();
        reportUnknownErasures(context, erasures);
        await printRestored(context, cluster, { backup: backupJson(read), ...erased.fields, ms }, [
          `restored ${cluster.keys} keys, content hash ${cluster.contentHash}${isUnchanged ? ' as in the backup' : ''}, in ${time}`,
          ...erased.lines,
          `new cluster ${cluster.clusterId}, revision ${cluster.revision} (the backup's was ${read.header.head.revision})`,
        ]);
      }),
  }),
};

/** Consumes the beginning of a backup of the store. @throws BackupError */
async function checkHeader(recovery: RecoveryModule, backup: AsyncIterable<Buffer>): Promise<void> {
  const decoder = new recovery.BackupDecoder();
  for await (const bytes of backup) {
    decoder.push(bytes);
    if (decoder.header) return;
  }
  decoder.finish();
}

/** What `snapshot save` prints. */
interface SavedBackup {
  readonly fields: object;
  readonly summary: string;
}

/**
 * Saves a backup from the first endpoint that can deliver a complete one.
 * @param sink null for stdout
 */
async function saveFromAny(
  context: Context,
  recovery: RecoveryModule,
  sink: AtomicFileWriter | null,
  stop: StopHandler,
): Promise<SavedBackup> {
  const { identifyBackup, saveBackup } = await importLogBackups();
  const { endpoints, consistencyQuery, timeoutMs, tls, out } = context;
  const options = { timeoutMs, signal: stop.signal, tls };
  for (const [i, address] of endpoints.entries()) {
    let hasReceivedBytes = false;
    const write = async (bytes: Buffer): Promise<void> => {
      hasReceivedBytes = true;
      await (sink === null ? out.writeUnescaped(bytes) : sink.write(bytes));
    };
    try {
      const response = fetchBytes(address, `/v1/snapshot?${consistencyQuery}`, options);
      const { isOfLog, bytes } = await identifyBackup(response);
      return await (isOfLog ? saveBackup(address, bytes, write) : saveStoreBackup(recovery, bytes, write));
    } catch (error) {
      // Try the next endpoint only if the replica caused the error, not Ctrl-C or the local disk. It is also too late
      // once bytes have gone to stdout, which unlike a file cannot be rewound.
      const isReplicaError = error instanceof KvdError || error instanceof CliError;
      if (
        stop.receivedSignal !== null ||
        !isReplicaError ||
        (hasReceivedBytes && sink === null) ||
        i + 1 === endpoints.length
      )
        throw error;
      await sink?.restart();
      out.log(`kvctl: ${error.message}; trying the next replica`);
    }
  }
  throw unavailable('no replica was contacted');
}

/** The bytes are written unchanged. They are decoded only to verify the backup and to show progress. */
async function saveStoreBackup(
  recovery: RecoveryModule,
  backup: AsyncIterable<Buffer>,
  write: (bytes: Buffer) => Promise<void>,
): Promise<SavedBackup> {
  const decoder = new recovery.BackupDecoder();
  const saved = await withProgress('saving', 'keys', async (show) => {
    for await (const bytes of backup) {
      decoder.push(bytes);
      await write(bytes);
      show(decoder.keys, decoder.header?.head.keys ?? 0);
    }
    return decoder.finish();
  });
  const { keys, revision, contentHash } = saved.header.head;
  return {
    fields: backupJson(saved),
    summary: `saved ${keys} keys at revision ${revision}, ${saved.bytes} bytes, content hash ${contentHash.toString()}`,
  };
}

/**
 * The JSON object that `snapshot save` and `snapshot status` print. `whole` means that the backup is complete and
 * undamaged. `slot` is the last position of the Paxos log that the backup includes. `sessions`, `leases` and
 * `idempotencyKeys` are counts.
 */
function backupJson({ header, ...found }: CheckedBackup): Record<string, unknown> {
  const { version, clusterId, replicaId, wallMs, compactRevision, head } = header;
  return {
    whole: true,
    clusterId,
    replica: replicaId,
    takenAt: timeOf(wallMs),
    ...(version !== '' && { version }),
    slot: head.appliedThrough,
    revision: head.revision,
    compactRevision,
    keys: head.keys,
    sessions: found.sessions,
    leases: found.leases,
    idempotencyKeys: found.idempotencyKeys,
    stateHash: head.runningHash.toString(),
    contentHash: head.contentHash.toString(),
    members: (head.configurations.at(-1)?.configuration.members ?? []).map((member) => ({
      id: member.replicaId,
      address: member.address,
      role: member.role,
    })),
    bytes: found.bytes,
  };
}
