/**
 * `kvctl restore-keys`: sets a key, or all keys with a prefix, back to an earlier state in a running cluster. It puts
 * the old values and deletes keys that did not exist then, as a new write. The earlier state comes from the cluster's
 * own history of revisions, from a backup file, or from an archive (a continuous backup, which can be read as of any
 * time).
 */
import { type KvdClient, restoreWith } from '@kvd/client';
import {
  type Entry,
  type Erasure,
  type KeyToRestore,
  prefixEnd,
  rangeOfKey,
  restoreChangeJson,
  restoreCountsJson,
} from '@kvd/store-protocol';
import type { RestorePoint, UnpurgedErasures } from '@kvd/recovery';
import {
  checkUnpurgedErasures,
  erasuresOption,
  readErasuresFile,
  reportUnknownErasures,
} from '../backup/erasures-file.js';
import { withScratchDirectory } from '../backup/scratch-directory.js';
import { withRecoveryModule } from '../backup/with-recovery.js';
import { KEY_WRITE_OPTIONS } from '../cli/define/globals.js';
import { timeOption, flag, optionalText, number, scratch } from '../cli/option-kinds.js';
import { command, type CommandRows } from '../cli/command-table.js';
import { type Context, defined } from '../context.js';
import { refused, usage } from '../errors.js';
import { expiryColumn, pointInTimeText, timeOf } from '../io/entries.js';
import { openInput } from '../io/input.js';
import { textOf } from '../replicas.js';

export const RESTORE_COMMANDS: CommandRows = {
  'restore-keys [prefix]': command({
    summary: 'restore keys to an earlier state',
    globalOptions: KEY_WRITE_OPTIONS,
    options: {
      prefix: optionalText('restore the keys with this prefix'),
      key: optionalText('restore only this key'),
      revision: number('restore to this revision; kvctl log shows revisions'),
      at: timeOption('restore to this time, such as 2026-01-31T12:00:00Z; local time without the Z'),
      archive: optionalText('read the keys from this archive, with --revision or --at'),
      backup: optionalText('read the keys from this backup file'),
      erasures: erasuresOption,
      scratch,
      'dry-run': flag('only show what would change'),
      'if-unchanged-since': number('do nothing if any of the keys changed after this revision [now]'),
      'in-parts': flag('use several transactions if one is not enough'),
    },
    epilogue:
      'Runs as one transaction. Exits with 1 when one of the keys is changed or erased concurrently. ' +
      'A lease in a backup or archive of another cluster is used only if the key still holds it, or if this cluster inherited it in a restore. ' +
      'If a key in a backup or archive has expired, a newer key of that name is never deleted.\n\n' +
      'Keys that this cluster has erased are left as they are. --erasures is needed only for a copy of another ' +
      'cluster, or for one that is older than a removed erasure record. The command warns in these cases. To decide ' +
      'whether a copy of another cluster is older than an erasure, it also relies on the clocks of the two clusters.',
    run: async (context, { prefix, key, inParts, dryRun, ifUnchangedSince, ...args }) => {
      const { out } = context;
      const { selector, bounds } = selectKeys(context, key, prefix);
      const listed = await readErasuresFile(args.erasures);
      // `source` is null if the old values come from the cluster's own history.
      await withSource(args, bounds, async (source) => {
        if (source !== null && args.at !== undefined)
          out.log(`as of ${pointInTimeText(source.revision, source.changedMs, args.at)}`);
        await context.withClient(async (client) => {
          const revision = source?.revision ?? (await pointOf(context, client, args)).revision ?? 0;
          // True if the backup or archive comes from another cluster, whose lease ids may refer to other leases.
          const isFromOtherCluster = source !== null && source.clusterId !== (await clusterIdOf(context));
          const isErased = await erasedKeyFilterOf(source, revision, listed);
          if (listed !== undefined || isFromOtherCluster || (await hasForgottenSince(client, source))) {
            if (source?.unpurged !== undefined) checkUnpurgedErasures(context, source.unpurged, listed);
            reportUnknownErasures(context, listed);
          }
          let restoredCount = 0;
          // Called with the keys of each transaction. There are several transactions only with --in-parts.
          const onPart = async (keys: readonly KeyToRestore[]): Promise<void> => {
            if (dryRun)
              for (const keyToRestore of keys)
                await out.result(restoreChangeJson(keyToRestore), changeText(context, keyToRestore));
            else if (restoredCount > 0) out.log(`${restoredCount + keys.length} keys so far`);
            restoredCount += keys.length;
          };
          const options = {
            ...selector,
            revision,
            inParts,
            dryRun,
            ...context.changeOptions,
            ...defined({ ifUnchangedSince, signal: context.stop }),
          };
          // Without `past`, restoreWith() reads the old entries from the cluster's history.
          const result = await restoreWith(client, options, {
            past: source?.entries,
            isForeign: isFromOtherCluster,
            copiedMs: isFromOtherCluster ? source.point.wallMs : null,
            isSkipped: isErased,
            onPart,
          });
          await printResult(context, result, { dryRun, inParts });
        });
      });
    },
  }),
};

