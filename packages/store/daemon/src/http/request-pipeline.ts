/**
 * HTTP pipelining: a client may send many requests on one connection without waiting for the responses. This file tells
 * the HTTP server which earlier requests each one must wait for, and aborts them all when the connection closes.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';

const READS = new Set(['GET', 'HEAD', 'OPTIONS']);

/** A request, from its arrival until its response is sent or its connection closes. */
export class Exchange {
  readonly #finishCallbacks: (() => void)[] = [];
  #isFinished = false;

  constructor(
    readonly request: IncomingMessage,
    readonly response: ServerResponse,
  ) {}

  get isRead(): boolean {
    return READS.has(this.request.method ?? '');
  }

  /** Calls `task` when the exchange finishes, or immediately if it already has. */
  onFinished(task: () => void): void {
    if (this.#isFinished) task();
    else this.#finishCallbacks.push(task);
  }

  end(): void {
    if (this.#isFinished) return;
    this.#isFinished = true;
    for (const task of this.#finishCallbacks) task();
  }
}

/** The pending requests of a connection. */
export class RequestPipeline {
  readonly exchanges = new Set<Exchange>();
  /** The next request waits for the last write and, if it is a write itself, for the reads after it. */
  #lastWrite: Exchange | null = null;
  #readsSinceLastWrite = new Set<Exchange>();

  /**
   * Adds a request and returns those that it must wait for. Pipelined requests are executed in order, except that reads
   * may run concurrently. (RFC 9112, 9.3.2)
   */
  add(exchange: Exchange): readonly Exchange[] {
    const lastWrite = this.#lastWrite === null ? [] : [this.#lastWrite];
    const reads = this.#readsSinceLastWrite;
    this.exchanges.add(exchange);
    exchange.onFinished(() => this.#remove(exchange));
    if (exchange.isRead) {
      reads.add(exchange);
      return lastWrite;
    }
    this.#lastWrite = exchange;
    this.#readsSinceLastWrite = new Set();
    return [...lastWrite, ...reads];
  }

  #remove(exchange: Exchange): void {
    this.exchanges.delete(exchange);
    this.#readsSinceLastWrite.delete(exchange);
    if (this.#lastWrite === exchange) this.#lastWrite = null;
  }

  /** True if a fully received request has no response yet. */
  get hasPendingResponse(): boolean {
    for (const { request } of this.exchanges) if (request.complete) return true;
    return false;
  }

  /**
   * Aborts all requests, because the connection has closed. Node closes only the response that it is currently sending,
   * and drops the queued ones silently.
   */
  abort(): void {
    for (const { response } of this.exchanges) {
      // Only the response that is currently being sent has a socket.
      if (response.socket !== null) continue;
      response.destroy();
      response.emit('close');
    }
  }
}

/** Resolves when all the exchanges have finished. */
export function allFinished(exchanges: readonly Exchange[]): Promise<unknown> {
  return Promise.all(exchanges.map((each) => new Promise<void>((resolve) => each.onFinished(resolve))));
}
