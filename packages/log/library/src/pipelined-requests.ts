/** Serves the HTTP requests of one connection one at a time, so that a connection holds one body and one response. */
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { CapacityLimiter } from '@kvd/host';
import { nextTick, remoteAddressOf } from '@kvd/socket';

/** On all connections together. One that adds a further request is closed, unless it has few. */
const WAITING_MAX = 10_000;

export class PipelinedRequests {
  readonly #waiting = new CapacityLimiter(WAITING_MAX);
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
    const connection = remoteAddressOf(request);
    if (!this.#waiting.hasCapacity(connection)) return void request.socket.destroy();
    const release = this.#waiting.acquire(connection);
    const onTurn = (): void => {
      request.off('close', onClose);
      release();
      // Node.js is still in the middle of handing the socket over.
      nextTick(() => this.whenFirst(request, response, serve));
    };
    const onClose = (): void => {
      response.off('socket', onTurn);
      release();
    };
    response.once('socket', onTurn);
    request.once('close', onClose);
  }
}
