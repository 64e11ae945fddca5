/**
 * Reads the past: a key as of a revision, and what revisions did. Memory is searched first, then the disk,
 * both as they were when the read began. History may be compacted during a read, so each read checks that at
 * its end.
 */
import { type Entry, type HistoryPage, type HistoryPosition, KvdError, type Revision } from '@kvd/protocol';
import type { Done, HistoryQuery } from '@kvd/replica';
import type { StateModel } from '../apply/model.js';
import { keyText } from '../../bytes/bytes.js';
import { unseal } from '../../bytes/sealed.js';
import type { OrderedStore, Pair } from '../../database/ordered-store.js';
import { asStoreError, damaged } from '../../errors.js';
import { entryOf, type KvRecord, modRevisionOf } from '../state/kv-record.js';
import type { TextRange } from '../state/key-range.js';
import { PREFIX_BYTES } from '../state/state-records.js';
import { completeAll } from '../state/values-apart.js';
import { changesOf } from './changes-of-range.js';
import { HistoryLines } from './history-lines.js';
import { decodeVersion, type RevisionPart, type StoredEvent } from './history-records.js';
import { compacted, refusalOf } from './refusal.js';
import { RevisionParts } from './revision-parts.js';

/** How many events are read one by one before the keys of the range are asked instead. */
export const NEAR_EVENTS = 4096;
/**
 * The most events that a page reads if the range has too many keys to ask. That takes about 0.1 s, spread
 * over many turns.
 */
export const FAR_EVENTS = 16 * NEAR_EVENTS;

/** The entry of a key after `revision`. */
export function entryAt(
  store: OrderedStore,
  model: StateModel,
  key: Uint8Array,
  revision: Revision,
  done: Done<Entry | null>,
): void {
  const text = keyText(key);
  /** @throws KvdError KVD_FUTURE_REVISION, KVD_COMPACTED */
  const checkRevision = (): void => {
    const refusal = refusalOf(model, revision, { from: text, to: `${text}\0` });
    if (refusal !== null) throw refusal;
  };
  const answer = (error: Error | null, record: KvRecord | null): void => {
    done(error, record === null ? null : entryOf(key, record));
  };
  try {
    checkRevision();
    const present = model.space.lookup(text);
    const known =
      present !== null && modRevisionOf(present) <= revision
        ? present
        : model.space.history.versionAt(text, revision)?.record;
    if (known !== undefined) {
      const whole = model.space.withValue(key, known);
      return store.defer(() => answer(null, whole));
    }
  } catch (error) {
    return store.defer(() => answer(error as Error, null));
  }
  const groups = model.spans.rangesAt(model.generation, text, revision, model.revision);
  const readers = groups.map((ranges) => store.range(...ranges));
  const end = (failure: Error | null, record: KvRecord | null): void => {
    for (const reader of readers) reader.close();
    answer(failure, record);
  };
  const next = (at: number): void => {
    const reader = readers[at];
    if (reader === undefined) return end(null, null);
    reader.next(1, (error, pairs) => {
      if (error !== null) return end(error, null);
      let stored: KvRecord | null;
      try {
        checkRevision();
        stored = versionIn(pairs[0], revision);
      } catch (thrown) {
        return end(asStoreError(thrown), null);
      }
      if (stored === null) return next(at + 1);
      completeAll(reader, model.generation, [[key, stored]], (failure, [record]) =>
        end(failure, record ?? null),
      );
    });
  };
  next(0);
}

/** The record in a version, if the version was valid after `revision`. @throws StoreError damaged */
function versionIn(pair: Pair | undefined, revision: Revision): KvRecord | null {
  if (pair === undefined) return null;
  const logical = pair[0].subarray(PREFIX_BYTES);
  const version = decodeVersion(logical, unseal(logical, pair[1]).body);
  return revision < version.superseded ? version.record : null;
}

/**
 * A page of what revisions did. A compacted start is an error; 0 means the oldest revision.
 *
 * The next revisions are read one after the other. If too few of them changed the range, its keys are asked when they
 * changed, and only those revisions are read (history-back.ts).
 */
export function historyPage(
  store: OrderedStore,
  model: StateModel,
  query: HistoryQuery,
  nearEvents: number,
  done: Done<HistoryPage>,
): void {
  new PageBuilder(store, model, query).read(nearEvents, done);
}

class PageBuilder {
  private readonly lines: HistoryLines;
  private readonly range: TextRange;
  private readonly revision: Revision;
  private readonly start: HistoryPosition;
  /** The next event to read. */
  private position: HistoryPosition;
  private isFull = false;

