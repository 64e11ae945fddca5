/**
 * Computes the changes that restore a range of keys to their state at a past revision, and packs the changes into
 * transactions. It compares two scans, `past` and `present`: a key that differs is rewritten, and a key that did not
 * exist then is deleted. `kvctl restore-keys` and POST /v1/restore both use this, and do the reading and committing.
 * Each transaction of a restore is called a "part".
 *
 * A restored key gets its former expiry time, unless that has passed (restored-expiry.ts). Likewise it gets its former
 * lease, and is left out if that has ended. A restore never makes a temporary key permanent.
 *
 * Rule: for each key that it changes, a transaction is conditional on the modRevision seen in the `present` scan.
 * Why safe: a key that was changed concurrently is not overwritten. Changes to other keys make no difference: the
 *   outcome is the same as if they had happened after the restore.
 *
 * Erasing a key that does not exist changes no modRevision. So each put also names the version that it copies, and
 * apply refuses it if that version has been erased (E5).
 */
import { KvdError } from '@kvd/protocol';
import type { Compare, Entry, LeaseId, Revision } from '../commands/commands.js';
import type { TxnParts } from '../commands/txn-codec.js';
import { bytesField, entryJson, type JsonFields } from '../json/entry-json.js';
import { ERASED_KEYS_MAX, TXN_OPERATIONS_MAX } from '../limits.js';
import type { KeyRange } from '../operations/arguments.js';
import type { TxnOperation } from '../operations/operations.js';
import { isOutOfScope } from '../system-keyspace.js';
import { packParts, PART_BYTES_MAX } from './pack-parts.js';
import { isPresenceEntry, isPresenceKey } from './presence-keys.js';
import { owningJobKey, QueueCopy } from './queue-copy.js';
import { RestoredExpiry, withPresentLifetime } from './restored-expiry.js';

/** The past and current entries, in bytewise key order. */
export interface RestoreSource {
  /** The keys that were scanned. Default: every entry is in scope. */
  readonly range?: KeyRange;
  readonly past: AsyncIterable<Entry>;
  readonly present: AsyncIterable<Entry>;
  /** Whether keys may be attached to this lease. Called once for each lease. */
  readonly hasLease: (lease: LeaseId) => Promise<boolean>;
  /**
   * Whether the lease of a past entry is the one that has its id in this cluster. Called once for each lease, and only
   * needed if `past` comes from another cluster. Default: yes.
   */
  readonly isSameLease?: ((past: Entry) => Promise<boolean>) | undefined;
  /** Whether the history shows that this key has expired. A newer key of that name is then deleted. Default: no. */
  readonly hasExpiredSince?: ((key: Uint8Array) => Promise<boolean>) | undefined;
  /** Returns the cluster's wall-clock time. Called only if a past entry has an expiry time. */
  readonly readTimeMs: () => Promise<number>;
  /** Whether `past` may lack this key because it was erased. Such a key is left as it is. Default: none was erased. */
  readonly isPastErased?: ((key: Uint8Array) => Promise<boolean>) | undefined;
  /** Each put is a checked copy, with this `copiedMs` (put.ts). Default: null. */
  readonly copiedMs?: number | null;
  /** Tells which changes an erasure forbids. Only a source that may still contain erased values needs it. */
  readonly findErased?: ((keys: readonly PastOfKey[]) => Promise<readonly boolean[]>) | undefined;
  /** Whether a list of erasures covers a key, given its past entry. It is then left as it is. Default: no. */
  readonly isSkipped?: ((key: Uint8Array, past: Entry | null) => boolean) | undefined;
}

/** A key that differs from its past state. */
export interface KeyToRestore {
  readonly key: Uint8Array;
  /** The entry to restore. Null if the key did not exist or has expired since, in which case it is deleted. */
  readonly past: Entry | null;
  readonly present: Entry | null;
}

/** A key, and the past entry whose revision an erasure is compared with. */
export type PastOfKey = Pick<KeyToRestore, 'key' | 'past'>;

/** The number of keys that a restore affects, by what happens to them. */
export interface RestoreCounts {
  /** Keys that are written. */
  put: number;
  /** Keys that are deleted. */
  deleted: number;
  /** Keys that are unchanged. */
  same: number;
  /** Keys that are not restored, because their lease has ended, or belongs to another token or cluster. */
  withoutLease: number;
  /** Keys that are not restored, because their expiry time has passed. Absent if there are none. */
  expired?: number;
  /** Keys that are left as they are, because their past or that of their job was erased. Absent if 0. */
  erased?: number;
  /**
   * Keys that differ, but are left as they are: those of lock holders, workers and other running processes, and all
   * keys below `kvd/` unless the prefix begins with that. Absent if 0.
   */
  system?: number;
}

