/**
 * The files of an archive. Every one but `progress.json` is written once, under a temporary name, and synced before it
 * gets its own. So other programs can copy the folder at any time.
 *
 *     archive.json                 the cluster, and a name for this archive that no other has
 *     base-SLOT.backup             a backup of the state after this slot (backup-format.ts)
 *     log-FIRST-LAST.part          what was chosen in these slots (log-format.ts)
 *     progress.json                until when nothing is missing, written again and again. Not needed
 *     lock/                        belongs to the process that writes
 */
import { randomBytes } from 'node:crypto';
import { createReadStream } from 'node:fs';
import {
  type FileHandle,
  mkdir,
  open,
  readdir,
  readFile,
  rename,
  rm,
  stat,
  writeFile,
} from 'node:fs/promises';
import { join } from 'node:path';
import type { ClusterId, Slot } from '@kvd/paxos';
import { asPromise } from '../../as-promise.js';
import { ArchiveError, asStoreError } from '../../errors.js';
import { LevelStore } from '../../leveldb/index.js';
import { CAN_SYNC_DIRECTORIES } from '../../synced-files.js';

const FORMAT = 1;
const IDENTITY = 'archive.json';
const PROGRESS = 'progress.json';
const UNFINISHED = '.unfinished';
const DIGITS = 16;
const BASE = /^base-(\d{16})\.backup$/;
const PART = /^log-(\d{16})-(\d{16})\.part$/;
/** Nobody else may read the archive: it holds all data of the cluster. */
const OWNER_ONLY = { file: 0o600, folder: 0o700 };

export interface BaseName {
  readonly name: string;
  readonly slot: Slot;
}

export interface PartName {
  readonly name: string;
  readonly first: Slot;
  readonly last: Slot;
}

/** What `archive run` knew when it last wrote this file. */
export interface Progress {
  /** Everything that was chosen until then is in the archive, or will be within seconds. */
  readonly completeMs: number;
  readonly revision: number;
  readonly slot: Slot;
}

export const baseName = (slot: Slot): string => `base-${padded(slot)}.backup`;
export const partName = (first: Slot, last: Slot): string => `log-${padded(first)}-${padded(last)}.part`;

export class ArchiveFolder {
  constructor(readonly path: string) {}

  /** The cluster that it is of; null: the folder is empty or new. @throws ArchiveError no-archive, newer-format */
  async clusterId(): Promise<ClusterId | null> {
    const text = await this.#identity();
    if (text === null) {
      const names = await readdir(this.path).catch(ifMissing([]));
      if (names.some((name) => name !== 'lock' && name !== 'lost+found' && !name.endsWith(UNFINISHED)))
        throw new ArchiveError('no-archive', `${this.path} holds something, and no archive`);
      return null;
    }
    const { format, clusterId } = objectIn(text);
    if (typeof format !== 'number' || typeof clusterId !== 'string')
      throw new ArchiveError('damaged', `${join(this.path, IDENTITY)} is damaged`);
    if (format !== FORMAT)
      throw new ArchiveError(
        'newer-format',
        `a newer version of kvd wrote ${this.path}: it has format ${format}`,
      );
    return clusterId;
  }

  async found(clusterId: ClusterId): Promise<void> {
    const identity = { format: FORMAT, clusterId, name: randomBytes(16).toString('hex') };
    await this.write(IDENTITY, [Buffer.from(`${JSON.stringify(identity)}\n`)]);
  }

