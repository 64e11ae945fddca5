/**
 * etcd's Watch service, which multiplexes any number of watches on one gRPC stream. This file manages the stream, and
 * `EtcdWatch` (watch.ts) each watch. The stream subscribes to the local replica as one `WatchSink`, and the replica
 * calls `notify()` with the events of each watch, in order and without gaps (watch-hub.ts in packages/store/service).
 *
 * The client sends create_request, cancel_request and progress_request. For each watch, the server sends `created`,
 * then events and progress notifications, and finally `canceled`.
 *
 * If the replica cannot continue, the whole stream ends as unavailable. etcd's clients then resume on another member,
 * from the revision after the last one that they saw. Losing the leader ends only the streams whose client asked for
 * that with etcd's require-leader option (interceptor.ts).
 */
import type {
  TokenId,
  WatchMessage as ReplicaMessage,
  WatchRequest as ReplicaRequest,
} from '@kvd/store-protocol';
import type { WatchSink } from '@kvd/store-service';
import type { DraftOf } from '../codec/message.js';
import { isEmpty, rangeOf, SMALLEST_KEY } from '../kv/ranges.js';
import { type WatchCreateRequest, WatchRequest, WatchResponse } from '../codec/kv-messages.js';
import type { Caller } from '../ports.js';
import { kvdRevision } from './id-mapping.js';
import { type ResponseStream, type StreamListener, stream } from './method.js';
import { status } from './status.js';
import { EtcdWatch, WATCH, type WatchResponseBody } from './watch.js';

type Response = DraftOf<typeof WatchResponse>;

/** The watch id that stands for no watch, or for all watches of the stream. */
const NO_WATCH = -1;

/** The interval for checking whether the watches have caught up, while a progress request is pending. */
const PROGRESS_MS = 10;

class EtcdWatchStream implements StreamListener<WatchRequest>, WatchSink {
  /** For `WatchSink`: the id of the user whose permissions apply to the watches. */
  readonly token: TokenId;
  /** For `WatchSink`: the replica keeps the watches open while the cluster has no leader. */
  readonly staysWithoutLeader = true;
  readonly #responses: ResponseStream<Response>;
  readonly #caller: Caller;
  /** The watches by the ids that the client knows (`watch_id`). */
  readonly #watches = new Map<number, EtcdWatch>();
  /** The watches by their ids at the replica. A watch gets a new internal id each time it subscribes again. */
  readonly #byInternalId = new Map<number, EtcdWatch>();
  #lastInternalId = 0;
  /** The next client-visible id to try, for a create_request that leaves the id to the server (`watch_id` 0). */
  #nextId = 0;
  #isClosed = false;
  /** The timer that runs while a progress request is pending and one of the watches is behind. */
  #progressTimer: NodeJS.Timeout | undefined;

  constructor(caller: Caller, responses: ResponseStream<Response>) {
    this.token = caller.userId;
    this.#responses = responses;
    this.#caller = caller;
  }

  get bufferedBytes(): number {
    return this.#responses.bufferedBytes();
  }

  onMessage(request: WatchRequest): void {
    if (request.create_request !== null) this.#create(request.create_request);
    else if (request.cancel_request !== null) this.#cancel(request.cancel_request.watch_id);
    else if (request.progress_request !== null) this.#sendProgress();
  }

  onClosed(): void {
    this.#isClosed = true;
    this.#caller.ports.replica.dropWatches(this);
  }

