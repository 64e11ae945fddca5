/**
 * A temporary copy of an open LevelDB database, in a subdirectory `copy-N`. To avoid a LevelDB bug, kvd delays some
 * writes while a reader holds an older snapshot (reader-barrier.ts). A long-running reader is moved to such a copy, so
 * that the writes can continue.
 *
 * A copy is quick to create, because tables are immutable and can be hard-linked. It is removed when its last reader
 * closes, or at the next startup after a crash. "WAL file" means one of LevelDB's own log files, `NUMBER.log`.
 */
import { constants, existsSync, readdirSync, rmSync } from 'node:fs';
import { copyFile, link, mkdir, readFile, rm, writeFile } from 'node:fs/promises';
import { basename, join } from 'node:path';
import type { Database } from './level-database.js';
import { liveTables, manifestPathOf } from './level-manifest.js';
import { batchFromEnd, levelLogFiles } from './level-log-file.js';

/** LevelDB ignores directories with such names. */
const COPY_DIRECTORY = /^copy-\d+$/;
/**
 * Maximum number of attempts to link all tables. An attempt fails if a concurrent compaction removes a table. A retry
 * is likely to succeed, because a compaction takes longer than linking does.
 */
const ATTEMPTS_MAX = 20;
const LINK_CONCURRENCY = 64;

export function isCopyDirectory(name: string): boolean {
  return COPY_DIRECTORY.test(name);
}

/** Removes copies left behind by a crash. */
export function removeCopies(location: string): void {
  if (!existsSync(location)) return;
  for (const name of readdirSync(location))
    if (isCopyDirectory(name)) rmSync(join(location, name), { recursive: true, force: true });
}

export class LevelCopy {
  /** The number of copies that this process has created. It is the N in `copy-N`. */
  private static count = 0;
  private database: Promise<Database> | null = null;
  private readers = 0;
  private closing: Promise<void> | null = null;

  private constructor(
    private readonly path: string,
    private readonly openAt: (copyPath: string) => Promise<Database>,
    private readonly onClosed: (copy: LevelCopy) => void,
  ) {}

  /**
   * Copies the database at `location` as it was before its last `omittedBatches` write batches, which must all be in
   * the newest WAL file. Until the copy is complete, nothing may be written and LevelDB must not switch to a new
   * memtable. `openAt` opens the copy as a database. `onClosed` is called once the copy has been removed.
   */
  static async create(
    location: string,
    omittedBatches: number,
    openAt: (copyPath: string) => Promise<Database>,
    onClosed: (copy: LevelCopy) => void,
  ): Promise<LevelCopy> {
    LevelCopy.count += 1;
    const copyPath = join(location, `copy-${LevelCopy.count}`);
    try {
      await mkdir(copyPath);
      // Copy the WAL files first: any data that leaves them is then in a table, and the MANIFEST lists that table.
      await copyLogFiles(location, copyPath, omittedBatches);
      await linkTables(location, copyPath);
    } catch (error) {
      await rm(copyPath, { recursive: true, force: true });
      throw error;
    }
    return new LevelCopy(copyPath, openAt, onClosed);
  }

  /** Opens the copy lazily, on the first read. Many readers are closed without reading again. */
  open(): Promise<Database> {
    this.database ??= this.openAt(this.path);
    return this.database;
  }

  /** Counts one more user of the copy. The last release() closes and removes the copy. */
  retain(): void {
    this.readers += 1;
  }

  release(): void {
    this.readers -= 1;
    if (this.readers === 0) void this.close();
  }

  /** Closes and removes the copy. Its readers fail from now on. */
  close(): Promise<void> {
    this.closing ??= this.remove();
    return this.closing;
  }

  private async remove(): Promise<void> {
    try {
      const database = await this.database;
      await database?.close();
    } catch {
      // The copy could not be opened, and its readers have already received the error.
    }
    await rm(this.path, { recursive: true, force: true }).catch(() => {});
    this.onClosed(this);
  }
}

/**
 * WAL files are copied, not linked, because LevelDB still appends to the newest one and replaces all of them on open.
 */
async function copyLogFiles(location: string, copyPath: string, omittedBatches: number): Promise<void> {
  const names = levelLogFiles(location);
  const newestWalName = names.at(-1);
  for (const name of names) {
    const [from, to] = [join(location, name), join(copyPath, name)];
    if (name !== newestWalName) {
      await ignoreMissing(copyFile(from, to, constants.COPYFILE_FICLONE));
      continue;
    }
    // Truncate the newest file before its last `omittedBatches` batches.
    const bytes = await readFile(from);
    await writeFile(to, bytes.subarray(0, batchFromEnd(bytes, omittedBatches).start));
  }
}

/** Copies the MANIFEST (LevelDB's list of tables) and links the tables it lists. Retries if one has disappeared. */
async function linkTables(location: string, copyPath: string): Promise<void> {
  for (let attempts = 1; ; attempts += 1) {
    const manifest = manifestPathOf(location);
    await copyFile(manifest, join(copyPath, basename(manifest)));
    await writeFile(join(copyPath, 'CURRENT'), `${basename(manifest)}\n`);
    const names = [...liveTables(copyPath)].filter((name) => !existsSync(join(copyPath, name)));
    try {
      for (let start = 0; start < names.length; start += LINK_CONCURRENCY) {
        const concurrentNames = names.slice(start, start + LINK_CONCURRENCY);
        await Promise.all(
          concurrentNames.map((name) => linkOrCopy(join(location, name), join(copyPath, name))),
        );
      }
      return;
    } catch (error) {
      if (!isMissing(error) || attempts === ATTEMPTS_MAX) throw error;
    }
  }
}

/** Not every file system has hard links. */
async function linkOrCopy(from: string, to: string): Promise<void> {
  try {
    await link(from, to);
  } catch (error) {
    if (isMissing(error)) throw error;
    await copyFile(from, to, constants.COPYFILE_FICLONE);
  }
}

/** A WAL file that has disappeared has been flushed to a table. */
async function ignoreMissing(copied: Promise<void>): Promise<void> {
  try {
    await copied;
  } catch (error) {
    if (!isMissing(error)) throw error;
  }
}

function isMissing(error: unknown): boolean {
  return error instanceof Error && 'code' in error && error.code === 'ENOENT';
}
