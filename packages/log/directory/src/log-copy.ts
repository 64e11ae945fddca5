/**
 * Reads the log of a closed replica without changing it. LevelDB writes whenever it opens a database, so it gets a copy of
 * its files, which hold little more than pointers. The segments are only read, so the copy has symbolic links to them.
 */
import { constants } from 'node:fs';
import { chmod, copyFile, mkdir, readdir, symlink } from 'node:fs/promises';
import { join } from 'node:path';
import {
  asPromise,
  asStoreError,
  checkTables,
  closeStore,
  formatAckFile,
  isDamage,
  isUnreadable,
  type LoadedLog,
  type OrderedLogStore,
  PartialWalReplay,
  segmentFileName,
  WalReplay,
} from '@kvd/storage';
import { identityOf } from './directory.js';
import { LogFileDisk } from './file-disk.js';
import { mismatchOf, openSurvivorLog, verifySurvivorLog } from './survivor-log.js';
import { verifyWrites } from './verify/verify-log.js';

/** The files beside log/ that its verification reads. */
const SMALL_FILES = ['acknowledged', 'formatting', 'log-condemned'];

export interface LogCopy {
  /** Null if its database is damaged. The caller closes it. */
  readonly log: OrderedLogStore | null;
  /** Why the log may lack its latest writes, or null. Damage to a chosen slot shows only when that is read. */
  readonly damage: string | null;
  /** False if a start or a recovery would refuse the log, which they also do for a chosen slot that is not history yet. */
  readonly isVerified: boolean;
}

/** The caller holds the lock of `source`, and removes the empty directory `scratch` afterwards. @throws StoreError */
export async function openLogCopy(source: LogFileDisk, scratch: string): Promise<LogCopy> {
  for (const name of SMALL_FILES) await copyIfReadable(join(source.name, name), join(scratch, name));
  if (source.exists('log')) await copyLog(join(source.name, 'log'), join(scratch, 'log'));
  const copy = new LogFileDisk(scratch);
  // LevelDB's messages have the path of the file.
  const damage = (await verifySurvivorLog(copy))?.replaceAll(scratch, () => source.name) ?? null;
  const open = async (): Promise<Omit<LogCopy, 'isVerified'>> => {
    const log = await openSurvivorLog(copy);
    return { log, damage: mismatchOf(identityOf(source), log.recovered.identity) };
  };
  if (damage === null) return { ...(await open()), isVerified: true };
  try {
    // LevelDB may crash this process on a corrupt table.
    await checkTables(join(copy.name, 'log'));
    if (await hasAllWrites(copy)) return { ...(await open()), isVerified: false };
    return { log: await openDamagedLog(copy), damage, isVerified: false };
  } catch (error) {
    // LevelDB reports a missing file as an `io` error.
    if (!['damaged', 'io'].includes(asStoreError(error).kind)) throw error;
    return { log: null, damage, isVerified: false };
  }
}

/** True if nothing but the values of chosen slots can be damaged. */
async function hasAllWrites(copy: LogFileDisk): Promise<boolean> {
  if (copy.exists('formatting') || copy.exists('log-condemned')) return false;
  const store = await copy.openLog(false);
  const files = copy.walFiles();
  try {
    const acknowledged = readAcknowledged(copy);
    await asPromise<void>((done) => new WalReplay(store, files).run(done));
    await asPromise<LoadedLog | null>((done) => verifyWrites(store, files, acknowledged, done));
    return true;
  } catch (error) {
    if (!isDamage(error)) throw error;
    return false;
  } finally {
    await closeStore(store);
  }
}

function readAcknowledged(copy: LogFileDisk): number {
  const ackFile = copy.openAckFile();
  try {
    return ackFile.read();
  } finally {
    ackFile.close();
  }
}

async function copyLog(from: string, to: string): Promise<void> {
  await mkdir(to);
  for (const entry of await readdir(from, { withFileTypes: true })) {
    const { name } = entry;
    const isSegment = name === segmentFileName(Number.parseInt(name, 10));
    if (isSegment) await symlink(join(from, name), join(to, name));
    // Closing LOCK would release a lock that this process has on it.
    else if (name !== 'LOCK' && !entry.isDirectory()) await copyIfReadable(join(from, name), join(to, name));
  }
}

/** Verification reports the file as missing, if the log needs it. */
async function copyIfReadable(from: string, to: string): Promise<void> {
  try {
    await copyFile(from, to, constants.COPYFILE_FICLONE);
    // The source may be a read-only copy.
    await chmod(to, 0o600);
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code !== 'ENOENT' && code !== 'EISDIR' && !isUnreadable(error)) throw error;
  }
}

/**
 * Rule: a log that has lost a write is read as it was before its first damaged write.
 * Why safe: that write may have replaced a vote, so a later one can declare a slot chosen whose readable value has lost.
 */
async function openDamagedLog(copy: LogFileDisk): Promise<OrderedLogStore> {
  copy.createAckFile(formatAckFile(0));
  const store = await copy.openLog(false);
  const replay = new PartialWalReplay(store, copy.walFiles());
  try {
    await asPromise<void>((done) => replay.run(done));
  } finally {
    await closeStore(store);
  }
  return openSurvivorLog(copy);
}
