/** Serves the HTTP requests of one connection one at a time, so that a connection holds one body and one response. */
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { nextTick } from '@kvd/socket';

/** On all connections together. A connection that adds a further one is closed. */
const WAITING_MAX = 10_000;

export class PipelinedRequests {
  readonly #waiting = new Set<ServerResponse>();
  /** The response that each connection is sending. */
  readonly #current = new WeakMap<Socket, ServerResponse>();

  /** True if a request on the connection is being served, as opposed to still arriving. */
  awaitsResponse(socket: Socket): boolean {
    const response = this.#current.get(socket);
    return response !== undefined && (response.req.complete || response.headersSent);
  }

  /** Calls `serve` once the earlier responses on the connection have been sent, and never if that closes first. */
  whenFirst(request: IncomingMessage, response: ServerResponse, serve: () => void): void {
    if (request.socket.destroyed) return;
    // Node.js gives the socket to one response at a time.
    if (response.socket !== null) {
      this.#current.set(request.socket, response);
      response.on('finish', () => this.#current.delete(request.socket));
      return serve();
    }
    if (this.#waiting.size >= WAITING_MAX) return void request.socket.destroy();
    this.#waiting.add(response);
    request.once('close', () => this.#waiting.delete(response));
    response.once('socket', () => {
      // Node.js is still in the middle of handing the socket over.
      if (this.#waiting.delete(response)) nextTick(() => this.whenFirst(request, response, serve));
    });
  }
}