export const emptyRestoreCounts = (): RestoreCounts => ({ put: 0, deleted: 0, same: 0, withoutLease: 0 });

/** One transaction of a restore, with the keys that it changes. */
export interface RestorePart {
  readonly keys: readonly KeyToRestore[];
  readonly txn: TxnParts;
}

/** Size of a condition and an operation, without key and value. */
const OVERHEAD_BYTES = 64;

/**
 * Yields the transactions of the restore and updates `counts`. `inParts` allows several transactions, so that the
 * restore is not atomic. Without it there is exactly one, which may be empty.
 * @throws KvdError KVD_TOO_LARGE if one transaction is not enough and `inParts` is false
 */
export async function* restoreParts(
  source: RestoreSource,
  counts: RestoreCounts,
  inParts: boolean,
): AsyncGenerator<RestorePart, void, void> {
  const changes = countedUnlessErased(keysToRestore(source, counts), source, counts);
  const parts = packParts(unitsOf(changes, inParts), bytesOf);
  if (inParts) {
    for await (const keys of parts) yield partOf(keys, source);
    return;
  }
  let lastPart: readonly KeyToRestore[] = [];
  let partCount = 0;
  let totalBytes = 0;
  // If the restore is too large, keep going anyway, so that the error can report the totals.
  for await (const keys of parts) {
    lastPart = keys;
    partCount += 1;
    for (const each of keys) totalBytes += bytesOf(each);
  }
  if (partCount > 1) throw tooLarge(counts, totalBytes);
  yield partOf(lastPart, source);
}

/** Leaves out the changes that an erasure forbids, so that erased values are not even sent, and counts all changes. */
async function* countedUnlessErased(
  changes: AsyncIterable<KeyToRestore>,
  source: RestoreSource,
  counts: RestoreCounts,
): AsyncGenerator<KeyToRestore, void, void> {
  const { findErased } = source;
  for await (const batch of inBatches(changes, findErased === undefined ? 1 : ERASED_KEYS_MAX)) {
    const erased = await findErased?.(batch);
    for (const [i, change] of (await withoutErasedJobs(batch, source)).entries()) {
      if (change === null || erased?.[i] === true) {
        counts.erased = (counts.erased ?? 0) + 1;
        continue;
      }
      counts[change.past === null ? 'deleted' : 'put'] += 1;
      yield change;
    }
  }
}

/**
 * Replaces the changes of erased jobs with null (K5). The old job's keys must not come back, and a new job with its id
 * must keep all of its keys, as it keeps `job/ID`.
 */
async function withoutErasedJobs(
  batch: readonly KeyToRestore[],
  source: RestoreSource,
): Promise<readonly (KeyToRestore | null)[]> {
  const wasOfErasedJob = await findOfErasedJobs(batch, 'past', source);
  const isOfErasedJob = await findOfErasedJobs(batch, 'present', source);
  return batch.map((change) => {
    if (change.past !== null && !wasOfErasedJob.has(change)) return change;
    if (change.present === null || isOfErasedJob.has(change)) return null;
    // If the key was an erased job's, another job has taken that position in the queue since.
    return { ...change, past: null };
  });
}

/** Returns the changes whose past or present entry belongs to a job id that was erased after the restored point. */
async function findOfErasedJobs(
  batch: readonly KeyToRestore[],
  side: 'past' | 'present',
  { findErased, isSkipped, isPastErased }: RestoreSource,
): Promise<ReadonlySet<KeyToRestore>> {
  const jobs = batch.flatMap((change) => {
    const entry = change[side];
    const key = entry && owningJobKey(entry);
    return key === null ? [] : [{ key, past: change.past, change }];
  });
  const erased = jobs.length === 0 ? [] : await findErased?.(jobs);
  const found = new Set<KeyToRestore>();
  for (const [i, { key, past, change }] of jobs.entries())
    if (erased?.[i] || isSkipped?.(key, past) || (await isPastErased?.(key))) found.add(change);
  return found;
}

/** A batch also ends when its values would fill a transaction, which bounds the memory. */
async function* inBatches(
  changes: AsyncIterable<KeyToRestore>,
  keysMax: number,
): AsyncGenerator<KeyToRestore[]> {
  let batch: KeyToRestore[] = [];
  let bytes = 0;
  for await (const change of changes) {
    batch.push(change);
    bytes += (change.past?.value.length ?? 0) + (change.present?.value.length ?? 0);
    if (batch.length < keysMax && bytes < PART_BYTES_MAX) continue;
    yield batch;
    batch = [];
    bytes = 0;
  }
  if (batch.length > 0) yield batch;
}

