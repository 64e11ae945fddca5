/**
 * etcd's Watch service, which multiplexes any number of watches on one stream. Together they are a single client of the
 * replica, which delivers events in order and without gaps (watch-hub.ts in packages/replica).
 *
 *     client -> create_request, cancel_request, progress_request
 *     server -> created, then events and progress, finally canceled
 *
 * If the replica cannot continue, the whole stream ends as unavailable. etcd's clients then resume on another member,
 * from the revision after the last one that they saw. Losing the leader ends only the streams that require one
 * (interceptor.ts).
 */
import type { TokenId, WatchMessage as KvdMessage, WatchRequest as KvdRequest } from '@kvd/protocol';
import type { WatchSink } from '@kvd/replica';
import type { DraftOf } from '../codec/message.js';
import { isEmpty, rangeOf, SMALLEST_KEY } from '../kv/ranges.js';
import { type WatchCreateRequest, WatchRequest, WatchResponse } from '../codec/kv-messages.js';
import type { Caller } from '../ports.js';
import { kvdRevision } from './id-mapping.js';
import { type ResponseStream, type StreamListener, stream } from './method.js';
import { status } from './status.js';
import { Watch, type WatchResponseBody } from './watch.js';

type Response = DraftOf<typeof WatchResponse>;

const WATCH = 'etcdserverpb.Watch/Watch';
/** Stands for no watch, or for all of the stream. */
const NO_WATCH = -1;

/** The interval for checking whether the watches have caught up, while a progress request is pending. */
const PROGRESS_MS = 10;

class WatchStream implements StreamListener<WatchRequest>, WatchSink {
  readonly token: TokenId;
  readonly staysWithoutLeader = true;
  readonly #responses: ResponseStream<Response>;
  readonly #caller: Caller;
  /** The watches by the ids that the client gave them. */
  readonly #watches = new Map<number, Watch>();
  /** The watches by the internal ids used with the replica. */
  readonly #byInternalId = new Map<number, Watch>();
  #lastInternalId = 0;
  #nextId = 0;
  #isOver = false;
  /** The timer that runs while a progress request is pending and one of the watches is behind. */
  #progress: NodeJS.Timeout | undefined;

  constructor(caller: Caller, answers: ResponseStream<Response>) {
    this.token = caller.token;
    this.#responses = answers;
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
    this.#isOver = true;
    this.#caller.ports.replica.forgetWatches(this);
  }

  tell(inner: number, message: KvdMessage): void {
    const isForbidden = message.type === 'ended' && message.code === 'KVD_FORBIDDEN';
    if (isForbidden)
      this.#caller.ports.onRefused(this.#caller.remoteAddress, `/${WATCH}`, message.message, true);
    this.#byInternalId.get(inner)?.onMessage(message);
  }

  #create(request: WatchCreateRequest): void {
    const normalized = request.key.length === 0 ? { ...request, key: SMALLEST_KEY } : request;
    const refusal = this.#rejectionOf(normalized);
    if (refusal !== null) {
      this.#respond({
        revision: null,
        watch_id: NO_WATCH,
        created: true,
        canceled: true,
        cancel_reason: refusal,
      });
      return;
    }
    const id = request.watch_id === 0 ? this.#freeId() : request.watch_id;
    const watch = new Watch(id, normalized, this.#caller, {
      open: (fromRevision) =>
        this.#open(watch, { ...rangeOf(normalized), fromRevision, previous: request.prev_kv }),
      answer: (answer) => this.#respond(answer),
      giveUp: () => {
        if (this.#isOver) return;
        this.onClosed();
        this.#responses.end(status('stopped'));
      },
      close: () => this.#forget(id, watch),
    });
    this.#watches.set(id, watch);
    if (request.start_revision !== 0) watch.begin(Math.max(1, kvdRevision(request.start_revision)));
    else if (this.#caller.ports.replica.status().leader !== 0) watch.begin(0);
    else watch.beginHere();
  }

  /** Returns the reason for rejecting a watch, in etcd's wording, or null. */
  #rejectionOf(request: WatchCreateRequest): string | null {
    if (request.start_revision < 0) return status('compacted').message;
    if (isEmpty(rangeOf(request))) return 'mvcc: watcher range is empty';
    return request.watch_id !== 0 && this.#watches.has(request.watch_id)
      ? 'mvcc: duplicate watch ID provided on the WatchStream'
      : null;
  }

  #freeId(): number {
    while (this.#watches.has(this.#nextId)) this.#nextId += 1;
    this.#nextId += 1;
    return this.#nextId - 1;
  }

  #open(watch: Watch, request: KvdRequest): void {
    if (this.#isOver) return;
    this.#byInternalId.delete(watch.inner);
    this.#lastInternalId += 1;
    watch.inner = this.#lastInternalId;
    this.#byInternalId.set(watch.inner, watch);
    this.#caller.ports.onWatch(this.token, this.#caller.remoteAddress, request);
    this.#caller.ports.replica.watch(this, watch.inner, request);
  }

  #respond({ revision, ...answer }: WatchResponseBody): void {
    if (this.#isOver) return;
    const { headers } = this.#caller;
    this.#responses.send({ header: revision === null ? headers.now() : headers.at(revision), ...answer });
  }

  #cancel(id: number): void {
    const watch = this.#watches.get(id);
    if (watch === undefined) return;
    watch.cancel();
    this.#forget(id, watch);
    this.#caller.ports.replica.unwatch(this, watch.inner);
    this.#respond({ revision: null, watch_id: id, canceled: true });
  }

  #forget(id: number, watch: Watch): void {
    this.#watches.delete(id);
    this.#byInternalId.delete(watch.inner);
  }

  /**
   * Sends a progress notification for all watches of the stream, as soon as none of them is behind or starts in the
   * future.
   */
  #sendProgress(): void {
    const watches = [...this.#watches.values()];
    const isWhole = watches.every((watch) => watch.isWhole);
    const revision = isWhole ? this.#caller.ports.replica.watchedThrough(this) : null;
    clearTimeout(this.#progress);
    if (revision !== null && watches.every((watch) => watch.hasStartedBy(revision)))
      this.#respond({ revision, watch_id: NO_WATCH });
    // The replica sends no notification when a watch catches up without events, so poll.
    else if (!this.#isOver) this.#progress = setTimeout(() => this.#sendProgress(), PROGRESS_MS);
  }
}

export const WATCHES = [
  stream(
    WATCH,
    '/v3/watch',
    WatchRequest,
    WatchResponse,
    (caller, answers) => new WatchStream(caller, answers),
  ),
];
