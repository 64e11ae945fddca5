/**
 * Manages all watches of a client. A link is a connection to one replica. Each watch has a Subscription, which
 * registers it on a link, and registers it again on the next link after a failover.
 */
import {
  KvdError,
  WATCHES_PER_CONNECTION_MAX,
  type WatchMessage,
  type WatchRequest,
} from '@kvd/store-protocol';
import { clearInterval, setInterval } from '@kvd/socket';
import { isTimeout, onAbort } from '../abort.js';
import type { Link } from '../connection/link.js';
import type { Watch, WatchBounds } from './watch.js';
import { Subscription } from './watch-subscription.js';

/** What the manager needs from its owner, the SenderDriver, which has the connections and the timer. */
export interface WatchManagerHost {
  activeLink(): Link | null;
  eventLink(): Link | null;
  /** Called before a watch is opened, and periodically while any is open. */
  onUse(): void;
  /** Called when a watch is waiting to subscribe. tick() must then be called until none is waiting. */
  wake(): void;
  /** Called when the replica at the end of `link` cannot serve a watch for now, so that the client can fail over. */
  onRefused(link: Link, error: KvdError): void;
  /** Closes `link` if the application has a newer token or may soon have one, and returns whether it did. */
  dropIfTokenOutdated(link: Link): boolean;
}

/** How often the link is checked while only watches use it. */
const LIVENESS_CHECK_MS = 1_000;

export class WatchManager {
  private readonly subscriptions = new Set<Subscription>();
  private lastWatchId = 0;
  private livenessTimer: NodeJS.Timeout | null = null;
  /** Whether any watch was waiting at the last tick. */
  private waiting = false;
  private closedBy: KvdError | null = null;
  private readonly subscriptionHost;

  constructor(
    private readonly host: WatchManagerHost,
    private readonly now: () => number,
    random: () => number,
  ) {
    this.subscriptionHost = {
      now,
      random,
      activeLink: () => host.activeLink(),
      eventLink: () => host.eventLink(),
      nextWatchId: () => ++this.lastWatchId,
      onWaiting: () => this.onWaiting(),
      onRefused: (link: Link, error: KvdError) => host.onRefused(link, error),
      dropIfTokenOutdated: (link: Link) => host.dropIfTokenOutdated(link),
      onClosed: (subscription: Subscription) => this.onClosed(subscription),
    };
  }

  /** Whether any watch is waiting for a link or for its next retry. */
  get isWaiting(): boolean {
    return this.waiting;
  }

  /**
   * @throws KvdError KVD_OVERLOADED: too many watches are open. KVD_CLOSED: the client is closed or the signal has
   *   fired.
   */
  open(request: WatchRequest, bounds: WatchBounds, signal: AbortSignal | undefined): Watch {
    if (this.closedBy !== null) throw this.closedBy;
    if (signal?.aborted) throw aborted(signal);
    if (this.subscriptions.size >= WATCHES_PER_CONNECTION_MAX)
      throw new KvdError('KVD_OVERLOADED', `${this.subscriptions.size} watches are already open`);
    this.host.onUse();
    const subscription = new Subscription(this.subscriptionHost, request, bounds);
    const { watch } = subscription;
    this.subscriptions.add(subscription);
    if (signal !== undefined) {
      subscription.onClosed = onAbort(signal, () => {
        // A timeout makes the application's loop throw. Any other abort ends the loop without an error.
        if (isTimeout(signal)) watch.end(aborted(signal));
        else watch.endByApplication(aborted(signal));
      });
    }
    this.livenessTimer ??= setInterval(() => this.checkLiveness(), LIVENESS_CHECK_MS).unref();
    subscription.subscribeIfDue();
    return watch;
  }

  linkReady(): void {
    for (const subscription of this.subscriptions) subscription.moveIfNeeded();
  }

  linkLost(link: Link): void {
    for (const subscription of this.subscriptions) subscription.linkLost(link);
  }

  onMessage(link: Link, watchId: number, message: WatchMessage): void {
    link.targetOfWatchMessage(watchId, this.now())?.onMessage(message);
  }

  /** Subscribes the watches whose backoff has elapsed. */
  tick(): void {
    if (!this.waiting) return;
    // A subscription that must wait longer sets this again, through onWaiting().
    this.waiting = false;
    for (const subscription of this.subscriptions) subscription.subscribeIfDue();
  }

  /** Ends all watches, without an error if the application closed the client. No more can be opened. */
  close(error: KvdError): void {
    this.closedBy = error;
    for (const { watch } of this.subscriptions) {
      if (error.code === 'KVD_CLOSED') watch.endByApplication(error);
      else watch.end(error);
    }
  }

  private onWaiting(): void {
    if (this.waiting) return;
    this.waiting = true;
    this.host.wake();
  }

  private onClosed(subscription: Subscription): void {
    this.subscriptions.delete(subscription);
    subscription.onClosed?.();
    if (this.subscriptions.size > 0 || this.livenessTimer === null) return;
    clearInterval(this.livenessTimer);
    this.livenessTimer = null;
  }

  /** If a watch has no link, or a silent one, starts the host's timer, which checks the link and reconnects. */
  private checkLiveness(): void {
    this.host.onUse();
    const nowMs = this.now();
    if ([...this.subscriptions].some(({ link }) => link?.isSilent(nowMs) !== false)) this.host.wake();
  }
}

function aborted(signal: AbortSignal): KvdError {
  const error = new KvdError('KVD_CLOSED', 'the watch was aborted');
  error.cause = signal.reason;
  return error;
}
