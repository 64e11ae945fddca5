/**
 * The records that WatchHub keeps about open watches. `Watcher` is one watch, `WatchClient` is a client connection with
 * all its watches, and `WatchGroup` is a key range with all watches on it. WatchHub makes all decisions about a watch.
 */
import type { HistoryPosition, Revision, WatchMessage, WatchRequest } from '@kvd/store-protocol';
import type { WatchSink } from '../api.js';
import type { EventChunk } from './watch-messages.js';

/**
 * Backpressure watermarks: a client is congested if more than this is buffered for it, and drained if at most
 * DRAINED_BYTES are.
 */
const BUFFERED_BYTES_MAX = 1024 * 1024;
const DRAINED_BYTES = BUFFERED_BYTES_MAX / 2;

/** A client with all its watches. `sink` is the connection on which it receives their messages. */
export class WatchClient {
  readonly watches = new Map<number, Watcher>();
  /** Watchers that resume when the client has read its buffered data. */
  readonly stalled = new Set<Watcher>();
  /**
   * Watchers whose `created` message has not been sent yet, in the order in which they were requested. `created`
   * messages must keep this order, because a client may have no other way to match them to its requests.
   */
  private starting: Watcher[] = [];
  /** For how many ticks the client has not been drained while some of its watchers were stalled. */
  congestedTicks = 0;
  /** The size of the events for which the sink has last had no room, or 0. */
  private wantedBytes = 0;

  constructor(readonly sink: WatchSink) {}

  get isStarting(): boolean {
    return this.starting.length > 0;
  }

  addStarting(watcher: Watcher): void {
    watcher.mode = 'starting';
    this.starting.push(watcher);
  }

  /** Removes and returns the watchers at the front of the queue that are ready to start. */
  takeReady(): readonly Watcher[] {
    const waiting = this.starting.findIndex(({ mode, isReady }) => mode === 'starting' && !isReady);
    const ready = this.starting.splice(0, waiting < 0 ? this.starting.length : waiting);
    // Drop the watchers that were closed while they waited.
    return ready.filter(({ mode }) => mode === 'starting');
  }

  get isCongested(): boolean {
    return this.sink.bufferedBytes > BUFFERED_BYTES_MAX || this.lacksRoom;
  }

  get isDrained(): boolean {
    return this.sink.bufferedBytes <= DRAINED_BYTES && !this.lacksRoom;
  }

  /** If it returns false, the client is congested until there is room for that many bytes. */
  mayTake(bytes: number): boolean {
    this.wantedBytes = bytes;
    if (this.isCongested) return false;
    this.wantedBytes = 0;
    return true;
  }

  private get lacksRoom(): boolean {
    return this.sink.hasRoomFor?.(this.wantedBytes) === false;
  }
}

/** The watchers of one range of keys, [from, to). An empty `to` means no upper bound. */
export class WatchGroup {
  /** The watchers that receive new events immediately. */
  readonly live = new Set<Watcher>();
  /** How many watchers the range has, live or not. */
  members = 0;

  constructor(
    readonly from: Uint8Array,
    readonly to: Uint8Array,
    /** Identifies the range in maps. */
    readonly rangeKey: string,
  ) {}

  contains(key: Uint8Array): boolean {
    if (Buffer.compare(this.from, key) > 0) return false;
    return this.to.length === 0 || Buffer.compare(key, this.to) < 0;
  }
}

/**
 * The modes of a watcher:
 * - starting: waits for the current revision.
 * - live: receives new events immediately.
 * - waiting: queued for a read of the history.
 * - reading: the history is being read for it.
 * - stalled: waits until its client has read its buffered data.
 * - retrying: retries at the next tick.
 * - moving: in transition between two modes.
 * - over: ended or closed.
 */
export type WatcherMode =
  'starting' | 'live' | 'waiting' | 'reading' | 'stalled' | 'retrying' | 'moving' | 'over';

export class Watcher {
  mode: WatcherMode = 'moving';
  /**
   * The next event to deliver, as a revision and an index within it. Everything before was delivered, or is not wanted.
   * The position of a live watcher is not updated for events outside its range.
   */
  position: HistoryPosition;
  /** True once the watch's start revision is known. */
  isReady = false;
  /** True if the client was notified that this watch is behind. */
  reportedBehind = false;
  /** True if anything was sent to the client since the last progress message. */
  sentSinceProgress = true;
  /**
   * The revision of the last event delivered, or at first the revision in the `created` message. It is sent as the
   * `previous` field of the next `events` message.
   */
  previous: Revision;

  constructor(
    readonly client: WatchClient,
    readonly watchId: number,
    readonly group: WatchGroup,
    /** True if each event is to include the key's old value (etcd: prev_kv). Unrelated to the field `previous`. */
    readonly wantsPrevious: WatchRequest['previous'],
    fromRevision: Revision,
  ) {
    this.position = { revision: fromRevision, index: 0 };
    this.previous = fromRevision - 1;
  }

  notify(message: WatchMessage): void {
    this.sentSinceProgress = true;
    this.client.sink.notify(this.watchId, message);
  }

  sendChunk({ message, next }: EventChunk): void {
    this.notify(message);
    this.previous = message.revision;
    this.position = next;
  }

  /** Starts the watch with the first event after the revision. */
  beginAfter(revision: Revision): void {
    this.position = { revision: revision + 1, index: 0 };
    this.previous = revision;
    this.isReady = true;
  }

  /** Everything below the revision was delivered, or did not concern this watcher. */
  advanceTo(revision: Revision): void {
    if (this.position.revision < revision) this.position = { revision, index: 0 };
  }
}
