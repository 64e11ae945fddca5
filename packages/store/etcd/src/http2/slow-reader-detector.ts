/**
 * The slow-reader detector: detects a client that has read almost nothing for a long time although much data is waiting
 * for it.
 */

export interface SlowReaderLimits {
  /** While less than this is waiting, the client has no time limit. */
  readonly waitingBytes: number;
  /** The number of bytes that the client must read within `ms`. */
  readonly readBytes: number;
  readonly ms: number;
}

export const SLOW_READER_LIMITS: SlowReaderLimits = {
  waitingBytes: 1024 * 1024,
  readBytes: 64 * 1024,
  ms: 60_000,
};

export class SlowReaderDetector {
  readonly #limits: SlowReaderLimits;
  #readBytes = 0;
  #sinceMs = performance.now();

  constructor(limits: SlowReaderLimits) {
    this.#limits = limits;
  }

  /**
   * Returns true if the client has been too slow. Must be called periodically. `readBytes` is the total that the client
   * has read since it connected.
   */
  isTooSlow(waitingBytes: number, readBytes: number): boolean {
    const nowMs = performance.now();
    const hasRead = readBytes - this.#readBytes >= this.#limits.readBytes;
    if (hasRead || waitingBytes <= this.#limits.waitingBytes) {
      this.#readBytes = readBytes;
      this.#sinceMs = nowMs;
    }
    return nowMs - this.#sinceMs > this.#limits.ms;
  }
}
