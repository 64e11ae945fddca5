/**
 * Builds pages of history. The base class, shared by forward and backward reads, collects the events in a key range
 * together with the keys' values. The backward reader follows it.
 */
import {
  type Entry,
  eventBytes,
  type HistoryPage,
  type HistoryPosition,
  type KvEvent,
  noteBytes,
  PAGE_BYTES_MAX,
  PAGE_ENTRIES_MAX,
  type Revision,
  type RevisionEvents,
} from '@kvd/protocol';
import type { HistoryBackQuery } from '@kvd/replica';
import { keyBytes } from '../../bytes/bytes.js';
import { damaged } from '../../errors.js';
import type { Steps } from '../../steps.js';
import type { StateModel } from '../apply/model.js';
import { isIn, type KeyStringRange, keyStringRangeOf } from '../state/key-range.js';
import { entryOf, type KvRecord, modRevisionOf } from '../state/kv-record.js';
import { type RangeChanges, changesOf } from './changes-of-range.js';
import type { RevisionPart, StoredEvent } from './history-records.js';
import { readPartsBefore } from './revision-parts.js';

/** The maximum number of disk lookups of versions for one page. They all run in one event loop turn of about 20 ms. */
const LOOKUPS_MAX = 8192;

/** The number of events scanned sequentially before switching to a lookup by the keys in the range. */
export const INITIAL_SCAN_EVENTS = 4096;
/**
 * The maximum number of events that a page scans if the range has too many keys to look up. That takes about 0.1 s,
 * spread over many event loop turns.
 */
export const FALLBACK_SCAN_EVENTS = 16 * INITIAL_SCAN_EVENTS;

interface HistoryPageQuery {
  readonly from: Uint8Array;
  readonly to: Uint8Array;
  /** The maximum number of revisions. 0 means as many as fit in a page. */
  readonly limit: number;
  /** Include the key's previous value in each event. */
  readonly previous: boolean;
}

export class HistoryPageBuilder {
  protected readonly revisions: RevisionEvents[] = [];
  protected readonly range: KeyStringRange;
  /** The state's revision when the page was started. */
  protected readonly revision: Revision;
  protected isFull = false;
  private bytes = 0;
  private events = 0;
  private lookups = 0;

  constructor(
    protected readonly model: StateModel,
    protected readonly query: HistoryPageQuery,
  ) {
    this.range = keyStringRangeOf(query);
    this.revision = model.revision;
  }

  protected get compactRevision(): Revision {
    return this.model.compactRevisionOf(this.range);
  }

  protected page(next: HistoryPosition | null, revisions = this.revisions): HistoryPage {
    return {
      type: 'history',
      revisions,
      next,
      revision: this.revision,
      compactRevision: this.compactRevision,
    };
  }

  /** True if the revision limit rules out any event of this revision. */
  protected isOverLimit(revision: Revision): boolean {
    const { limit } = this.query;
    return limit > 0 && this.revisions.length >= limit && this.revisions.at(-1)?.revision !== revision;
  }

  /**
   * Adds an event if its key is in the range. Returns false if the page is full.
   * @throws StoreError damaged: a version is missing, or was compacted in the meantime
   */
  protected takeEvent(part: RevisionPart, stored: StoredEvent): boolean {
    if (!isIn(stored.key, this.range)) return true;
    const event = this.resolve(part.revision, stored);
    const last = this.revisions.at(-1);
    const begun = last?.revision === part.revision ? last : null;
    const size = eventBytes(event) + (begun === null ? noteBytes(part.note) : 0);
    const isFirst = this.events === 0;
    if (!isFirst && (this.bytes + size > PAGE_BYTES_MAX || this.isEnough())) return false;
    this.bytes += size;
    this.events += 1;
    if (begun !== null) (begun.events as KvEvent[]).push(event);
    else this.revisions.push({ revision: part.revision, note: part.note, events: [event] });
    return true;
  }

  private isEnough(): boolean {
    return this.events >= PAGE_ENTRIES_MAX || this.lookups >= LOOKUPS_MAX;
  }

  private resolve(revision: Revision, { kind, key, before }: StoredEvent): KvEvent {
    const previous = this.query.previous && before > 0 ? this.entry(key, before, revision) : null;
    if (kind === 'put') return { type: 'put', entry: this.entry(key, revision, null), previous };
    return { type: 'delete', key: keyBytes(key), modRevision: revision, previous };
  }

  /**
   * Returns the entry that this revision wrote for the key. `superseded` is the revision that replaced it, if known.
   */
  private entry(key: string, revision: Revision, superseded: Revision | null): Entry {
    const present = this.model.space.lookup(key);
    if (present !== null && modRevisionOf(present) === revision) return entryOf(keyBytes(key), present);
    const inMemory = this.model.space.history.versionOf(key, revision);
    const record = inMemory?.record ?? this.fromDisk(key, revision, superseded);
    return entryOf(keyBytes(key), this.model.space.withValue(keyBytes(key), record));
  }

