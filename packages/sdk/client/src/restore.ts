/**
 * Implements `kv.restore()`, which reverts a key or a prefix to an earlier revision in a running cluster. It scans the
 * keys at that past revision and at the present one, and writes the differences in transactions that fail if a key has
 * changed since. restore.ts in @kvd/store-protocol computes those transactions, and explains why that is safe.
 */
import {
  changedKeysMessage,
  checkNotUndefined,
  checkOptions,
  type Entry as WireEntry,
  type KeyToRestore,
  KvdError,
  emptyRestoreCounts,
  erasedPastFinder,
  expiredKeyFinder,
  type KeyChange,
  type PastOfKey,
  type RestoreCounts,
  restoreParts,
  restoreReason,
} from '@kvd/store-protocol';
import { type Bytes, toKeys, utf8 } from './bytes.js';
import { badRequest, checkFlag, checkRevision, commonOptionsOf } from './checks.js';
import { Entry } from './entry.js';
import type { ErasureRecords } from './erasure-records.js';
import type { Leases } from './lease.js';
import type { MutationOptions } from './options.js';
import type { Reads } from './reads.js';
import type { Transact } from './txn.js';

/**
 * Options of `kv.restore()`. Specify `key` or `prefix`, and `revision` or `at`. The timeout applies to each request,
 * not to the whole restore.
 */
export interface RestoreOptions extends MutationOptions {
  /** The single key to restore. */
  readonly key?: Bytes;
  /** Restore all keys that begin with this prefix. Jobs and journals are restored only if it begins with `kvd/`. */
  readonly prefix?: Bytes;
  /** Restore the keys to their state as of this revision. */
  readonly revision?: number;
  /** Restore the keys to their state at this time: a Date, or ms since 1970. */
  readonly at?: Date | number;
  /** Change nothing, and list what would be changed. Default: false. */
  readonly dryRun?: boolean;
  /** Do nothing if any of the keys was changed after this revision. A dry run reports the revision that it read. */
  readonly ifUnchangedSince?: number;
  /** Use several transactions if one is not enough. Default: false, in which case KVD_TOO_LARGE is thrown. */
  readonly inParts?: boolean;
}

/** What `kv.restore()` changed or, in a dry run, would change. */
export interface RestoreResult extends Readonly<RestoreCounts> {
  /** The revision of the last transaction. After a dry run, the revision that it read. */
  readonly revision: number;
  /** The number of transactions that the restore takes. It exceeds 1 only with `inParts`. */
  readonly transactions: number;
  /** The revision at which the present keys were read. Pass it from a dry run to the real run's option of this name. */
  readonly ifUnchangedSince: number;
  /** Only after a dry run: each key with the entry that would be restored, and its current entry. */
  readonly changes: readonly {
    readonly type: 'put' | 'delete';
    readonly key: string;
    readonly entry: Entry | undefined;
    readonly previous: Entry | undefined;
  }[];
}

/** Overrides that kvctl uses. */
export interface RestoreOverrides {
  /** The entries to restore, instead of those in the cluster's history. */
  readonly past?: AsyncIterable<WireEntry> | undefined;
  /** True if the entries come from another cluster, whose lease ids may refer to different leases. */
  readonly isForeign?: boolean;
  /** When the entries were copied from another cluster, in ms since 1970. Erasures after this time apply to them. */
  readonly copiedMs?: number | null;
  /** Whether a list of erasures covers a key, given its past entry. It is then left as it is. */
  readonly isSkipped?: (key: Uint8Array, past: WireEntry | null) => boolean;
  /** Called after each transaction with its keys. If this is set, a dry run does not list the changes. */
  readonly onPart?: (keys: readonly KeyToRestore[]) => Promise<void> | void;
}