/** The key appears twice: in the condition and in the operation. */
function bytesOf({ key, past }: KeyToRestore): number {
  return 2 * key.length + (past?.value.length ?? 0) + OVERHEAD_BYTES;
}

/** Yields the changes in an order that keeps queues intact. Those of one unit belong in the same transaction. */
async function* unitsOf(
  changes: AsyncIterable<KeyToRestore>,
  inParts: boolean,
): AsyncGenerator<readonly KeyToRestore[], void, void> {
  const queues = new QueueCopy<KeyToRestore>();
  for await (const change of changes) {
    const { key, value } = change.past ?? (change.present as Entry);
    const type = change.past === null ? 'delete' : 'put';
    if (!inParts || !queues.defer({ type, key, value }, change)) yield [change];
  }
  yield* queues.units();
}

function tooLarge({ put, deleted }: RestoreCounts, bytes: number): KvdError {
  const message =
    `this changes ${put + deleted} keys, with ${bytes} bytes; a transaction is limited to ${TXN_OPERATIONS_MAX} keys ` +
    `and ${PART_BYTES_MAX} bytes. Nothing was done; restore in parts to use several transactions`;
  return new KvdError('KVD_TOO_LARGE', message, 'not-done');
}

function partOf(keys: readonly KeyToRestore[], { copiedMs = null }: RestoreSource): RestorePart {
  const compares = keys.map(
    ({ key, present }): Compare => ({
      key,
      target: 'mod-revision',
      comparison: '=',
      number: present?.modRevision ?? 0,
    }),
  );
  const success = keys.map(({ key, past }): TxnOperation => {
    if (past === null) return { type: 'delete', key };
    const { value, lease, expiresMs } = past;
    return {
      type: 'put',
      key,
      value,
      lease,
      ...(expiresMs !== undefined && { expiresMs }),
      copyOf: { revision: past.modRevision, copiedMs },
    };
  });
  return { keys, txn: { compares, success, failure: [] } };
}

/** Merges the two sorted lists, and yields the keys that differ. */
async function* keysToRestore(
  source: RestoreSource,
  counts: RestoreCounts,
): AsyncGenerator<KeyToRestore, void, void> {
  const { range, past, present, hasExpiredSince, readTimeMs, isPastErased, isSkipped } = source;
  const canAttach = leaseChecker(source);
  const isLeftAlone = (entry: Entry | null): boolean =>
    entry !== null && (isPresenceEntry(entry) || (range !== undefined && isOutOfScope(range, entry.key)));
  const expiry = new RestoredExpiry(readTimeMs);
  for await (const [pastEntry, presentEntry] of joinByKey(past, present)) {
    if (isLeftAlone(pastEntry) || isLeftAlone(presentEntry)) {
      if (pastEntry !== null && presentEntry !== null && isSame(pastEntry, presentEntry)) counts.same += 1;
      else counts.system = (counts.system ?? 0) + 1;
      continue;
    }
    if (isSkipped?.((pastEntry ?? (presentEntry as Entry)).key, pastEntry) === true) {
      counts.erased = (counts.erased ?? 0) + 1;
      continue;
    }
    const unexpired = pastEntry && (await expiry.entryToRestore(pastEntry, presentEntry));
    const isExpired = pastEntry !== null && unexpired === null;
    if (isExpired) counts.expired = (counts.expired ?? 0) + 1;
    if (pastEntry === null || unexpired === null) {
      if (presentEntry === null) continue;
      if (isExpired && !(await hasExpiredSince?.(presentEntry.key))) continue;
      if (pastEntry === null && (await isPastErased?.(presentEntry.key))) {
        counts.erased = (counts.erased ?? 0) + 1;
        continue;
      }
      yield { key: presentEntry.key, past: null, present: presentEntry };
      continue;
    }
    // An unchanged key needs no write, so it keeps its lease even if this client could not attach a key to it.
    const isUnchanged = presentEntry !== null && isSame(unexpired, presentEntry);
    const isLeaseLost = pastEntry.lease !== 0 && !isUnchanged && !(await canAttach(pastEntry, presentEntry));
    const restoredEntry = isLeaseLost ? withPresentLifetime(unexpired, presentEntry) : unexpired;
    if (restoredEntry === null) {
      counts.withoutLease += 1;
      continue;
    }
    if (presentEntry !== null && isSame(restoredEntry, presentEntry)) {
      counts.same += 1;
      continue;
    }
    yield { key: pastEntry.key, past: restoredEntry, present: presentEntry };
  }
}

