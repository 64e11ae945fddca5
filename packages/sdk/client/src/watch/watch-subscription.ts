/**
 * Keeps one of the client's watches subscribed. Registers it over a link (a connection to one replica), and pushes the
 * replica's events into the Watch, the buffer that the application reads. Unsubscribes when the reader falls behind
 * (backpressure), the link is lost or a message is missing, and then resubscribes from the position reached.
 */
import { KvdError, type WatchMessage, type WatchRequest } from '@kvd/store-protocol';
import type { Link } from '../connection/link.js';
import { Watch, type WatchBounds } from './watch.js';
import { WatchPosition } from './watch-position.js';

/** What a subscription needs from the WatchManager, which owns all watches of the client. */
export interface SubscriptionHost {
  now(): number;
  random(): number;
  /** The link that writes use, or null if there is none yet. moveIfNeeded() is called when it changes. */
  activeLink(): Link | null;
  /** The link for events, which may lead to a nearer replica. Otherwise as activeLink(). */
  eventLink(): Link | null;
  nextWatchId(): number;
  /** Called when the subscription is waiting for a link or for its next retry. */
  onWaiting(): void;
  /** The replica at the end of `link` cannot serve the watch. */
  onRefused(link: Link, error: KvdError): void;
  /** Closes `link` if the application has a newer token or may soon have one, and returns whether it did. */
  dropIfTokenOutdated(link: Link): boolean;
  onClosed(subscription: Subscription): void;
}

type State =
  /** Waits for a link, and at least until `untilMs`. */
  | { readonly phase: 'waiting'; readonly untilMs: number }
  | { readonly phase: 'subscribed'; readonly link: Link; readonly watchId: number }
  /** Paused by backpressure: the application has not read the buffered events. */
  | { readonly phase: 'paused' }
  | { readonly phase: 'closed' };

const BACK_OFF_MS_MIN = 50;
const BACK_OFF_MS_MAX = 5_000;

export class Subscription {
  readonly watch: Watch;
  /** Called once, when the watch has ended. */
  onClosed: (() => void) | null = null;
  private state: State = { phase: 'waiting', untilMs: 0 };
  private readonly position: WatchPosition;
  /** Retries since the last event or progress notification. Each doubles the backoff. */
  private failures = 0;

  constructor(
    private readonly host: SubscriptionHost,
    private readonly request: WatchRequest,
    bounds: WatchBounds,
  ) {
    this.position = new WatchPosition(request.fromRevision, bounds.progress);
    this.watch = new Watch(bounds, { onDrain: () => this.onDrain(), onClosed: () => this.close() });
  }

  /**
   * The link on which the watch belongs, or null if there is none yet.
   *
   * Rule: a watch "from now" learns its start revision on the link that writes use.
   * Why it matters: only a replica that receives both can start the watch before the writes that the client sent after
   *   it (watch-starts.ts).
   */
  get link(): Link | null {
    return this.position.startRevision === undefined ? this.host.activeLink() : this.host.eventLink();
  }

  /** Subscribes if it is waiting and its backoff has elapsed. */
  subscribeIfDue(): void {
    if (this.state.phase !== 'waiting') return;
    const { link } = this;
    if (link === null || this.host.now() < this.state.untilMs) {
      this.host.onWaiting();
      return;
    }
    const watchId = this.host.nextWatchId();
    this.state = { phase: 'subscribed', link, watchId };
    const fromRevision = this.position.subscribe();
    link.watch(watchId, { ...this.request, fromRevision }, this);
  }

  /** Moves the subscription to the link on which it belongs, unless it is already on it. */
  moveIfNeeded(): void {
    const { link, state } = this;
    if (link !== null && state.phase === 'subscribed' && state.link !== link) this.unsubscribe();
    this.subscribeIfDue();
  }

  /** No more messages will come over `link`. */
  linkLost(link: Link): void {
    if (this.state.phase !== 'subscribed' || this.state.link !== link) return;
    this.state = { phase: 'waiting', untilMs: 0 };
    this.subscribeIfDue();
  }

  onMessage(message: WatchMessage): void {
    if (this.state.phase !== 'subscribed') return;
    if (message.type === 'ended') {
      this.onEnded(message);
      return;
    }
    const delivery = this.position.accept(message);
    // 'broken': a message is missing or out of order.
    if (delivery === 'broken') {
      this.unsubscribe();
      this.retry();
      return;
    }
    if (message.type === 'created') {
      this.watch.begin(this.position.startRevision ?? message.revision);
      this.moveIfNeeded();
      return;
    }
    this.failures = 0;
    if (delivery === null) return;
    this.watch.push(delivery);
    if (!this.watch.isFull) return;
    this.unsubscribe();
    this.state = { phase: 'paused' };
  }

  private onEnded({ code, message, resumeRevision }: Extract<WatchMessage, { type: 'ended' }>): void {
    if (this.state.phase !== 'subscribed') return;
    const { link, watchId } = this.state;
    link.watches.delete(watchId);
    const error = new KvdError(code, message, 'not-done');
    if (MAY_RESUME.has(code)) {
      this.host.onRefused(link, error);
      this.retry();
      return;
    }
    if (code === 'KVD_UNAUTHENTICATED' && this.host.dropIfTokenOutdated(link)) {
      this.linkLost(link);
      return;
    }
    if (code === 'KVD_COMPACTED') {
      error.compactRevision = resumeRevision - 1;
      error.resumeRevision = resumeRevision;
    }
    this.watch.end(error);
  }

  /** Resumes a paused watch, now that the application has caught up with the buffer. */
  private onDrain(): void {
    if (this.state.phase !== 'paused') return;
    this.state = { phase: 'waiting', untilMs: 0 };
    this.subscribeIfDue();
  }

  private close(): void {
    this.unsubscribe();
    this.state = { phase: 'closed' };
    this.host.onClosed(this);
  }

  private unsubscribe(): void {
    if (this.state.phase !== 'subscribed') return;
    this.state.link.unwatch(this.state.watchId);
    this.state = { phase: 'waiting', untilMs: 0 };
  }

  private retry(): void {
    const backOffMs = Math.min(BACK_OFF_MS_MAX, BACK_OFF_MS_MIN * 2 ** this.failures++);
    this.state = { phase: 'waiting', untilMs: this.host.now() + backOffMs * (0.5 + this.host.random() / 2) };
    this.host.onWaiting();
  }
}

/**
 * Errors after which the watch resumes from its position: the replica is temporarily unable to serve it, or the
 * application reads too slowly.
 */
const MAY_RESUME: ReadonlySet<string> = new Set([
  'KVD_WATCH_TOO_SLOW',
  'KVD_OVERLOADED',
  'KVD_UNAVAILABLE',
  'KVD_STORAGE',
  'KVD_STATE_DIVERGED',
]);