/** @internal Does what kv.restore() does, but also accepts the overrides. */
export async function restoreWith(
  kv: Pick<Reads, 'compactRevisionOf' | 'get' | 'scan' | 'history' | 'revision' | 'revisionAt' | 'now'> & {
    readonly lease: Leases;
    readonly erasureRecords: ErasureRecords;
    readonly transact: Transact;
  },
  options: RestoreOptions,
  {
    past: suppliedEntries,
    isForeign: isFromOtherCluster = false,
    copiedMs = null,
    isSkipped,
    onPart,
  }: RestoreOverrides = {},
): Promise<RestoreResult> {
  checkOptions(options, ['key', 'prefix', 'revision', 'at', 'dryRun', 'ifUnchangedSince']);
  checkNotUndefined(options, 'ifUnchangedSince', 'to restore whatever has changed');
  const dryRun = checkFlag('dryRun', options.dryRun);
  const requestOptions = { ...commonOptionsOf(options), consistency: 'linearizable' } as const;
  const range = { ...toKeys('restore', options), ...requestOptions };
  const { at, ifUnchangedSince } = options;
  if ((at === undefined) === (options.revision === undefined))
    throw badRequest('restore needs either revision or at');
  const pastRevision =
    at === undefined
      ? checkRevision('revision', options.revision)
      : (await kv.revisionAt(at, requestOptions)).revision;
  if (pastRevision === 0 && suppliedEntries === undefined)
    throw badRequest('nothing had been stored yet at that point');
  // The past is compared with this revision. If a key changes after it, the transaction that restores that key fails.
  const presentRevision = ifUnchangedSince ?? (await kv.revision(requestOptions));

  async function* scanAt(revision: number): AsyncGenerator<WireEntry> {
    if (revision === 0) return;
    // oxlint-disable-next-line typescript/no-misused-spread -- only the fields are wanted
    for await (const entry of kv.scan({ ...range, revision })) yield { ...entry, key: entry.keyBytes };
  }
  async function* changesAfterPast(): AsyncGenerator<KeyChange> {
    for await (const { events, reason } of kv.history({ ...range, fromRevision: pastRevision + 1 }))
      for (const { type, key, previous } of events)
        yield { type, key, hasPrevious: previous !== undefined, reason };
  }
  async function* keysChangedAfterPresent(): AsyncGenerator<Uint8Array> {
    for await (const { events } of kv.history({ ...range, fromRevision: presentRevision + 1 }))
      yield* events.map(({ key }) => key);
  }
  const rejectIfChanged = async (): Promise<void> => {
    const changedMessage = await changedKeysMessage(presentRevision, keysChangedAfterPresent(), range);
    if (changedMessage !== null)
      throw new KvdError('KVD_CONDITION_FALSE', `${changedMessage}; nothing was done`);
  };
  // A transaction's condition failed. Names the changed keys, if the history shows them.
  const rejectConflict = async (isFirstPart: boolean): Promise<never> => {
    // After the first part, the history would also show the writes of this restore.
    if (isFirstPart) await rejectIfChanged();
    const consequence = isFirstPart ? 'nothing was done' : 'the restore was stopped';
    throw new KvdError('KVD_CONDITION_FALSE', `one of the keys was changed concurrently, so ${consequence}`);
  };
  // Whether a restored key can be attached to its former lease.
  const hasLease = async (lease: number): Promise<boolean> =>
    (await kv.lease.show(lease, requestOptions).catch(ignoreForbiddenError)) !== undefined;
  // A cluster that was restored from a backup has inherited its leases. Its history then begins with the same version.
  const isInheritedLease = async ({ key, lease, modRevision }: WireEntry): Promise<boolean> => {
    const oldest = Math.max(pastRevision, await kv.compactRevisionOf(key, requestOptions));
    if (oldest === 0) return false;
    const own = await kv.get(key, { ...requestOptions, revision: oldest }).catch(ignoreMissingRevision);
    return own?.lease === lease && own.modRevision === modRevision;
  };
  const findErased = async (keys: readonly PastOfKey[]): Promise<readonly boolean[]> => {
    const versions = keys.map(({ key, past }) => ({ key, revision: past?.modRevision ?? pastRevision }));
    return (await kv.erasureRecords.check({ versions, copiedMs }, commonOptionsOf(options))).erased;
  };

  if (ifUnchangedSince !== undefined && !dryRun) await rejectIfChanged();
  const counts = emptyRestoreCounts();
  // restoreParts() compares the two scans. It yields one "part" for each transaction, and adds up `counts` as it goes.
  const source = {
    range,
    past: suppliedEntries ?? scanAt(pastRevision),
    present: scanAt(presentRevision),
    hasLease,
    isSameLease: isFromOtherCluster ? isInheritedLease : undefined,
    hasExpiredSince: suppliedEntries === undefined ? expiredKeyFinder(changesAfterPast()) : undefined,
    readTimeMs: () => kv.now(commonOptionsOf(options)),
    isPastErased: suppliedEntries === undefined ? erasedPastFinder(changesAfterPast()) : undefined,
    copiedMs,
    // A scan of the history omits erased values by itself.
    findErased: suppliedEntries === undefined ? undefined : findErased,
    isSkipped,
  };
  const reason = options.reason ?? restoreReason(pastRevision);
  const changes: RestoreResult['changes'][number][] = [];
  let revision = presentRevision;
  let transactions = 0;
  let restoredKeyCount = 0;
  try {
    const allowsSeveralTransactions = dryRun || checkFlag('inParts', options.inParts);
    for await (const { keys, txn } of restoreParts(source, counts, allowsSeveralTransactions)) {
      if (dryRun) {
        if (onPart === undefined) changes.push(...keys.map(toChange));
      } else {
        const result = await kv.transact(txn, { ...requestOptions, reason });
        if (!result.succeeded) await rejectConflict(restoredKeyCount === 0);
        revision = result.revision;
        restoredKeyCount += keys.length;
      }
      transactions += 1;
      await onPart?.(keys);
    }
  } catch (error) {
    if (restoredKeyCount > 0 && error instanceof KvdError)
      error.message += `; ${restoredKeyCount} keys were restored before: run it again for the rest`;
    throw error;
  }
  return { revision, ...counts, transactions, ifUnchangedSince: presentRevision, changes };
}

function toChange({ key, past, present }: KeyToRestore): RestoreResult['changes'][number] {
  const [entry, previous] = [past, present].map((each) => (each === null ? undefined : new Entry(each)));
  return { type: past === null ? 'delete' : 'put', key: utf8(key), entry, previous };
}

/** Treats a key as missing if the history does not have the revision. */
function ignoreMissingRevision(error: unknown): undefined {
  if (!(error instanceof KvdError && ['KVD_COMPACTED', 'KVD_FUTURE_REVISION'].includes(error.code)))
    throw error;
}

/** Treats a forbidden lease as missing: a client may not attach keys to the lease of another auth token. */
function ignoreForbiddenError(error: unknown): undefined {
  if (!(error instanceof KvdError && error.code === 'KVD_FORBIDDEN')) throw error;
}
