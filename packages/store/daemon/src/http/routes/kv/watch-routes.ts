/**
 * GET /v1/watch streams the changes of a range as server-sent events until the client disconnects. The data of an event
 * is the line that `kvctl watch` prints. The event id is the revision up to which everything has been sent, so a client
 * that reconnects with Last-Event-ID misses nothing. When a revision has several events, only the last one has the id,
 * so after a disconnect in the middle all of them are sent again.
 *
 * While no changes occur, progress notifications report the revision up to which everything has been sent. Each is an
 * SSE comment line with an id. Some clients, such as the npm package eventsource, ignore an id without an event. So a
 * client that sends `Accept: text/event-stream` also gets an event of type `progress`.
 *
 * If the replica rejects the watch before anything is sent, the response is an ordinary error (but see sendResponse()). If the watch ends later,
 * an event of type `ended` is sent.
 */
import { CapacityLimiter, EventStream, jsonResponse } from '@kvd/host';
import {
  eventJson,
  KEY_BYTES_MAX,
  KvdError,
  type KvEvent,
  type Revision,
  type TokenId,
  type WatchMessage,
  type WatchRequest,
} from '@kvd/store-protocol';
import type { ReplicaApi, WatchSink } from '@kvd/store-service';
import type { ReadAuditLog } from '../../../auth/read-audit-log.js';
import type { HttpCall } from '../../call.js';
import { httpErrorResponse } from '../../respond.js';

/** Each watch also counts against the server's limit on in-flight requests, so this leaves room for other requests. */
const STREAMS_MAX = 512;

/**
 * The replica delivers watch messages to a "sink", one client connection, which numbers its watches. Here each HTTP
 * response is a sink with a single watch, so the id is constant.
 */
const WATCH_ID = 1;

type EventsMessage = Extract<WatchMessage, { type: 'events' }>;
type ProgressMessage = Extract<WatchMessage, { type: 'progress' }>;
type EndedMessage = Extract<WatchMessage, { type: 'ended' }>;

export class WatchStreams {
  readonly #openStreams: CapacityLimiter;

  constructor(
    private readonly replica: Pick<ReplicaApi, 'watch' | 'dropWatches'>,
    streamsMax = STREAMS_MAX,
  ) {
    this.#openStreams = new CapacityLimiter(streamsMax);
  }

