/** Reads ranges of a file, either as usual or past the operating system's page cache. */
import { constants } from 'node:fs';
import { type FileHandle, open } from 'node:fs/promises';
import type { ReadSource } from '@kvd/log-core';

/** Direct I/O needs positions, lengths and addresses that are multiples of the device's block size. */
const BLOCK_BYTES = 4096;

export class FileReader {
  private constructor(
    private readonly path: string,
    private file: FileHandle,
    private isDirect: boolean,
    readonly size: number,
  ) {}

  /** The source `disk` uses O_DIRECT. Where the platform or the file system lacks that, it reads through the cache. */
  static async open(path: string, source: ReadSource = 'cache'): Promise<FileReader> {
    const direct =
      source === 'disk' && constants.O_DIRECT !== undefined
        ? await open(path, constants.O_RDONLY | constants.O_DIRECT).catch(nullIfUnsupported)
        : null;
    const file = direct ?? (await open(path, 'r'));
    try {
      return new FileReader(path, file, direct !== null, (await file.stat()).size);
    } catch (error) {
      await file.close().catch(() => undefined);
      throw error;
    }
  }

  /** Returns a new buffer, which is shorter than `length` only at the end of the file. */
  async read(position: number, length: number): Promise<Buffer> {
    const end = Math.min(position + length, this.size);
    if (end <= position) return Buffer.alloc(0);
    if (this.isDirect) {
      const bytes = await this.readDirect(position, end).catch(nullIfUnsupported);
      if (bytes !== null) return bytes;
      const direct = this.file;
      this.file = await open(this.path, 'r');
      this.isDirect = false;
      await direct.close();
    }
    const bytes = Buffer.allocUnsafe(end - position);
    return bytes.subarray(0, await this.fill(bytes, position));
  }

  /** Never rejects. */
  close(): Promise<void> {
    return this.file.close().catch(() => undefined);
  }

  private async readDirect(position: number, end: number): Promise<Buffer> {
    const start = position - (position % BLOCK_BYTES);
    const blocks = pageAligned(Math.ceil((end - start) / BLOCK_BYTES) * BLOCK_BYTES);
    const filled = await this.fill(blocks, start);
    return Buffer.from(blocks.subarray(position - start, Math.min(filled, end - start)));
  }

  /** Returns the number of bytes read. */
  private async fill(bytes: Uint8Array, position: number): Promise<number> {
    let filled = 0;
    while (filled < bytes.length && position + filled < this.size) {
      const { bytesRead } = await this.file.read(bytes, filled, bytes.length - filled, position + filled);
      if (bytesRead === 0) break;
      filled += bytesRead;
    }
    return filled;
  }
}

/** V8 reserves whole pages for a resizable buffer. Ordinary buffers come from malloc(), and are not aligned. */
function pageAligned(length: number): Uint8Array {
  return new Uint8Array(Reflect.construct(ArrayBuffer, [length, { maxByteLength: length }]) as ArrayBuffer);
}

function nullIfUnsupported(error: NodeJS.ErrnoException): null {
  if (error.code === 'EINVAL') return null;
  throw error;
}
