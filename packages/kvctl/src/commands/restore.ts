/**
 * `kvctl restore-keys`: sets a key, or all keys with a prefix, back to an earlier state in a running cluster. It puts
 * the old values and deletes keys that did not exist then, as a new write. The earlier state comes from the cluster's
 * own history of revisions, from a backup file, or from an archive (a continuous backup, which can be read as of any
 * time).
 */
import { type KvdClient, restoreWith } from '@kvd/client';
import {
  type Entry,
  type KeyToRestore,
  prefixEnd,
  rangeOfKey,
  restoreChangeJson,
  restoreCountsJson,
  type ScanPage,
} from '@kvd/protocol';
import type { KvState } from '@kvd/state';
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
      scratch,
      'dry-run': flag('only show what would change'),
      'if-unchanged-since': number('do nothing if any of the keys changed after this revision [now]'),
      'in-parts': flag('use several transactions if one is not enough'),
    },
    epilogue: 'Runs as one transaction. Exits with 1 when one of the keys is changed concurrently.',
    run: async (context, { prefix, key, inParts, dryRun, ifUnchangedSince, ...args }) => {
      const { out } = context;
      const { selector, bounds } = selectKeys(context, key, prefix);
      // Null if the old values come from the cluster's own history.
      const source = await openSource(args, bounds);
      try {
        if (source !== null && args.at !== undefined)
          out.log(`as of ${pointInTimeText(source.revision, source.changedMs, args.at)}`);
        await context.withClient(async (client) => {
          const revision = source?.revision ?? (await revisionOf(context, client, args)) ?? 0;
          // True if the backup or archive comes from another cluster, whose lease ids refer to different leases.
          const isFromOtherCluster = source !== null && source.clusterId !== (await clusterIdOf(context));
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
            onPart,
          });
          await printResult(context, result, { dryRun, inParts });
        });
      } finally {
        await source?.close();
      }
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
 * Prints the summary line. The counts are of keys: `same` already had the old value, and `withoutLease` were restored
 * without their lease, which no longer exists.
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
    erased,
    transactions,
    ifUnchangedSince: comparedAtRevision,
  } = result;
  const counts = restoreCountsJson({ put, deleted, same, withoutLease, expired, ...defined({ erased }) });
  const erasedText = erased === undefined ? '' : `, ${erased} left as they are because their past was erased`;
  const lostLeaseText = withoutLease === 0 ? '' : ` (${withoutLease} without their former lease)`;
  const expiredText = expired === 0 ? '' : `, ${expired} expired and not restored`;
  const transactionsText = transactions > 1 ? `, in ${transactions} transactions (--in-parts)` : '';
  if (dryRun)
    await out.result(
      { ...counts, transactions, ifUnchangedSince: comparedAtRevision },
      `${put} to restore${lostLeaseText}, ${deleted} to delete, ${same} unchanged${expiredText}${erasedText}${transactionsText}; --if-unchanged-since ${comparedAtRevision} applies exactly these changes`,
    );
  else
    await out.result(
      { revision: result.revision, ...counts, ...(inParts && { transactions }) },
      `${put} restored${lostLeaseText}, ${deleted} deleted, ${same} unchanged${expiredText}${erasedText}, revision ${result.revision}`,
    );
}

async function clusterIdOf(context: Context): Promise<string | undefined> {
  return (await context.replicas()).map((report) => textOf(report, 'clusterId')).find(Boolean);
}

/** Formats one line of a dry run. `past` is the entry to restore, or null if the key did not exist then. */
function changeText(context: Context, { key, past, lostLease }: KeyToRestore): string {
  if (past === null) return `delete ${context.display(key)}`;
  const lostLeaseText = lostLease === 0 ? '' : `\t(without lease ${lostLease}, which no longer exists)`;
  return `put    ${context.display(key)}\t${context.display(past.value)}${lostLeaseText}${expiryColumn(past)}`;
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
  close(): Promise<unknown>;
}

const PAGE_TIMEOUT_MS = 60_000;

/**
 * Validates the options that select the source, and opens the backup or archive. Returns null if the keys come from the
 * history of the cluster.
 *
 * @throws CliError usage, refused
 */
async function openSource(
  { archive, backup, at: atMs, revision, scratch }: SourceArgs,
  keyRange: KeyRangeToRestore,
): Promise<KeyRestoreSource | null> {
  const hasPointInTime = (revision ?? atMs) !== undefined;
  if (archive !== undefined && backup !== undefined)
    throw usage('--archive and --backup are mutually exclusive');
  if (backup !== undefined) {
    if (hasPointInTime)
      throw usage('a backup is a single point in time: --revision and --at cannot be combined with --backup');
    if (backup === '-') throw usage('--backup needs a file, because it is read twice');
    return withRecoveryModule(async ({ checkBackup, entriesOfBackup }) => {
      const { clusterId, head } = (await checkBackup(await openInput(backup))).header;
      const entries = entriesOfBackup(await openInput(backup), keyRange);
      return { clusterId, revision: head.revision, entries, close: () => entries.return() };
    });
  }
  if (!hasPointInTime) {
    const requirement =
      archive === undefined
        ? 'restore-keys needs --revision N or --at TIME'
        : '--archive needs --at TIME or --revision N';
    throw usage(`${requirement}: the keys are restored to that point`);
  }
  if (archive === undefined) return null;
  return withRecoveryModule(async ({ restoreFromArchive }) => {
    const restoredArchive = await restoreFromArchive(archive, { revision, atMs }, { scratch });
    const { state, clusterId, changedMs } = restoredArchive;
    return {
      clusterId,
      revision: state.revision,
      changedMs,
      entries: entriesOf(state, keyRange),
      close: () => restoredArchive.close(),
    };
  });
}

/** Reads a key range, page by page, from the local state machine that was rebuilt from an archive. */
async function* entriesOf(
  state: KvState,
  { from, to }: KeyRangeToRestore,
): AsyncGenerator<Entry, void, void> {
  // Limit 0 means no limit, and revision 0 means the state's latest revision.
  const scanEverything = {
    limit: 0,
    keysOnly: false,
    countOnly: false,
    revision: 0,
    reverse: false,
  } as const;
  const request = {
    type: 'scan',
    timeoutMs: PAGE_TIMEOUT_MS,
    consistency: 'stale',
    to,
    ...scanEverything,
  } as const;
  for (let next: Uint8Array | null = from; next !== null; ) {
    const start: Uint8Array = next;
    const page = await new Promise<ScanPage>((resolve, reject) => {
      state.scan({ ...request, from: start }, (error, found) =>
        error === null ? resolve(found) : reject(error),
      );
    });
    yield* page.entries;
    next = page.next;
  }
}

/** Commands that read past state take either a revision or a time. */
interface PointInTimeArgs {
  readonly revision?: number | undefined;
  readonly at?: number | undefined;
}

/**
 * Returns the revision that --revision or --at selects, or undefined if neither was given. For --at it also prints to
 * stderr which revision was found. `kvctl get` and `scan` use it too.
 */
export async function revisionOf(
  { out }: Context,
  client: KvdClient,
  { revision, at: atMs }: PointInTimeArgs,
): Promise<number | undefined> {
  if (atMs === undefined) return revision;
  const found = await client.revisionAt(atMs);
  if (found.revision === 0) throw refused(`nothing had been stored yet at ${timeOf(atMs)}`);
  out.log(`as of ${pointInTimeText(found.revision, found.madeMs, atMs)}`);
  return found.revision;
}
