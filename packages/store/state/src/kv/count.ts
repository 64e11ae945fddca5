/**
 * Counts the keys in a range, either current or as of a revision. It iterates over the keys on disk without reading
 * their records, and then adjusts the count for the in-memory changes and for the changes since the revision. A large
 * range is counted in pages, one per request.
 *
 * The in-memory changes are those not yet flushed to disk. They are held in layers, like memtables (write-back.ts).
 */
import type { Revision, ScanRequest } from '@kvd/store-protocol';
import { type KeyCount, keyText, type RangeReader, type Coroutine, wait } from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { getMany, yieldToScheduler } from '../persistence/read-coroutines.js';
import { diskRange, type KeyStringRange, keyStringRangeOf } from './key-range.js';
import { overlayPage, type OverlayPage, mayOverlapRange } from '../persistence/overlay.js';
import { generationPrefix, kvKey, userKey } from '../persistence/state-records.js';
import type { Layer } from '../persistence/write-back.js';
import { changedSince, RevisionPartReader } from '../history/revision-parts.js';

/** The keys counted for one page. A follower may forward the request, and waits only so long for the leader. */
const PAGE_KEYS = 250_000;
/** The number of keys counted in one event loop turn. */
const KEYS_PER_STEP = 8192;
/** The number of keys looked up in one event loop turn. */
const LOOKUPS_PER_STEP = 1024;
/** With more than this many changes since the revision, the keys are scanned instead. */
const CHANGES_MAX = 50_000;

/** `next` is the first key that may not have been counted yet, or null if all have been. */
interface CountedPage {
  readonly count: number;
  readonly next: string | null;
}

/**
 * True if `countPage()` can serve the request: it asks only for a count, and no bulk deletion (`layer.deleted`) in its
 * range is still waiting to be flushed.
 */
export function isPlainCount(request: ScanRequest, layers: readonly Layer[]): boolean {
  const { countOnly, limit, reverse, prefilter } = request;
  if (!countOnly || limit > 0 || reverse || prefilter !== undefined) return false;
  const range = keyStringRangeOf(request);
  return (
    isWholeKeyspace(range) ||
    !layers.some((layer) => layer.deleted.some((keys) => mayOverlapRange(keys, range)))
  );
}

/** Counts as of `revision`, which must be readable. Returns null if too much has changed since then. */
export function* countPage(
  model: StateModel,
  range: KeyStringRange,
  revision: Revision,
  pageKeysMax = PAGE_KEYS,
): Coroutine<CountedPage | null> {
  const { store, generation, keySpace } = model;
  const { keyCount } = keySpace;
  // The count of the whole keyspace is `keyCount`. Any other range needs its unflushed changes (the overlay), and a
  // reader for its keys on disk.
  const overlay = isWholeKeyspace(range) ? null : unflushedChangesIn(range, keySpace.writeBack.layers());
  const reader =
    overlay === null
      ? null
      : store.range(diskRange(generation, { from: range.from, to: overlay.end ?? range.to }));
  try {
    const changedSinceRevision =
      revision === model.revision
        ? []
        : yield* changedSince(new RevisionPartReader(model, revision + 1), revision, range, CHANGES_MAX);
    if (changedSinceRevision === null) return null;

    // Count the keys that exist now.
    let count = keyCount;
    let next: string | null = null;
    if (overlay === null || reader === null) yield* yieldToScheduler(store);
    else ({ count, next } = yield* countCurrent(reader, generation, overlay, pageKeysMax));

    // Undo the changes since the revision, for the keys of this page.
    for (const [key, { previousRevision, exists: existsNow }] of changedSinceRevision) {
      if (next !== null && key >= next) continue;
      const existedThen = previousRevision > 0 && !model.erasures.isErased(key, previousRevision);
      if (existedThen) count += 1;
      if (existsNow) count -= 1;
    }
    return { count, next };
  } finally {
    reader?.close();
  }
}

/** The first page of the in-memory changes in a range, in key order. If there are more, its `end` is the next key. */
function unflushedChangesIn(range: KeyStringRange, layers: readonly Layer[]): OverlayPage {
  const reverse = false;
  const keysMax = Number.POSITIVE_INFINITY;
  const acceptAll = (): boolean => true;
  return overlayPage(range, layers, reverse, keysMax, acceptAll);
}

/** Counts the reader's keys, and adjusts the count for the in-memory changes to them. */
function* countCurrent(
  reader: RangeReader,
  generation: number,
  { changed, end }: OverlayPage,
  pageKeysMax: number,
): Coroutine<CountedPage> {
  let count = 0;
  // Null once the reader has no more keys.
  let lastCountedKey: Buffer | null;
  do {
    const chunk = yield* wait<KeyCount>((done) => reader.count(Math.min(KEYS_PER_STEP, pageKeysMax), done));
    count += chunk.count;
    lastCountedKey = chunk.last;
  } while (lastCountedKey !== null && count < pageKeysMax);
  // A key followed by a zero byte is the smallest key after it.
  const next = lastCountedKey === null ? end : `${keyText(userKey(lastCountedKey))}\0`;
  const prefix = generationPrefix(generation);
  // For each changed key, add 1 if it exists in memory, and subtract 1 if it was counted on disk.
  const changesInPage = changed.filter(([key]) => next === null || key < next);
  for (let start = 0; start < changesInPage.length; start += LOOKUPS_PER_STEP) {
    const changesToLookUp = changesInPage.slice(start, start + LOOKUPS_PER_STEP);
    const diskRecords = yield* getMany(
      reader,
      changesToLookUp.map(([key]) => kvKey(prefix, key)),
    );
    for (const [i, [, record]] of changesToLookUp.entries())
      count += Number(record !== null) - Number(diskRecords[i] !== undefined);
  }
  return { count, next };
}

function isWholeKeyspace({ from, to }: KeyStringRange): boolean {
  return from === '' && to === '';
}
