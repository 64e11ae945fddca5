/**
 * Reads and writes the files of an archive. An archive is a directory of full backups and of the replicated log that
 * follows them, kept for point-in-time recovery. The command `kvctl archive run` fills it from a running cluster. Every
 * file is written under a temporary name (`*.unfinished`), synced, and then renamed. So other programs can copy the
 * directory at any time.
 *
 *     archive.json                 the cluster id, its service, a unique name for this archive, and the files that it must have
 *     base-SLOT.backup             base backup: the state after this slot, in the service's format of a backup
 *     log-FIRST-LAST.part          log segment: the values chosen in these slots (log-format.ts)
 *     progress-TIME-SLOT-REVISION  empty and optional: the archive is complete up to this time if it has this slot
 *     damage.json                  optional: the damage that the archiver has found, and could not repair (damage-record.ts)
 *     lock/                        held by the writing process
 *
 * Rule: the base backups and the segments alone can be restored. Any other file may be missing or damaged.
 *
 * The store adds files for its erasures (redacted-files.ts in @kvd/recovery).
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
import { text } from 'node:stream/consumers';
import type { Service } from '@kvd/log-directory';
import type { ClusterId, Slot } from '@kvd/paxos';
import { syncDirectoryAsync, syncFile } from '@kvd/storage';
import { ArchiveError } from '../errors.js';
import { decodeCheckedJson, encodeCheckedJson } from './checked-json.js';

/** Each service has a format of its own, so a release that knows only the store's archives refuses the others. */
const FORMATS: Readonly<Record<Service, number>> = { kvd: 1, 'kvd/log': 2 };
/** How a base backup of each service begins. */
const BACKUP_PREFIXES: Readonly<Record<Service, string>> = { kvd: 'kvd backup', 'kvd/log': 'kvd/log backup' };
const SERVICES = Object.keys(FORMATS) as Service[];
export const IDENTITY_FILE = 'archive.json';
const PROGRESS = /^progress-(\d{16})-(\d{16})-(\d{16})$/;
/** The file in which release 0.9.0 and earlier ones keep the progress. */
const PROGRESS_JSON = 'progress.json';
const UNFINISHED = '.unfinished';
const DIGITS = 16;
const CHUNK_BYTES_MAX = 1024 * 1024;
const BASE = /^base-(\d{16})\.(\w+)$/;
const SEGMENT = /^log-(\d{16})-(\d{16})\.(\w+)$/;
/** What is left of an archive that has lost its data and its identity. */
const WITHOUT_DATA =
  /^(lock|lost\+found|(archive|damage|progress|purge)\.json|progress-[\d-]+|.*\.unfinished)$/;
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
export interface Listing {
  readonly bases: readonly BaseBackupName[];
  readonly segments: readonly SegmentName[];
}

/** The extensions in the names of one kind of base backups and segments. */
export interface Extensions {
  readonly base: string;
  readonly segment: string;
}

/** The files that are as the replicas sent them. */
const ORIGINAL: Extensions = { base: 'backup', segment: 'part' };

export interface ArchiveIdentity {
  readonly clusterId: ClusterId;
  readonly service: Service;
}

export interface NamedIdentity extends ArchiveIdentity {
  /** The archive's unique name. Replicas use it when they keep log entries that the archive has not received yet. */
  readonly name: string;
}

export const newArchiveName = (): string => randomBytes(16).toString('hex');

/** The last slot of a base backup or a segment of any kind. Null for another file. */
export function lastSlotOf(name: string): Slot | null {
  const digits = BASE.exec(name)?.[1] ?? SEGMENT.exec(name)?.[2];
  return digits === undefined ? null : Number(digits);
}

/** How far `archive run` has come. The segments do not show that while the cluster is idle. */
export interface ArchiveProgress {
  /** Everything chosen up to this time is in the archive. */
  readonly completeMs: number;
  readonly revision: number;
  readonly slot: Slot;
}

export const baseName = (slot: Slot, { base } = ORIGINAL): string => `base-${padded(slot)}.${base}`;
export const segmentName = (first: Slot, last: Slot, { segment } = ORIGINAL): string =>
  `log-${padded(first)}-${padded(last)}.${segment}`;
const progressName = ({ completeMs, slot, revision }: ArchiveProgress): string =>
  `progress-${padded(completeMs)}-${padded(slot)}-${padded(revision)}`;

export class ArchiveDirectory {
  #lastChange: Promise<void> = Promise.resolve();

  /** @param signal aborts the reading of files */
  constructor(
    readonly path: string,
    private readonly signal?: AbortSignal,
  ) {}

