/**
 * Reads a page of a journal, an append-only log whose entries are numbered keys. For example, entry 7 of journal
 * `orders` is the key `kvd/journal/orders/0000000000000007`. `last` is the highest number allocated so far.
 *
 * The author (`principal`) and time of an entry come from the note, the metadata that the history stores with each
 * revision. They are '' and 0 once that revision has been compacted.
 */
import {
  type Entry,
  JOURNAL_END,
  sortableDigits,
  journalIndex,
  type JournalPage,
  journalPrefix,
  type JournalRequest,
  KvdError,
  type Revision,
  type RevisionNote,
  type ScanPage,
} from '@kvd/protocol';
import type { Coroutine } from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { PLAIN_SCAN } from '../kv/key-range.js';
import { RevisionPartReader } from '../history/revision-parts.js';
import { scanState } from '../kv/scan.js';
import { toKeyString } from '../queue/queue-keys.js';

/** Scanning across this many revisions is cheaper than seeking to the next one. */
const SEEK_THRESHOLD_REVISIONS = 256;

interface JournalScanPage extends ScanPage {
  readonly numberedEntries: readonly { readonly index: number; readonly entry: Entry }[];
}

export function* journalPage(
  model: StateModel,
  { journal, from, limit }: Pick<JournalRequest, 'journal' | 'from' | 'limit'>,
): Coroutine<JournalPage> {
  const prefix = journalPrefix(journal);
  const last = model.journals.lastOf(prefix);
  const { numberedEntries, next, revision } = yield* findEntries(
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
  }
  const compactRevision = model.compactRevisionOf({ from: prefix, to: prefix + JOURNAL_END });
  const retainedRevisions = [...new Set(numberedEntries.map(({ entry }) => entry.modRevision))]
    .filter((modRevision) => modRevision > compactRevision)
    .sort((a, b) => a - b);
  const notes = yield* notesOf(model, retainedRevisions);
  const entries = numberedEntries.map(({ index, entry: { value, modRevision } }) => {
    const { wallMs = 0, principal = '' } = notes.get(modRevision) ?? {};
    return { index, value, wallMs, principal };
  });
  return { type: 'journal', entries, last, more: next !== null, revision };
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
  for (let from = firstKey; ; ) {
    const page = yield* scanState(model, {
      ...PLAIN_SCAN,
      from,
      to: Buffer.from(prefix + scanEndSuffixOf(model.journals.lastOf(prefix))),
      limit,
    });
    const numberedEntries = page.entries.flatMap((entry) => {
      const index = journalIndex(prefix, Buffer.from(entry.key).toString('utf8'));
      return index === null ? [] : [{ index, entry }];
    });
    // A client may have written other keys under the prefix.
    if (numberedEntries.length > 0 || page.next === null) return { ...page, numberedEntries };
    from = page.next;
  }
}

/**
 * Finds the author and time of these revisions, which must be in ascending order. One sequential read of the history
 * serves revisions that are close together: for 10, 12 and 5000, one read finds 10 and 12, and a second starts at 5000.
 */
function* notesOf(
  model: StateModel,
  revisions: readonly Revision[],
): Coroutine<ReadonlyMap<Revision, RevisionNote>> {
  const notes = new Map<Revision, RevisionNote>();
  // The index in `revisions` of the next one to find.
  let nextIndex = 0;
  const nextWantedRevision = (): Revision => revisions[nextIndex] ?? Number.POSITIVE_INFINITY;
  for (const [i, startRevision] of revisions.entries()) {
    // An earlier read has already passed this revision.
    if (i < nextIndex) continue;
    nextIndex = i;
    yield* new RevisionPartReader(model, startRevision).read(({ revision, note }) => {
      while (nextWantedRevision() < revision) nextIndex += 1;
      if (nextWantedRevision() === revision) {
        notes.set(revision, note);
        nextIndex += 1;
      }
      // Keep reading only if the next wanted revision is near.
      return nextWantedRevision() - Math.max(revision, startRevision) < SEEK_THRESHOLD_REVISIONS;
    });
  }
  return notes;
}
