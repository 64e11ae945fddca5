/** Implements MachineFiles, the store of a machine's snapshots, in a directory of the file system. */
import { randomUUID } from 'node:crypto';
import { appendFileSync, existsSync } from 'node:fs';
import { type FileHandle, open, readdir, rename, rm } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { makeDirectory } from '@kvd/log-directory';
import type { DraftFile, MachineFiles, ReadableFile } from '@kvd/machine';
import { damaged, isUnreadable, syncDirectoryAsync, syncFile, syncFileData } from '@kvd/storage';

const DRAFT_PREFIX = '.draft-';
/** A large file is synced in steps. One sync of all of it would hold up the syncs of the log on the same disk. */
const UNSYNCED_BYTES_MAX = 16 * 1024 * 1024;

export class DiskFiles implements MachineFiles {
  private constructor(private readonly directory: string) {}

  /** Creates the directory if necessary, and removes the drafts that a crash has left. */
  static async open(directory: string): Promise<DiskFiles> {
    makeDirectory(directory);
    for (const name of await readdir(directory))
      if (name.startsWith(DRAFT_PREFIX)) await rm(join(directory, name), { force: true });
    // A killed process may have named a file without syncing that. The log is about to rely on it.
    await syncDirectoryAsync(directory);
    return new DiskFiles(directory);
  }

  /** Changes nothing. The directory may be missing. */
  static forReading(directory: string): MachineFiles {
    const files = new DiskFiles(directory);
    return existsSync(directory) ? files : Object.assign(files, { list: () => Promise.resolve([]) });
  }

  async list(): Promise<readonly string[]> {
    return (await readdir(this.directory)).filter((name) => !name.startsWith(DRAFT_PREFIX));
  }

  async open(name: string): Promise<ReadableFile> {
    const file = await open(join(this.directory, name), 'r').catch(rethrowAsDamage);
    const close = (): Promise<void> => file.close().catch(() => undefined);
    try {
      const { size } = await file.stat();
      return {
        size,
        read: (position, length) =>
          readFully(file, position, Math.max(0, Math.min(length, size - position))).catch(rethrowAsDamage),
        close,
      };
    } catch (error) {
      await close();
      throw error;
    }
  }

  async createDraft(): Promise<DraftFile> {
    const path = join(this.directory, DRAFT_PREFIX + randomUUID());
    return new DiskDraft(path, await open(path, 'ax'));
  }

  async remove(name: string): Promise<void> {
    await rm(join(this.directory, name), { force: true });
    await syncDirectoryAsync(this.directory);
  }

  appendUnsynced(name: string, bytes: Uint8Array): void {
    try {
      appendFileSync(join(this.directory, name), bytes);
    } catch {
      // The caller does not rely on these bytes.
    }
  }
}

class DiskDraft implements DraftFile {
  #unsyncedBytes = 0;

  constructor(
    private readonly path: string,
    private readonly file: FileHandle,
  ) {}

  async append(bytes: Uint8Array): Promise<void> {
    // appendFile() would take a turn of the event loop for each 512 KiB.
    for (let offset = 0; offset < bytes.length; )
      offset += (await this.file.write(bytes, offset)).bytesWritten;
    this.#unsyncedBytes += bytes.length;
    if (this.#unsyncedBytes < UNSYNCED_BYTES_MAX) return;
    this.#unsyncedBytes = 0;
    await syncFileData(this.file);
  }

  async commit(name: string): Promise<void> {
    const directory = dirname(this.path);
    await syncFile(this.file);
    await this.file.close();
    await rename(this.path, join(directory, name));
    await syncDirectoryAsync(directory);
  }

  async discard(): Promise<void> {
    await Promise.allSettled([this.file.close(), rm(this.path, { force: true })]);
  }
}

/** Other errors, such as a lack of descriptors, say nothing about the file. */
function rethrowAsDamage(error: NodeJS.ErrnoException): never {
  throw error.code === 'ENOENT' || isUnreadable(error) ? damaged(error.message) : error;
}

async function readFully(file: FileHandle, position: number, length: number): Promise<Buffer> {
  const buffer = Buffer.allocUnsafe(length);
  let filled = 0;
  while (filled < length) {
    const { bytesRead } = await file.read(buffer, filled, length - filled, position + filled);
    if (bytesRead === 0) break;
    filled += bytesRead;
  }
  return buffer.subarray(0, filled);
}
