/** `kvctl restore-keys` restores keys from the history, a backup or an archive. */
import { restoreWith } from '@kvd/client';
import {
  type KeyToRestore,
  prefixEnd,
  rangeOfKey,
  type RestoreCounts,
  restoreChangeJson,
  restoreCountsJson,
} from '@kvd/protocol';
import type { Context } from '../context.js';
import { EXIT, type ExitCode, usage } from '../errors.js';
import { type Encoding, parseBytes, parseKey, printableAs } from '../io/bytes.js';
import { openSource, type Source } from '../archive/restore-source.js';
import { momentText, revisionOf } from '../past.js';
import { askReplicas, textOf } from '../replicas.js';

export interface RestoreKeysArgs {
  readonly prefix?: string | undefined;
  readonly key?: string | undefined;
  readonly revision?: number | undefined;
  readonly archive?: string | undefined;
  readonly backup?: string | undefined;
  readonly at?: number | undefined;
  readonly scratch?: string | undefined;
  readonly ifUnchangedSince?: number | undefined;
  readonly inParts: boolean;
  readonly dryRun: boolean;
}

type Keys = { readonly key: Uint8Array } | { readonly prefix: Uint8Array };

export async function restoreKeys(context: Context, args: RestoreKeysArgs): Promise<ExitCode> {
  const range = rangeOf(context, args);
  const source = await openSource(
    args,
    'key' in range ? rangeOfKey(range.key) : { from: range.prefix, to: prefixEnd(range.prefix) },
  );
  if (source === null) return restoreFrom(context, args, range, null);
  try {
    return await restoreFrom(context, args, range, source);
  } finally {
    await source.close();
  }
}

/** @param source null: the history of the cluster */
async function restoreFrom(
  context: Context,
  args: RestoreKeysArgs,
  range: Keys,
  source: Source | null,
): Promise<ExitCode> {
  const { inParts, dryRun, ifUnchangedSince } = args;
  const { out, encoding } = context;
  if (source === null && args.revision === undefined && args.at === undefined)
    throw usage('restore-keys needs --revision N or --at TIME: the keys become what they were then');
  if (source !== null && args.at !== undefined)
    context.out.note(`as of ${momentText(source.revision, source.changedMs, args.at)}`);
  return context.withClient(async (client) => {
    const revision = source?.revision ?? (await revisionOf(context, client, args)) ?? 0;
    const isForeign = source !== null && source.clusterId !== (await clusterIdOf(context));
    let restored = 0;
    const onPart = async (keys: readonly KeyToRestore[]): Promise<void> => {
      if (dryRun)
        for (const each of keys) await out.result(restoreChangeJson(each), changeText(each, encoding));
      else if (restored > 0) out.note(`${restored + keys.length} keys so far`);
      restored += keys.length;
    };
    const options = {
      ...range,
      revision,
      inParts,
      dryRun,
      ...context.note,
      ...(ifUnchangedSince !== undefined && { ifUnchangedSince }),
    };
    const done = await restoreWith(
      client,
      { ...options, ...context.stopping },
      { past: source?.entries, isForeign, onPart },
    );
    const { put, deleted, same, withoutLease, transactions, ifUnchangedSince: since } = done;
    const counts = restoreCountsJson({ put, deleted, same, withoutLease });
    if (dryRun) {
      const size = transactions > 1 ? `, in ${transactions} transactions (--in-parts)` : '';
      await out.result(
        { ...counts, transactions, ifUnchangedSince: since },
        `${countsText(done, 'to put back', 'to delete')}${size}; --if-unchanged-since ${since} does just this`,
      );
    } else
      await out.result(
        { revision: done.revision, ...counts, ...(inParts && { transactions }) },
        `${countsText(done, 'put back', 'deleted')}, revision ${done.revision}`,
      );
    return EXIT.done;
  });
}

async function clusterIdOf({ endpoints, timeoutMs, stragglersMs, tls }: Context): Promise<string> {
  const reports = await askReplicas(endpoints, timeoutMs, stragglersMs, tls);
  return reports.map((report) => textOf(report, 'clusterId')).find((id) => id !== '') ?? '';
}

function rangeOf({ encoding }: Context, { prefix, key }: RestoreKeysArgs): Keys {
  if ((key === undefined) === (prefix === undefined))
    throw usage('restore-keys needs either PREFIX or --key K');
  // In a script an empty prefix is a variable that was not set.
  if (prefix === '') throw usage('the prefix needs at least one byte');
  if (key === undefined) return { prefix: parseBytes(prefix ?? '', encoding) };
  return { key: parseKey(key, encoding) };
}

function changeText({ key, past, lostLease }: KeyToRestore, typedAs: Encoding): string {
  if (past === null) return `delete ${printableAs(typedAs, key)}`;
  const lost = lostLease === 0 ? '' : `\t(without lease ${lostLease}, which is gone)`;
  return `put    ${printableAs(typedAs, key)}\t${printableAs(typedAs, past.value)}${lost}`;
}

function countsText(
  { put, deleted, same, withoutLease }: RestoreCounts,
  puts: string,
  deletions: string,
): string {
  const lost = withoutLease === 0 ? '' : ` (${withoutLease} without the lease that they had)`;
  return `${put} ${puts}${lost}, ${deleted} ${deletions}, ${same} as they were`;
}
