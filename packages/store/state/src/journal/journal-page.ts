/**
 * Reads a page of a journal, an append-only log whose entries are numbered keys. For example, entry 7 of journal
 * `orders` is the key `kvd/journal/orders/0000000000000007`. `last` is the highest number allocated so far.
 *
 * The author (`principal`) and time of an entry are in its record (entry-authorship.ts). If the record lacks them, they
 * come from the history, and are '' and 0 once that is compacted.
 */
import {
  JOURNAL_END,
  sortableDigits,
  journalIndex,
  type JournalPage,
  journalPrefix,
  type JournalRequest,
  KvdError,
  type Revision,
} from '@kvd/store-protocol';
import { type Coroutine, keyBytes } from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { PLAIN_SCAN } from '../kv/key-range.js';
import { authorshipOf, type KvRecord, modRevisionOf, valueOf } from '../kv/kv-record.js';
import { findRecords } from '../kv/scan.js';
import { fromKeyString, toKeyString } from '../queue/queue-keys.js';
import { notesOf } from './entries-without-metadata.js';

interface JournalScanPage {
  readonly numberedEntries: readonly { readonly index: number; readonly record: KvRecord }[];
  readonly more: boolean;
  readonly revision: Revision;
}

export function* journalPage(
  model: StateModel,
  { journal, from, limit }: Pick<JournalRequest, 'journal' | 'from' | 'limit'>,
): Coroutine<JournalPage> {
  const prefix = journalPrefix(journal);
  const last = model.journals.lastOf(prefix);
  const { numberedEntries, more, revision } = yield* findEntries(
    model,
    prefix,
    Buffer.from(prefix + sortableDigits(from)),
    limit,
  );
  // `from` is 0 to start at the oldest retained entry. Erased entries are skipped, even at the start of the journal.
  const firstFound = numberedEntries[0]?.index ?? last + 1;
  const firstExpected = from === 0 ? 0 : skipErasedEntries(model, prefix, from, firstFound);
  const isFromMissing = from > 0 && firstExpected <= last && firstFound !== firstExpected;
  if (isFromMissing) {
    // That is an error only if all entries before it are missing, too: single entries may have been deleted.
    const [oldest] = (yield* findEntries(model, prefix, Buffer.from(prefix), 1)).numberedEntries;
    if (oldest === undefined || oldest.index >= from) {
      const message = `entry ${from} of journal '${journal}' is no longer retained: the oldest is ${oldest?.index ?? last + 1}`;
      throw new KvdError('KVD_COMPACTED', message);
    }
    if (yield* isLostInRestore(model, prefix, firstExpected - 1)) {
      const message = `entry ${firstExpected - 1} of journal '${journal}' is not in this cluster, which was restored or recovered: discard what was derived from entries that it lacks, and continue from ${firstFound}`;
      throw new KvdError('KVD_COMPACTED', message);
    }
  }
  const compactRevision = model.compactRevisionOf({ from: prefix, to: prefix + JOURNAL_END });
  const withoutAuthorship = numberedEntries.filter(({ record }) => authorshipOf(record) === null);
  const retainedRevisions = [...new Set(withoutAuthorship.map(({ record }) => modRevisionOf(record)))]
    .filter((modRevision) => modRevision > compactRevision)
    .sort((a, b) => a - b);
  const notes = yield* notesOf(model, retainedRevisions);
  const entries = numberedEntries.map(({ index, record }) => {
    const { wallMs = 0, principal = '' } = authorshipOf(record) ?? notes.get(modRevisionOf(record)) ?? {};
    return { index, value: valueOf(record), wallMs, principal };
  });
  return { type: 'journal', entries, last, more, revision };
}

/** Called for a reader whose next entry is missing. True if its last one is missing too, and was numbered before this cluster began. */
function* isLostInRestore(model: StateModel, prefix: string, index: number): Coroutine<boolean> {
  if (index >= model.journals.floor || skipErasedEntries(model, prefix, index, index + 1) > index)
    return false;
  const { numberedEntries } = yield* findEntries(
    model,
    prefix,
    Buffer.from(prefix + sortableDigits(index)),
    1,
  );
  return numberedEntries[0]?.index !== index;
}

/** Returns the first index from `from` on whose entry was not erased, but at most `end`. */
function skipErasedEntries({ erasures }: StateModel, prefix: string, from: number, end: number): number {
  const keyPrefix = toKeyString(prefix);
  let index = from;
  while (index < end && erasures.isErasedSingly(keyPrefix + sortableDigits(index))) index += 1;
  return index;
}

/**
 * The key suffix at which a scan of the journal stops. It excludes keys that a client wrote directly with a number of
 * 10^15 or more, because such keys do not raise `last` (see `numberInKey`). A reader that took such a key for an entry
 * would continue from its huge number, and miss all entries appended later.
 */
function scanEndSuffixOf(last: number): string {
  return sortableDigits(Math.max(1e15, last + 1));
}

/** Returns the first page from `firstKey` on that contains a journal entry, or else the last page. */
function* findEntries(
  model: StateModel,
  prefix: string,
  firstKey: Uint8Array,
  limit: number,
): Coroutine<JournalScanPage> {
  for (let from = firstKey; ;) {
    const { revision } = model;
    const to = Buffer.from(prefix + scanEndSuffixOf(model.journals.lastOf(prefix)));
    const { items, end } = yield* findRecords(model, { ...PLAIN_SCAN, from, to, limit }, revision);
    const numberedEntries = items.flatMap(([key, record]) => {
      const index = journalIndex(prefix, fromKeyString(key));
      return index === null ? [] : [{ index, record }];
    });
    // A client may have written other keys under the prefix.
    if (numberedEntries.length > 0 || end === null) return { numberedEntries, more: end !== null, revision };
    from = keyBytes(end);
  }
}
