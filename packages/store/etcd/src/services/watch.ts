/**
 * One watch on an etcd watch stream (watch-service.ts). It translates the local replica's messages into etcd's
 * responses. The replica sends `created`, then `events` and `progress`, and finally `ended` with an error code. It may
 * split a large revision over several `events` messages, setting `more` on all but the last.
 *
 * Revisions here are kvd's, which are one lower than etcd's. Only the snake_case fields hold etcd revisions.
 */
import type { KvEvent, Revision, WatchMessage } from '@kvd/store-protocol';
import type { DraftOf } from '../codec/message.js';
import { keyValue } from '../kv/range.js';
import type { Event, WatchCreateRequest, WatchResponse } from '../codec/kv-messages.js';
import type { Caller } from '../ports.js';
import { logRefusal } from '../server/call-authenticator.js';
import { etcdRevision } from './id-mapping.js';
import { isStatus, StatusError, statusOf } from './status.js';
import { EVENT, replayCompactRevision } from './watch-replay.js';

export const WATCH = 'etcdserverpb.Watch/Watch';

type EventDraft = DraftOf<typeof Event>;
type WatchMessageOf<Type> = Extract<WatchMessage, { type: Type }>;

/** A response without its header. A null `revision` means the current one. */
export interface WatchResponseBody extends Omit<DraftOf<typeof WatchResponse>, 'header'> {
  readonly revision: Revision | null;
}

/** What a watch needs from the stream that it belongs to (watch-service.ts). */
export interface WatchOwner {
  /** Subscribes to the replica's events from this revision on. 0 means from now on. */
  open(fromRevision: Revision): void;
  respond(body: WatchResponseBody): void;
  /** Ends the stream because this replica cannot continue, though another one can. */
  abortStream(): void;
  /** The watch is over. */
  close(): void;
}

/** In place of a start revision: the watch starts after the cluster's current revision. */
const FROM_NOW: Revision = 0;

export class EtcdWatch {
  /** The id of the watch's current subscription at the replica. */
  internalId = 0;
  /** The id by which the client knows the watch (`watch_id`). */
  readonly #id: number;
  readonly #request: WatchCreateRequest;
  readonly #caller: Caller;
  readonly #stream: WatchOwner;
  /** The first revision that the latest subscription asked for, or FROM_NOW. */
  #fromRevision: Revision = FROM_NOW;
  /** True once the `created` response has been sent to the client. */
  #hasSentCreated = false;
  /** True from the replica's `created` message until its `ended` message. */
  #isSubscribed = false;
  /** True once the watch has been canceled, by the client or by the server. */
  #isCanceled = false;
  /** The buffered events of a revision that has not arrived completely yet, and that revision. */
  #bufferedEvents: EventDraft[] = [];
  #bufferedRevision: Revision = 0;
  /** True if a fragment has been sent and the last fragment of its revision has not. */
  #isFragmenting = false;

  constructor(id: number, request: WatchCreateRequest, caller: Caller, stream: WatchOwner) {
    this.#id = id;
    this.#request = request;
    this.#caller = caller;
    this.#stream = stream;
  }

  /** True if everything that has arrived has been sent. */
  get isFlushed(): boolean {
    return this.#isSubscribed && this.#bufferedEvents.length === 0 && !this.#isFragmenting;
  }