/** Returns a function that tells whether a key can be written with the lease of its past entry. */
function leaseChecker({
  hasLease,
  isSameLease,
}: RestoreSource): (past: Entry, present: Entry | null) => Promise<boolean> {
  const exists = oncePerLease(({ lease }) => hasLease(lease));
  const isOwn = oncePerLease(async (past) => (await isSameLease?.(past)) ?? true);
  // A key that holds a lease with that id keeps it, whichever cluster granted it.
  return async (past, present) => (present?.lease === past.lease || (await isOwn(past))) && exists(past);
}

function oncePerLease(ask: (past: Entry) => Promise<boolean>): (past: Entry) => Promise<boolean> {
  const answers = new Map<LeaseId, boolean>();
  return async (past) => {
    const answer = answers.get(past.lease) ?? (await ask(past));
    answers.set(past.lease, answer);
    return answer;
  };
}

/** Does not compare revisions, because past entries may come from the backup archive of another cluster. */
function isSame(a: Entry, b: Entry): boolean {
  return a.lease === b.lease && a.expiresMs === b.expiresMs && Buffer.compare(a.value, b.value) === 0;
}

type Pair = readonly [past: Entry, present: Entry | null] | readonly [past: null, present: Entry];

/** A merge join of two sorted lists: yields each key's past and present entry, with null where it has none. */
async function* joinByKey(
  past: AsyncIterable<Entry>,
  present: AsyncIterable<Entry>,
): AsyncGenerator<Pair, void, void> {
  const [pastEntries, presentEntries] = [past[Symbol.asyncIterator](), present[Symbol.asyncIterator]()];
  try {
    let nextPast = await pastEntries.next();
    let nextPresent = await presentEntries.next();
    while (nextPast.done !== true || nextPresent.done !== true) {
      // Negative: the next key is only in the past. Positive: only in the present. 0: in both.
      let order: number;
      if (nextPast.done === true) order = 1;
      else if (nextPresent.done === true) order = -1;
      else order = Buffer.compare(nextPast.value.key, nextPresent.value.key);
      if (order > 0) yield [null, nextPresent.value as Entry];
      else yield [nextPast.value as Entry, order === 0 ? (nextPresent.value as Entry) : null];
      if (order <= 0) nextPast = await pastEntries.next();
      if (order >= 0) nextPresent = await presentEntries.next();
    }
  } finally {
    await pastEntries.return?.();
    await presentEntries.return?.();
  }
}

/** A change in the JSON format of the history. */
export function restoreChangeJson({ key, past, present }: KeyToRestore): JsonFields {
  const previous = present === null ? {} : { previous: entryJson(present) };
  if (past === null) return { type: 'delete', ...bytesField('key', key), ...previous };
  return { type: 'put', ...entryJson(past), ...previous };
}

export function restoreCountsJson({ withoutLease, expired = 0, ...counts }: RestoreCounts): JsonFields {
  return { ...counts, ...(withoutLease > 0 && { withoutLease }), ...(expired > 0 && { expired }) };
}

/** The maximum number of changed keys listed in the message, and the maximum number of characters of each. */
const LISTED_KEYS_MAX = 5;
const NAME_LENGTH_MAX = 100;

/**
 * Returns a message that names the first few `changed` keys, or null if there are none. Callers use it to reject a
 * restore because other clients have written to the range.
 * @param since The revision at which the present entries were read
 * @param changed The keys of the range that were changed after that revision. Those that a restore leaves alone are
 *   ignored
 */
export async function changedKeysMessage(
  since: Revision,
  changed: AsyncIterable<Uint8Array>,
  range: KeyRange,
): Promise<string | null> {
  const names = new Set<string>();
  for await (const key of changed) {
    if (isOutOfScope(range, key) || isPresenceKey(key)) continue;
    names.add(nameOfKey(key));
    if (names.size > LISTED_KEYS_MAX) break;
  }
  if (names.size === 0) return null;
  const suffix = names.size > LISTED_KEYS_MAX ? ' and others' : '';
  return `changed since revision ${since}: ${[...names].slice(0, LISTED_KEYS_MAX).join(', ')}${suffix}`;
}

/** A key as it appears in a message: with JSON's escapes if it is UTF-8, otherwise in base64, and shortened. */
function nameOfKey(key: Uint8Array): string {
  const { key: utf8, keyBase64 } = bytesField('key', key);
  const text = utf8 === undefined ? `base64:${keyBase64}` : JSON.stringify(utf8).slice(1, -1);
  return text.length > NAME_LENGTH_MAX ? `${text.slice(0, NAME_LENGTH_MAX)}…` : text;
}

/** The default reason recorded in the history. */
export const restoreReason = (revision: Revision): string => `restored as of revision ${revision}`;
