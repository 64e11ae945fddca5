/**
 * Historical reads: a key as of a revision, and the events of past revisions. Memory is searched first and then the
 * disk, both as they were when the read began. History may be compacted during a read, so each read checks for that
 * when it finishes.
 *
 * Events are read in parts, each a run of consecutive events of one revision. `part.index` is the position of its first
 * event within the revision, and `part.more` says that another part follows. Earlier versions are stored in partitions
 * called spans (version-spans.ts).
 */
import type { Entry, HistoryPage, HistoryPosition, Revision } from '@kvd/store-protocol';
import { BY_REVISION, type HistoryQuery } from '@kvd/store-service';
import { keyBytes, keyText, nextPairs, type Coroutine } from '@kvd/storage';
import { compactedError, type StateModel } from '../apply/state-model.js';
import { expiryFilterAt } from '../expiry/expiry-filter.js';
import { keyStringRangeOf } from '../kv/key-range.js';
import { entryOf, expiresMsOf, type KvRecord, modRevisionOf } from '../kv/kv-record.js';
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
    unexpiredRecordAt(model, text, revision),
  );
  // The key may have been erased during the read.
  return record === null || model.erasures.isErased(text, revision) ? null : entryOf(key, record);
}

function* unexpiredRecordAt(model: StateModel, key: string, revision: Revision): Coroutine<KvRecord | null> {
  const record = yield* recordAt(model, key, revision);
  if (record === null || expiresMsOf(record) === 0) return record;
  const expired = yield* expiryFilterAt(model, revision, BY_REVISION);
  return expired.hides(record) ? null : record;
}

function* recordAt(model: StateModel, key: string, revision: Revision): Coroutine<KvRecord | null> {
  const { store, generation, keySpace, spans } = model;
  // A version that was current before an erasure of its key was also created before it. (E1)
  if (model.erasures.isErased(key, revision)) return null;
  const current = keySpace.lookup(key);
  // The version that was valid at `revision` is the current one, an earlier one in memory, or an earlier one on disk.
  const recordInMemory =
    current !== null && modRevisionOf(current) <= revision
      ? current
      : keySpace.history.versionAt(key, revision)?.record;
  if (recordInMemory !== undefined) return keySpace.withValue(keyBytes(key), recordInMemory);
  // Each reader scans the key's versions downward from `revision`, so only its first record can be that version. If
  // none is, the key did not exist then.
  const readers = spans
    .rangesAt(generation, key, revision, model.revision)
    .map((ranges) => store.range(...ranges));
  try {
    for (const reader of readers) {
      const [pair] = yield* nextPairs(reader, 1);
      const version = pair && decodeVersion(...unwrapHistoryRecord(pair));
      // `superseded` is the revision that overwrote or deleted this version.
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
 *
 * From the base class come `this.revision`, the state's revision when the read began and so the last one to read, and
 * `addEvent()`, which ignores events outside the key range.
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
    // Keep scanning if the range has too many keys to look up, or if the list begins after the position.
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

  /** Reads only these revisions, which must be ascending. */
  private *readChanges(revisions: readonly Revision[]): Coroutine {
    const unread = revisions.filter((each) => each >= this.position.revision);
    // Once all are read, the position moves past the last revision, which marks the page as the last one.
    const end = this.revision + 1;
    for (const revision of [...unread, end]) {
      if (revision > this.position.revision) this.position = { revision, index: 0 };
      if (this.isAtEnd) return;
      // The callback returns whether to continue reading.
      yield* this.parts().read((part) => {
        if (part.revision < revision) return true;
        return part.revision === revision && this.addPart(part) && part.more;
      });
      if (this.isFull) return;
      // The position has not moved on, so the revision's last part was not found.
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
    const firstUnread =
      part.revision === this.position.revision ? Math.max(0, this.position.index - part.index) : 0;
    if (firstUnread >= part.events.length) {
      // These events have already been read. The position is in a later part, or after this revision.
      if (!part.more) this.advance(part);
      return true;
    }
    this.skipTo(part.revision);
    this.isFull = this.isOverLimit(part.revision);
    for (let i = firstUnread; i < part.events.length && !this.isFull; i += 1) {
      if (this.addEvent(part, part.events[i] as StoredEvent)) continue;
      // The event did not fit, so the next page starts with it.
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

  /** Moves the position to just after this part. */
  private advance(part: RevisionPart): void {
    this.position = part.more
      ? { revision: part.revision, index: part.index + part.events.length }
      : { revision: part.revision + 1, index: 0 };
  }
}
