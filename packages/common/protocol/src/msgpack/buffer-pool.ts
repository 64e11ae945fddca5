/**
 * Reuses the memory in which commands travel through a replica. V8 answers a stream of new buffers with full garbage
 * collections, which cost an application with a large heap hundreds of milliseconds each.
 *
 * Messages are written one after the other into large chunks, and a chunk is reused when all of its messages have been
 * released. docs/internals/BUFFERS.md says who owns which message, and until when.
 *
 * Rule: code that is given bytes may read them, and views of them, until it returns. To keep them, it calls retain() and
 *   later release(), or it copies them.
 * Why safe: a chunk is reused only when nobody holds it. A message that is never released leaves its chunk to the garbage
 *   collector, so only a missing retain() can do harm. The simulator finds that by overwriting all bytes that are released.
 */
import { MsgpackWriter } from './msgpack-writer.js';

export interface BufferPoolOptions {
  /** A longer message gets a chunk of its own, which is not reused. */
  readonly chunkBytes: number;
  /** Further free chunks are left to the garbage collector. */
  readonly freeChunksMax: number;
  /** Fewer bytes are not worth copying into the pool. Default: 0. */
  readonly copiedBytesMin?: number;
  /** Called with each message that its last holder has released. */
  readonly onReleased?: (bytes: Uint8Array) => void;
}

/** A chunk has room for two batches of the default size. */
const DEFAULT_OPTIONS: BufferPoolOptions = {
  chunkBytes: (2048 + 64) * 1024,
  freeChunksMax: 24,
  copiedBytesMin: 1024,
};

export class BufferPool {
  private readonly free: Chunk[] = [];

  constructor(readonly options: BufferPoolOptions = DEFAULT_OPTIONS) {}

  /** The caller of this writer's finish() holds the message, and must release it. */
  createWriter(): MsgpackWriter {
    return new PooledWriter(this);
  }

  /** Returns a chunk of at least this size, which the caller holds. */
  take(bytes: number): Chunk {
    const { chunkBytes } = this.options;
    const reused = bytes <= chunkBytes ? this.free.pop() : undefined;
    const chunk = reused ?? new Chunk(this, Buffer.allocUnsafeSlow(Math.max(bytes, chunkBytes)));
    chunk.holders = 1;
    return chunk;
  }

  onUnused(chunk: Chunk): void {
    const { chunkBytes, freeChunksMax } = this.options;
    if (chunk.bytes.length === chunkBytes && this.free.length < freeChunksMax) this.free.push(chunk);
  }
}

/** True for a whole message of a pool. It is false for a view of one, which can only be copied. */
export function isPooled(bytes: Uint8Array): boolean {
  return bytes instanceof PooledBytes;
}

/** Keeps a message of a pool from being reused. It ignores other bytes. */
export function retain(bytes: Uint8Array): void {
  if (!(bytes instanceof PooledBytes)) return;
  if (bytes.holders === 0) throw new Error('a buffer was retained after its release');
  bytes.holders += 1;
}

/** The caller will not read the message again, nor any view of it. It ignores bytes that are not from a pool. */
export function release(bytes: Uint8Array): void {
  if (!(bytes instanceof PooledBytes)) return;
  if (bytes.holders === 0) throw new Error('a buffer was released twice');
  bytes.holders -= 1;
  if (bytes.holders > 0) return;
  bytes.chunk.pool.options.onReleased?.(bytes);
  bytes.chunk.release();
}

class Chunk {
  /** The messages in it that are held, and the writer while it writes here. */
  holders = 0;

  constructor(
    readonly pool: BufferPool,
    readonly bytes: Buffer<ArrayBuffer>,
  ) {}

  release(): void {
    this.holders -= 1;
    if (this.holders === 0) this.pool.onUnused(this);
  }
}

class PooledBytes extends Uint8Array {
  holders = 1;

  constructor(
    readonly chunk: Chunk,
    offset: number,
    length: number,
  ) {
    super(chunk.bytes.buffer, offset, length);
    chunk.holders += 1;
  }

  /** Views and copies are plain arrays. */
  static get [Symbol.species](): Uint8ArrayConstructor {
    return Uint8Array;
  }
}

class PooledWriter extends MsgpackWriter {
  private chunk: Chunk;

  constructor(private readonly pool: BufferPool) {
    const chunk = pool.take(0);
    super(false, chunk.bytes);
    this.chunk = chunk;
  }

  /** While only the writer holds its chunk, it uses the same few pages again and again. */
  override begin(bytesHint = 0): void {
    if (this.chunk.holders === 1) this.start = 0;
    super.begin(bytesHint);
  }

  protected override view(offset: number, length: number): Uint8Array {
    return new PooledBytes(this.chunk, offset, length);
  }

  protected override moveToSlab(bytes: number): void {
    const previous = this.chunk;
    this.chunk = this.pool.take(bytes);
    this.continueIn(this.chunk.bytes);
    previous.release();
  }
}
