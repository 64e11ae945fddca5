/**
 * Historical reads: a key as of a revision, and the events of past revisions. Memory is searched first and then the
 * disk, both as they were when the read began. History may be compacted during a read, so each read checks for that
 * when it finishes.
 *
 * Events are read in parts, each a run of consecutive events of one revision. `part.index` is the position of its first
 * event within the revision, and `part.more` says that another part follows. Earlier versions are stored in partitions
 * called spans (version-spans.ts).
 */
import type { Entry, HistoryPage, HistoryPosition, Revision } from '@kvd/protocol';
import type { HistoryQuery } from '@kvd/replica';
import { keyBytes, keyText, nextPairs, type Coroutine } from '@kvd/storage';
import { compactedError, type StateModel } from '../apply/state-model.js';
import { keyStringRangeOf } from '../kv/key-range.js';
import { entryOf, type KvRecord, modRevisionOf } from '../kv/kv-record.js';
import { loadValues } from '../persistence/out-of-line-values.js';
import { findRangeChanges } from './changes-of-range.js';
import {
  FALLBACK_SCAN_EVENTS,
  HistoryPageBuilder,
  missingHistoryError,
  INITIAL_SCAN_EVENTS,
} from './history-pages.js';
import {
  decodeVersion,
  unwrapHistoryRecord,
  type RevisionPart,
  type StoredEvent,
} from './history-records.js';
import { RevisionPartReader } from './revision-parts.js';

/** Returns the entry of a key as of `revision`. */
export function* entryAt(model: StateModel, key: Uint8Array, revision: Revision): Coroutine<Entry | null> {
  const text = keyText(key);
  const record = yield* model.asOf(
    revision,
    { from: text, to: `${text}\0` },
    recordAt(model, text, revision),
  );
  return record && entryOf(key, record);
}

function* recordAt(model: StateModel, key: string, revision: Revision): Coroutine<KvRecord | null> {
  const { store, generation, keySpace, spans } = model;
  const current = keySpace.lookup(key);
  const known =
    current !== null && modRevisionOf(current) <= revision
      ? current
      : keySpace.history.versionAt(key, revision)?.record;
  if (known !== undefined) return keySpace.withValue(keyBytes(key), known);
  // The version is on disk, if the key existed. Only the first record of each reader can be that version.
  const readers = spans
    .rangesAt(generation, key, revision, model.revision)
    .map((ranges) => store.range(...ranges));
  try {
    for (const reader of readers) {
      const [pair] = yield* nextPairs(reader, 1);
      const version = pair && decodeVersion(...unwrapHistoryRecord(pair));
      if (version === undefined || revision >= version.superseded) continue;
      const [record = null] = yield* loadValues(reader, generation, [[keyBytes(key), version.record]]);
      return record;
    }
    return null;
  } finally {
    for (const reader of readers) reader.close();
  }
}

/**
 * Reads a page of history forward. Starting at a compacted revision is an error. A start of 0 means the oldest revision
 * available at the time of the read.
 */
export function* pageForward(
  model: StateModel,
  query: HistoryQuery,
  initialScanEvents = INITIAL_SCAN_EVENTS,
): Coroutine<HistoryPage> {
  const oldest = (): Revision => model.compactRevisionOf(keyStringRangeOf(query)) + 1;
  for (;;) {
    const start = query.start.revision === 0 ? { revision: oldest(), index: 0 } : query.start;
    const page = yield* new ForwardHistoryPage(model, query, start).read(initialScanEvents);
    if (page !== null) return page;
    // The start is compacted. If the caller asked for the oldest revision, retry from the new oldest one.
    if (query.start.revision > 0) throw compactedError(start.revision, oldest());
  }
}

/**
 * Builds one page. It first scans the next revisions sequentially. If too few of them changed the range to fill the
 * page, it finds the relevant revisions from the versions of the range's keys (changes-of-range.ts), and reads only
 * those revisions.
 */
class ForwardHistoryPage extends HistoryPageBuilder {
  constructor(
    model: StateModel,
    query: HistoryQuery,
    /** The next event to read. */
    private position: HistoryPosition,
  ) {
    super(model, query);
  }