/**
 * Parses --key or PREFIX into the keys to restore, in two forms: `selector` for the client, and `bounds` for reading a
 * backup or an archive.
 * @throws CliError usage unless exactly one of them is given
 */
function selectKeys(
  context: Context,
  key: string | undefined,
  prefix: string | undefined,
): { readonly selector: { key: Uint8Array } | { prefix: Uint8Array }; readonly bounds: KeyRangeToRestore } {
  if ((key === undefined) === (prefix === undefined))
    throw usage('restore-keys needs either PREFIX or --key K');
  // In a script, an empty prefix usually comes from an unset variable.
  if (prefix === '') throw usage('the prefix needs at least one byte');
  if (key !== undefined) {
    const keyBytes = context.key(key);
    return { selector: { key: keyBytes }, bounds: rangeOfKey(keyBytes) };
  }
  const prefixBytes = context.bytes(prefix);
  return { selector: { prefix: prefixBytes }, bounds: { from: prefixBytes, to: prefixEnd(prefixBytes) } };
}

/**
 * Prints the summary line. The counts are of keys: `same` already had the old value, and `withoutLease` were left
 * out, because their lease can no longer be used.
 */
async function printResult(
  { out }: Context,
  result: Awaited<ReturnType<typeof restoreWith>>,
  { dryRun, inParts }: { readonly dryRun: boolean; readonly inParts: boolean },
): Promise<void> {
  const {
    put,
    deleted,
    same,
    withoutLease,
    expired = 0,
    erased = 0,
    system = 0,
    transactions,
    ifUnchangedSince: comparedAtRevision,
  } = result;
  const counts = restoreCountsJson({
    put,
    deleted,
    same,
    withoutLease,
    expired,
    ...(erased > 0 && { erased }),
    ...(system > 0 && { system }),
  });
  if (system > 0)
    out.log(
      `kvctl: system keys left as they are: ${system}. Locks and workers are never restored, and jobs and journals only by a prefix that begins with kvd/`,
    );
  const erasedText = erased === 0 ? '' : `, ${erased} left as they are because their past was erased`;
  const lostLeaseText =
    withoutLease === 0
      ? ''
      : `, ${withoutLease} not restored because their lease has ended or belongs to another`;
  const expiredText = expired === 0 ? '' : `, ${expired} expired and not restored`;
  const transactionsText = transactions > 1 ? `, in ${transactions} transactions (--in-parts)` : '';
  if (dryRun)
    await out.result(
      { ...counts, transactions, ifUnchangedSince: comparedAtRevision },
      `${put} to restore, ${deleted} to delete, ${same} unchanged${lostLeaseText}${expiredText}${erasedText}${transactionsText}; --if-unchanged-since ${comparedAtRevision} applies exactly these changes`,
    );
  else
    await out.result(
      { revision: result.revision, ...counts, ...(inParts && { transactions }) },
      `${put} restored, ${deleted} deleted, ${same} unchanged${lostLeaseText}${expiredText}${erasedText}, revision ${result.revision}`,
    );
}

/**
 * Returns a predicate for the keys that --erasures or the archive show to be erased after the restored point. The
 * cluster checks its own erasures itself.
 */
async function erasedKeyFilterOf(
  source: KeyRestoreSource | null,
  revision: number,
  listed: readonly Erasure[] | undefined,
): Promise<(key: Uint8Array, past: Entry | null) => boolean> {
  if (source === null && listed === undefined) return () => false;
  const point = source?.point ?? { revision, wallMs: null, erasures: [] };
  return withRecoveryModule(async ({ erasedKeyFilter, missingErasures }) =>
    erasedKeyFilter(missingErasures(point, source?.unpurged?.erasures ?? [], listed ?? [])),
  );
}

/** True if the cluster has removed the record of an erasure that may be later than the backup or archive. */
async function hasForgottenSince(
  { erasureRecords }: KvdClient,
  source: KeyRestoreSource | null,
): Promise<boolean> {
  if (source === null) return false;
  const { forgottenMs } = await erasureRecords.check();
  return forgottenMs !== null && forgottenMs >= (source.point.wallMs ?? 0);
}