  /**
   * What the identity file says. Null if it is missing or damaged, or the directory is new.
   * @throws ArchiveError of kind no-archive or newer-format
   */
  async identity(): Promise<NamedIdentity | null> {
    if ((await stat(this.path).catch(ifMissing(null)))?.isDirectory() === false)
      throw new ArchiveError('no-archive', `${this.path} is a file, but an archive is a directory`);
    const { format, clusterId, name = clusterId } = await this.readJson(IDENTITY_FILE);
    if (typeof format !== 'number' || typeof clusterId !== 'string') {
      const names = await readdir(this.path).catch(ifMissing([]));
      if (names.every((each) => WITHOUT_DATA.test(each)) || (await this.hasData())) return null;
      throw new ArchiveError('no-archive', `${this.path} is not empty and is not an archive`);
    }
    const service = SERVICES.find((each) => FORMATS[each] === format);
    if (service === undefined)
      throw new ArchiveError(
        'newer-format',
        `a newer version of kvd wrote ${this.path}: it has format ${format}`,
      );
    return { clusterId, service, name: String(name) };
  }

  /**
   * The service that the archive belongs to, by the identity file or else by a base backup. Null if neither shows it.
   * @throws ArchiveError of kind no-archive or newer-format
   */
  async service(): Promise<Service | null> {
    const identity = await this.identity();
    if (identity !== null || !(await this.hasData())) return identity?.service ?? null;
    for (const { name } of (await this.list()).bases) {
      const start = await text(createReadStream(join(this.path, name), { end: 31 })).catch(() => '');
      const service = SERVICES.find((each) => start.startsWith(BACKUP_PREFIXES[each]));
      if (service !== undefined) return service;
    }
    return null;
  }

  initialize({ clusterId, service }: ArchiveIdentity, name = newArchiveName()): Promise<void> {
    return this.writeJson(IDENTITY_FILE, { format: FORMATS[service], clusterId, name });
  }

  /**
   * The data files whose loss would leave no hole in the log, so that only this list reveals it.
   *
   * Rule: a file is listed after it is on disk, and is taken off the list before it is deleted.
   * Why safe: so a listed file that is absent was lost, also after a crash.
   */
  async expectedFiles(): Promise<readonly string[]> {
    return filesIn(await this.readJson(IDENTITY_FILE));
  }

  expectFiles(names: readonly string[]): Promise<void> {
    return this.#changeExpected((files) => [...new Set([...files, ...names])].sort());
  }

  forgetFiles(names: readonly string[]): Promise<void> {
    return this.#changeExpected((files) => files.filter((name) => !names.includes(name)));
  }

  /** The expected files that are absent. The archiver may be running. */
  async missingFiles(): Promise<readonly string[]> {
    const expected = await this.expectedFiles();
    const present = new Set(await this.dataFiles());
    const stillExpected = new Set(await this.expectedFiles());
    return expected.filter((name) => !present.has(name) && stillExpected.has(name));
  }

