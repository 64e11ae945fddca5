/** Writes a file atomically, reads one, and tells damage from other failures. */
import { type Codec, decodeAs, encodeAs, PAGE_BYTES_MAX } from '@kvd/protocol';
import {
  type Block,
  BLOCK_HEADER_BYTES,
  blockLengthOf,
  damaged,
  decodeBlock,
  encodeBlockFrame,
  isDamage,
} from '@kvd/storage';
import type { SnapshotChunks } from '../machine.js';
import type { MachineFiles, ReadableFile } from '../ports.js';

/** The files whose names are the prefix followed by a number, in ascending order. */
export async function numberedFiles(
  files: MachineFiles,
  prefix: string,
): Promise<readonly { readonly name: string; readonly number: number }[]> {
  return (await files.list())
    .filter((name) => name.startsWith(prefix) && /^\d+$/.test(name.slice(prefix.length)))
    .map((name) => ({ name, number: Number(name.slice(prefix.length)) }))
    .sort((a, b) => a.number - b.number);
}

/** A function for the name is called once all chunks are written. Returns the size of the file. */
export async function writeFile(
  files: MachineFiles,
  name: string | (() => string),
  chunks: SnapshotChunks,
): Promise<number> {
  await using draft = await files.createDraft();
  let bytes = 0;
  for await (const chunk of chunks) {
    await draft.append(chunk);
    bytes += chunk.length;
  }
  await draft.commit(typeof name === 'string' ? name : name());
  return bytes;
}

export async function* chunksIn(files: MachineFiles, name: string): AsyncGenerator<Buffer> {
  await using file = await files.open(name);
  for (let at = 0; at < file.size; at += PAGE_BYTES_MAX)
    yield await file.read(at, Math.min(PAGE_BYTES_MAX, file.size - at));
}

/** @throws StoreError damaged */
export async function readBlockIn(files: MachineFiles, name: string, position = 0): Promise<Block> {
  await using file = await files.open(name);
  return await readBlockAt(file, position);
}

/** @throws StoreError damaged */
export async function readBlockAt(
  file: Pick<ReadableFile, 'size' | 'read'>,
  position: number,
  bytesMax = file.size,
): Promise<Block> {
  const header = await file.read(position, BLOCK_HEADER_BYTES);
  if (header.length < BLOCK_HEADER_BYTES) throw damaged('the file ends early');
  const length = blockLengthOf(header);
  if (length > bytesMax) throw damaged(`a block has the invalid length ${length}`);
  const bytes = await file.read(position, length);
  if (bytes.length < BLOCK_HEADER_BYTES) throw damaged('the file ends early');
  return decodeBlock(bytes, { damagedError: damaged });
}

/** A file of one block, which has one value. */
export class ValueFile<T> {
  constructor(
    private readonly files: MachineFiles,
    private readonly format: { readonly name: string; readonly kind: number; readonly codec: Codec<T> },
  ) {}

  /** Null if the file is missing or damaged. */
  async read(): Promise<T | null> {
    const { name, codec } = this.format;
    const block = await readBlockIn(this.files, name).catch(nullIfDamaged);
    return block && decodeAs(codec, block.body, name);
  }

  async write(value: T): Promise<void> {
    const { name, kind, codec } = this.format;
    await writeFile(this.files, name, [encodeBlockFrame(kind, encodeAs(codec, value))]);
  }
}

export function nullIfDamaged(error: unknown): null {
  if (isDamage(error)) return null;
  throw error;
}

/** Returns what reading the file has found wrong with it, or null. */
export function damageOf(name: string, reading: Promise<unknown>): Promise<string | null> {
  return reading.then(
    () => null,
    (error: Error) => nullIfDamaged(error) ?? `the file ${name} is damaged: ${error.message}`,
  );
}
