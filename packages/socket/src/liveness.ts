/**
 * Finds connections that are dead without having been closed: the other end vanished, stopped in the middle
 * of a message, or does not read. One timer serves all connections of an owner.
 *
 * It counts ticks, not time, so that after a pause of this process the others are not taken for dead.
 *
 * A message is a single ws frame (maxFragments: 1), and no pong can be sent within a frame. So an end that
 * stops in the middle of a message is silent, too. A long message over a slow line is not: as long as it
 * arrives at SLOWEST_BYTES_PER_S, the connection is alive. The sender's ping would wait behind that message,
 * so the receiver sends pongs unasked (RFC 6455, 5.5.3).
 */
import { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { WebSocket } from 'ws';

/** An unfinished message that arrives more slowly is no sign of life. */
const SLOWEST_BYTES_PER_S = 4 * 1024;

export interface LivenessLimits {
  /** Interval of the checks. */
  readonly tickMs: number;
  /** A connection that is silent for this long is sent a ping. */
  readonly pingAfterMs: number;
  /** A connection that is silent for this long is dead. */
  readonly silentMaxMs: number;
  /**
   * Bytes of unfinished messages over all connections. Above this the connections with the largest are cut.
   */
  readonly unfinishedBytesMax: number;
}

export class LivenessCheck {
  private readonly entries = new Set<CheckedConnection>();
  private readonly timer: NodeJS.Timeout;

  constructor(private readonly limits: LivenessLimits) {
    this.timer = setInterval(() => this.tick(), limits.tickMs);
    this.timer.unref();
  }

  /**
   * Begins to check a connection. `onDead` is called at most once, with the reason; the owner then ends the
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
    if (unfinishedBytes > this.limits.unfinishedBytesMax) this.cutLargest(unfinishedBytes);
  }

  private cutLargest(unfinishedBytes: number): void {
    let excess = unfinishedBytes - this.limits.unfinishedBytesMax;
    for (const entry of [...this.entries].sort((a, b) => b.unfinishedBytes - a.unfinishedBytes)) {
      if (excess <= 0) return;
      excess -= entry.unfinishedBytes;
      entry.dead('too many unfinished messages');
    }
  }
}

/** A connection that is being checked. */
export class CheckedConnection {
  private signOfLife = true;
  private silentTicks = 0;
  /** Bytes read until the last sign of life. */
  private readAtSign: number;
  private leftAtTick = 0;
  private readAtTick = 0;
  /** What isMoving() found at its last call. */
  private asked = { readBytes: 0, leftBytes: 0, hadWaiting: false };

  constructor(
    private readonly ws: WebSocket,
    private readonly socket: Socket | null,
    private readonly onDead: (reason: string) => void,
    private readonly all: Set<CheckedConnection>,
  ) {
    this.readAtSign = socket?.bytesRead ?? 0;
    ws.on('ping', () => this.heard());
    ws.on('pong', () => this.heard());
  }

  /**
   * Bytes received since the last complete message. Bytes read together with the end of that message are not
   * counted.
   */
  get unfinishedBytes(): number {
    return this.socket === null ? 0 : this.socket.bytesRead - this.readAtSign;
  }

  /** To be called for every received message. Pings and pongs are noticed without it. */
  heard(): void {
    this.signOfLife = true;
    this.readAtSign = this.socket?.bytesRead ?? 0;
  }

  /** Has part of a long message come in, or part of one gone out, since the last call? */
  isMoving(): boolean {
    const { readBytes, leftBytes, hadWaiting } = this.asked;
    const { bytesRead = 0, writableLength = 0 } = this.socket ?? {};
    this.asked = { readBytes: bytesRead, leftBytes: this.leftBytes, hadWaiting: writableLength > 0 };
    return (this.unfinishedBytes > 0 && bytesRead > readBytes) || (hadWaiting && this.leftBytes > leftBytes);
  }

  /** Ends the checks, as when the connection has ended. */
  remove(): void {
    this.all.delete(this);
  }

  dead(reason: string): void {
    this.remove();
    this.onDead(reason);
  }

  tick(limits: LivenessLimits): void {
    const paused = this.ws.isPaused;
    const isFast = this.takeRead() * 1000 >= SLOWEST_BYTES_PER_S * limits.tickMs;
    const isArriving = isFast && this.unfinishedBytes > 0;
    const alive = paused ? this.writes() : this.signOfLife || isArriving;
    if (isArriving && this.ws.readyState === WebSocket.OPEN) this.ws.pong();
    this.signOfLife = false;
    if (alive) {
      this.silentTicks = 0;
      return;
    }
    this.silentTicks += 1;
    const silentMs = this.silentTicks * limits.tickMs;
    if (silentMs >= limits.silentMaxMs) {
      this.dead(paused ? `has not read for ${silentMs} ms` : `no complete message for ${silentMs} ms`);
    } else if (silentMs >= limits.pingAfterMs && this.ws.readyState === WebSocket.OPEN) this.ws.ping();
  }

  /** Bytes read since the last tick. */
  private takeRead(): number {
    const before = this.readAtTick;
    this.readAtTick = this.socket?.bytesRead ?? 0;
    return this.readAtTick - before;
  }

  /**
   * While the connection is paused nothing is read from it. That it takes what is written to it is its sign
   * of life.
   */
  private writes(): boolean {
    if (this.socket === null) return true;
    const before = this.leftAtTick;
    this.leftAtTick = this.leftBytes;
    return this.leftAtTick !== before;
  }

  /** Bytes that were written and have left this process. */
  private get leftBytes(): number {
    return this.socket === null ? 0 : this.socket.bytesWritten - this.socket.writableLength;
  }
}