  constructor(
    private readonly store: OrderedStore,
    private readonly model: StateModel,
    private readonly query: HistoryQuery,
  ) {
    this.range = { from: keyText(query.from), to: keyText(query.to) };
    this.start = query.start.revision === 0 ? { revision: this.compactRevision + 1, index: 0 } : query.start;
    this.position = this.start;
    this.lines = new HistoryLines(store, model, query);
    this.revision = model.revision;
  }

  read(nearEvents: number, done: Done<HistoryPage>): void {
    const finish = (error: Error | null): void => this.finish(error, done);
    if (this.start.revision <= this.compactRevision) return this.store.defer(() => finish(null));
    this.readOn(nearEvents, (error) => {
      if (error !== null || this.isFull || this.isAtEnd) return finish(error);
      changesOf(this.store, this.model, this.query, this.revision + 1, (failure, changes) => {
        if (failure !== null) finish(failure);
        else if (changes === null || changes.since > this.position.revision) this.readOn(FAR_EVENTS, finish);
        else this.readChanges(changes.revisions.toReversed(), finish);
      });
    });
  }

  private get compactRevision(): Revision {
    return this.model.compactRevisionOf(this.range);
  }

  private get isAtEnd(): boolean {
    return this.position.revision > this.revision;
  }

  /** Reads up to about this many events, one after the other. */
  private readOn(eventsMax: number, done: (error: Error | null) => void): void {
    let left = eventsMax;
    this.partsFrom(this.position).read(
      (part) => {
        left -= part.events.length;
        return this.take(part) && left > 0;
      },
      (error) => {
        // What programs did in the last revisions may be compacted.
        const isOver = error === null && left > 0 && !this.isFull && !this.isAtEnd;
        done(isOver ? this.skipTo(this.revision + 1) : error);
      },
    );
  }

  /** Reads only these revisions, which ascend. */
  private readChanges(revisions: readonly Revision[], done: (error: Error | null) => void): void {
    const wanted = revisions.filter((revision) => revision >= this.position.revision);
    const next = (at: number): void => {
      const revision = wanted[at] ?? this.revision + 1;
      if (this.isFull) return done(null);
      if (revision > this.position.revision) this.position = { revision, index: 0 };
      if (this.isAtEnd) return done(null);
      this.partsFrom(this.position).read(
        (part) => part.revision < revision || (part.revision === revision && this.take(part) && part.more),
        (error) => {
          const isMissing = !this.isFull && this.position.revision === revision;
          if (error !== null || isMissing) done(error ?? this.missing());
          else next(at + 1);
        },
      );
    };
    next(0);
  }

  private partsFrom(start: HistoryPosition): RevisionParts {
    return new RevisionParts(this.store, this.model.generation, this.model.space.history, start);
  }

  private finish(error: Error | null, done: Done<HistoryPage>): void {
    const { compactRevision, start, revision } = this;
    // The history was compacted during the read, which explains anything missing.
    const failure = start.revision <= compactRevision ? compacted(start.revision, compactRevision) : error;
    const next = this.isAtEnd ? null : this.position;
    const page: HistoryPage = {
      type: 'history',
      revisions: this.lines.revisions,
      next,
      revision,
      compactRevision,
    };
    done(failure === null || failure instanceof KvdError ? failure : asStoreError(failure), page);
  }

  /** Takes the events of a part. Parts from memory may repeat some that came from the disk. False: the page is full. */
  private take(part: RevisionPart): boolean {
    if (part.revision > this.revision || part.revision < this.position.revision) return true;
    const from = part.revision === this.position.revision ? Math.max(0, this.position.index - part.index) : 0;
    if (from >= part.events.length) {
      // These events were read before. The position is in a later part, or after this revision.
      if (!part.more) this.advance(part);
      return true;
    }
    const gap = this.skipTo(part.revision);
    if (gap !== null) throw gap;
    this.isFull = this.lines.isOverLimit(part.revision);
    for (let i = from; i < part.events.length && !this.isFull; i += 1) {
      if (this.lines.take(part, part.events[i] as StoredEvent)) continue;
      this.position = { revision: part.revision, index: part.index + i };
      this.isFull = true;
    }
    if (!this.isFull) this.advance(part);
    return !this.isFull;
  }

  /** Returns an error if something that must be there was missing before this revision. */
  private skipTo(revision: Revision): Error | null {
    if (revision === this.position.revision) return null;
    if (!this.model.mayLack(revision - 1)) return this.missing();
    this.position = { revision, index: 0 };
    return null;
  }

  private missing(): Error {
    return damaged(`the history of revision ${this.position.revision} is missing`);
  }

  private advance(part: RevisionPart): void {
    this.position = part.more
      ? { revision: part.revision, index: part.index + part.events.length }
      : { revision: part.revision + 1, index: 0 };
  }
}