  /**
   * True if the client asked to start at etcd's revision 1, the empty store. etcd treats that revision as compacted
   * after any compaction, so such a watch is rejected rather than replayed.
   */
  get #startsAtRevisionOne(): boolean {
    return this.#request.start_revision === 1 && this.#fromRevision === 1;
  }

  /**
   * True if progress through this revision may be reported to the client. A client resumes after the last revision
   * reported to it, and must not thereby receive events from before its requested start.
   */
  hasStartedBy(revision: Revision): boolean {
    return this.#fromRevision <= revision + 1;
  }

  /** Subscribes to the replica's events from `fromRevision` on. 0 means from now on. */
  begin(fromRevision: Revision): void {
    this.#fromRevision = fromRevision;
    this.#stream.open(fromRevision);
  }

  /** Begins after the revision that this replica has reached, as etcd always does. */
  beginAtLocalRevision(): void {
    this.begin(this.#caller.ports.replica.status().revision + 1);
  }

  /** Cancels the watch at the client's request, which may arrive before the watch has started. */
  cancel(): void {
    this.#sendCreated(null);
    this.#isCanceled = true;
  }

  onMessage(message: WatchMessage): void {
    switch (message.type) {
      case 'created':
        this.#isSubscribed = true;
        return this.#sendCreated(this.#request.start_revision === 0 ? message.revision : null);
      case 'events':
        return this.#onEvents(message);
      case 'progress':
        return this.#onProgress(message);
      case 'ended':
        return this.#onEnded(message);
    }
  }

  /**
   * Sends `created`, at most once. For a watch without a start revision, `revision` must be the one after which the
   * watch begins, because clients resume from there. Null puts the current revision in the header.
   */
  #sendCreated(revision: Revision | null): void {
    if (this.#hasSentCreated) return;
    this.#hasSentCreated = true;
    this.#stream.respond({ revision, watch_id: this.#id, created: true });
  }

  /** A revision is sent in one response, unless the client accepts fragments. */
  #onEvents({ events, revision, more }: WatchMessageOf<'events'>): void {
    const { filters, fragment } = this.#request;
    for (const event of events)
      if (!filters.includes(event.type === 'put' ? EVENT.put : EVENT.delete))
        this.#bufferedEvents.push(eventOf(event));
    this.#bufferedRevision = revision;
    if (!more || fragment) this.#flush(more);
  }

  /** Sends the buffered events. `isFragment` means that more events of the revision may follow. */
  #flush(isFragment: boolean): void {
    // Skip empty responses, except the one that ends a series of fragments. The client waits for that last fragment
    // even if the filters removed all its events.
    if (this.#bufferedEvents.length === 0 && (isFragment || !this.#isFragmenting)) return;
    const events = this.#bufferedEvents;
    this.#bufferedEvents = [];
    this.#isFragmenting = isFragment;
    this.#stream.respond({
      revision: this.#bufferedRevision,
      watch_id: this.#id,
      events,
      fragment: isFragment,
    });
  }

  /**
   * The replica has sent all events up to `revision`. If the rest of a split revision had no events for this watch,
   * only this message shows that the revision is complete. `behind` means that the client reads too slowly.
   */
  #onProgress({ revision, behind }: WatchMessageOf<'progress'>): void {
    if (this.#bufferedEvents.length > 0 || this.#isFragmenting) {
      if (revision >= this.#bufferedRevision) this.#flush(false);
    } else if (this.#request.progress_notify && !behind) {
      // For a watch that starts in the future, the replica names a revision that it has not reached.
      const appliedRevision = this.#caller.ports.replica.status().revision;
      if (revision <= appliedRevision) this.#stream.respond({ revision, watch_id: this.#id });
    }
  }

  #onEnded(ending: WatchMessageOf<'ended'>): void {
    const { code, resumeRevision } = ending;
    // True if the replica rejected the subscription outright, without ever sending `created`.
    const wasNeverSubscribed = !this.#isSubscribed;
    this.#isSubscribed = false;
    switch (code) {
      case 'KVD_COMPACTED':
        // etcd allows a watch to start exactly at the compact revision, but kvd's replica does not. In that case the
        // events of that revision are replayed here. `resumeRevision` is the compact revision plus one.
        if (wasNeverSubscribed && resumeRevision === this.#fromRevision + 1 && !this.#startsAtRevisionOne)
          return void this.#beginAtCompactRevision();
        return this.#sendCompacted(resumeRevision - 1);
      case 'KVD_FORBIDDEN':
      case 'KVD_UNAUTHENTICATED':
      case 'KVD_OVERLOADED':
      case 'KVD_BAD_REQUEST':
        return this.#sendCanceled(statusOf(ending, this.#caller.userId).message);
      default:
        // There was no leader to determine the current revision, so start from the local one.
        if (wasNeverSubscribed && this.#fromRevision === FROM_NOW) return this.beginAtLocalRevision();
        return this.#stream.abortStream();
    }
  }

  /** Sends the events of the compact revision itself, and goes on with the history after it. */
  async #beginAtCompactRevision(): Promise<void> {
    const revision = this.#fromRevision;
    try {
      const events = await replayCompactRevision(this.#caller, this.#request, revision);
      if (this.#isCanceled) return;
      this.#sendCreated(null);
      this.#onEvents({ type: 'events', previous: revision - 1, revision, more: false, events });
      this.begin(revision + 1);
    } catch (error) {
      if (this.#isCanceled) return;
      // Clients retry at the reported revision. Report `revision + 1`, because `revision` would be rejected again.
      if (isStatus(error, 'compacted')) this.#sendCompacted(revision + 1);
      // `refusal` is set if access was denied.
      else if (error instanceof StatusError && error.refusal !== null) {
        logRefusal(this.#caller.ports, this.#caller, `/${WATCH}`, error);
        this.#sendCanceled(error.message);
      } else this.#stream.abortStream();
    }
  }

  /** @param oldest the oldest revision at which the client may try to start a watch */
  #sendCompacted(oldest: Revision): void {
    this.#sendCreated(null);
    this.#end();
    const compact_revision = etcdRevision(oldest);
    this.#stream.respond({ revision: null, watch_id: this.#id, canceled: true, compact_revision });
  }

  #end(): void {
    this.#isCanceled = true;
    this.#stream.close();
  }

  #sendCanceled(cancel_reason: string): void {
    this.#end();
    const body = { revision: null, canceled: true, cancel_reason } as const;
    if (this.#hasSentCreated) this.#stream.respond({ ...body, watch_id: this.#id });
    // etcd rejects a watch that was never created with a single response, whose watch id is -1.
    else this.#stream.respond({ ...body, watch_id: -1, created: true });
  }
}

function eventOf(event: KvEvent): EventDraft {
  const prev_kv = event.previous && keyValue(event.previous);
  if (event.type === 'put') return { type: EVENT.put, kv: keyValue(event.entry), prev_kv };
  const { key, modRevision } = event;
  return { type: EVENT.delete, kv: { key, mod_revision: etcdRevision(modRevision) }, prev_kv };
}
