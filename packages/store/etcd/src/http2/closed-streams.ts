/**
 * Tracks closed streams, to determine whether a client may still send frames on one (RFC 9113, 5.1).
 *
 * It may if the server closed the stream first, because the client may not have received the reset yet. Otherwise such
 * a frame is a protocol error.
 */

/**
 * The maximum number of entries for streams that the server reset, and for ranges of skipped stream ids. The oldest are
 * evicted.
 */
const RESET_STREAMS_MAX = 10_000;
const SKIPPED_MAX = 100;

export class ClosedStreams {
  readonly #locallyReset = new Set<number>();
  /** Ranges of ids that the client jumped over, with both bounds exclusive. */
  readonly #skipped: (readonly [number, number])[] = [];
  #highestId = 0;

  /** The highest stream that the client has opened. */
  get highestId(): number {
    return this.#highestId;
  }

  open(stream: number): void {
    // Client stream ids are odd, so consecutive ones differ by 2.
    if (stream > this.#highestId + 2) {
      this.#skipped.push([this.#highestId, stream]);
      if (this.#skipped.length > SKIPPED_MAX) this.#skipped.shift();
    }
    this.#highestId = stream;
  }

  /** Called when the server closes a stream before the client has finished sending. */
  markLocallyReset(stream: number): void {
    this.#locallyReset.add(stream);
    if (this.#locallyReset.size <= RESET_STREAMS_MAX) return;
    for (const oldest of this.#locallyReset) {
      this.#locallyReset.delete(oldest);
      return;
    }
  }

  /**
   * Accounts for a frame on a closed stream. Returns true if the server reset that stream, so that the client may have
   * sent the frame before receiving the reset. If `isLast` is true, no further frames follow, and the stream is
   * forgotten.
   */
  acceptLateFrame(stream: number, isLast: boolean): boolean {
    return isLast ? this.#locallyReset.delete(stream) : this.#locallyReset.has(stream);
  }

  /** Called when the client has reset the stream too, and so sends nothing more on it. */
  forgetLocalReset(stream: number): void {
    this.#locallyReset.delete(stream);
  }

  /** True if the client opened streams with higher ids first, so it can never open this one. */
  isSkipped(stream: number): boolean {
    return this.#skipped.some(([before, after]) => before < stream && stream < after);
  }
}
