/**
 * Tracks where a client's watch must resume, and decides which events of a message are new, so that no event is
 * delivered twice or after a gap. A watch outlives its subscriptions (registrations at one replica): it subscribes
 * again after a failover, for example. A subscription sends a `created` message, then events and progress
 * notifications. No I/O.
 *
 * Why nothing is lost or duplicated: a subscription sends all events of its range from `resumeRevision` on, in order
 * (WatchMessage). Each message carries the revision of the last event before it. If that is not the last revision
 * received, there is a gap, and the watch resubscribes from its position. A revision can arrive in several parts. The
 * events delivered from an incomplete revision are counted, because the next subscription starts at that revision and
 * must skip that many events.
 */
import type { KvEvent, Revision, WatchMessage } from '@kvd/store-protocol';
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
  private resumeRevision: Revision;
  /** How many events of revision `resumeRevision` have been delivered. */
  private deliveredAtResumeRevision = 0;
  /**
   * The previous revision that the next message of this subscription must carry; null before the subscription has
   * started.
   */
  private expectedPreviousRevision: Revision | null = null;
  /**
   * How many events of revision `resumeRevision` this subscription will still send, although they were already
   * delivered.
   */
  private duplicatesToSkip = 0;

  /**
   * `fromRevision` 0: start after the replica's current revision. If `reportsProgress` is true, progress
   * notifications are delivered, without events.
   */
  constructor(
    fromRevision: Revision,
    private readonly reportsProgress = false,
  ) {
    this.resumeRevision = fromRevision;
    this.lastDeliveredRevision = Math.max(0, fromRevision - 1);
  }

  /** The revision after which the watch starts. Undefined until a replica has reported it. */
  get startRevision(): Revision | undefined {
    return this.resumeRevision === 0 ? undefined : this.lastDeliveredRevision;
  }

  /** Starts a new subscription. Returns the revision to request. */
  subscribe(): Revision {
    this.expectedPreviousRevision = null;
    this.duplicatesToSkip = this.deliveredAtResumeRevision;
    return this.resumeRevision;
  }

  /**
   * Returns the new part of a message, null if nothing is new, or 'broken' if there is a gap and the watch must
   * resubscribe.
   */
  accept(message: Exclude<WatchMessage, { type: 'ended' }>): WatchDelivery | null | 'broken' {
    if (message.type === 'created') return this.acceptCreated(message.revision);
    if (this.expectedPreviousRevision === null) return 'broken';
    if (message.type === 'events') return this.acceptEvents(message);
    // A progress notification: everything up to its revision has arrived. The position must advance even without
    // events, or compaction would overtake it.
    if (message.revision < this.resumeRevision || this.deliveredAtResumeRevision > 0) return null;
    this.resumeRevision = message.revision + 1;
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
    if (this.expectedPreviousRevision !== null) return 'broken';
    if (this.resumeRevision === 0) {
      this.resumeRevision = revision + 1;
      this.lastDeliveredRevision = revision;
    }
    if (revision !== this.resumeRevision - 1) return 'broken';
    this.expectedPreviousRevision = revision;
    return null;
  }

  private acceptEvents(message: Extract<WatchMessage, { type: 'events' }>): WatchDelivery | null | 'broken' {
    const { events, previous, revision, more } = message;
    if (
      previous !== this.expectedPreviousRevision ||
      revision < this.resumeRevision ||
      !isOrdered(events, this.resumeRevision, revision)
    )
      return 'broken';
    let skipped = 0;
    while (
      this.duplicatesToSkip > 0 &&
      skipped < events.length &&
      isEventOfRevision(events[skipped], this.resumeRevision)
    ) {
      this.duplicatesToSkip -= 1;
      skipped += 1;
    }
    // If revision `resumeRevision` is over, all of its repeated events must have been skipped by now.
    const isResumeRevisionComplete = revision > this.resumeRevision || !more;
    if (this.duplicatesToSkip > 0 && isResumeRevisionComplete) return 'broken';
    this.expectedPreviousRevision = revision;
    const newEvents = skipped === 0 ? events : events.slice(skipped);
    this.advance(newEvents, revision, more);
    if (newEvents.length === 0) return null;
    const delivery = { previousRevision: this.lastDeliveredRevision, revision, more, events: newEvents };
    this.lastDeliveredRevision = revision;
    return delivery;
  }

  /** Moves the position past a message. `more`: the events of `revision` continue in the next message. */
  private advance(newEvents: readonly KvEvent[], revision: Revision, more: boolean): void {
    if (!more) {
      this.resumeRevision = revision + 1;
      this.deliveredAtResumeRevision = 0;
      return;
    }
    if (revision > this.resumeRevision) this.deliveredAtResumeRevision = 0;
    this.resumeRevision = revision;
    for (const event of newEvents)
      if (isEventOfRevision(event, revision)) this.deliveredAtResumeRevision += 1;
  }
}

function isEventOfRevision(event: KvEvent | undefined, revision: Revision): boolean {
  return event !== undefined && revisionOf(event) === revision;
}

/** Whether the revisions of the events are ascending and lie between `first` and `last`. */
function isOrdered(events: readonly KvEvent[], first: Revision, last: Revision): boolean {
  let previousRevision = first;
  for (const event of events) {
    const revision = revisionOf(event);
    if (revision < previousRevision) return false;
    previousRevision = revision;
  }
  return previousRevision <= last;
}