  notify(internalId: number, message: ReplicaMessage): void {
    const isForbidden = message.type === 'ended' && message.code === 'KVD_FORBIDDEN';
    if (isForbidden)
      this.#caller.ports.onRefused(
        this.#caller.remoteAddress,
        `/${WATCH}`,
        message.message,
        this.#caller.userId,
      );
    this.#byInternalId.get(internalId)?.onMessage(message);
  }

  #create(request: WatchCreateRequest): void {
    // An empty key stands for the smallest key, a single zero byte.
    const normalized = request.key.length === 0 ? { ...request, key: SMALLEST_KEY } : request;
    const rejection = this.#rejectionOf(normalized);
    if (rejection !== null) {
      // etcd rejects a watch with one response that is both `created` and `canceled`.
      this.#respond({
        revision: null,
        watch_id: NO_WATCH,
        created: true,
        canceled: true,
        cancel_reason: rejection,
      });
      return;
    }
    const id = request.watch_id === 0 ? this.#allocateId() : request.watch_id;
    const watch = new EtcdWatch(id, normalized, this.#caller, {
      open: (fromRevision) =>
        this.#open(watch, { ...rangeOf(normalized), fromRevision, previous: request.prev_kv }),
      respond: (body) => this.#respond(body),
      abortStream: () => {
        if (this.#isClosed) return;
        this.onClosed();
        this.#responses.end(status('stopped'));
      },
      close: () => this.#forget(id, watch),
    });
    this.#watches.set(id, watch);
    // Without a start revision, the watch starts now. `begin(0)` has the leader determine the current revision. If
    // there is no leader (id 0), this replica's own revision is used.
    if (request.start_revision !== 0) watch.begin(Math.max(1, kvdRevision(request.start_revision)));
    else if (this.#caller.ports.replica.status().leader !== 0) watch.begin(0);
    else watch.beginAtLocalRevision();
  }

  /** Returns the reason for rejecting a watch, in etcd's wording, or null. */
  #rejectionOf(request: WatchCreateRequest): string | null {
    if (request.start_revision < 0) return status('compacted').message;
    if (isEmpty(rangeOf(request))) return 'mvcc: watcher range is empty';
    return request.watch_id !== 0 && this.#watches.has(request.watch_id)
      ? 'mvcc: duplicate watch ID provided on the WatchStream'
      : null;
  }

  #allocateId(): number {
    while (this.#watches.has(this.#nextId)) this.#nextId += 1;
    this.#nextId += 1;
    return this.#nextId - 1;
  }

  #open(watch: EtcdWatch, request: ReplicaRequest): void {
    if (this.#isClosed) return;
    this.#byInternalId.delete(watch.internalId);
    this.#lastInternalId += 1;
    watch.internalId = this.#lastInternalId;
    this.#byInternalId.set(watch.internalId, watch);
    this.#caller.ports.onWatch(this.token, this.#caller.remoteAddress, request);
    this.#caller.ports.replica.watch(this, watch.internalId, request);
  }

  /** Sends a response whose header has `revision`, or this replica's current revision if that is null. */
  #respond({ revision, ...body }: WatchResponseBody): void {
    if (this.#isClosed) return;
    const { headers } = this.#caller;
    this.#responses.send({ header: revision === null ? headers.now() : headers.at(revision), ...body });
  }

  #cancel(id: number): void {
    const watch = this.#watches.get(id);
    if (watch === undefined) return;
    watch.cancel();
    this.#forget(id, watch);
    this.#caller.ports.replica.unwatch(this, watch.internalId);
    this.#respond({ revision: null, watch_id: id, canceled: true });
  }

  #forget(id: number, watch: EtcdWatch): void {
    this.#watches.delete(id);
    this.#byInternalId.delete(watch.internalId);
  }

  /**
   * Answers a progress_request with one revision through which every watch of the stream has received all its events.
   * Waits while any watch is behind, or has a start revision that is still in the future.
   */
  #sendProgress(): void {
    const watches = [...this.#watches.values()];
    const isFlushed = watches.every((watch) => watch.isFlushed);
    // `deliveredThrough()` is the revision up to which the replica has passed all events to this stream.
    const revision = isFlushed ? this.#caller.ports.replica.deliveredThrough(this) : null;
    clearTimeout(this.#progressTimer);
    if (revision !== null && watches.every((watch) => watch.hasStartedBy(revision)))
      this.#respond({ revision, watch_id: NO_WATCH });
    // The replica sends no notification when a watch catches up without events, so poll.
    else if (!this.#isClosed) this.#progressTimer = setTimeout(() => this.#sendProgress(), PROGRESS_MS);
  }
}

export const WATCHES = [
  stream(
    WATCH,
    '/v3/watch',
    WatchRequest,
    WatchResponse,
    (caller, responses) => new EtcdWatchStream(caller, responses),
  ),
];
