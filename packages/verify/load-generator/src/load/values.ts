/** Generates random values. They are incompressible, so they cost as much disk as real values. */

/** Values are slices of one buffer, so generating one is free, as in db_bench. */
const POOL_BYTES = 1024 * 1024;
/** The length of the timestamp at the start of a timestamped value. */
export const TIMESTAMP_BYTES = 8;

export class ValueGenerator {
  private readonly pool: Uint8Array;

  constructor(
    private readonly random: () => number,
    readonly bytes: number,
  ) {
    // (n + 3) >>> 2 is the number of 4-byte words that hold n bytes.
    const words = new Uint32Array((POOL_BYTES + bytes + 3) >>> 2);
    for (let i = 0; i < words.length; i++) words[i] = random() * 2 ** 32;
    this.pool = new Uint8Array(words.buffer);
  }

  next(): Uint8Array {
    const offset = Math.floor(this.random() * POOL_BYTES);
    return this.pool.subarray(offset, offset + this.bytes);
  }

  /** Returns a value that begins with a time, which timestampOf() reads. */
  timestamped(timeMs: number): Uint8Array {
    const value = new Uint8Array(this.next());
    new DataView(value.buffer).setFloat64(0, timeMs);
    return value;
  }
}

export function timestampOf(value: Uint8Array): number {
  return new DataView(value.buffer, value.byteOffset, TIMESTAMP_BYTES).getFloat64(0);
}