  /** Returns null if the start is compacted, which may have happened since the read began. */
  *read(initialScanEvents: number): Coroutine<HistoryPage | null> {
    const start = this.position.revision;
    try {
      if (start > this.compactRevision) yield* this.fill(initialScanEvents);
    } catch (error) {
      // If the history was compacted during the read, that explains anything missing.
      if (start > this.compactRevision) throw error;
    }
    if (start <= this.compactRevision) return null;
    return this.page(this.isAtEnd ? null : this.position);
  }

  private *fill(initialScanEvents: number): Coroutine {
    yield* this.readSequentially(initialScanEvents);
    if (this.isFull || this.isAtEnd) return;
    const changes = yield* findRangeChanges(this.model, this.query, this.revision + 1);
    // The lookup gave up, or its list does not reach back to the position.
    if (changes === null || changes.since > this.position.revision)
      yield* this.readSequentially(FALLBACK_SCAN_EVENTS);
    else yield* this.readChanges(changes.revisions.toReversed());
  }

  private get isAtEnd(): boolean {
    return this.position.revision > this.revision;
  }

  /** Scans up to about this many events sequentially. */
  private *readSequentially(eventsMax: number): Coroutine {
    let remaining = eventsMax;
    yield* this.parts().read((part) => {
      remaining -= part.events.length;
      return this.addPart(part) && remaining > 0;
    });
    // The stored history ended early. That is legitimate if the last revisions changed only system keys (below `kvd/`),
    // which are compacted earlier than other keys. skipTo() checks that.
    if (remaining > 0 && !this.isFull && !this.isAtEnd) this.skipTo(this.revision + 1);
  }

  /** Reads only these revisions, which must be ascending. The extra last element moves the position to the end. */
  private *readChanges(revisions: readonly Revision[]): Coroutine {
    for (const revision of [
      ...revisions.filter((each) => each >= this.position.revision),
      this.revision + 1,
    ]) {
      if (revision > this.position.revision) this.position = { revision, index: 0 };
      if (this.isAtEnd) return;
      yield* this.parts().read(
        // Skip earlier revisions, then continue until the revision's last part has been added.
        (part) => part.revision < revision || (part.revision === revision && this.addPart(part) && part.more),
      );
      if (this.isFull) return;
      if (this.position.revision === revision) throw missingHistoryError(revision);
    }
  }

  private parts(): RevisionPartReader {
    return new RevisionPartReader(this.model, this.position.revision, this.position.index);
  }

  /**
   * Adds the events of a part. Parts from memory may repeat some that came from disk. Returns false if the page is
   * full.
   */
  private addPart(part: RevisionPart): boolean {
    if (part.revision > this.revision || part.revision < this.position.revision) return true;
    const from = part.revision === this.position.revision ? Math.max(0, this.position.index - part.index) : 0;
    if (from >= part.events.length) {
      // These events have already been read. The position is in a later part, or after this revision.
      if (!part.more) this.advance(part);
      return true;
    }
    this.skipTo(part.revision);
    this.isFull = this.isOverLimit(part.revision);
    for (let i = from; i < part.events.length && !this.isFull; i += 1) {
      if (this.addEvent(part, part.events[i] as StoredEvent)) continue;
      this.position = { revision: part.revision, index: part.index + i };
      this.isFull = true;
    }
    if (!this.isFull) this.advance(part);
    return !this.isFull;
  }

  /**
   * Moves on to this revision. A gap is allowed only where system keys were compacted.
   *
   * @throws StoreError damaged: history that must exist is missing before this revision
   */
  private skipTo(revision: Revision): void {
    if (revision === this.position.revision) return;
    if (!this.model.mayLackSystemEvents(revision - 1)) throw missingHistoryError(this.position.revision);
    this.position = { revision, index: 0 };
  }

  private advance(part: RevisionPart): void {
    this.position = part.more
      ? { revision: part.revision, index: part.index + part.events.length }
      : { revision: part.revision + 1, index: 0 };
  }
}
