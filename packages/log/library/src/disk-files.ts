/**
 * Implements MachineFiles, the store of a machine's snapshots, in a directory of the file system.
 *
 * In a replica's directory, the second copy of the command index lies with the segments that it describes, so that it outlasts
 * the folder of the snapshots. Such a file is written like any other, and then moved. It counts in either place.
 */
import { randomUUID } from 'node:crypto';
import { closeSync, fsyncSync, openSync, writeSync } from 'node:fs';
import { type FileHandle, mkdir, open, readdir, rename, rm } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import type { ReadSource } from '@kvd/log-core';
import { makeDirectory } from '@kvd/log-directory';
import {
  type DraftFile,
  isMirrorFile,
  type MachineFiles,
  type ReadableFile,
  type UnsyncedFile,
} from '@kvd/machine';
import {
  damaged,
  diskErrorMessage,
  FileReader,
  isUnreadable,
  StoreError,
  syncDirectory,
  syncDirectoryAsync,
  syncFile,
  syncFileData,
} from '@kvd/storage';

const DRAFT_PREFIX = '.draft-';
/** A large file is synced in steps. One sync of all of it would hold up the syncs of the log on the same disk. */
const UNSYNCED_BYTES_MAX = 16 * 1024 * 1024;

interface Closable {
  readonly close: () => Promise<void>;
}

export class DiskFiles implements MachineFiles {
  /** The files that are open, or are being opened. */
  readonly #handles = new Set<Promise<Closable>>();
  #isClosed = false;

  private constructor(
    private readonly directory: string,
    private readonly mirrorDirectory: string | null = null,
  ) {}

  /** Creates the directory if necessary, and removes the drafts that a crash has left. */
  static open(directory: string): Promise<DiskFiles> {
    return new DiskFiles(directory).prepare();
  }

  /** Like open(), for the files in the directory of a replica. */
  static openReplica(replicaDirectory: string): Promise<DiskFiles> {
    return DiskFiles.ofReplica(replicaDirectory).prepare();
  }

  /** Changes nothing. The folders may be missing. */
  static ofReplica(replicaDirectory: string): DiskFiles {
    return new DiskFiles(join(replicaDirectory, 'snapshots'), join(replicaDirectory, 'log', 'index'));
  }

  private async prepare(): Promise<this> {
    const { directory } = this;
    makeDirectory(directory);
    for (const name of await readdir(directory))
      if (name.startsWith(DRAFT_PREFIX)) await rm(join(directory, name), { force: true });
      else await this.moveIfMirror(name);
    // A killed process may have named a file without syncing that. The log is about to rely on it.
    await syncDirectoryAsync(directory);
    return this;
  }

  /** After a failure, the file stays where it is. */
  private async moveIfMirror(name: string): Promise<void> {
    const [from, to] = this.directoriesOf(name);
    if (to === undefined) return;
    await mkdir(to, { mode: 0o700 }).catch(() => undefined);
    await rename(join(from, name), join(to, name)).catch(() => undefined);
  }

  /** Where the file may be. The first has the newer one, and is searched first, so that no move hides a file. */
  private directoriesOf(name: string): readonly [string, string?] {
    const { directory, mirrorDirectory } = this;
    return mirrorDirectory !== null && isMirrorFile(name) ? [directory, mirrorDirectory] : [directory];
  }

  async list(): Promise<readonly string[]> {
    const names = new Set<string>();
    for (const directory of [this.directory, this.mirrorDirectory].filter((each) => each !== null))
      for (const name of (await readdir(directory).catch(nullIfMissing)) ?? []) names.add(name);
    return [...names].filter((name) => !name.startsWith(DRAFT_PREFIX));
  }

  async open(name: string, source?: ReadSource): Promise<ReadableFile> {
    const [first, second] = this.directoriesOf(name);
    const { file, close } = await this.track(() =>
      FileReader.open(join(first, name), source)
        .catch((error: NodeJS.ErrnoException) => {
          if (second === undefined || error.code !== 'ENOENT') throw error;
          return FileReader.open(join(second, name), source);
        })
        .catch(rethrowAsDamage),
    );
    return {
      size: file.size,
      read: (position, length) => file.read(position, length).catch(rethrowAsDamage),
      [Symbol.asyncDispose]: close,
    };
  }

