/**
 * Buffers the events of revisions that are not yet on disk, in the form in which a flush will write them
 * (history-records.ts). They are encoded immediately, because many objects that live until the next flush would burden
 * the garbage collector.
 *
 * Small revisions share a record. A revision that does not fit is split into parts, each a run of consecutive events. A
 * part's `index` is the position of its first event in the revision, and `more` says that another part follows. A
 * revision's `note` holds its author, reason and time.
 */
import type { Revision, RevisionNote } from '@kvd/store-protocol';
import {
  decodeRevisions,
  encodePart,
  EVENT_BYTES,
  type BufferedRevisionRecord,
  RECORD_BYTES_MAX,
  RECORD_EVENTS_MAX,
  recordBody,
  type CommittedRevision,
  revisionKey,
  type RevisionPart,
} from './history-records.js';
import { type EventList, largeRecords } from './large-revisions.js';

/** The initial size of the scratch buffer. */
const SCRATCH_INITIAL_BYTES = 4 * 1024;

export class RevisionLog {
  /** Number of revisions. */
  count = 0;
  records: BufferedRevisionRecord[] = [];
  /** The last record, while it still has space. */
  private openRecord: RevisionRecord | null = null;
  private readonly scratch = new ScratchBuffer();

  /** Revisions must come in order, without gaps. */
  add({ revision, note, events }: CommittedRevision): void {
    this.count += 1;
    if (events.length === 0) {
      // A revision is empty if the queue's job dispatcher undid all changes of the command. It is still recorded,
      // because readers would mistake a gap in the revisions for corruption.
      const record = this.recordFor(revision, 0);
      record.countEvent(EVENT_BYTES);
      record.append({ revision, note, index: 0, more: false, events });
      return;
    }
    // Grow the part from `index` to `end` one event at a time, and append it when the record fills or the events end.
    let index = 0;
    for (let end = 1; end <= events.length; end += 1) {
      const record = this.recordFor(revision, index);
      record.countEvent((events[end - 1]?.key.length ?? 0) + EVENT_BYTES);
      const more = end < events.length;
      if (more && !record.isFull) continue;
      const partEvents = index === 0 && !more ? events : events.slice(index, end);
      record.append({ revision, note, index, more, events: partEvents });
      index = end;
    }
  }

  /** Adds a revision with very many events. They are encoded only when they are needed. */
  addLarge(revision: Revision, note: RevisionNote, events: EventList): void {
    this.count += 1;
    this.end();
    for (const record of largeRecords(revision, note, events)) this.records.push(record);
  }

  /** Closes the last record. */
  end(): void {
    this.openRecord?.end();
    this.openRecord = null;
  }

  /** Empties the log. */
  clear(): void {
    this.count = 0;
    this.records = [];
    this.openRecord = null;
  }

  /** Returns the last record if it is not full, otherwise a new one. */
  private recordFor(revision: Revision, index: number): RevisionRecord {
    if (this.openRecord !== null && !this.openRecord.isFull) return this.openRecord;
    this.end();
    this.openRecord = new RevisionRecord(revision, index, this.scratch);
    this.records.push(this.openRecord);
    return this.openRecord;
  }
}

/** A record that accepts parts until it is full. */
class RevisionRecord implements BufferedRevisionRecord {
  readonly key: Buffer;
  /** The revision of its last part. */
  through: Revision;
  private parts = 0;
  private events = 0;
  /** Approximate size of its events. */
  private bytes = 0;
  /** Null while the record is open; its parts are then in the scratch buffer. */
  private encoded: Buffer | null = null;

  /**
   * @param revision of its first part
   * @param index of the part's first event in the revision
   */
  constructor(
    revision: Revision,
    index: number,
    private readonly scratch: ScratchBuffer,
  ) {
    this.key = revisionKey(revision, index);
    this.through = revision;
    scratch.clear();
  }

  get isFull(): boolean {
    return this.events >= RECORD_EVENTS_MAX || this.bytes >= RECORD_BYTES_MAX;
  }

  /** Counts an event toward the record's limits, before the part that contains it is appended. */
  countEvent(bytes: number): void {
    this.events += 1;
    this.bytes += bytes;
  }

  append(part: RevisionPart): void {
    this.scratch.add(encodePart(part));
    this.parts += 1;
    this.through = part.revision;
  }

  /** Closes the record. */
  end(): void {
    this.encoded ??= recordBody(this.parts, this.scratch.content);
  }

  /** The current body. */
  body(): Buffer {
    return this.encoded ?? recordBody(this.parts, this.scratch.content);
  }

  /** Captures the record's current parts. The returned function decodes them. */
  snapshot(): () => readonly RevisionPart[] {
    const { key } = this;
    const body = this.body();
    return () => decodeRevisions(key, body);
  }
}

/** The buffer for the parts of the open record. Only one record is open at a time. */
class ScratchBuffer {
  private bytes = Buffer.allocUnsafeSlow(SCRATCH_INITIAL_BYTES);
  private length = 0;

  get content(): Buffer {
    return this.bytes.subarray(0, this.length);
  }

  clear(): void {
    this.length = 0;
  }

  add(part: Uint8Array): void {
    const end = this.length + part.length;
    if (end > this.bytes.length) {
      const larger = Buffer.allocUnsafeSlow(2 * end);
      this.bytes.copy(larger, 0, 0, this.length);
      this.bytes = larger;
    }
    this.bytes.set(part, this.length);
    this.length = end;
  }
}
