/** A connection to one replica of the store: sends requests and watches, and receives responses and events. */
import {
  decodeServerFrame,
  encodeRequest,
  encodeUnwatch,
  encodeWatch,
  KvdError,
  type Request,
  type Response,
  type ServerFrameHandler,
  type WatchMessage,
  type WatchRequest,
} from '@kvd/store-protocol';
import { ReplicaSocket, type SocketEvents, type SocketOptions } from './replica-socket.js';

export type ClientSocketOptions = SocketOptions;

/** Messages for a closed watch may still arrive until the replica has learned that it is closed. */
export interface ClientSocketEvents extends SocketEvents, ServerFrameHandler {}

export class ClientSocket extends ReplicaSocket<ClientSocketEvents> implements ServerFrameHandler {
  /** Connects immediately. `address` is HOST:PORT. */
  constructor(address: string, options: SocketOptions, events: ClientSocketEvents) {
    super(address, '/client', options, events);
  }

  /**
   * Sends a request. It is dropped before the welcome and after the connection has closed. The caller chooses
   * `requestId`, which must be at least 1 and not in use.
   */
  send(requestId: number, request: Request): void {
    this.push(encodeRequest(requestId, request));
  }

  /**
   * Opens a watch. It is dropped before the welcome and after the connection has closed. The caller chooses `watchId`,
   * which must be at least 1 and not in use.
   */
  watch(watchId: number, request: WatchRequest): void {
    this.push(encodeWatch(watchId, request));
  }

  unwatch(watchId: number): void {
    this.push(encodeUnwatch(watchId));
  }

  onWatchMessage(watchId: number, message: WatchMessage): void {
    if (!this.closed) this.events.onWatchMessage(watchId, message);
  }

  onResponse(requestId: number, response: Response): void {
    if (this.closed) return;
    // Request id 0 marks an error that concerns the whole connection.
    if (requestId !== 0) this.events.onResponse(requestId, response);
    else if (response.type === 'error') {
      this.fail(new KvdError(response.code, `${this.address}: ${response.message}`, response.outcome));
    }
  }

  protected decode(bytes: Uint8Array): void {
    decodeServerFrame(bytes, this);
  }
}