  /** Under this name the replicas keep their log for it. */
  async name(): Promise<string> {
    const { name, clusterId } = objectIn((await this.#identity()) ?? '');
    return String(name ?? clusterId);
  }

  #identity(): Promise<string | null> {
    return readFile(join(this.path, IDENTITY), 'utf8').catch(ifMissing(null));
  }

  /** Bases and parts, each ascending. */
  async list(): Promise<{ readonly bases: readonly BaseName[]; readonly parts: readonly PartName[] }> {
    const bases: BaseName[] = [];
    const parts: PartName[] = [];
    for (const name of (await readdir(this.path)).sort()) {
      const base = BASE.exec(name);
      const part = PART.exec(name);
      if (base !== null) bases.push({ name, slot: Number(base[1]) });
      if (part !== null) parts.push({ name, first: Number(part[1]), last: Number(part[2]) });
    }
    return { bases, parts };
  }

  async size(name: string): Promise<number> {
    return (await stat(join(this.path, name))).size;
  }

  /** Reads a file piece by piece. */
  async *read(name: string): AsyncGenerator<Buffer> {
    yield* createReadStream(join(this.path, name), { highWaterMark: 1024 * 1024 });
  }

  /** The last bytes of a file. */
  async tail(name: string, length: number): Promise<Buffer> {
    const file = await open(join(this.path, name), 'r');
    try {
      const { size } = await file.stat();
      const bytes = Buffer.alloc(Math.min(length, size));
      await file.read(bytes, 0, bytes.length, size - bytes.length);
      return bytes;
    } finally {
      await file.close();
    }
  }

  async write(name: string, pieces: readonly Uint8Array[]): Promise<void> {
    const file = await this.begin(name);
    try {
      for (const piece of pieces) await file.write(piece);
      await file.commit();
    } catch (error) {
      await file.drop();
      throw error;
    }
  }

  /** Begins a file that appears when it is whole. */
  async begin(name: string): Promise<NewFile> {
    const unfinished = join(this.path, `${name}${UNFINISHED}`);
    await rm(unfinished, { force: true });
    return new NewFile(this.path, unfinished, name, await open(unfinished, 'wx', OWNER_ONLY.file));
  }

  async remove(names: readonly string[]): Promise<void> {
    for (const name of names) await rm(join(this.path, name), { force: true });
    await syncFolder(this.path);
  }

  /** Creates the folder, and removes what a killed process did not finish. Only for the holder of the lock. */
  async tidy(): Promise<void> {
    for (const name of await readdir(this.path))
      if (name.endsWith(UNFINISHED)) await rm(join(this.path, name), { force: true });
  }

  async create(): Promise<void> {
    await mkdir(this.path, { recursive: true, mode: OWNER_ONLY.folder });
  }

  async progress(): Promise<Progress | null> {
    const text = await readFile(join(this.path, PROGRESS), 'utf8').catch(ifMissing(null));
    if (text === null) return null;
    const { completeMs, revision, slot } = objectIn(text);
    const isWhole = [completeMs, revision, slot].every((each) => typeof each === 'number');
    return isWhole ? ({ completeMs, revision, slot } as Progress) : null;
  }

  /**
   * Writes the file without a sync: after a power failure, the parts themselves show how far the archive is.
   */
  async noteProgress(progress: Progress): Promise<void> {
    const path = join(this.path, PROGRESS);
    await writeFile(`${path}${UNFINISHED}`, `${JSON.stringify(progress)}\n`, { mode: OWNER_ONLY.file });
    await rename(`${path}${UNFINISHED}`, path);
  }
}

/** A file that is not there yet. */
export class NewFile {
  constructor(
    private readonly folder: string,
    private readonly unfinished: string,
    private readonly name: string,
    private readonly file: FileHandle,
  ) {}

  async write(bytes: Uint8Array): Promise<void> {
    for (let at = 0; at < bytes.length; ) at += (await this.file.write(bytes, at)).bytesWritten;
  }

  /** @param name another name than the file was begun with */
  async commit(name = this.name): Promise<void> {
    await this.file.sync();
    await this.file.close();
    await rename(this.unfinished, join(this.folder, name));
    await syncFolder(this.folder);
  }

  async drop(): Promise<void> {
    // After a failed commit it is closed already.
    await this.file.close().catch(() => undefined);
    await rm(this.unfinished, { force: true });
  }
}

async function syncFolder(path: string): Promise<void> {
  if (!CAN_SYNC_DIRECTORIES) return;
  const folder = await open(path, 'r');
  try {
    await folder.sync();
  } finally {
    await folder.close();
  }
}

function padded(slot: Slot): string {
  return String(slot).padStart(DIGITS, '0');
}

function objectIn(text: string): Readonly<Record<string, unknown>> {
  try {
    const value: unknown = JSON.parse(text);
    return typeof value === 'object' && value !== null ? { ...value } : {};
  } catch {
    return {};
  }
}

/** Is it the error of a file that is not there? */
export function isMissing(error: unknown): boolean {
  return error instanceof Error && 'code' in error && error.code === 'ENOENT';
}

function ifMissing<T>(value: T): (error: unknown) => T {
  return (error) => {
    if (isMissing(error)) return value;
    throw error;
  };
}

// Keeps a second writer away from an archive. The lock is that of an empty LevelDB: the system releases it when the process
// ends, however that happens.

const OPTIONS = { createIfMissing: true, writeBufferBytes: 65_536, cacheBytes: 0, compression: false };

/** Returns what releases the lock. @throws ArchiveError locked, StoreError */
export async function lockArchive(path: string): Promise<() => Promise<void>> {
  try {
    const held = await LevelStore.open(join(path, 'lock'), OPTIONS);
    return () => asPromise<void>((done) => held.close(done));
  } catch (error) {
    const failure = asStoreError(error);
    if (failure.kind !== 'locked') throw failure;
    throw new ArchiveError('locked', `another process writes to ${path}`);
  }
}
