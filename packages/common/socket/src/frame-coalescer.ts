/**
 * Coalesces everything that is sent in one turn of the event loop into one WebSocket message, because a connection's
 * cost is per message, not per byte. Order is preserved, and nothing is delayed beyond the turn
 * unless its sender allows that.
 *
 * It sends from setImmediate, after all readable sockets have been served. Sending from a microtask, after each socket,
 * produces eight times as many messages under load, and is no faster for a single request.
 */
import { clearImmediate, clearTimeout, setImmediate, setTimeout } from './timers.js';

/** Larger pieces are sent alone: copying them costs more than a message of their own. */
const UNCOALESCED_BYTES_MIN = 64 * 1024;

export class FrameCoalescer {
  private chunks: Uint8Array[] = [];
  private bytes = 0;
  /** False if all of the buffered bytes may be delayed. */
  private isDue = false;
  /** Sends the buffered bytes at the end of this turn. */
  private scheduled: NodeJS.Immediate | null = null;
  /** Sends the buffered bytes if all of them may be delayed. Null otherwise. */
  private delayTimer: NodeJS.Timeout | null = null;

  constructor(
    private readonly frameBytesMax: number,
    private readonly sendFrame: (frame: Uint8Array) => void,
  ) {}

  /** The bytes buffered until the end of the turn. */
  get pendingBytes(): number {
    return this.bytes;
  }

  /**
   * Queues one or more encoded requests or other protocol messages, at most `frameBytesMax` bytes in all. The caller
   * must not modify `bytes` afterward. With `delayMs`, they may wait that long for more, until a push() without it. With
   * `willFlush`, the caller goes on to call flushDue().
   */
  push(bytes: Uint8Array, delayMs = 0, willFlush = false): void {
    if (bytes.length >= UNCOALESCED_BYTES_MIN) {
      this.flush();
      this.sendFrame(bytes);
      return;
    }
    if (this.bytes + bytes.length > this.frameBytesMax) this.flush();
    this.chunks.push(bytes);
    this.bytes += bytes.length;
    this.isDue ||= delayMs === 0 || this.bytes >= UNCOALESCED_BYTES_MIN;
    if (!this.isDue) this.delayTimer ??= setTimeout(this.endDelay, delayMs);
    else if (!willFlush) this.scheduled ??= setImmediate(this.endTurn);
  }

  /** Sends the buffered bytes immediately. */
  flush(): void {
    if (this.bytes === 0) return;
    const frame = this.join();
    this.clear();
    this.sendFrame(frame);
  }

  /** Like flush(), unless all of them may be delayed. */
  flushDue(): void {
    if (!this.isDue) return;
    // The event loop would otherwise poll once more before it sleeps.
    if (this.scheduled !== null) clearImmediate(this.scheduled);
    this.endTurn();
  }

  /** Drops the buffered bytes. */
  clear(): void {
    this.chunks = [];
    this.bytes = 0;
    this.isDue = false;
    if (this.delayTimer === null) return;
    clearTimeout(this.delayTimer);
    this.delayTimer = null;
  }

  private readonly endTurn = (): void => {
    this.scheduled = null;
    this.flush();
  };

  private readonly endDelay = (): void => this.flush();

  private join(): Uint8Array {
    const [first] = this.chunks;
    if (this.chunks.length === 1 && first !== undefined) return first;
    const frame = Buffer.allocUnsafe(this.bytes);
    let at = 0;
    for (const chunk of this.chunks) {
      frame.set(chunk, at);
      at += chunk.length;
    }
    return frame;
  }
}
