/**
 * Reads what revisions did to a range of keys, the newest first.
 *
 * The last revisions are read one after the other. If too few of them changed the range, its keys are asked when
 * they changed (changes-of-range.ts), and only those revisions are read. So a key that has not changed for a
 * million revisions costs no more than another. A range with too many keys for that is read on, revision by
 * revision.
 */
import type { HistoryPage, HistoryPosition, Revision, RevisionEvents } from '@kvd/protocol';
import type { Done, HistoryBackQuery } from '@kvd/replica';
import type { StateModel } from '../apply/model.js';
import { keyText } from '../../bytes/bytes.js';
import type { OrderedStore } from '../../database/ordered-store.js';
import { asStoreError, damaged } from '../../errors.js';
import { type Changes, changesOf } from './changes-of-range.js';
import { HistoryLines } from './history-lines.js';
import { FAR_EVENTS } from './history-reader.js';
import { refusalOf } from './refusal.js';
import type { RevisionPart, StoredEvent } from './history-records.js';
import type { TextRange } from '../state/key-range.js';
import { PartsBefore } from './parts-before.js';

/** A page of what was done before `query.before`. Compacted history is left out, without an error. */
export function historyPageBack(
  store: OrderedStore,
  model: StateModel,
  query: HistoryBackQuery,
  nearEvents: number,
  done: Done<HistoryPage>,
): void {
  const { revision, index } = query.before;
  const before = revision === 0 ? { revision: model.revision + 1, index: 0 } : query.before;
  const newest = index === 0 ? before.revision - 1 : before.revision;
  const page = new PageBack(store, model, query, before);
  // The page before came from another replica, and this one is behind it.
  if (newest > model.revision) page.refuse(newest, done);
  else page.read(nearEvents, done);
}

class PageBack {
  private readonly lines: HistoryLines;
  private readonly range: TextRange;
  private readonly revision: Revision;
  /** Events before this position are still to be read. */
  private position: HistoryPosition;
  private isFull = false;
  /** True if nothing before the position is kept. */
  private isAtEnd = false;

  constructor(
    private readonly store: OrderedStore,
    private readonly model: StateModel,
    private readonly query: HistoryBackQuery,
    before: HistoryPosition,
  ) {
    this.range = { from: keyText(query.from), to: keyText(query.to) };
    this.lines = new HistoryLines(store, model, { ...query, previous: true });
    this.revision = model.revision;
    this.position = before;
  }

  /** The revision is not known here. */
  refuse(revision: Revision, done: Done<HistoryPage>): void {
    this.store.defer(() => done(refusalOf(this.model, revision, this.range), this.result()));
  }

  read(nearEvents: number, done: Done<HistoryPage>): void {
    const finish = (error: Error | null): void => this.finish(error, done);
    this.readOn(nearEvents, (error) => {
      if (error !== null || this.isFull || this.isAtEnd) return finish(error);
      changesOf(this.store, this.model, this.query, this.nextRevision + 1, (failure, changes) => {
        if (failure !== null) finish(failure);
        else if (changes === null) this.readOn(FAR_EVENTS, finish);
        else this.readChanges(changes, finish);
      });
    });
  }

  /** Reads up to about this many events, one after the other. */
  private readOn(eventsMax: number, done: (error: Error | null) => void): void {
    let left = eventsMax;
    let isEnd = false;
    this.partsBefore().read(
      (part) => {
        if (this.isAfter(part)) return true;
        if (part.revision > this.compactRevision) {
          this.mustFollow(part);
          left -= part.events.length;
          return this.take(part) && left > 0;
        }
        isEnd = true;
        return false;
      },
      (error, isAll) => {
        if (error !== null || !(isEnd || isAll)) return done(error);
        if (this.nextRevision > this.compactRevision && !this.model.mayLack(this.nextRevision))
          return done(this.missing());
        this.isAtEnd = true;
        done(null);
      },
    );
  }

  /** Reads only these revisions. */
  private readChanges({ revisions, since }: Changes, done: (error: Error | null) => void): void {
    const oldest = Math.max(since, this.compactRevision + 1);
    const wanted = revisions.filter((revision) => revision >= oldest);
    const next = (at: number): void => {
      const revision = wanted[at];
      if (this.isFull) return done(null);
      if (revision === undefined) {
        if (since > this.compactRevision) this.isFull = true;
        else this.isAtEnd = true;
        this.position = { revision: oldest, index: 0 };
        return done(null);
      }
      if (revision < this.position.revision) this.position = { revision: revision + 1, index: 0 };
      this.partsBefore().read(
        (part) => {
          if (this.isAfter(part)) return true;
          if (part.revision < revision) return false;
          this.mustFollow(part);
          return this.take(part) && part.index > 0;
        },
        (error) => (error === null ? next(at + 1) : done(error)),
      );
    };
    next(0);
  }

  private partsBefore(): PartsBefore {
    const { generation, space } = this.model;
    return new PartsBefore(this.store, generation, space.history, this.position);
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
    if (!follows && !this.model.mayLack(this.nextRevision)) throw this.missing();
  }

  private missing(): Error {
    return damaged(`the history of revision ${this.nextRevision} is missing`);
  }

  private get compactRevision(): Revision {
    return this.model.compactRevisionOf(this.range);
  }

  /** The revision before the position, or of the events before it. */
  private get nextRevision(): Revision {
    const { revision, index } = this.position;
    return index > 0 ? revision : revision - 1;
  }

  /** Takes the events of a part that are before the position, the last one first. Returns false if the page is full. */
  private take(part: RevisionPart): boolean {
    const { revision, index, events } = part;
    this.isFull = this.lines.isOverLimit(revision);
    if (this.isFull) return false;
    const isCut = revision === this.position.revision;
    const end = isCut ? Math.min(this.position.index - index, events.length) : events.length;
    for (let i = end - 1; i >= 0; i -= 1) {
      if (this.lines.take(part, events[i] as StoredEvent)) continue;
      this.position = { revision, index: index + i + 1 };
      this.isFull = true;
      return false;
    }
    this.position = { revision, index };
    return true;
  }

  private finish(error: Error | null, done: Done<HistoryPage>): void {
    // History that was compacted during the read may be missing. That is no error: the pages just end there.
    if (error !== null && this.nextRevision <= this.compactRevision) this.isAtEnd = true;
    done(error === null || this.isAtEnd ? null : asStoreError(error), this.result());
  }

  result(): HistoryPage {
    const { revision, isAtEnd, compactRevision } = this;
    // Within a revision events have the order in which they were done.
    const inOrder = (line: RevisionEvents): RevisionEvents => ({ ...line, events: line.events.toReversed() });
    const revisions = this.lines.revisions.map(inOrder);
    return { type: 'history', revisions, next: isAtEnd ? null : this.position, revision, compactRevision };
  }
}