  /** One change at a time, because a base backup may be finished during the maintenance. */
  #changeExpected(change: (files: readonly string[]) => readonly string[]): Promise<void> {
    const changed = this.#lastChange.then(async () => {
      const fields = await this.readJson(IDENTITY_FILE);
      const files = change(filesIn(fields));
      // A damaged identity file is rebuilt first.
      if ('clusterId' in fields && files.length !== filesIn(fields).length)
        await this.writeJson(IDENTITY_FILE, { ...fields, files });
    });
    this.#lastChange = changed.catch(() => undefined);
    return changed;
  }

  /** The names of the base backups and segments of all kinds. */
  async dataFiles(): Promise<string[]> {
    return (await readdir(this.path).catch(ifMissing([]))).filter((name) => lastSlotOf(name) !== null);
  }

  async hasData(): Promise<boolean> {
    return (await this.dataFiles()).length > 0;
  }

  async list(extensions = ORIGINAL): Promise<Listing> {
    const bases: BaseBackupName[] = [];
    const segments: SegmentName[] = [];
    for (const name of (await readdir(this.path)).sort()) {
      const base = BASE.exec(name);
      const segment = SEGMENT.exec(name);
      if (base?.[2] === extensions.base) bases.push({ name, slot: Number(base[1]) });
      if (segment?.[3] === extensions.segment)
        segments.push({ name, first: Number(segment[1]), last: Number(segment[2]) });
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
      yield* createReadStream(join(this.path, name), { highWaterMark, signal: this.signal });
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

  /** When the directory's entry was last written. Null if there is none. */
  async modifiedMs(name: string): Promise<number | null> {
    return (await lstat(join(this.path, name)).catch(ifMissing(null)))?.mtimeMs ?? null;
  }

  /** Such a link is never deleted or replaced, because its target may come back, with values that a purge must remove. */
  async isDanglingLink(name: string): Promise<boolean> {
    return this.size(name).then(
      () => false,
      (error: unknown) => error instanceof ArchiveError,
    );
  }

  /** Returns no fields if the file is missing, unreadable or damaged. */
  async readJson(name: string): Promise<Readonly<Record<string, unknown>>> {
    return decodeCheckedJson(await readFile(join(this.path, name), 'utf8').catch(() => ''));
  }

  writeJson(name: string, fields: object): Promise<void> {
    return this.write(name, [encodeCheckedJson(fields)]);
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
    const temporaryName = `${name}${UNFINISHED}`;
    const temporaryPath = join(this.path, temporaryName);
    await rm(temporaryPath, { force: true });
    return new PendingArchiveFile(
      this.path,
      temporaryName,
      name,
      await open(temporaryPath, 'wx', OWNER_ONLY.file),
    );
  }

  async remove(names: readonly string[]): Promise<void> {
    // On a full disk, only this deletion makes room for the list. A crash before its update then raises a false alert.
    const forget = (): Promise<void> => this.forgetFiles(names);
    const isForgotten = await forget().then(
      () => true,
      () => false,
    );
    for (const name of names) await rm(join(this.path, name), { force: true });
    await syncDirectoryAsync(this.path);
    if (!isForgotten) await forget();
  }

  /** Removes the unfinished files that a killed process left behind. The caller must hold the lock. */
  async removeUnfinished(): Promise<void> {
    for (const name of await readdir(this.path))
      if (name.endsWith(UNFINISHED)) await rm(join(this.path, name), { force: true });
  }

  async create(): Promise<void> {
    await mkdir(this.path, { recursive: true, mode: OWNER_ONLY.directory });
  }

  async readProgress(): Promise<ArchiveProgress | null> {
    const latest = (await readdir(this.path))
      .filter((name) => PROGRESS.test(name))
      .sort()
      .at(-1);
    const [completeMs = 0, slot = 0, revision = 0] = latest?.split('-').slice(1).map(Number) ?? [];
    const fromJson = await this.#readProgressJson();
    return latest === undefined || (fromJson?.completeMs ?? 0) > completeMs
      ? fromJson
      : { completeMs, slot, revision };
  }

  async #readProgressJson(): Promise<ArchiveProgress | null> {
    const { completeMs, revision, slot } = await this.readJson(PROGRESS_JSON);
    const isComplete = [completeMs, revision, slot].every((each) => typeof each === 'number');
    return isComplete ? ({ completeMs, revision, slot } as ArchiveProgress) : null;
  }

  /**
   * The progress is in the name of an empty file, because a program that copies the archive fails on a file that changes.
   * It is not synced: after a power failure, the log segments themselves show the archive's progress.
   */
  async writeProgress(progress: ArchiveProgress): Promise<void> {
    await writeFile(join(this.path, progressName(progress)), '', { mode: OWNER_ONLY.file });
  }

  /** Writes this progress, and removes the files of all other, including later times, which clocks that were fast have left. */
  async replaceProgress(progress: ArchiveProgress): Promise<void> {
    await this.writeProgress(progress);
    const names = (await readdir(this.path)).filter((name) => PROGRESS.test(name) || name === PROGRESS_JSON);
    await this.remove(names.filter((name) => name !== progressName(progress)));
  }
}

/** A file that is being written under a temporary name. */
export class PendingArchiveFile {
  constructor(
    private readonly directory: string,
    readonly temporaryName: string,
    private readonly name: string,
    private readonly file: FileHandle,
  ) {}

  async write(bytes: Uint8Array): Promise<void> {
    for (let at = 0; at < bytes.length;) at += (await this.file.write(bytes, at)).bytesWritten;
  }

  /** @param name the final name, if it differs from the one that the file was started with */
  async commit(name = this.name): Promise<void> {
    await syncFile(this.file);
    await this.file.close();
    await rename(join(this.directory, this.temporaryName), join(this.directory, name));
    await syncDirectoryAsync(this.directory);
  }

  async discard(): Promise<void> {
    // After a failed commit it is closed already.
    await this.file.close().catch(() => undefined);
    await rm(join(this.directory, this.temporaryName), { force: true });
  }
}

function filesIn({ files }: Readonly<Record<string, unknown>>): readonly string[] {
  return Array.isArray(files) ? files.map(String) : [];
}

function padded(number: number): string {
  return String(number).padStart(DIGITS, '0');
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
