/**
 * Reads and writes the files of an archive. An archive is a directory of full backups and of the replicated log that
 * follows them, kept for point-in-time recovery. The command `kvctl archive run` fills it from a running cluster. Every
 * file except `progress.json` is written under a temporary name, synced, and then renamed. So other programs can copy
 * the directory at any time.
 *
 *     archive.json                 the cluster id, and a unique name for this archive
 *     base-SLOT.backup             base backup: the state after this slot (backup-format.ts)
 *     log-FIRST-LAST.part          log segment: the values chosen in these slots (log-format.ts)
 *     base-SLOT.redacted           what a purge keeps of a base backup (redaction/effects-format.ts)
 *     log-FIRST-LAST.redacted      what a purge keeps of the log: the effects of these slots
 *     erasures.redacted            the erasures that the redacted files have placeholders for (redaction/redactor.ts)
 *     scratch/                     a copy of the state, only during a purge
 *     progress.json                the time up to which the archive is complete; rewritten often, and optional
 *     purge.json                   which erasures have been purged, and which have not (purge-record.ts)
 *     lock/                        held by the writing process
 */
import { randomBytes } from 'node:crypto';
import { createReadStream } from 'node:fs';
import {
  type FileHandle,
  lstat,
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
import { syncDirectoryAsync, syncFile } from '@kvd/storage';
import { ArchiveError } from '../errors.js';

const FORMAT = 1;
const IDENTITY = 'archive.json';
const PROGRESS = 'progress.json';
const UNFINISHED = '.unfinished';
const DIGITS = 16;
const CHUNK_BYTES_MAX = 1024 * 1024;
const BASE = /^base-(\d{16})\.backup$/;
const SEGMENT = /^log-(\d{16})-(\d{16})\.part$/;
const REDACTED_BASE = /^base-(\d{16})\.redacted$/;
const REDACTED_SEGMENT = /^log-(\d{16})-(\d{16})\.redacted$/;
const SCRATCH = 'scratch';
/** Only the owner may read the archive, because it holds all of the cluster's data. */
const OWNER_ONLY = { file: 0o600, directory: 0o700 };

export interface BaseBackupName {
  readonly name: string;
  readonly slot: Slot;
}

export interface SegmentName {
  readonly name: string;
  readonly first: Slot;
  readonly last: Slot;
}

/** Base backups and log segments, each in ascending order. */
interface Listing {
  readonly bases: readonly BaseBackupName[];
  readonly segments: readonly SegmentName[];
}

/** The progress of `archive run` when it last wrote `progress.json`. */
export interface ArchiveProgress {
  /** Everything chosen up to this time is in the archive, or will be within seconds. */
  readonly completeMs: number;
  readonly revision: number;
  readonly slot: Slot;
}

export const baseName = (slot: Slot): string => `base-${padded(slot)}.backup`;
export const segmentName = (first: Slot, last: Slot): string => `log-${padded(first)}-${padded(last)}.part`;
export const redactedBaseName = (slot: Slot): string => `base-${padded(slot)}.redacted`;
export const redactedSegmentName = (first: Slot, last: Slot): string =>
  `log-${padded(first)}-${padded(last)}.redacted`;
export const isRedacted = ({ name }: { readonly name: string }): boolean => name.endsWith('.redacted');

export class ArchiveDirectory {
  constructor(readonly path: string) {}

  /**
   * The cluster that the archive belongs to; null if the directory is empty or new.
   * @throws ArchiveError of kind no-archive, damaged or newer-format
   */
  async clusterId(): Promise<ClusterId | null> {
    const text = await this.#identity();
    if (text === null) {
      const names = await readdir(this.path).catch(ifMissing([]));
      if (names.some((name) => name !== 'lock' && name !== 'lost+found' && !name.endsWith(UNFINISHED)))
        throw new ArchiveError('no-archive', `${this.path} is not empty and is not an archive`);
      return null;
    }
    const { format, clusterId } = parseJsonObject(text);
    if (typeof format !== 'number' || typeof clusterId !== 'string')
      throw new ArchiveError('damaged', `${join(this.path, IDENTITY)} is damaged`);
    if (format !== FORMAT)
      throw new ArchiveError(
        'newer-format',
        `a newer version of kvd wrote ${this.path}: it has format ${format}`,
      );
    return clusterId;
  }

  async initialize(clusterId: ClusterId): Promise<void> {
    const identity = { format: FORMAT, clusterId, name: randomBytes(16).toString('hex') };
    await this.write(IDENTITY, [Buffer.from(`${JSON.stringify(identity)}\n`)]);
  }

  /**
   * The archive's unique name. Replicas use it to identify the archive, when they keep log entries on disk that the
   * archive has not received yet.
   */
  async name(): Promise<string> {
    const { name, clusterId } = parseJsonObject((await this.#identity()) ?? '');
    return String(name ?? clusterId);
  }

  #identity(): Promise<string | null> {
    return readFile(join(this.path, IDENTITY), 'utf8').catch(ifMissing(null));
  }

  /** The files that are as the replicas sent them. */
  list(): Promise<Listing> {
    return this.#list(BASE, SEGMENT);
  }

  /** The files that a purge has written. */
  listRedacted(): Promise<Listing> {
    return this.#list(REDACTED_BASE, REDACTED_SEGMENT);
  }

  async #list(basePattern: RegExp, segmentPattern: RegExp): Promise<Listing> {
    const bases: BaseBackupName[] = [];
    const segments: SegmentName[] = [];
    for (const name of (await readdir(this.path)).sort()) {
      const base = basePattern.exec(name);
      const segment = segmentPattern.exec(name);
      if (base !== null) bases.push({ name, slot: Number(base[1]) });
      if (segment !== null) segments.push({ name, first: Number(segment[1]), last: Number(segment[2]) });
    }
    return { bases, segments };
  }

  async size(name: string): Promise<number> {
    return (await stat(join(this.path, name)).catch((error) => this.#rethrow(name, error))).size;
  }

  /** Reads a file in chunks. */
  async *read(name: string): AsyncGenerator<Buffer> {
    // The stream allocates a whole chunk for each read, and most segments are much smaller than the largest chunk.
    const highWaterMark = Math.min((await this.size(name)) + 1, CHUNK_BYTES_MAX);
    try {
      yield* createReadStream(join(this.path, name), { highWaterMark });
    } catch (error) {
      await this.#rethrow(name, error);
    }
  }

  /** The last bytes of a file. */
  async tail(name: string, length: number): Promise<Buffer> {
    const file = await open(join(this.path, name), 'r').catch((error) => this.#rethrow(name, error));
    try {
      const { size } = await file.stat();
      const bytes = Buffer.alloc(Math.min(length, size));
      await file.read(bytes, 0, bytes.length, size - bytes.length);
      return bytes;
    } finally {
      await file.close();
    }
  }

  /**
   * Rethrows the error of reading a file, but reports a dangling symbolic link as damage. Readers take ENOENT to mean
   * that the file was merged or deleted, and list the directory again. A dangling link would still be listed, so they
   * would retry forever.
   */
  async #rethrow(name: string, error: unknown): Promise<never> {
    const entry = isMissing(error) ? await lstat(join(this.path, name)).catch(ifMissing(null)) : null;
    if (entry?.isSymbolicLink()) throw new ArchiveError('damaged', 'it is a symbolic link to a missing file');
    throw error;
  }

  async write(name: string, chunks: readonly Uint8Array[]): Promise<void> {
    const file = await this.createFile(name);
    try {
      for (const chunk of chunks) await file.write(chunk);
      await file.commit();
    } catch (error) {
      await file.discard();
      throw error;
    }
  }

  /** Starts writing a file that appears atomically, once it is complete. */
  async createFile(name: string): Promise<PendingArchiveFile> {
    const temporaryPath = join(this.path, `${name}${UNFINISHED}`);
    await rm(temporaryPath, { force: true });
    return new PendingArchiveFile(
      this.path,
      temporaryPath,
      name,
      await open(temporaryPath, 'wx', OWNER_ONLY.file),
    );
  }

  async remove(names: readonly string[]): Promise<void> {
    for (const name of names) await rm(join(this.path, name), { force: true });
    await syncDirectoryAsync(this.path);
  }

  /** Removes the unfinished files that a killed process left behind. The caller must hold the lock. */
  async removeUnfinished(): Promise<void> {
    for (const name of await readdir(this.path))
      if (name.endsWith(UNFINISHED)) await rm(join(this.path, name), { force: true });
    await this.removeScratch();
  }

  /** Runs `work` with an empty directory. It is inside the archive, so that erased values reach no other volume. */
  async withScratch(work: (path: string) => Promise<void>): Promise<void> {
    const path = join(this.path, SCRATCH);
    await this.removeScratch();
    await mkdir(path, { mode: OWNER_ONLY.directory });
    try {
      await work(path);
    } finally {
      await this.removeScratch();
    }
  }

  removeScratch(): Promise<void> {
    return rm(join(this.path, SCRATCH), { recursive: true, force: true });
  }

  async create(): Promise<void> {
    await mkdir(this.path, { recursive: true, mode: OWNER_ONLY.directory });
  }

  async readProgress(): Promise<ArchiveProgress | null> {
    const text = await readFile(join(this.path, PROGRESS), 'utf8').catch(ifMissing(null));
    if (text === null) return null;
    const { completeMs, revision, slot } = parseJsonObject(text);
    const isComplete = [completeMs, revision, slot].every((each) => typeof each === 'number');
    return isComplete ? ({ completeMs, revision, slot } as ArchiveProgress) : null;
  }

  /** Writes the file without a sync: after a power failure, the log segments themselves show the archive's progress. */
  async writeProgress(progress: ArchiveProgress): Promise<void> {
    const path = join(this.path, PROGRESS);
    await writeFile(`${path}${UNFINISHED}`, `${JSON.stringify(progress)}\n`, { mode: OWNER_ONLY.file });
    await rename(`${path}${UNFINISHED}`, path);
  }
}

/** A file that is being written under a temporary name. */
export class PendingArchiveFile {
  constructor(
    private readonly directory: string,
    private readonly temporaryPath: string,
    private readonly name: string,
    private readonly file: FileHandle,
  ) {}

  async write(bytes: Uint8Array): Promise<void> {
    for (let at = 0; at < bytes.length; ) at += (await this.file.write(bytes, at)).bytesWritten;
  }

  /** @param name the final name, if it differs from the one that the file was started with */
  async commit(name = this.name): Promise<void> {
    await syncFile(this.file);
    await this.file.close();
    await rename(this.temporaryPath, join(this.directory, name));
    await syncDirectoryAsync(this.directory);
  }

  async discard(): Promise<void> {
    // After a failed commit it is closed already.
    await this.file.close().catch(() => undefined);
    await rm(this.temporaryPath, { force: true });
  }
}

function padded(slot: Slot): string {
  return String(slot).padStart(DIGITS, '0');
}

function parseJsonObject(text: string): Readonly<Record<string, unknown>> {
  try {
    const value: unknown = JSON.parse(text);
    return typeof value === 'object' && value !== null ? { ...value } : {};
  } catch {
    return {};
  }
}

/** True for a "file not found" error (ENOENT). */
export function isMissing(error: unknown): boolean {
  return error instanceof Error && 'code' in error && error.code === 'ENOENT';
}

/** Returns a `catch` handler that turns ENOENT into `value`, and rethrows any other error. */
export function ifMissing<T>(value: T): (error: unknown) => T {
  return (error) => {
    if (isMissing(error)) return value;
    throw error;
  };
}
