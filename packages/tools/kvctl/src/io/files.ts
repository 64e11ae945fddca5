/** Creates directories and files that only their owner can read, and writes files atomically. */
import { existsSync, fsync, mkdirSync, statSync } from 'node:fs';
import { type FileHandle, open, rename, rm } from 'node:fs/promises';
import path from 'node:path';
import { promisify } from 'node:util';
import { fsErrorReason, refused, usage } from '../errors.js';

/** A handle's own sync() throws under Yarn's Plug'n'Play. */
const syncDescriptor = promisify(fsync);

/** Creates a directory and its parents. @throws CliError refused, naming the one that cannot be created */
export function makeDirectory(directory: string): void {
  if (existsSync(directory)) return checkDirectory(directory);
  makeDirectory(path.dirname(directory));
  try {
    // Unlike the option `recursive`, creating them one by one gives an error with the real cause.
    mkdirSync(directory, 0o700);
  } catch (error) {
    // Another process may have created it meanwhile.
    if (!existsSync(directory))
      throw refused(`cannot create the directory ${directory}: ${fsErrorReason(error)}`);
    checkDirectory(directory);
  }
}

/** Accepts a directory, or a path that does not exist yet. @throws CliError refused */
export function checkDirectory(directory: string): void {
  if (existsSync(directory) && !statSync(directory).isDirectory())
    throw refused(`${directory} is a file, not a directory`);
}

export async function syncDirectory(directory: string): Promise<void> {
  const handle = await open(directory, 'r');
  await syncDescriptor(handle.fd);
  await handle.close();
}

/** An atomically written file: it is written under a temporary name in the same directory, synced, and renamed. */
export class AtomicFileWriter {
  private length = 0;
  private isOpen = true;

  private constructor(
    private readonly file: string,
    private readonly overwrite: boolean,
    /** The temporary path. */
    private readonly partial: string,
    private readonly handle: FileHandle,
  ) {}

  /** @throws CliError refused when the file exists and may not be replaced, usage when it cannot be written */
  static async open(file: string, overwrite: boolean, mode = 0o600): Promise<AtomicFileWriter> {
    rejectExisting(file, overwrite);
    const partial = path.join(path.dirname(file), `.${path.basename(file)}.${process.pid}.partial`);
    try {
      // A killed process with the same pid may have left this file behind.
      await rm(partial, { force: true });
      return new AtomicFileWriter(file, overwrite, partial, await open(partial, 'wx', mode));
    } catch (error) {
      throw usage(`cannot write ${file}: ${fsErrorReason(error)}`);
    }
  }

  async write(bytes: Buffer): Promise<void> {
    for (let at = 0; at < bytes.length;) {
      const { bytesWritten } = await this.handle.write(bytes, at, bytes.length - at, this.length);
      at += bytesWritten;
      this.length += bytesWritten;
    }
  }

  /** Discards what was written. */
  async restart(): Promise<void> {
    await this.handle.truncate(0);
    this.length = 0;
  }

  /** Syncs the file and renames it into place. */
  async commit(): Promise<void> {
    await syncDescriptor(this.handle.fd);
    this.isOpen = false;
    await this.handle.close();
    // Check again, because another process may have created the file since open().
    rejectExisting(this.file, this.overwrite);
    await rename(this.partial, this.file);
    // Windows cannot sync a directory (EPERM). After a power failure the file is still either complete or absent.
    if (process.platform !== 'win32') await syncDirectory(path.dirname(this.file));
  }

  /** Removes what was written, unless it was committed. */
  async close(): Promise<void> {
    // Deno throws at a second close.
    if (this.isOpen) await this.handle.close().catch(() => undefined);
    await rm(this.partial, { force: true });
  }
}

function rejectExisting(file: string, overwrite: boolean): void {
  if (!existsSync(file)) return;
  if (statSync(file).isDirectory()) throw usage(`cannot write ${file}: it is a directory`);
  if (!overwrite) throw refused(`${file} exists; --overwrite replaces it`);
}
