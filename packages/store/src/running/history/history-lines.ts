/** What pages of the history share, in both directions: the events of a range that were taken, with what the keys held. */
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
import { isIn, type TextRange, textRangeOf } from '../state/key-range.js';
import { entryOf, type KvRecord, modRevisionOf } from '../state/kv-record.js';
import { type Changes, changesOf } from './changes-of-range.js';
import type { RevisionPart, StoredEvent } from './history-records.js';
import { readPartsBefore } from './revision-parts.js';

/** The most versions that are looked up on disk for one page, all in one turn of about 20 ms. */
const LOOKUPS_MAX = 8192;

/** How many events are read one by one before the keys of the range are asked instead. */
export const NEAR_EVENTS = 4096;
/** The most events that a page reads if the range has too many keys to ask. That takes about 0.1 s, over many turns. */
export const FAR_EVENTS = 16 * NEAR_EVENTS;

interface LinesQuery {
  readonly from: Uint8Array;
  readonly to: Uint8Array;
  /** Highest number of revisions. 0: as many as fit a page. */
  readonly limit: number;
  /** Adds to each event what the key held before. */
  readonly previous: boolean;
}

export class HistoryLines {
  protected readonly revisions: RevisionEvents[] = [];
  protected readonly range: TextRange;
  /** That of the state when the page was begun. */
  protected readonly revision: Revision;
  protected isFull = false;
  private bytes = 0;
  private events = 0;
  private lookups = 0;

  constructor(
    protected readonly model: StateModel,
    protected readonly query: LinesQuery,
  ) {
    this.range = textRangeOf(query);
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

  /** True if no event of this revision may be taken. */
  protected isOverLimit(revision: Revision): boolean {
    const { limit } = this.query;
    return limit > 0 && this.revisions.length >= limit && this.revisions.at(-1)?.revision !== revision;
  }

  /**
   * Takes an event if its key is wanted. Returns false if the page is full. @throws StoreError damaged: a
   * version is missing, or was compacted meanwhile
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

  /** The entry that the key got in this revision, and which revision replaced it, if that is known. */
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

// Reads what revisions did to a range of keys, the newest first.
//
// The last revisions are read one after the other. If too few of them changed the range, its keys are asked when
// they changed (changes-of-range.ts), and only those revisions are read. So a key that has not changed for a
// million revisions costs no more than another. A range with too many keys for that is read on, revision by
// revision.

/** A page of what was done before `query.before`. Compacted history is left out, without an error. */
export class PageBack extends HistoryLines {
  /** Events before this position are still to be read. */
  private position: HistoryPosition;
  /** True if nothing before the position is kept. */
  private isAtEnd = false;

  constructor(model: StateModel, query: HistoryBackQuery) {
    super(model, { ...query, previous: true });
    this.position = query.before.revision === 0 ? { revision: model.revision + 1, index: 0 } : query.before;
  }

  *read(nearEvents = NEAR_EVENTS): Steps<HistoryPage> {
    // The page before came from another replica, and this one is behind it.
    if (this.nextRevision > this.revision) this.model.checkRevision(this.nextRevision, this.range);
    try {
      yield* this.readOn(nearEvents);
      if (!this.isFull && !this.isAtEnd) {
        const changes = yield* changesOf(this.model, this.query, this.nextRevision + 1);
        yield* changes === null ? this.readOn(FAR_EVENTS) : this.readChanges(changes);
      }
    } catch (error) {
      // History that was compacted during the read may be missing. That is no error: the pages just end there.
      if (this.nextRevision > this.compactRevision) throw error;
      this.isAtEnd = true;
    }
    // Within a revision events have the order in which they were done.
    const revisions = this.revisions.map((line) => ({ ...line, events: line.events.toReversed() }));
    return this.page(this.isAtEnd ? null : this.position, revisions);
  }

  /** Reads up to about this many events, one after the other. */
  private *readOn(eventsMax: number): Steps {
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
  private *readChanges({ revisions, since }: Changes): Steps {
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

  /** True if the part has nothing that is before the position. */
  private isAfter({ revision, index }: RevisionPart): boolean {
    const { position } = this;
    return revision > position.revision || (revision === position.revision && index >= position.index);
  }

  /** @throws StoreError damaged: something between the part and the position is missing */
  private mustFollow({ revision, index, more, events }: RevisionPart): void {
    const { position } = this;
    const follows =
      position.index === 0
        ? revision === position.revision - 1 && !more
        : revision === position.revision && index + events.length >= position.index;
    if (!follows && !this.model.mayLack(this.nextRevision)) throw missing(this.nextRevision);
  }

  /** The revision before the position, or of the events before it. */
  private get nextRevision(): Revision {
    const { revision, index } = this.position;
    return index > 0 ? revision : revision - 1;
  }

  /** Takes the events of a part that are before the position, the last one first. Returns false if the page is full. */
  private take(part: RevisionPart): boolean {
    const { revision, index, events } = part;
    this.mustFollow(part);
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
