/**
 * Removes the bytes of deleted and overwritten records ("dead versions") from the files of an open LevelDB
 * (docs/internals/ERASURE.md, "Purging the files"). LevelDB's compactRange() alone does not ensure that, and reports no
 * errors, so each step is checked against the MANIFEST and the directory.
 *
 * Rule: when a purge succeeds, no file has a version in its scope that was dead when the purge began.
 * Why safe:
 * 1. A flush moves all such versions from LevelDB's own log files into tables.
 * 2. A compaction leaves one version of each key, because no reader is older than a table (reader-barrier.ts).
 *    compactRange() merges all levels into the deepest one that it found, so a key's versions end up in one table.
 * 3. That table was not written by a compaction if nothing above overlapped it. If it has several versions of a key,
 *    the key is written again, which makes the next compactRange() rewrite the table.
 * 4. The replaced tables are then deleted, and so are the readers' copies, which have hard links to them.
 */
import { readdirSync, statfsSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { setImmediate, setTimeout } from 'node:timers/promises';
import { keyAfter } from '../bytes/bytes.js';
import { ALL_KEYS, type KeyRange, type PurgeScope } from '../database/ordered-store.js';
import { StoreError } from '../errors.js';
import { syncDirectory } from '../synced-files.js';
import { DeadVersionFinder } from './dead-versions.js';
import { isCopyDirectory } from './level-copy.js';
import { levelLogFiles } from './level-log-file.js';
import { type LiveTable, ManifestFollower } from './level-manifest.js';
import { normalizeRanges, overlapsAny, planCompactions } from './table-ranges.js';

/** Compacting this range only flushes the memtable. */
const NO_KEYS: KeyRange = { gte: ALL_KEYS.lt, lt: ALL_KEYS.lt };
/** A step is repeated if one of LevelDB's own compactions moved a table down meanwhile. There are seven levels. */
const ATTEMPTS_MAX = 8;
/** How long reading tables may keep the event loop busy. */
const TURN_MS = 1;
const POLL_MS = 50;
/** While replaced files remain, LevelDB is asked to delete them after this many polls. */
const POLLS_PER_FLUSH = 20;
const FLUSHES_MAX = 30;
/** A compaction writes its tables before it deletes the old ones. It needs at most this, or the database's size. */
const FREE_BYTES_MAX = 128 * 1024 * 1024;
const FREE_BYTES_MIN = 4 * 1024 * 1024;

export interface PurgedDatabase {
  readonly location: string;
  /** Flushes the memtable and compacts the range, once the reader barrier allows it. */
  compact(range: KeyRange): Promise<void>;
  /** Writes the key's current value again, or its deletion if it has none. */
  rewrite(key: Buffer): Promise<void>;
  /** Changes when the database is closed. */
  closeCount(): number;
}

/** Runs one purge at a time. */
export class LevelPurger {
  private readonly manifest: ManifestFollower;
  private readonly finder: DeadVersionFinder;
  private closeCountAtStart = 0;
  private turnStartMs = 0;

  constructor(private readonly database: PurgedDatabase) {
    this.manifest = new ManifestFollower(database.location);
    this.finder = new DeadVersionFinder(database.location, this.manifest, () => this.pace());
  }

  /** @throws StoreError, or a file system error. The purge can be repeated. */
  async purge({ ranges, deletedKeys }: PurgeScope): Promise<void> {
    this.closeCountAtStart = this.database.closeCount();
    // The first time, the MANIFEST may be long.
    for (const _edit of this.manifest.advance()) await this.pace();
    await this.flush();
    const deleted = deletedKeys === undefined ? [] : await this.finder.rangesOfDeletions(deletedKeys);
    const tables = this.liveTables();
    const suspect = await this.finder.rangesToCompact(tables, normalizeRanges([...ranges, ...deleted]));
    for (const step of planCompactions(tables, suspect)) await this.mergeLevels(step);
    for (const table of tables) await this.dropRepeatedKeys(table, suspect);
    await this.removeReplacedFiles();
    await this.waitForCopies();
    syncDirectory(this.database.location);
  }

  /**
   * Also makes LevelDB delete the files that it no longer needs. After an error in a compaction, LevelDB refuses to
   * flush until it is reopened. So a flush that succeeds shows that all earlier compactions did.
   */
  private async flush(): Promise<void> {
    const { location } = this.database;
    const before = levelLogFiles(location);
    await this.compact(NO_KEYS);
    if (levelLogFiles(location).some((name) => before.includes(name)))
      throw new StoreError('io', `LevelDB could not write or delete a file in ${location}`);
  }

  private async mergeLevels(range: KeyRange): Promise<void> {
    await this.repeatUntil(async () => {
      const level = this.deepestLevel(range);
      await this.compact(range);
      // compactRange() always merges level 0 into level 1.
      return this.deepestLevel(range) <= Math.max(1, level);
    });
  }

  private async dropRepeatedKeys(table: LiveTable, ranges: readonly KeyRange[]): Promise<void> {
    if (!overlapsAny(table, ranges)) return;
    const key = await this.finder.repeatedKey(table, ranges);
    if (key === null) return;
    await this.repeatUntil(async () => {
      if (!this.liveTables().some(({ number }) => number === table.number)) return true;
      await this.database.rewrite(key);
      await this.compact({ gte: key, lt: keyAfter(key) });
      return false;
    });
  }

  /** LevelDB keeps a replaced table while an iterator uses it, and then until the next flush or compaction. */
  private async removeReplacedFiles(): Promise<void> {
    // Some of these may be the output of a running compaction. They become live when it ends.
    let remaining = this.unlistedTables();
    for (let flushes = 0; flushes < FLUSHES_MAX; flushes += 1) {
      await this.flush();
      for (let polls = 0; polls < POLLS_PER_FLUSH; polls += 1) {
        const unlisted = new Set(this.unlistedTables());
        remaining = remaining.filter((name) => unlisted.has(name));
        if (remaining.length === 0) return;
        await this.pause();
      }
    }
    throw new StoreError('io', `LevelDB has not deleted ${remaining[0]} in ${this.database.location}`);
  }

  /**
   * The readers are not interrupted. Otherwise a backup or a snapshot that takes longer than the time between two
   * purges could never finish.
   */
  private async waitForCopies(): Promise<void> {
    const copies = (): string[] => readdirSync(this.database.location).filter(isCopyDirectory);
    const outdated = new Set(copies());
    while (copies().some((name) => outdated.has(name))) await this.pause();
  }

  private async compact(range: KeyRange): Promise<void> {
    this.assertOpen();
    this.assertFreeSpace();
    await this.database.compact(range);
    this.assertOpen();
  }

  /** A compaction that runs out of space would make the database refuse all writes, so it is not even started. */
  private assertFreeSpace(): void {
    const { location } = this.database;
    const { bavail, bsize } = statfsSync(location);
    const tableBytes = this.liveTables().reduce((sum, { bytes }) => sum + bytes, 0);
    const memtableBytes = levelLogFiles(location)
      .map((name) => statSync(join(location, name), { throwIfNoEntry: false })?.size ?? 0)
      .reduce((sum, bytes) => sum + bytes, 0);
    const neededBytes = Math.min(FREE_BYTES_MAX, FREE_BYTES_MIN + tableBytes + memtableBytes);
    if (bavail * bsize < neededBytes)
      throw new StoreError('no-space', `rewriting ${location} needs ${neededBytes} bytes of free disk space`);
  }

  private assertOpen(): void {
    if (this.database.closeCount() !== this.closeCountAtStart)
      throw new StoreError('closed', `${this.database.location} was closed during the purge`);
  }

  private async repeatUntil(attempt: () => Promise<boolean>): Promise<void> {
    for (let attempts = 0; attempts < ATTEMPTS_MAX; attempts += 1) if (await attempt()) return;
    throw new StoreError('io', `LevelDB did not compact the tables in ${this.database.location}`);
  }

  private liveTables(): readonly LiveTable[] {
    return this.manifest.liveTables();
  }

  /** The table files that the MANIFEST does not list. */
  private unlistedTables(): string[] {
    const live = new Set(this.liveTables().map(({ name }) => name));
    return readdirSync(this.database.location).filter((name) => name.endsWith('.ldb') && !live.has(name));
  }

  private deepestLevel(range: KeyRange): number {
    const tables = this.liveTables().filter((table) => overlapsAny(table, [range]));
    return tables.reduce((deepest, { level }) => Math.max(deepest, level), 0);
  }

  private async pause(): Promise<void> {
    await setTimeout(POLL_MS);
    this.assertOpen();
  }

  private async pace(): Promise<void> {
    if (performance.now() - this.turnStartMs < TURN_MS) return;
    await setImmediate();
    this.assertOpen();
    this.turnStartMs = performance.now();
  }
}
