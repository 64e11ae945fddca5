/**
 * Limits the bytes of a snapshot that are in flight. The window should fill the link, and no more: whatever queues behind it
 * delays the other messages to that peer. So it follows the delay of the acknowledgments, as TCP Vegas does. It doubles in each
 * round trip while that stays near its minimum, and shrinks when it rises.
 */

const KIB = 1024;
const INITIAL_BYTES = 64 * KIB;
/** Half of what a link buffers. At a round trip of 150 ms, it allows 200 MiB/s. */
const BYTES_MAX = 32 * KIB * KIB;
/** A chunk may queue for this long, or for half of its shortest round trip. */
export const QUEUING_MS_MAX = 50;

export class SendWindow {
  private bytes = INITIAL_BYTES;
  /** The shortest round trip of a chunk of about this size. */
  private fastest = { bytes: 0, ticks: Number.POSITIVE_INFINITY };

  constructor(private readonly queuingTicksMax: number) {}

  hasRoom(inFlightBytes: number): boolean {
    return inFlightBytes < this.bytes;
  }

  onAcknowledged(bytes: number, ticks: number): void {
    const { fastest } = this;
    if (bytes > 2 * fastest.bytes) this.fastest = { bytes, ticks };
    else if (2 * bytes >= fastest.bytes) fastest.ticks = Math.min(fastest.ticks, ticks);
    const isQueued = ticks - this.fastest.ticks > Math.max(this.queuingTicksMax, this.fastest.ticks / 2);
    this.bytes = Math.min(BYTES_MAX, Math.max(INITIAL_BYTES, this.bytes + (isQueued ? -bytes / 2 : bytes)));
  }

  onLoss(): void {
    this.bytes = INITIAL_BYTES;
  }
}