  /**
   * Counts an endless response against the stream limit.
   * @throws KvdError KVD_OVERLOADED if there are too many
   */
  acquireStream({ token, response }: HttpCall): void {
    if (!this.#openStreams.hasCapacity(token))
      throw new KvdError(
        'KVD_OVERLOADED',
        `too many concurrent HTTP watches (limit: ${this.#openStreams.max})`,
      );
    response.once('close', this.#openStreams.acquire(token));
  }

  /**
   * Opens a temporary watch, and resolves with its first events. Used to wait for new journal entries. Resolves with no
   * events if the start revision has been compacted, or if the client has disconnected.
   * @throws KvdError if the watch was rejected or ended
   */
  async nextChange({ token, response }: HttpCall, request: WatchRequest): Promise<readonly KvEvent[]> {
    let sink: WatchSink | null = null;
    let onDisconnect = (): void => undefined;
    try {
      return await new Promise<readonly KvEvent[]>((resolve, reject) => {
        onDisconnect = () => resolve([]);
        response.once('close', onDisconnect);
        if (response.destroyed) return onDisconnect();
        const onMessage = (_: number, message: WatchMessage): void => {
          if (message.type === 'events') resolve(message.events);
          else if (message.type === 'ended' && message.code === 'KVD_COMPACTED') resolve([]);
          else if (message.type === 'ended') reject(new KvdError(message.code, message.message));
        };
        sink = { token, bufferedBytes: 0, notify: onMessage };
        this.replica.watch(sink, WATCH_ID, request);
      });
    } finally {
      response.off('close', onDisconnect);
      if (sink !== null) this.replica.dropWatches(sink);
    }
  }

  /** Streams events until either side closes the stream. */
  serve(call: HttpCall, auditLog: ReadAuditLog | null = null): void {
    const request = readWatch(call);
    this.acquireStream(call);
    const stream = new WatchStream(call);
    call.response.once('close', () => this.replica.dropWatches(stream));
    auditLog?.onWatch(call.token, call.remoteAddress, request);
    this.replica.watch(stream, WATCH_ID, request);
  }
}

class WatchStream implements WatchSink {
  readonly token: TokenId;

  readonly #stream: EventStream;
  readonly #sendsProgressEvents: boolean;

  constructor(private readonly call: HttpCall) {
    this.token = call.token;
    this.#stream = new EventStream(call.exchange);
    this.#sendsProgressEvents = /\btext\/event-stream\b/i.test(call.request.headers.accept ?? '');
  }

  /** The bytes buffered in the response and in the socket. */
  get bufferedBytes(): number {
    return this.#stream.bufferedBytes;
  }

  hasRoomFor(bytes: number): boolean {
    return this.#stream.hasRoomFor(bytes);
  }

  notify(_watchId: number, message: WatchMessage): void {
    if (this.#stream.isClosed) return;
    switch (message.type) {
      case 'created':
        this.#stream.begin({ 'Kvd-Revision': String(message.revision) });
        this.#sendProgress(`all events that follow are above revision ${message.revision}`, message.revision);
        return;
      case 'events':
        this.#stream.write(eventsText(message));
        return;
      case 'progress':
        this.#sendProgress(progressText(message), message.revision);
        return;
      case 'ended':
        this.#end(message);
        return;
    }
  }

  #sendProgress(text: string, revision: Revision): void {
    const event = this.#sendsProgressEvents ? `event: progress\ndata: {"revision":${revision}}\n` : '';
    this.#stream.write(`: ${text}\nid: ${revision}\n${event}\n`);
  }

  /** `resumeRevision` tells the client from which revision to watch again. */
  #end({ code, message, resumeRevision }: EndedMessage): void {
    const ending = { code, message, resumeRevision };
    if (!this.call.response.headersSent) {
      const { status, headers } = httpErrorResponse(code, message);
      this.call.send(jsonResponse(status, ending, headers));
      return;
    }
    this.#stream.end(ending);
  }
}

function progressText({ revision, behind }: ProgressMessage): string {
  const sent = `everything up to revision ${revision} was sent`;
  return behind ? `${sent}, and more is pending until the client has read it` : sent;
}

function eventsText({ events, more }: EventsMessage): string {
  let text = '';
  for (const [i, event] of events.entries()) {
    const revision = revisionOf(event);
    const next = events[i + 1];
    // Whether this is the last event of its revision. `more` means that the revision continues in the next message.
    const isLast = next === undefined ? !more : revisionOf(next) !== revision;
    text += `${isLast ? `id: ${revision}\n` : ''}data: ${JSON.stringify(eventJson(event))}\n\n`;
  }
  return text;
}

function revisionOf(event: KvEvent): Revision {
  return event.type === 'put' ? event.entry.modRevision : event.modRevision;
}

function readWatch(call: HttpCall): WatchRequest {
  const { query } = call;
  const range = query.keyOrRange();
  if (range.from.length > KEY_BYTES_MAX) {
    const message = `the start of the range has ${range.from.length} bytes; the limit for a key is ${KEY_BYTES_MAX}`;
    throw new KvdError('KVD_TOO_LARGE', message);
  }
  // 0: only changes from now on.
  const requestedRevision = query.integer('from_revision') ?? 0;
  // Whether events include the key's previous value (etcd: prev_kv).
  const previous = query.flag('previous');
  // A client that reconnects repeats its query, and reports in this header how far it got.
  const { lastEventId } = call.headers;
  return {
    ...range,
    fromRevision: lastEventId === undefined ? requestedRevision : lastEventId + 1,
    previous,
  };
}
