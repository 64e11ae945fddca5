/**
 * A replica's end of one client's WebSocket, for the store and for a log: the handshake and its timeout, liveness, coalescing,
 * backpressure, its share of the replica's TransferBudget, and closing. A subclass decodes the messages, and serves them.
 */
import type { Duplex } from 'node:stream';
import { CLIENT_FRAME_BYTES_MAX, KvdError } from '@kvd/protocol';
import { WebSocket } from 'ws';
import { FrameCoalescer } from './frame-coalescer.js';
import type { CheckedConnection, LivenessCheck } from './liveness.js';
import { clearTimeout, setImmediate, setTimeout } from './timers.js';
import type { Transfer, TransferBudget } from './transfer-budget.js';
import { asBytes, CLOSE, type CloseCode, closeCodeOf, closeReason } from './ws-conventions.js';

export interface AcceptedConnectionOptions {
  readonly liveness: LivenessCheck;
  readonly transfers: TransferBudget;
  /** Whose share of the budget it uses. */
  readonly owner: string;
  /** The timeout from the WebSocket upgrade to the client's hello. */
  readonly handshakeMs: number;
  /** Above this many unread bytes, nothing is read from the client until it has read half of them. */
  readonly backlogBytes: number;
  /** Above this many unread bytes, the client is disconnected. */
  readonly unreadBytesMax: number;
}

/** `left`: the client has closed it. `broken`: its socket has failed. The replica has `ended` it in order, or `cut` it. */
export type CloseCause = 'left' | 'broken' | 'ended' | 'cut';

export abstract class AcceptedConnection {
  /** 'doomed' means that nothing more is sent or handled, and that the connection is about to be terminated. */
  #phase: 'handshake' | 'open' | 'doomed' | 'closed' = 'handshake';
  readonly #ws: WebSocket;
  readonly #options: AcceptedConnectionOptions;
  readonly #coalescer = new FrameCoalescer(CLIENT_FRAME_BYTES_MAX, (frame) => this.sendFrame(frame));
  readonly #liveness: CheckedConnection;
  /** The message that has arrived in part, and what the client has not read. */
  readonly #input: Transfer;
  readonly #output: Transfer;
  /** True if a frame has ended in the chunk that was read last. */
  #hasFrameEnded = false;
  /** The bytes that were sent since the socket last called back. It keeps them until then, even if the kernel has taken them at once. */
  #bytesSinceCallback = 0;
  /** Fires if the hello does not arrive in time. */
  readonly #deadline: NodeJS.Timeout;

