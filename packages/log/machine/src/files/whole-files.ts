/** Writes a file atomically, and closes one after its use. */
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
): Promise<T> {
  const file = await files.open(name);
  try {
    return await use(file);
  } finally {
    await file.close();
  }
}