async function clusterIdOf(context: Context): Promise<string | undefined> {
  return (await context.replicas()).map((report) => textOf(report, 'clusterId')).find(Boolean);
}

/** Formats one line of a dry run. `past` is the entry to restore, or null if the key did not exist then. */
function changeText(context: Context, { key, past }: KeyToRestore): string {
  if (past === null) return `delete ${context.display(key)}`;
  return `put    ${context.display(key)}\t${context.display(past.value)}${expiryColumn(past)}`;
}

/** All keys k with from <= k < to. An empty `to` means no upper bound. */
type KeyRangeToRestore = ReturnType<typeof rangeOfKey>;

type SourceArgs = PointInTimeArgs & Readonly<Record<'archive' | 'backup' | 'scratch', string | undefined>>;

/** The keys of a backup or an archive. */
interface KeyRestoreSource {
  readonly clusterId: string;
  readonly revision: number;
  /** When the revision was created, if that was looked up. */
  readonly changedMs?: number | null;
  /** In key order. */
  readonly entries: AsyncIterable<Entry>;
  readonly point: RestorePoint;
  /** The erasures that an archive knows of, but has not purged yet. */
  readonly unpurged?: UnpurgedErasures;
}

/**
 * Validates the options that select the source, and runs `work` while the backup or archive is open. `work` gets null if
 * the keys come from the history of the cluster.
 *
 * @throws CliError usage, refused
 */
async function withSource(
  { archive, backup, at: atMs, revision, scratch }: SourceArgs,
  keyRange: KeyRangeToRestore,
  work: (source: KeyRestoreSource | null) => Promise<void>,
): Promise<void> {
  const hasPointInTime = (revision ?? atMs) !== undefined;
  if (archive !== undefined && backup !== undefined)
    throw usage('--archive and --backup are mutually exclusive');
  if (backup !== undefined) {
    if (hasPointInTime)
      throw usage('a backup is a single point in time: --revision and --at cannot be combined with --backup');
    if (backup === '-') throw usage('--backup needs a file, because it is read twice');
    return withRecoveryModule(async ({ checkBackup, entriesOfBackup, restorePointOfBackup }) => {
      const checked = await checkBackup(await openInput(backup));
      const point = restorePointOfBackup(checked);
      const entries = entriesOfBackup(await openInput(backup), keyRange);
      try {
        await work({ clusterId: checked.header.clusterId, revision: point.revision, entries, point });
      } finally {
        await entries.return();
      }
    });
  }
  if (!hasPointInTime) {
    // The options that an archive needs are no advice for a directory that is not one.
    if (archive !== undefined)
      await withRecoveryModule(async ({ readStoreArchive }) =>
        readStoreArchive(new (await import('@kvd/archive')).ArchiveDirectory(archive)),
      );
    const requirement =
      archive === undefined
        ? 'restore-keys needs --revision N or --at TIME'
        : '--archive needs --at TIME or --revision N';
    throw usage(`${requirement}: the keys are restored to that point`);
  }
  if (archive === undefined) return work(null);
  return withRecoveryModule((recovery) =>
    withScratchDirectory(scratch, 'restore', async (scratchPath) => {
      const options = { scratch: scratchPath };
      const restored = await recovery.restoreFromArchive(archive, { revision, atMs }, options);
      const { state, clusterId, changedMs, wallMs } = restored;
      try {
        await work({
          clusterId,
          revision: state.revision,
          changedMs,
          entries: recovery.entriesOfState(state, keyRange),
          point: recovery.restorePointOf(state, wallMs),
          unpurged: await recovery.unpurgedErasures(archive, state.appliedThrough, options),
        });
      } finally {
        await restored.close();
      }
    }),
  );
}

/** Commands that read past state take either a revision or a time. */
interface PointInTimeArgs {
  readonly revision?: number | undefined;
  readonly at?: number | undefined;
}

/**
 * Returns the revision that --revision or --at selects, which is undefined if neither was given, and the time up to which
 * its keys count as expired (X4). For --at it also prints to stderr which revision was found. `kvctl get` and `scan` use
 * it too.
 */
export async function pointOf(
  { out }: Context,
  client: KvdClient,
  { revision, at: atMs }: PointInTimeArgs,
): Promise<{ readonly revision: number | undefined; readonly expiredMs: number }> {
  if (atMs === undefined) return { revision, expiredMs: 0 };
  const found = await client.pointInTime(atMs);
  if (found.revision === 0) throw refused(`nothing had been stored yet at ${timeOf(atMs)}`);
  out.log(`as of ${pointInTimeText(found.revision, found.madeMs, atMs)}`);
  return found;
}
