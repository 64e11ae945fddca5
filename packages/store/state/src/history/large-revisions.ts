/**
 * Splits a revision with very many events, which comes from a bulk deletion, into many on-disk records. The history
 * stores each revision's events (puts and deletions) in records of limited size (history-records.ts). The events of one
 * revision within one record are a *part*. Each record here holds one part, and is encoded lazily: when it is written
 * to disk, or when a watcher reads it.
 *
 * A bulk deletion is held as one `DeleteSet`, the sorted keys with their last records, instead of one event object for
 * each key. A revision's `note` holds its author, reason and time.
 */
import type { Revision, RevisionNote } from '@kvd/store-protocol';
import { DeleteSet } from '../kv/delete-set.js';
import {
  encodePart,
  EVENT_BYTES,
  type BufferedRevisionRecord,
  RECORD_BYTES_MAX,
  RECORD_EVENTS_MAX,
  recordBody,
  revisionKey,
  type RevisionPart,
  type StoredEvent,
} from './history-records.js';

/** An ordered list of events: single events and bulk deletions. */
export class EventList {
  /** The number of events. */
  readonly length: number;

  constructor(private readonly items: readonly (StoredEvent | DeleteSet)[]) {
    this.length = items.reduce((sum, item) => sum + (item instanceof DeleteSet ? item.length : 1), 0);
  }

  /** Returns the event index at which each record ends. The limits are the same as for small revisions. */
  recordEnds(): number[] {
    const ends: number[] = [];
    let recordStart = 0;
    let recordBytes = 0;
    let eventCount = 0;
    const addEvent = (key: string): void => {
      eventCount += 1;
      recordBytes += key.length + EVENT_BYTES;
      const hasRoom = eventCount - recordStart < RECORD_EVENTS_MAX && recordBytes < RECORD_BYTES_MAX;
      if (hasRoom && eventCount < this.length) return;
      ends.push(eventCount);
      recordStart = eventCount;
      recordBytes = 0;
    };
    for (const item of this.items) {
      if (item instanceof DeleteSet) for (const key of item.keys) addEvent(key);
      else addEvent(item.key);
    }
    return ends;
  }

  /** Returns the events with indexes from `from` up to but excluding `to`. A `DeleteSet` counts once for each key. */
  slice(from: number, to: number): StoredEvent[] {
    const events: StoredEvent[] = [];
    // The index of the current item's first event.
    let itemStart = 0;
    for (const item of this.items) {
      const length = item instanceof DeleteSet ? item.length : 1;
      for (let i = Math.max(from, itemStart); i < Math.min(to, itemStart + length); i += 1)
        events.push(item instanceof DeleteSet ? deletionOf(item, i - itemStart) : item);
      itemStart += length;
    }
    return events;
  }
}

function deletionOf(deleteSet: DeleteSet, i: number): StoredEvent {
  return { kind: 'delete', key: deleteSet.keys[i] as string, previousRevision: deleteSet.revisionAt(i) };
}

/** Splits the revision into records, without encoding them yet. */
export function largeRecords(
  revision: Revision,
  note: RevisionNote,
  events: EventList,
): BufferedRevisionRecord[] {
  const ends = events.recordEnds();
  return ends.map((to, i) => new LargeRevisionRecord(revision, note, events, ends[i - 1] ?? 0, to));
}

/** A record with the events `from` to `to` - 1 of a single revision. */
class LargeRevisionRecord implements BufferedRevisionRecord {
  readonly key: Buffer;

  constructor(
    /** The last revision in the record, which here is its only one. */
    readonly through: Revision,
    private readonly note: RevisionNote,
    private readonly events: EventList,
    private readonly from: number,
    private readonly to: number,
  ) {
    this.key = revisionKey(through, from);
  }

  body(): Buffer {
    const partCount = 1;
    return recordBody(partCount, encodePart(this.part()));
  }

  /** Returns a function that yields the record's parts. This record never changes, so nothing has to be copied. */
  snapshot(): () => readonly RevisionPart[] {
    return () => [this.part()];
  }

  /** `index` is the index of the part's first event in the revision, and `more` is true if another part follows. */
  private part(): RevisionPart {
    const { through: revision, note, events, from: index, to } = this;
    return { revision, note, index, more: to < events.length, events: events.slice(index, to) };
  }
}