  private fromDisk(key: string, revision: Revision, superseded: Revision | null): KvRecord {
    const { model } = this;
    const read = (logical: Buffer): Buffer | undefined => {
      this.lookups += 1;
      return model.onDisk(logical);
    };
    const [first, last] = superseded === null ? [revision + 1, model.revision] : [superseded, superseded];
    return model.spans.find(read, key, revision, first, last).record;
  }
}

export function missing(revision: Revision): Error {
  return damaged(`the history of revision ${revision} is missing`);
}

// Reads the history of a key range backward, newest first.
//
// The most recent revisions are scanned sequentially. If too few of them changed the range, the revisions that did are
// looked up from its keys (changes-of-range.ts), and only those are read. A key that has not changed for a million
// revisions therefore costs no more than any other. If the range has too many keys for that, the sequential scan
// continues.

/** A page of the changes before `query.before`. Compacted history is omitted without an error. */
export class BackwardHistoryPage extends HistoryPageBuilder {
  /** Events before this position are still to be read. */
  private position: HistoryPosition;
  /** True if no history is retained before the position. */
  private isAtEnd = false;

  constructor(model: StateModel, query: HistoryBackQuery) {
    super(model, { ...query, previous: true });
    this.position = query.before.revision === 0 ? { revision: model.revision + 1, index: 0 } : query.before;
  }

  *read(initialScanEvents = INITIAL_SCAN_EVENTS): Steps<HistoryPage> {
    // The previous page came from another replica, and this one lags behind it.
    if (this.nextRevision > this.revision) this.model.checkRevision(this.nextRevision, this.range);
    try {
      yield* this.readSequentially(initialScanEvents);
      if (!this.isFull && !this.isAtEnd) {
        const changes = yield* changesOf(this.model, this.query, this.nextRevision + 1);
        yield* changes === null ? this.readSequentially(FALLBACK_SCAN_EVENTS) : this.readChanges(changes);
      }
    } catch (error) {
      // History that was compacted during the read may be missing. That is not an error: the pages simply end there.
      if (this.nextRevision > this.compactRevision) throw error;
      this.isAtEnd = true;
    }
    // Within a revision, events appear in the order in which they were applied.
    const revisions = this.revisions.map((line) => ({ ...line, events: line.events.toReversed() }));
    return this.page(this.isAtEnd ? null : this.position, revisions);
  }

  /** Scans up to about this many events sequentially. */
  private *readSequentially(eventsMax: number): Steps {
    let left = eventsMax;
    let isEnd = false;
    const isAll = yield* readPartsBefore(this.model, this.position, (part) => {
      if (this.isAfter(part)) return true;
      isEnd = part.revision <= this.compactRevision;
      left -= part.events.length;
      return !isEnd && this.take(part) && left > 0;
    });
    if (!isEnd && !isAll) return;
    if (this.nextRevision > this.compactRevision && !this.model.mayLack(this.nextRevision))
      throw missing(this.nextRevision);
    this.isAtEnd = true;
  }

  /** Reads only these revisions. */
  private *readChanges({ revisions, since }: RangeChanges): Steps {
    const oldest = Math.max(since, this.compactRevision + 1);
    for (const revision of revisions.filter((each) => each >= oldest)) {
      if (revision < this.position.revision) this.position = { revision: revision + 1, index: 0 };
      yield* readPartsBefore(
        this.model,
        this.position,
        (part) => this.isAfter(part) || (part.revision >= revision && this.take(part) && part.index > 0),
      );
      if (this.isFull) return;
    }
    this.isAtEnd = since <= this.compactRevision;
    this.position = { revision: oldest, index: 0 };
  }

  /** True if the part contains nothing before the position. */
  private isAfter({ revision, index }: RevisionPart): boolean {
    const { position } = this;
    return revision > position.revision || (revision === position.revision && index >= position.index);
  }

  /** @throws StoreError damaged: something between the part and the position is missing */
  private checkContiguous({ revision, index, more, events }: RevisionPart): void {
    const { position } = this;
    const follows =
      position.index === 0
        ? revision === position.revision - 1 && !more
        : revision === position.revision && index + events.length >= position.index;
    if (!follows && !this.model.mayLack(this.nextRevision)) throw missing(this.nextRevision);
  }

  /** The next revision to read: that of the event just before the position. */
  private get nextRevision(): Revision {
    const { revision, index } = this.position;
    return index > 0 ? revision : revision - 1;
  }

  /** Adds the events of a part that precede the position, last one first. Returns false if the page is full. */
  private take(part: RevisionPart): boolean {
    const { revision, index, events } = part;
    this.checkContiguous(part);
    this.isFull = this.isOverLimit(revision);
    if (this.isFull) return false;
    const isCut = revision === this.position.revision;
    const end = isCut ? Math.min(this.position.index - index, events.length) : events.length;
    for (let i = end - 1; i >= 0; i -= 1) {
      if (this.takeEvent(part, events[i] as StoredEvent)) continue;
      this.position = { revision, index: index + i + 1 };
      this.isFull = true;
      return false;
    }
    this.position = { revision, index };
    return true;
  }
}
