/**
 * Keepalive for WebSocket connections: detects those that are dead without having been closed, because the other end
 * vanished, stopped in the middle of a message, or does not read. One LivenessCheck serves many connections with a
 * single timer. It counts ticks rather than time, so that a pause of this process does not make its peers appear dead.
 *
 * Large messages need special care. kvd sends each message as a single WebSocket frame, and no ping or pong can be sent
 * in the middle of a frame. So while a large message crosses a slow link:
 *
 * The receiver sees no complete message. It counts the arriving bytes as a sign of life instead, as long as they arrive
 * at SLOWEST_BYTES_PER_S or faster.
 *
 * The sender gets no answer to its ping, which is queued behind the message. The receiver therefore sends unsolicited
 * pongs (RFC 6455, 5.5.3).
 */
import { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { WebSocket } from 'ws';
import { clearInterval, setInterval } from './timers.js';

/** A partial message that arrives more slowly than this does not count as a sign of life. */
const SLOWEST_BYTES_PER_S = 4 * 1024;

export interface LivenessLimits {
  /** Interval of the checks. */
  readonly tickMs: number;
  /** A connection that is silent for this long is sent a ping. */
  readonly pingAfterMs: number;
  /** A connection that is silent for this long is dead. */
  readonly silentMaxMs: number;
  /**
   * The limit on the bytes of partial messages across all connections. Above it, the connections with the largest ones
   * are closed. Default: none. The connections of clients have a TransferBudget instead.
   */
  readonly unfinishedBytesMax?: number;
}

export class LivenessCheck {
  private readonly entries = new Set<CheckedConnection>();
  private readonly timer: NodeJS.Timeout;

  constructor(private readonly limits: LivenessLimits) {
    this.timer = setInterval(() => this.tick(), limits.tickMs);
    this.timer.unref();
  }

  /**
   * Starts checking a connection. `onDead` is called at most once, with the reason; the owner then closes the
   * connection.
   */
  add(ws: WebSocket, socket: Duplex, onDead: (reason: string) => void): CheckedConnection {
    const entry = new CheckedConnection(ws, socket instanceof Socket ? socket : null, onDead, this.entries);
    this.entries.add(entry);
    return entry;
  }

  close(): void {
    clearInterval(this.timer);
    this.entries.clear();
  }

  private tick(): void {
    let unfinishedBytes = 0;
    for (const entry of this.entries) {
      entry.tick(this.limits);
      unfinishedBytes += entry.unfinishedBytes;
    }
    const { unfinishedBytesMax = Number.POSITIVE_INFINITY } = this.limits;
    if (unfinishedBytes > unfinishedBytesMax) this.closeLargest(unfinishedBytes - unfinishedBytesMax);
  }

  private closeLargest(excessBytes: number): void {
    let excess = excessBytes;
    for (const entry of [...this.entries].sort((a, b) => b.unfinishedBytes - a.unfinishedBytes)) {
      if (excess <= 0) return;
      excess -= entry.unfinishedBytes;
      entry.declareDead('too much data in incomplete messages');
    }
  }
}

/** A connection that is being checked. */
export class CheckedConnection {
  private hadActivity = true;
  private silentTicks = 0;
  /** The socket's `bytesRead` at the last complete message, ping or pong. */
  private readAtActivity: number;
  /** `flushedBytes` and the socket's `bytesRead`, as a tick last saw them. */
  private flushedAtTick = 0;
  private readAtTick = 0;
  /** The byte counts at the last call of `isTransferring()`. `hadWaiting`: the socket had unsent bytes then. */
  private lastTransferCheck = { readBytes: 0, flushedBytes: 0, hadWaiting: false };

  constructor(
    private readonly ws: WebSocket,
    private readonly socket: Socket | null,
    private readonly onDead: (reason: string) => void,
    /** The set of checked connections, from which `remove()` deletes this one. */
    private readonly all: Set<CheckedConnection>,
  ) {
    this.readAtActivity = socket?.bytesRead ?? 0;
    ws.on('ping', () => this.onActivity());
    ws.on('pong', () => this.onActivity());
  }

  /**
   * Bytes received since the last complete message. Bytes read together with the end of that message are not
   * counted.
   */
  get unfinishedBytes(): number {
    return this.socket === null ? 0 : this.socket.bytesRead - this.readAtActivity;
  }

  /** Must be called for every received message. Pings and pongs are detected automatically. */
  onActivity(): void {
    this.hadActivity = true;
    this.readAtActivity = this.socket?.bytesRead ?? 0;
  }

  /** True if part of a large message has been received or sent since the last call. */
  isTransferring(): boolean {
    const { readBytes, flushedBytes, hadWaiting } = this.lastTransferCheck;
    const { bytesRead = 0, writableLength = 0 } = this.socket ?? {};
    this.lastTransferCheck = {
      readBytes: bytesRead,
      flushedBytes: this.flushedBytes,
      hadWaiting: writableLength > 0,
    };
    return (
      (this.unfinishedBytes > 0 && bytesRead > readBytes) || (hadWaiting && this.flushedBytes > flushedBytes)
    );
  }

  /** Stops the checks, for instance when the connection has closed. */
  remove(): void {
    this.all.delete(this);
  }

  declareDead(reason: string): void {
    this.remove();
    this.onDead(reason);
  }

  tick(limits: LivenessLimits): void {
    // This process pauses reading from a connection to apply backpressure.
    const paused = this.ws.isPaused;
    const isFast = this.takeBytesRead() * 1000 >= SLOWEST_BYTES_PER_S * limits.tickMs;
    const isArriving = isFast && this.unfinishedBytes > 0;
    const alive = paused ? this.hasFlushedSinceTick() : this.hadActivity || isArriving;
    if (isArriving && this.ws.readyState === WebSocket.OPEN) this.ws.pong();
    this.hadActivity = false;
    if (alive) {
      this.silentTicks = 0;
      return;
    }
    this.silentTicks += 1;
    const silentMs = this.silentTicks * limits.tickMs;
    if (silentMs >= limits.silentMaxMs) {
      this.declareDead(paused ? `has not read for ${silentMs} ms` : `no complete message for ${silentMs} ms`);
    } else if (silentMs >= limits.pingAfterMs && this.ws.readyState === WebSocket.OPEN) this.ws.ping();
  }

  /** Bytes read since the last tick. */
  private takeBytesRead(): number {
    const before = this.readAtTick;
    this.readAtTick = this.socket?.bytesRead ?? 0;
    return this.readAtTick - before;
  }

  /**
   * True if the other end has consumed some of our output since the last check. While we have paused reading from a
   * connection, that is its only sign of life.
   */
  private hasFlushedSinceTick(): boolean {
    if (this.socket === null) return true;
    const before = this.flushedAtTick;
    this.flushedAtTick = this.flushedBytes;
    return this.flushedAtTick !== before;
  }

  /** Bytes that were written and have left this process. */
  private get flushedBytes(): number {
    return this.socket === null ? 0 : this.socket.bytesWritten - this.socket.writableLength;
  }
}
