/**
 * Reads the history of a key range backward, newest first.
 *
 * The most recent revisions are scanned sequentially. If too few of them changed the range, the revisions that did are
 * looked up from its keys (changes-of-range.ts), and only those are read. A key that has not changed for a million
 * revisions therefore costs no more than any other. If the range has too many keys for that, the sequential scan
 * continues.
 */
import type { HistoryPage, HistoryPosition, Revision } from '@kvd/store-protocol';
import type { HistoryBackQuery } from '@kvd/store-service';
import type { Coroutine } from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { type RangeChanges, findRangeChanges } from './changes-of-range.js';
import type { RevisionPart, StoredEvent } from './history-records.js';
import { readPartsBefore } from './revision-parts.js';
import {
  INITIAL_SCAN_EVENTS,
  FALLBACK_SCAN_EVENTS,
  HistoryPageBuilder,
  missingHistoryError,
} from './history-pages.js';

/** The last change of one key is cheap to look up, so a long scan for it does not pay. */
const LAST_CHANGE_SCAN_EVENTS = 256;

/**
 * A page of the changes before `query.before`. The history is read in parts, each a run of consecutive events of one
 * revision: `part.index` is the index of its first event, and `part.more` says that another part follows. A position
 * is a revision and the index of an event within it. The base class filters the events by key range and enforces the
 * page limits. Compacted history is omitted without an error.
 */
export class BackwardHistoryPage extends HistoryPageBuilder {
  /** Events before this position are still to be read. */
  private position: HistoryPosition;
  /** True if no history is retained before the position. */
  private isAtEnd = false;

  constructor(model: StateModel, query: HistoryBackQuery) {
    super(model, { ...query, previous: true });
    // Revision 0 means: start with the newest change.
    this.position = query.before.revision === 0 ? { revision: model.revision + 1, index: 0 } : query.before;
  }

  *read(initialScanEvents = INITIAL_SCAN_EVENTS): Coroutine<HistoryPage> {
    // The cursor is ahead of this replica if the previous page came from a more current one. The check then throws.
    if (this.nextRevision > this.revision) this.model.checkRevision(this.nextRevision, this.range);
    try {
      const isLastChangeOfKey = this.query.limit === 1 && this.range.to === `${this.range.from}\0`;
      yield* this.readSequentially(
        isLastChangeOfKey ? Math.min(initialScanEvents, LAST_CHANGE_SCAN_EVENTS) : initialScanEvents,
      );
      if (!this.isFull && !this.isAtEnd) {
        const changes = yield* findRangeChanges(this.model, this.query, this.nextRevision + 1);
        yield* changes === null ? this.readSequentially(FALLBACK_SCAN_EVENTS) : this.readChanges(changes);
      }
    } catch (error) {
      // History that was compacted during the read may be missing. That is not an error: the pages simply end there.
      if (this.nextRevision > this.compactRevision) throw error;
      this.isAtEnd = true;
    }
    // Within a revision, events appear in the order in which they were applied.
    const revisions = this.revisions.map((revisionEvents) => ({
      ...revisionEvents,
      events: revisionEvents.events.toReversed(),
    }));
    return this.page(this.isAtEnd ? null : this.position, revisions);
  }

  /** Scans up to about this many events sequentially. */
  private *readSequentially(eventsMax: number): Coroutine {
    let eventsLeft = eventsMax;
    // `reachedCompacted` becomes true at compacted history. The callback returns true to continue reading.
    let reachedCompacted = false;
    const reachedStart = yield* readPartsBefore(this.model, this.position, (part) => {
      if (this.isAlreadyRead(part)) return true;
      reachedCompacted = part.revision <= this.compactRevision;
      eventsLeft -= part.events.length;
      return !reachedCompacted && this.addPart(part) && eventsLeft > 0;
    });
    if (!reachedCompacted && !reachedStart) return;
    // The stored history ended above the compact revision. That is corruption, unless the missing revisions changed
    // only system keys (below `kvd/`), which are compacted earlier than other keys.
    if (this.nextRevision > this.compactRevision && !this.model.mayLackSystemEvents(this.nextRevision))
      throw missingHistoryError(this.nextRevision);
    this.isAtEnd = true;
  }

  /** Reads only the listed revisions. The list is complete back to revision `since`. */
  private *readChanges({ revisions, since }: RangeChanges): Coroutine {
    const oldest = Math.max(since, this.compactRevision + 1);
    for (const revision of revisions.filter((each) => each >= oldest)) {
      if (revision < this.position.revision) this.position = { revision: revision + 1, index: 0 };
      yield* readPartsBefore(
        this.model,
        this.position,
        // Skip parts that were already read, then continue until the revision's first part has been added.
        (part) =>
          this.isAlreadyRead(part) || (part.revision >= revision && this.addPart(part) && part.index > 0),
      );
      if (this.isFull) return;
    }
    // If the list reaches back to the compacted history, nothing is left. Otherwise the next page continues below it.
    this.isAtEnd = since <= this.compactRevision;
    this.position = { revision: oldest, index: 0 };
  }

  /** True if the part contains nothing before the position. */
  private isAlreadyRead({ revision, index }: RevisionPart): boolean {
    const { position } = this;
    return revision > position.revision || (revision === position.revision && index >= position.index);
  }

  /** @throws StoreError damaged: something between the part and the position is missing */
  private checkContiguous({ revision, index, more, events }: RevisionPart): void {
    const { position } = this;
    const isContiguous =
      position.index === 0
        ? revision === position.revision - 1 && !more
        : revision === position.revision && index + events.length >= position.index;
    if (!isContiguous && !this.model.mayLackSystemEvents(this.nextRevision))
      throw missingHistoryError(this.nextRevision);
  }

  /** The next revision to read: that of the event just before the position. */
  private get nextRevision(): Revision {
    const { revision, index } = this.position;
    return index > 0 ? revision : revision - 1;
  }

  /** Adds the events of a part that precede the position, last one first. Returns false if the page is full. */
  private addPart(part: RevisionPart): boolean {
    const { revision, index, events } = part;
    this.checkContiguous(part);
    this.isFull = this.isOverLimit(revision);
    if (this.isFull) return false;
    const isInPositionRevision = revision === this.position.revision;
    const end = isInPositionRevision ? Math.min(this.position.index - index, events.length) : events.length;
    for (let i = end - 1; i >= 0; i -= 1) {
      if (this.addEvent(part, events[i] as StoredEvent)) continue;
      this.position = { revision, index: index + i + 1 };
      this.isFull = true;
      return false;
    }
    this.position = { revision, index };
    return true;
  }
}
