/**
 * Finds keys for which LevelDB may return a stale version. Besides the newest version of a key, LevelDB's tables may
 * hold older ones, and a read returns the first that it finds, searching from level 0 down. A LevelDB compaction bug
 * can put an older version first. kvd now avoids the bug (reader-barrier.ts), but release 0.1.0 did not. A key is
 * "misordered" if an older version comes first, or if its versions are split across tables of one level above 0. A
 * database without such keys is "in order".
 *
 * The scan reads the table files directly, because LevelDB might compact the database on open and drop the newer
 * version. The caller (level-store.ts) then writes the newest versions again, so that LevelDB finds them first.
 *
 * A database is scanned only once. Afterwards the marker file `IN-ORDER` records the name of its MANIFEST (LevelDB's
 * list of tables). Every program that opens the database starts a new MANIFEST. So if a release without the workaround
 * was used in between, the marker file is outdated, and the tables are scanned again.
 */
import { closeSync, existsSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import type { StoreOp } from '../database/ordered-store.js';
import { StoreError } from '../errors.js';
import { isUnreadable } from '../errors.js';
import { readText } from '../read-retry.js';
import { readManifest, type LiveTable } from './level-manifest.js';
import { entriesIn, blockHandlesIn, TableFile } from './table-file.js';
import { TRAILER_BYTES } from './table-ranges.js';
import { batchesIn, operationsOf, levelLogFiles } from './level-log-file.js';

/** LevelDB ignores files with such names. */
const IN_ORDER_FILE = 'IN-ORDER';
/** The name of a file that exists while the state still has to be checked; see mustCheckState(). */
const UNCHECKED_FILE = 'UNCHECKED';
const DELETION = 0n;
/** Number of keys read before yielding to the event loop. */
const KEYS_PER_YIELD = 10_000;

/**
 * True if the database of the replica's state machine must be verified record by record, because it was not in order.
 * The bug may already have dropped a newer version, and a scan of the tables cannot show that. (The Paxos log needs no
 * such check: it is read in full at every startup.) Creates the file `UNCHECKED`, so that the answer stays true until
 * `markStateChecked` is called, even across a crash.
 */
export function mustCheckState(directory: string): boolean {
  const uncheckedPath = join(directory, UNCHECKED_FILE);
  if (!isInOrder(directory) && !existsSync(uncheckedPath)) writeFileSync(uncheckedPath, '');
  return existsSync(uncheckedPath);
}

export function markStateChecked(directory: string): void {
  rmSync(join(directory, UNCHECKED_FILE), { force: true });
}

/** True if only releases with the workaround have used the database since it was created or scanned. */
export function isInOrder(directory: string): boolean {
  if (!existsSync(join(directory, 'CURRENT'))) return true;
  const markerPath = join(directory, IN_ORDER_FILE);
  return existsSync(markerPath) && readInOrderFile(markerPath) === manifestNameOf(directory);
}

/** An unreadable marker file counts as missing. */
function readInOrderFile(path: string): string {
  try {
    return readFileSync(path, 'latin1');
  } catch (error) {
    if (isUnreadable(error)) return '';
    throw error;
  }
}

/** Writes the marker file. The database must be open, so that its new MANIFEST exists. */
export function markInOrder(directory: string): void {
  try {
    writeFileSync(join(directory, IN_ORDER_FILE), manifestNameOf(directory));
  } catch {
    // The disk may be full. The next startup then scans the tables again.
  }
}

const manifestNameOf = (directory: string): string =>
  readText('CURRENT', join(directory, 'CURRENT'), 'latin1');

interface Version {
  readonly key: Buffer;
  /** The sequence number and operation type (see TRAILER_BYTES). The version with the higher trailer is newer. */
  readonly trailer: bigint;
  readonly value: Buffer;
  readonly table: LiveTable;
}

/**
 * Returns operations that rewrite the newest version of each misordered key. Returns null if a table is corrupt;
 * reporting that is left to the verification of the database.
 * @throws StoreError, or a file system error
 */
export async function misorderedVersions(directory: string): Promise<readonly StoreOp[] | null> {
  try {
    return await readMisordered(directory);
  } catch (error) {
    if (error instanceof StoreError && error.kind === 'damaged') return null;
    throw error;
  }
}

async function readMisordered(directory: string): Promise<readonly StoreOp[]> {
  const { tables, firstLogNumber } = readManifest(directory);
  const rewrites = new Map<string, StoreOp>();
  let keyCount = 0;
  for (const versions of versionsByKey(directory, tables)) {
    keyCount += 1;
    if (keyCount % KEYS_PER_YIELD === 0) await setImmediate();
    if (versions.length === 1 || !areMisordered(versions)) continue;
    const { key, trailer, value } = versions.reduce((a, b) => (a.trailer > b.trailer ? a : b));
    const isDeleted = (trailer & 0xffn) === DELETION;
    // Copied, so that they do not retain the buffers of whole tables.
    rewrites.set(key.toString('latin1'), {
      key: Buffer.from(key),
      value: isDeleted ? null : Buffer.from(value),
    });
  }
  // A key that is in one of LevelDB's log files must not be rewritten. Its version there is newer than any in a table,
  // and goes into the first table that LevelDB searches.
  if (rewrites.size > 0)
    for (const name of levelLogFiles(directory, firstLogNumber))
      for (const batch of batchesIn(readFileSync(join(directory, name))))
        for (const { key } of operationsOf(batch)) rewrites.delete(key.toString('latin1'));
  return [...rewrites.values()];
}

/** `versions` are the versions of one key, in the order in which LevelDB searches. */
function areMisordered(versions: readonly Version[]): boolean {
  return versions.some((version, i) => {
    const previous = versions[i - 1];
    if (previous === undefined) return false;
    const { level } = version.table;
    const isSplitAcrossTables =
      level > 0 && previous.table.level === level && previous.table !== version.table;
    return isSplitAcrossTables || previous.trailer < version.trailer;
  });
}

/** Merges all tables, and yields the versions of one key at a time, in the order in which LevelDB searches. */
function* versionsByKey(directory: string, tables: readonly LiveTable[]): Generator<readonly Version[]> {
  // A k-way merge, with one cursor for each sorted run.
  const cursors = sortedRunsOf(tables).map((tablesOfRun): RunCursor => {
    const remaining = versionsIn(directory, tablesOfRun);
    return { current: nextOf(remaining), remaining };
  });
  for (let key = smallestKeyOf(cursors); key !== null; key = smallestKeyOf(cursors)) {
    const versions: Version[] = [];
    for (const cursor of cursors) {
      while (cursor.current?.key.equals(key)) {
        versions.push(cursor.current);
        cursor.current = nextOf(cursor.remaining);
      }
    }
    yield versions;
  }
}

/** A position in a sorted run (see `sortedRunsOf()`). */
interface RunCursor {
  /** The next version to consume, or null at the end of the run. */
  current: Version | null;
  readonly remaining: Generator<Version>;
}

/** The smallest key that a cursor is at, or null if all runs have ended. */
function smallestKeyOf(cursors: readonly RunCursor[]): Buffer | null {
  let smallest: Buffer | null = null;
  for (const { current } of cursors)
    if (current !== null && (smallest === null || current.key.compare(smallest) < 0)) smallest = current.key;
  return smallest;
}

function nextOf(versions: Generator<Version>): Version | null {
  const next = versions.next();
  return next.done === true ? null : next.value;
}

/**
 * Groups the tables into sorted runs, in the order in which LevelDB searches. Each table of level 0 is a run of its
 * own, the latest first. Each further level is one run.
 */
function sortedRunsOf(tables: readonly LiveTable[]): readonly (readonly LiveTable[])[] {
  const inLevel = (wanted: number): LiveTable[] => tables.filter(({ level }) => level === wanted);
  const levels = [...new Set(tables.map(({ level }) => level))]
    .sort((a, b) => a - b)
    .filter((level) => level > 0);
  const byFirstKey = (a: LiveTable, b: LiveTable): number => {
    const order = userKey(a.smallest).compare(userKey(b.smallest));
    if (order !== 0) return order;
    return trailerOf(a.smallest) > trailerOf(b.smallest) ? -1 : 1;
  };
  return [
    ...inLevel(0)
      .sort((a, b) => b.number - a.number)
      .map((table) => [table]),
    ...levels.map((level) => inLevel(level).sort(byFirstKey)),
  ];
}

function* versionsIn(directory: string, tables: readonly LiveTable[]): Generator<Version> {
  for (const table of tables) {
    const file = openSync(join(directory, table.name), 'r');
    try {
      const tableFile = new TableFile(file);
      for (const handle of blockHandlesIn(tableFile.block(tableFile.footer().index)))
        for (const { key, value } of entriesIn(tableFile.block(handle)))
          yield { key: userKey(key), trailer: trailerOf(key), value, table };
    } finally {
      closeSync(file);
    }
  }
}

/** A key in a table is the user's key followed by the trailer. */
const userKey = (key: Buffer): Buffer => key.subarray(0, key.length - TRAILER_BYTES);
const trailerOf = (key: Buffer): bigint => key.readBigUInt64LE(key.length - TRAILER_BYTES);
