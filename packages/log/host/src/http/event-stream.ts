/** A response of server-sent events. If the replica cannot go on, the last event has the type `ended`, and an error as its data. */
import type { OutgoingHttpHeaders, ServerResponse } from 'node:http';
import type { Transfer } from '@kvd/socket';
import { COMMON_HEADERS, disconnectIfStalled } from './respond.js';
import { type HttpExchange, openOutput } from './transfers.js';

const EVENT_STREAM_HEADERS = {
  ...COMMON_HEADERS,
  'Content-Type': 'text/event-stream',
  // Otherwise nginx buffers events until it has a few KiB.
  'X-Accel-Buffering': 'no',
};

export class EventStream {
  readonly #response: ServerResponse;
  readonly #output: Transfer;

  constructor(exchange: HttpExchange) {
    this.#response = exchange.response;
    this.#output = openOutput(exchange);
  }

  get isClosed(): boolean {
    return this.#response.destroyed || this.#response.writableEnded;
  }

  /** The bytes that the client has not read yet. */
  get bufferedBytes(): number {
    return this.#response.writableLength;
  }

  hasRoomFor(bytes: number): boolean {
    return this.#output.hasRoomFor(bytes);
  }

  begin(headers: OutgoingHttpHeaders = {}): void {
    this.#response.writeHead(200, { ...EVENT_STREAM_HEADERS, ...headers });
  }

  /** Returns false if the writer should wait until the response has drained. */
  write(text: string): boolean {
    const mayContinue = this.#response.write(text, this.#count);
    this.#count();
    return mayContinue;
  }

  end(error?: object): void {
    if (this.isClosed) return;
    this.#response.end(error && `event: ended\ndata: ${JSON.stringify(error)}\n\n`);
    disconnectIfStalled(this.#response);
  }

  readonly #count = (): void => this.#output.resize(this.bufferedBytes);
}
