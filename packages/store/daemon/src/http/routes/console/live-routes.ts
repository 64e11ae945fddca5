/**
 * GET /v1/live streams the replicas' activity to the web console, as server-sent events, until the client disconnects
 * (LIVE.md). A LiveHub produces the events and passes them to each registered sink; here, a sink is one response. The
 * events are for display only: a client that reads too slowly misses some, and a `lost` event tells it how many.
 */
import type { ServerResponse } from 'node:http';
import { EventStream } from '@kvd/host';
import { KvdError, type Refusal, type TokenId } from '@kvd/store-protocol';
import type { LiveHub, LiveSink } from '../../../live/live-hub.js';
import type { HttpCall } from '../../call.js';

const STREAMS_MAX = 16;
/** The most bytes buffered for one client. A replica emits at most a few hundred KB per second. */
const BUFFERED_BYTES_MAX = 1024 * 1024;
/** A client that has read nothing for this long is disconnected. */
const STALLED_MS = 30_000;
/** How often the token is checked again, since it may be revoked while the stream is open. */
const REAUTHORIZE_MS = 5_000;

export class LiveStreams {
  constructor(
    private readonly hub: LiveHub,
    private readonly replicaId: number,
    /** Returns why the token is no longer authorized to watch, or null if it is. */
    private readonly refusalOf: (token: TokenId) => Refusal | null | Promise<Refusal | null>,
  ) {}

  /** Streams events until either side closes the stream. The caller has checked the permissions. */
  serve({ exchange, response, token }: HttpCall): void {
    if (this.hub.watchers >= STREAMS_MAX)
      throw new KvdError('KVD_OVERLOADED', `too many concurrent live streams (limit: ${STREAMS_MAX})`);
    const events = new EventStream(exchange);
    events.begin();
    const stream = new LiveStream(events, response, this.replicaId);
    const authTimer = setInterval(() => void this.#reauthorize(stream, token), REAUTHORIZE_MS);
    response.once('close', () => {
      clearInterval(authTimer);
      this.hub.removeSink(stream);
    });
    this.hub.addSink(stream);
  }

  async #reauthorize(stream: LiveStream, token: TokenId): Promise<void> {
    const refusal = await this.refusalOf(token);
    if (refusal !== null) stream.end(refusal.code, refusal.message);
  }
}

class LiveStream implements LiveSink {
  #droppedEvents = 0;
  /** Since when the buffer has been full, or null if it is not. */
  #fullSinceMs: number | null = null;

  constructor(
    private readonly events: EventStream,
    private readonly response: ServerResponse,
    private readonly replicaId: number,
  ) {}

  send(event: string, json: string): void {
    if (this.events.isClosed) return;
    if (this.events.bufferedBytes > BUFFERED_BYTES_MAX) {
      this.#droppedEvents += 1;
      this.#fullSinceMs ??= performance.now();
      if (performance.now() - this.#fullSinceMs > STALLED_MS) this.response.destroy();
      return;
    }
    this.#fullSinceMs = null;
    if (this.#droppedEvents > 0) {
      const lost = { replica: this.replicaId, count: this.#droppedEvents };
      this.#droppedEvents = 0;
      this.#write('lost', JSON.stringify(lost));
    }
    this.#write(event, json);
  }

  end(code: string, message: string): void {
    this.events.end({ code, message });
  }

  #write(event: string, json: string): void {
    this.events.write(`event: ${event}\ndata: ${json}\n\n`);
  }
}