  constructor(ws: WebSocket, socket: Duplex, options: AcceptedConnectionOptions) {
    this.#ws = ws;
    this.#options = options;
    this.#liveness = options.liveness.add(ws, socket, (reason) => this.terminate(reason));
    const evict = (): void =>
      this.terminate('its transfer has stalled while the replica was short of memory');
    this.#input = options.transfers.input.open(options.owner, evict);
    this.#output = options.transfers.output.open(options.owner, evict);
    this.#deadline = setTimeout(
      () => this.end(CLOSE.handshakeTimeout, 'timed out waiting for the hello'),
      options.handshakeMs,
    );
    ws.on('message', (data, isBinary) => this.#onMessage(asBytes(data), isBinary));
    // When a message is too large or not masked, ws itself closes the connection, and sends the client the reason.
    ws.on('error', (error) => this.#close('broken', error.message));
    ws.on('close', () => this.#close('left', 'closed'));
    const onControlFrame = (): void => void (this.#hasFrameEnded = true);
    ws.on('ping', onControlFrame).on('pong', onControlFrame);
    // ws has seen each chunk before.
    socket.on('data', (chunk: Buffer) => this.#countInput(chunk.length));
    socket.once('close', () => {
      this.#input.close();
      this.#output.close();
    });
  }

  /** Decodes and serves one WebSocket message. It calls refuse() if that is malformed. */
  protected abstract onFrame(bytes: Uint8Array): void;
  /** Encodes an error that concerns the connection, and not one request. It is sent last. */
  protected abstract onRefused(error: KvdError): Uint8Array;
  /** Called once, when the connection has ended for the replica. The socket may take longer to close. */
  protected abstract onClosed(cause: CloseCause, reason: string): void;

  /** Called when a client that had a backlog has caught up. */
  protected onResumed(): void {}

  get isClosed(): boolean {
    return this.#phase === 'doomed' || this.#phase === 'closed';
  }

  /** The bytes that the client has not read yet. */
  get bufferedBytes(): number {
    return this.#ws.bufferedAmount + this.#coalescer.pendingBytes;
  }

  get isBacklogged(): boolean {
    return this.#output.bytes > this.#options.backlogBytes || !this.hasRoomFor(0);
  }

  /** False if the budget has no room for a response of this size. */
  hasRoomFor(bytes: number): boolean {
    return this.#output.hasRoomFor(bytes);
  }

  /** Sends the error to the client, and closes the connection. */
  refuse(error: KvdError): void {
    if (this.#phase === 'closed') return;
    this.#coalescer.push(this.onRefused(error));
    this.end(closeCodeOf(error), error.message);
  }

  /** Flushes buffered messages, and closes the connection. */
  end(code: CloseCode, reason: string): void {
    if (this.#phase === 'closed') return;
    this.#coalescer.flush();
    this.#ws.close(code, closeReason(reason));
    this.#close('ended', reason);
  }

  terminate(reason: string): void {
    if (this.#phase === 'closed') return;
    this.#ws.terminate();
    this.#close('cut', reason);
  }

  /**
   * Ends the handshake. An empty cluster id means that this end does not know the id yet.
   * @throws KvdError KVD_BAD_FRAME, KVD_WRONG_CLUSTER
   */
  protected acceptHello(clusterId: string, ownClusterId: string): void {
    if (this.isClosed) return;
    if (this.#phase === 'open') throw new KvdError('KVD_BAD_FRAME', 'unexpected second hello');
    if (clusterId !== '' && ownClusterId !== '' && clusterId !== ownClusterId)
      throw new KvdError('KVD_WRONG_CLUSTER', `this is cluster ${ownClusterId}, not ${clusterId}`);
    this.#phase = 'open';
    clearTimeout(this.#deadline);
  }

  /**
   * Returns false if the connection has ended.
   * @throws KvdError KVD_BAD_FRAME: no hello has been received yet
   */
  protected checkOpen(what: string): boolean {
    if (this.#phase === 'handshake') throw new KvdError('KVD_BAD_FRAME', `${what} before the hello`);
    return this.#phase === 'open';
  }

  /** True if a response may be sent. It disconnects a client that has too many unread bytes. */
  protected maySend(): boolean {
    if (this.#phase !== 'open') return false;
    const { bufferedBytes } = this;
    if (bufferedBytes <= this.#options.unreadBytesMax) return true;
    // Terminate later: the caller is in the middle of responding, and must not be reentered through onClosed().
    this.#phase = 'doomed';
    setImmediate(() => this.terminate(`${bufferedBytes} bytes of responses are unread`));
    return false;
  }

  /** Sends a message together with the others of this turn of the event loop. */
  protected send(message: Uint8Array): void {
    if (this.isClosed) return;
    this.#coalescer.push(message);
    this.#countOutput();
  }

  /** Sends at once. */
  protected sendFrame(frame: Uint8Array): void {
    if (this.#ws.readyState !== WebSocket.OPEN) return;
    this.#ws.send(frame, this.#onSent);
    this.#bytesSinceCallback += frame.length;
    this.#countOutput();
    this.#applyBackpressure();
  }

  #countOutput(): void {
    this.#output.resize(Math.max(this.bufferedBytes, this.#bytesSinceCallback));
  }

  /** What follows the end of a frame in the same chunk is not counted. */
  #countInput(bytes: number): void {
    if (this.#hasFrameEnded) this.#input.resize(0);
    else if (this.#input.tryAdd(bytes)) this.#input.noteProgress();
    else this.terminate('too much data in incomplete messages');
    this.#hasFrameEnded = false;
  }

  #onMessage(bytes: Uint8Array, isBinary: boolean): void {
    this.#hasFrameEnded = true;
    if (this.isClosed) return;
    this.#liveness.onActivity();
    if (isBinary) this.onFrame(bytes);
    else this.refuse(new KvdError('KVD_BAD_FRAME', 'unexpected text message'));
    this.#applyBackpressure();
  }

  #applyBackpressure(): void {
    if (this.#phase === 'open' && !this.#ws.isPaused && this.isBacklogged) this.#ws.pause();
  }

  readonly #onSent = (): void => {
    const { bufferedBytes } = this;
    this.#bytesSinceCallback = 0;
    this.#output.resize(bufferedBytes);
    if (!this.#ws.isPaused || bufferedBytes >= this.#options.backlogBytes / 2 || this.isBacklogged) return;
    this.#ws.resume();
    this.onResumed();
  };

  #close(cause: CloseCause, reason: string): void {
    if (this.#phase === 'closed') return;
    this.#phase = 'closed';
    clearTimeout(this.#deadline);
    this.#liveness.remove();
    this.#coalescer.clear();
    // A paused socket would never receive the other end's close frame.
    if (this.#ws.isPaused) this.#ws.resume();
    this.onClosed(cause, reason);
  }
}
