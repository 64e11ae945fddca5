/**
 * The state of a watch (its range, its position in the history, and its client), slow-client detection, and the
 * schedule of progress notifications. WatchHub makes all decisions about a watch.
 */
import type { HistoryPosition, Revision, WatchMessage, WatchRequest } from '@kvd/protocol';
import type { WatchSink } from '../api.js';
import type { EventChunk } from './watch-messages.js';

/**
 * Backpressure watermarks: a client is clogged if more than this is buffered for it, and drained if at most
 * DRAINED_BYTES are.
 */
const BUFFERED_BYTES_MAX = 1024 * 1024;
const DRAINED_BYTES = BUFFERED_BYTES_MAX / 2;

/** A client with all its watches. */
export class WatchClient {
  readonly watches = new Map<number, Watcher>();
  /** Watchers that resume when the client has read its buffered data. */
  readonly stalled = new Set<Watcher>();
  /**
   * Watchers that are not created yet, in the order in which they were requested. Clients may have only this order to
   * distinguish them.
   */
  private starting: Watcher[] = [];
  /** For how many ticks the client has not been drained while some of its watchers were stalled. */
  cloggedTicks = 0;

  constructor(readonly sink: WatchSink) {}

  get isStarting(): boolean {
    return this.starting.length > 0;
  }

  addStarting(watcher: Watcher): void {
    watcher.mode = 'starting';
    this.starting.push(watcher);
  }

  /** Removes and returns the leading watchers that are ready to start. */
  takeReady(): readonly Watcher[] {
    const waiting = this.starting.findIndex(({ mode, isReady }) => mode === 'starting' && !isReady);
    const ready = this.starting.splice(0, waiting < 0 ? this.starting.length : waiting);
    return ready.filter(({ mode }) => mode === 'starting');
  }

  get isClogged(): boolean {
    return this.sink.bufferedBytes > BUFFERED_BYTES_MAX;
  }

  get isDrained(): boolean {
    return this.sink.bufferedBytes <= DRAINED_BYTES;
  }
}

/** The watchers of one range of keys. */
export class WatchGroup {
  /** The watchers that receive new events immediately. */
  readonly live = new Set<Watcher>();
  /** How many watchers the range has, live or not. */
  members = 0;

  constructor(
    readonly from: Uint8Array,
    readonly to: Uint8Array,
    readonly text: string,
  ) {}

  holds(key: Uint8Array): boolean {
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
  | 'starting'
  | 'live'
  | 'waiting'
  | 'reading'
  | 'stalled'
  | 'retrying'
  | 'moving'
  | 'over';

export class Watcher {
  mode: WatcherMode = 'moving';
  /**
   * Everything before this position was delivered, or is not wanted. Events that do not concern a live watcher do not
   * advance it.
   */
  position: HistoryPosition;
  /** True once the watch's start revision is known. */
  isReady = false;
  /** True if the client was notified that this watch is behind. */
  saidBehind = false;
  /** True if anything was sent to the client since the last progress message. */
  isFresh = true;
  /** The revision of the last event delivered, or of `created`. The next message with events includes it. */
  previous: Revision;

  constructor(
    readonly client: WatchClient,
    readonly watchId: number,
    readonly group: WatchGroup,
    readonly wantsPrevious: WatchRequest['previous'],
    fromRevision: Revision,
  ) {
    this.position = { revision: fromRevision, index: 0 };
    this.previous = fromRevision - 1;
  }

  tell(message: WatchMessage): void {
    this.isFresh = true;
    this.client.sink.tell(this.watchId, message);
  }

  tellPortion({ message, next }: EventChunk): void {
    this.tell(message);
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

/** A client that has not read for this long is notified that it is behind. */
const BEHIND_MS = 1_000;
/** After this time the stalled watches of a client are ended. */
const TOO_SLOW_MS = 60_000;

export interface SlowClientsHandler {
  /** The client has read its buffered data, and the watcher may resume. */
  resume(watcher: Watcher): void;
  /** Called once per tick while the client has not read. It may end the watcher. */
  onWait(watcher: Watcher): void;
  /** Notifies the watcher that it is behind. */
  onBehind(watcher: Watcher): void;
  /** All stalled watches of the client are to be ended. */
  onTooSlow(client: WatchClient, message: string): void;
}

/**
 * Slow-client detection, for clients that read more slowly than their watches produce events. Their watches are stalled
 * until the client has read, and ended if it does not. The limits are here; WatchHub stalls and ends the watches.
 */
export class SlowClients {
  private readonly clients = new Set<WatchClient>();
  private readonly behindTicks: number;
  private readonly tooSlowTicks: number;

  constructor(
    tickMs: number,
    private readonly handler: SlowClientsHandler,
  ) {
    this.behindTicks = Math.ceil(BEHIND_MS / tickMs);
    this.tooSlowTicks = Math.ceil(TOO_SLOW_MS / tickMs);
  }

  add(watcher: Watcher): void {
    watcher.client.stalled.add(watcher);
    this.clients.add(watcher.client);
  }

  remove(watcher: Watcher): void {
    const { client } = watcher;
    client.stalled.delete(watcher);
    if (client.stalled.size > 0) return;
    client.cloggedTicks = 0;
    this.clients.delete(client);
  }

  tick(): void {
    // Iterate over a copy: a watcher that resumes and stalls again is added back at the end of the set.
    const clients = [...this.clients];
    for (const client of clients) {
      if (client.isDrained) this.resumeAll(client);
      else this.wait(client);
    }
  }

  /** Resumes watchers round-robin. Those that could not be resumed stay ahead of those that stall again. */
  private resumeAll(client: WatchClient): void {
    client.cloggedTicks = 0;
    for (const watcher of client.stalled) {
      if (client.isClogged) return;
      this.handler.resume(watcher);
    }
  }

  private wait(client: WatchClient): void {
    client.cloggedTicks += 1;
    if (client.cloggedTicks > this.tooSlowTicks) {
      const message = `${client.sink.bufferedBytes} bytes were not read for ${TOO_SLOW_MS / 1000} s`;
      this.handler.onTooSlow(client, message);
      return;
    }
    const isBehind = client.cloggedTicks === this.behindTicks;
    for (const watcher of client.stalled) {
      if (isBehind) this.handler.onBehind(watcher);
      this.handler.onWait(watcher);
    }
  }
}

/**
 * A timer wheel for progress messages: each watcher is due once per rotation, and watchers are spread out so that no
 * tick has many of them.
 */
export class ProgressSchedule {
  private readonly places: Set<Watcher>[];
  private readonly placeOf = new Map<Watcher, Set<Watcher>>();
  private now = 0;
  private nextBucket = 0;

  constructor(ticks: number) {
    this.places = Array.from({ length: ticks }, () => new Set<Watcher>());
  }

  add(watcher: Watcher): void {
    const bucket = this.places[this.nextBucket] as Set<Watcher>;
    this.nextBucket = (this.nextBucket + 1) % this.places.length;
    bucket.add(watcher);
    this.placeOf.set(watcher, bucket);
  }

  remove(watcher: Watcher): void {
    this.placeOf.get(watcher)?.delete(watcher);
    this.placeOf.delete(watcher);
  }

  /** The watchers that are due now. */
  tick(): Iterable<Watcher> {
    this.now = (this.now + 1) % this.places.length;
    return this.places[this.now] as Set<Watcher>;
  }
}
