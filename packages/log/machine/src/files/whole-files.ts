/** Writes a file atomically, and reads one. */
import type { ReadSource } from '@kvd/log-core';
import { BLOCK_HEADER_BYTES, blockLengthOf, damaged } from '@kvd/storage';
import type { SnapshotChunks } from '../machine.js';
import type { MachineFiles, ReadableFile } from '../ports.js';

export async function writeFile(files: MachineFiles, name: string, chunks: SnapshotChunks): Promise<void> {
  const draft = await files.createDraft();
  try {
    for await (const chunk of chunks) await draft.append(chunk);
    await draft.commit(name);
  } finally {
    await draft.discard();
  }
}

export async function withFile<T>(
  files: MachineFiles,
  name: string,
  use: (file: ReadableFile) => Promise<T>,
  source?: ReadSource,
): Promise<T> {
  const file = await files.open(name, source);
  try {
    return await use(file);
  } finally {
    await file.close();
  }
}

/** Reads one block without verifying it. @throws StoreError damaged */
export async function readBlockAt(file: ReadableFile, position: number, bytesMax: number): Promise<Buffer> {
  const header = await file.read(position, BLOCK_HEADER_BYTES);
  if (header.length < BLOCK_HEADER_BYTES) throw damaged('the file ends early');
  const length = blockLengthOf(header);
  if (length > bytesMax) throw damaged(`a block has the invalid length ${length}`);
  return file.read(position, length);
}
