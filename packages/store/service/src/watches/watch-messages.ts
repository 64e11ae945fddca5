/**
 * Turns key changes into the `events` messages that WatchHub sends to watchers, split into chunks that each fit into a
 * network frame. No I/O.
 *
 * A position in the history is a revision and the index of an event within that revision. "Previous" has two meanings:
 * on a message it is the revision of the last event sent before, and on an event it is the key's old value.
 */
import {
  eventBytes,
  type HistoryPosition,
  type KvEvent,
  PAGE_BYTES_MAX,
  PAGE_ENTRIES_MAX,
  type Revision,
  type RevisionEvents,
  type WatchMessage,
} from '@kvd/store-protocol';

/** An event and its position in the history. */
export interface PositionedEvent extends HistoryPosition {
  readonly event: KvEvent;
}

export type EventsMessage = Extract<WatchMessage, { type: 'events' }>;

/** A message, and the position after it. */
export interface EventChunk {
  readonly message: EventsMessage;
  readonly next: HistoryPosition;
  /** The size of its events. */
  readonly bytes: number;
}

/** The properties of a watcher that decide what its next message looks like. */
interface DeliveryState {
  /** The revision of the last event that was delivered. */
  readonly previous: Revision;
  /** True if each event is to include the key's previous value (etcd: prev_kv). */
  readonly wantsPrevious: boolean;
}

/**
 * Splits changes into messages.
 * @param changes at least one, in order
 * @param previous the revision of the last event that was delivered before `changes`
 * @param withOldValue whether each event includes the key's old value
 * @param end the watcher's position after the last message
 */
export function chunksOf(
  changes: readonly PositionedEvent[],
  previous: Revision,
  withOldValue: boolean,
  end: HistoryPosition,
): EventChunk[] {
  const chunks: EventChunk[] = [];
  let events: KvEvent[] = [];
  let bytes = 0;
  let revisionBeforeChunk = previous;
  const finishChunk = (revision: Revision, next: HistoryPosition): void => {
    // `more` tells the client that this revision continues in the next message.
    const more = next.revision === revision;
    chunks.push({
      bytes,
      message: { type: 'events', previous: revisionBeforeChunk, revision, more, events },
      next,
    });
    revisionBeforeChunk = revision;
    events = [];
    bytes = 0;
  };
  let lastRevision: Revision = previous;
  for (const change of changes) {
    const event = withOldValue ? change.event : withoutOldValue(change.event);
    const size = eventBytes(event);
    if (events.length > 0 && (bytes + size > PAGE_BYTES_MAX || events.length >= PAGE_ENTRIES_MAX))
      finishChunk(lastRevision, { revision: change.revision, index: change.index });
    events.push(event);
    bytes += size;
    lastRevision = change.revision;
  }
  finishChunk(lastRevision, end);
  return chunks;
}

/**
 * The events of a page of the history. Their indices count from the start of the page, and serve only to order them,
 * because a page is delivered as a whole.
 */
export function changesOfPage(revisions: readonly RevisionEvents[]): PositionedEvent[] {
  return revisions.flatMap(({ revision, events }) =>
    events.map((event, index) => ({ revision, index, event })),
  );
}

/** The changes from `start` on that are in the range, taken from whole revisions. */
export function changesSince(
  start: HistoryPosition,
  revisions: readonly RevisionEvents[],
  range: { contains(key: Uint8Array): boolean },
): PositionedEvent[] {
  const changes: PositionedEvent[] = [];
  for (const { revision, events } of revisions) {
    for (const [index, event] of events.entries()) {
      if (revision === start.revision && index < start.index) continue;
      if (range.contains(keyOf(event))) changes.push({ revision, index, event });
    }
  }
  return changes;
}

export function keyOf(event: KvEvent): Uint8Array {
  return event.type === 'put' ? event.entry.key : event.key;
}

function withoutOldValue(event: KvEvent): KvEvent {
  return event.previous === null ? event : { ...event, previous: null };
}

/** Builds the messages for the same changes once, for all watchers in the same delivery state. */
export class SharedEventChunks {
  private readonly cache = new Map<string, readonly EventChunk[]>();

  constructor(private readonly end: HistoryPosition) {}

  /** `changes` must always be a suffix of the same list, so its length is enough to identify it in the cache. */
  chunksFor(
    changes: readonly PositionedEvent[],
    { previous, wantsPrevious }: DeliveryState,
  ): readonly EventChunk[] {
    if (changes.length === 0) return [];
    const key = `${changes.length} ${previous} ${wantsPrevious}`;
    let chunks = this.cache.get(key);
    if (chunks === undefined) {
      chunks = chunksOf(changes, previous, wantsPrevious, this.end);
      this.cache.set(key, chunks);
    }
    return chunks;
  }
}
