/** An arena allocator: copies many small records into a few large buffers, which are reused after clear(). */

const CHUNK_BYTES = 256 * 1024;
/** Maximum number of buffers that clear() retains. */
const RETAINED_CHUNKS_MAX = 16;

export class ByteArena {
  private chunks: Buffer[] = [];
  /** Index of the buffer being filled; -1 before the first add(). */
  private current = -1;
  /** Bytes used in that buffer. Starts as "full", so that the first add() moves on to buffer 0. */
  private used = CHUNK_BYTES;

  /** Copies the bytes and returns their offset in the arena, which is valid until clear(). */
  add(bytes: Uint8Array): number {
    if (this.used + bytes.length > CHUNK_BYTES) this.nextChunk(bytes.length);
    const arenaOffset = this.current * CHUNK_BYTES + this.used;
    this.chunks[this.current]?.set(bytes, this.used);
    this.used += bytes.length;
    return arenaOffset;
  }

  /** Returns the bytes at an offset without copying them. Must not be used after clear(). */
  view(arenaOffset: number, length: number): Buffer {
    const offset = arenaOffset % CHUNK_BYTES;
    const chunk = this.chunks[(arenaOffset - offset) / CHUNK_BYTES] as Buffer;
    return chunk.subarray(offset, offset + length);
  }

  clear(): void {
    this.chunks = this.chunks.filter((chunk) => chunk.length === CHUNK_BYTES).slice(0, RETAINED_CHUNKS_MAX);
    this.current = -1;
    this.used = CHUNK_BYTES;
  }

  /** A record larger than a buffer gets a buffer of its own. */
  private nextChunk(bytes: number): void {
    this.current += 1;
    this.used = 0;
    const reusable = this.chunks[this.current];
    if (reusable === undefined || reusable.length < bytes)
      this.chunks[this.current] = Buffer.allocUnsafeSlow(Math.max(CHUNK_BYTES, bytes));
  }
}