  async createDraft(): Promise<DraftFile> {
    const path = join(this.directory, DRAFT_PREFIX + randomUUID());
    const { file, close } = await this.track(async () => {
      const created = await open(path, 'ax').catch(nullIfMissing);
      if (created !== null) return created;
      await this.restoreDirectory();
      return open(path, 'ax');
    });
    return new DiskDraft(path, file, close, (name) => this.moveIfMirror(name));
  }

  /**
   * Closes every file, whoever has it, and refuses to open more. A replica may stop while it opens a file for a peer.
   * From version 25 on, Node.js ends the process when it collects a file handle that is still open (DEP0137).
   */
  async close(): Promise<void> {
    this.#isClosed = true;
    await Promise.allSettled([...this.#handles].map(async (handle) => (await handle).close()));
  }

  private async track<File extends Closable>(
    openFile: () => Promise<File>,
  ): Promise<Closable & { readonly file: File }> {
    if (this.#isClosed) throw new StoreError('closed', 'the log is closed');
    const handle = openFile();
    const forget = (): void => void this.#handles.delete(handle);
    this.#handles.add(handle);
    handle.catch(forget);
    const file = await handle;
    return { file, close: () => file.close().finally(forget) };
  }

  /** Makes the directory again after it was deleted. Without its parent, the log is gone too, and this fails. */
  private async restoreDirectory(): Promise<void> {
    await mkdir(this.directory, { mode: 0o700 }).catch((error: NodeJS.ErrnoException) => {
      if (error.code !== 'EEXIST') throw error;
    });
    await syncDirectoryAsync(dirname(this.directory));
  }

  async remove(name: string): Promise<void> {
    for (const directory of this.directoriesOf(name).filter((each) => each !== undefined)) {
      await rm(join(directory, name), { force: true });
      await syncDirectoryAsync(directory).catch(nullIfMissing);
    }
  }

  openUnsynced(name: string): UnsyncedFile {
    return new DiskUnsyncedFile(join(this.directory, name));
  }
}

class DiskUnsyncedFile implements UnsyncedFile {
  #descriptor: number | null = null;

  constructor(private readonly path: string) {}

  append(bytes: Uint8Array): void {
    try {
      this.#descriptor ??= openSync(this.path, 'a');
      writeSync(this.#descriptor, bytes);
    } catch {
      // The caller does not rely on these bytes.
    }
  }

  sync(): void {
    try {
      if (this.#descriptor !== null) fsyncSync(this.#descriptor);
      syncDirectory(dirname(this.path));
    } catch {
      // The replica learns of a failing disk from its log.
    }
  }

  close(): void {
    const descriptor = this.#descriptor;
    this.#descriptor = null;
    try {
      if (descriptor !== null) closeSync(descriptor);
    } catch {
      // The descriptor is released all the same.
    }
  }
}

class DiskDraft implements DraftFile {
  #unsyncedBytes = 0;

  constructor(
    private readonly path: string,
    private readonly file: FileHandle,
    private readonly close: () => Promise<void>,
    private readonly onCommitted: (name: string) => Promise<void>,
  ) {}

  async append(bytes: Uint8Array): Promise<void> {
    // appendFile() would take a turn of the event loop for each 512 KiB.
    for (let offset = 0; offset < bytes.length;)
      offset += (await this.file.write(bytes, offset)).bytesWritten;
    this.#unsyncedBytes += bytes.length;
    if (this.#unsyncedBytes < UNSYNCED_BYTES_MAX) return;
    this.#unsyncedBytes = 0;
    await syncFileData(this.file);
  }

  async commit(name: string): Promise<void> {
    const directory = dirname(this.path);
    await syncFile(this.file);
    await this.close();
    await rename(this.path, join(directory, name));
    await syncDirectoryAsync(directory);
    await this.onCommitted(name);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.allSettled([this.close(), rm(this.path, { force: true })]);
  }
}

/** Other errors, such as a lack of descriptors, say nothing about the file. */
function rethrowAsDamage(error: NodeJS.ErrnoException): never {
  throw error.code === 'ENOENT' || isUnreadable(error) ? damaged(diskErrorMessage(error)) : error;
}

function nullIfMissing(error: NodeJS.ErrnoException): null {
  if (error.code === 'ENOENT') return null;
  throw error;
}
