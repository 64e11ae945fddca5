/**
 * Tracks where a client's watch must resume, and decides which events of a message are new, so that no event is
 * delivered twice or after a gap. A watch outlives its subscriptions (registrations at one replica): it subscribes
 * again after a failover, for example. A subscription sends a `created` message, then events and progress
 * notifications. No I/O.
 *
 * Why nothing is lost or duplicated: a subscription sends all events of its range from `next` on, in order
 * (WatchMessage). Each message carries the revision of the last event before it. If that is not the last revision
 * received, there is a gap, and the watch resubscribes from its position. A revision can arrive in several parts. The
 * events delivered from an incomplete revision are counted, because the next subscription starts at that revision and
 * must skip that many events.
 */
import type { KvEvent, Revision, WatchMessage } from '@kvd/protocol';
import { revisionOf } from './watch-event.js';

/** The part of a message to deliver. */
export interface WatchDelivery {
  /** The `revision` of the previous delivery, or the revision after which the watch started. */
  readonly previousRevision: Revision;
  readonly revision: Revision;
  /** True if the events of `revision` continue in the next delivery. */
  readonly more: boolean;
  readonly events: readonly KvEvent[];
}

export class WatchPosition {
  /** The revision of the last event delivered, or the one before the first requested revision. */
  private lastDeliveredRevision: Revision;
  /**
   * The first revision that has not been delivered completely; 0 until the first subscription reports where it starts.
   */
  private next: Revision;
  /** How many events of revision `next` have been delivered. */
  private deliveredOfNext = 0;
  /**
   * The previous revision that the next message of this subscription must carry; null before the subscription has
   * started.
   */
  private expectedPrevious: Revision | null = null;
  /** How many events of revision `next` this subscription will still repeat. */
  private toSkip = 0;

  /**
   * `fromRevision` 0: start after the replica's current revision. If `reportsProgress` is true, progress
   * notifications are delivered, without events.
   */
  constructor(
    fromRevision: Revision,
    private readonly reportsProgress = false,
  ) {
    this.next = fromRevision;
    this.lastDeliveredRevision = Math.max(0, fromRevision - 1);
  }

  /** The revision after which the watch starts. Undefined until a replica has reported it. */
  get startRevision(): Revision | undefined {
    return this.next === 0 ? undefined : this.lastDeliveredRevision;
  }

  /** Starts a new subscription. Returns the revision to request. */
  subscribe(): Revision {
    this.expectedPrevious = null;
    this.toSkip = this.deliveredOfNext;
    return this.next;
  }

  /**
   * Returns the new part of a message, null if nothing is new, or 'broken' if there is a gap and the watch must
   * resubscribe.
   */
  accept(message: Exclude<WatchMessage, { type: 'ended' }>): WatchDelivery | null | 'broken' {
    if (message.type === 'created') return this.acceptCreated(message.revision);
    if (this.expectedPrevious === null) return 'broken';
    if (message.type === 'events') return this.acceptEvents(message);
    // A progress notification: everything up to its revision has arrived. The position must advance even without
    // events, or compaction would overtake it.
    if (message.revision < this.next || this.deliveredOfNext > 0) return null;
    this.next = message.revision + 1;
    if (!this.reportsProgress) return null;
    const delivery = {
      previousRevision: this.lastDeliveredRevision,
      revision: message.revision,
      more: false,
      events: [],
    };
    this.lastDeliveredRevision = message.revision;
    return delivery;
  }

  /** Handles a subscription's first message, which says that its events start after `revision`. */
  private acceptCreated(revision: Revision): null | 'broken' {
    if (this.expectedPrevious !== null) return 'broken';
    if (this.next === 0) {
      this.next = revision + 1;
      this.lastDeliveredRevision = revision;
    }
    if (revision !== this.next - 1) return 'broken';
    this.expectedPrevious = revision;
    return null;
  }

  private acceptEvents(message: Extract<WatchMessage, { type: 'events' }>): WatchDelivery | null | 'broken' {
    const { events, previous, revision, more } = message;
    if (previous !== this.expectedPrevious || revision < this.next || !isOrdered(events, this.next, revision))
      return 'broken';
    let skipped = 0;
    while (this.toSkip > 0 && skipped < events.length && isEventOfRevision(events[skipped], this.next)) {
      this.toSkip -= 1;
      skipped += 1;
    }
    // If revision `next` is over, all of its repeated events must have been skipped by now.
    const isNextRevisionComplete = revision > this.next || !more;
    if (this.toSkip > 0 && isNextRevisionComplete) return 'broken';
    this.expectedPrevious = revision;
    const fresh = skipped === 0 ? events : events.slice(skipped);
    this.advance(fresh, revision, more);
    if (fresh.length === 0) return null;
    const delivery = { previousRevision: this.lastDeliveredRevision, revision, more, events: fresh };
    this.lastDeliveredRevision = revision;
    return delivery;
  }

  private advance(fresh: readonly KvEvent[], revision: Revision, more: boolean): void {
    if (!more) {
      this.next = revision + 1;
      this.deliveredOfNext = 0;
      return;
    }
    if (revision > this.next) this.deliveredOfNext = 0;
    this.next = revision;
    for (const event of fresh) if (isEventOfRevision(event, revision)) this.deliveredOfNext += 1;
  }
}

function isEventOfRevision(event: KvEvent | undefined, revision: Revision): boolean {
  return event !== undefined && revisionOf(event) === revision;
}

/** Whether the revisions of the events are ascending and lie between `first` and `last`. */
function isOrdered(events: readonly KvEvent[], first: Revision, last: Revision): boolean {
  let before = first;
  for (const event of events) {
    const revision = revisionOf(event);
    if (revision < before) return false;
    before = revision;
  }
  return before <= last;
}
