/**
 * A growable buffer that copies incoming chunks into one allocation. Keeping many small chunks would use far more
 * memory than their contents, and each would pin the larger buffer that it arrived in.
 */

const NOTHING = Buffer.alloc(0);

export class GrowableBuffer {
  #bytes = NOTHING;
  length = 0;

  push(part: Buffer): void {
    const length = this.length + part.length;
    if (length > this.#bytes.length) {
      const larger = Buffer.allocUnsafeSlow(Math.max(length, 2 * this.#bytes.length));
      this.#bytes.copy(larger, 0, 0, this.length);
      this.#bytes = larger;
    }
    part.copy(this.#bytes, this.length);
    this.length = length;
  }

  /** Returns the contents and empties the buffer. */
  take(): Buffer {
    const all = this.#bytes.subarray(0, this.length);
    this.#bytes = NOTHING;
    this.length = 0;
    return all;
  }
}
