/**
 * One watch: its range, its position in the history, and its client. WatchHub decides everything about it.
 */
import type { HistoryPosition, Revision, WatchMessage, WatchRequest } from '@kvd/protocol';
import type { WatchSink } from '../api.js';
import type { Portion } from './watch-messages.js';

/** A client is clogged if more than this waits to be sent, and drained if at most DRAINED_BYTES do. */
const BUFFERED_BYTES_MAX = 1024 * 1024;
const DRAINED_BYTES = BUFFERED_BYTES_MAX / 2;

/** A client with all its watches. */
export class WatchClient {
  readonly watches = new Map<number, Watcher>();
  /** Watchers that go on when the client has read. */
  readonly stalled = new Set<Watcher>();
  /**
   * Watchers that are not created yet, in the order in which they were asked for. Clients may have nothing but this order
   * to tell them apart.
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

  /** Returns the first watchers that wait for nothing more. */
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
  /** The watchers that get new events at once. */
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
 * starting: asks which revision "now" is. live: told new events at once. waiting: in the queue for the history.
 * reading: the history is being read for it. stalled: waits until its client has read. retrying: tries again at the next
 * tick. moving: between two modes. over: ended or closed.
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
   * Everything before this position was told, or is not wanted. Events that do not concern a live watcher do
   * not move it.
   */
  position: HistoryPosition;
  /** True when it is known where the watch begins. */
  isReady = false;
  /** Was the client told that this watch is behind? */
  saidBehind = false;
  /** True if the client was told anything since the last progress message. */
  isFresh = true;
  /** The revision of the last event told, or of `created`. The next message with events names it. */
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

  tellPortion({ message, next }: Portion): void {
    this.tell(message);
    this.previous = message.revision;
    this.position = next;
  }

  /** Everything after the revision is wanted. */
  beginAfter(revision: Revision): void {
    this.position = { revision: revision + 1, index: 0 };
    this.previous = revision;
    this.isReady = true;
  }

  /** Everything below the revision was told, or did not concern it. */
  advanceTo(revision: Revision): void {
    if (this.position.revision < revision) this.position = { revision, index: 0 };
  }
}

/** A client that has not read for this long is told that it is behind. */
const BEHIND_MS = 1_000;
/** After this time the stalled watches of a client are ended. */
const TOO_SLOW_MS = 60_000;

export interface SlowClientsHandler {
  /** The client has read, and the watcher may go on. */
  resume(watcher: Watcher): void;
  /** Called once a tick while the client has not read. It may end the watcher. */
  onWait(watcher: Watcher): void;
  /** Tells the watcher that it is behind. */
  onBehind(watcher: Watcher): void;
  /** All stalled watches of the client are to be ended. */
  onTooSlow(client: WatchClient, message: string): void;
}

/**
 * Clients that read more slowly than their watches have events. Their watches are stalled until the client
 * has read, and ended if it does not. The bounds are here; WatchHub stalls and ends the watches.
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
    // A copy: a watcher that goes on and is stalled again comes back to the end of the set.
    const clients = [...this.clients];
    for (const client of clients) {
      if (client.isDrained) this.resumeAll(client);
      else this.wait(client);
    }
  }

  /** Resumes watchers in turn. Those for which there is no room stay in front of those that come back. */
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
 * Decides when each watcher gets a progress message: once in a round of ticks, spread so that no tick has many of
 * them.
 */
export class ProgressSchedule {
  private readonly places: Set<Watcher>[];
  private readonly placeOf = new Map<Watcher, Set<Watcher>>();
  private now = 0;
  private nextPlace = 0;

  constructor(ticks: number) {
    this.places = Array.from({ length: ticks }, () => new Set<Watcher>());
  }

  add(watcher: Watcher): void {
    const place = this.places[this.nextPlace] as Set<Watcher>;
    this.nextPlace = (this.nextPlace + 1) % this.places.length;
    place.add(watcher);
    this.placeOf.set(watcher, place);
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
