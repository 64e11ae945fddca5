/**
 * The records of a revision with very many events (history-records.ts). Such a revision comes from a bulk deletion, and
 * is split across many records. Each is encoded lazily, when the flush writes it or a watcher reads it.
 *
 * A bulk deletion is held as one `DeleteSet`, the sorted keys with their last records, instead of one event object for
 * each key. A revision's `note` holds its author, reason and time.
 */
import type { Revision, RevisionNote } from '@kvd/protocol';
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
  readonly length: number;

  constructor(private readonly parts: readonly (StoredEvent | DeleteSet)[]) {
    this.length = parts.reduce((sum, part) => sum + (part instanceof DeleteSet ? part.length : 1), 0);
  }

  /** Returns the event index at which each record ends. The limits are the same as for small revisions. */
  recordEnds(): number[] {
    const ends: number[] = [];
    let from = 0;
    let to = 0;
    let bytes = 0;
    const take = ({ length }: string): void => {
      to += 1;
      bytes += length + EVENT_BYTES;
      if (to < this.length && to - from < RECORD_EVENTS_MAX && bytes < RECORD_BYTES_MAX) return;
      ends.push(to);
      from = to;
      bytes = 0;
    };
    for (const part of this.parts) {
      if (part instanceof DeleteSet) for (const key of part.keys) take(key);
      else take(part.key);
    }
    return ends;
  }

  /** Returns the events with indexes from `from` up to but excluding `to`. A `DeleteSet` counts once for each key. */
  slice(from: number, to: number): StoredEvent[] {
    const events: StoredEvent[] = [];
    let first = 0;
    for (const part of this.parts) {
      const length = part instanceof DeleteSet ? part.length : 1;
      for (let i = Math.max(from, first); i < Math.min(to, first + length); i += 1)
        events.push(part instanceof DeleteSet ? deletionOf(part, i - first) : part);
      first += length;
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

/** A record with the events `from` to `to` - 1 of a single revision, `through`. */
class LargeRevisionRecord implements BufferedRevisionRecord {
  readonly key: Buffer;

  constructor(
    readonly through: Revision,
    private readonly note: RevisionNote,
    private readonly events: EventList,
    private readonly from: number,
    private readonly to: number,
  ) {
    this.key = revisionKey(through, from);
  }

  body(): Buffer {
    return recordBody(1, encodePart(this.part()));
  }

  snapshot(): () => readonly RevisionPart[] {
    return () => [this.part()];
  }

  private part(): RevisionPart {
    const { through: revision, note, events, from: index, to } = this;
    return { revision, note, index, more: to < events.length, events: events.slice(index, to) };
  }
}
