/** Opens what one call of inspectLog(), storedEntries() or replayLog() reads, and releases all of it at the end. */
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import {
  checkOwner,
  identityOf,
  lockDirectory,
  LogFileDisk,
  openLogCopy,
  readMarkerFile,
} from '@kvd/log-directory';
import { ClosedReplica } from '@kvd/machine';
import { KvdError } from '@kvd/protocol';
import { closeStore, StoreError } from '@kvd/storage';
import { DiskFiles } from '../disk-files.js';
import { LOG_SUBDIRECTORY, refuseReplicaDirectory } from '../machine-directory.js';
import { dataDirectoryOf, failureOf } from '../recovery/cluster-of-one.js';
import { Replacement } from '../recovery/replacement.js';

export interface ClosedDirectory {
  readonly replica: ClosedReplica;
  /** Null if neither the identity file nor the log can be read. */
  readonly id: number | null;
  readonly isIdentityDamaged: boolean;
  /** False if its identity or its log fails verification, if it was quarantined, or if the replica was removed from its cluster. */
  readonly isIntactMember: boolean;
}

/** The temporary directories of all calls. They hold the application's data, so `process.exit()` must not leave them behind. */
const scratchDirectories = new Set<string>();

function removeScratch(path: string): void {
  rmSync(path, { recursive: true, force: true, maxRetries: 3 });
  scratchDirectories.delete(path);
  if (scratchDirectories.size === 0) process.off('exit', removeAllScratch);
}

function removeAllScratch(): void {
  for (const path of scratchDirectories) removeScratch(path);
}

export class Sources {
  private readonly releases: (() => unknown)[] = [];

  /** @throws KvdError KVD_BAD_REQUEST */
  constructor(private readonly scratchParent: string = tmpdir()) {
    if (typeof scratchParent !== 'string' || scratchParent === '')
      throw new KvdError('KVD_BAD_REQUEST', 'scratch must be the path of a directory');
  }

  /** Creates a directory that only its owner can read. */
  createScratch(): string {
    const path = mkdtempSync(resolve(this.scratchParent, 'kvd-log-scratch-'));
    if (scratchDirectories.size === 0) process.on('exit', removeAllScratch);
    scratchDirectories.add(path);
    this.releases.push(() => removeScratch(path));
    return path;
  }

  /** Keeps a replica from opening the directory until close(). @throws KvdError, DirectoryError */
  async openDirectory(option: unknown): Promise<ClosedDirectory> {
    const data = dataDirectoryOf(option);
    if (!existsSync(data)) throw refusal(`${data} does not exist`);
    const isQuarantined = isQuarantineDirectory(data);
    if (!isQuarantined) refuseReplicaDirectory(new LogFileDisk(data));
    const disk = new LogFileDisk(isQuarantined ? data : join(data, LOG_SUBDIRECTORY));
    if (!existsSync(disk.name)) throw refusal(`${data} has no log`);
    const lock = await lockDirectory(disk.name, 'shared');
    this.releases.push(() => lock.release());
    refuseIncomplete(disk, data);
    const identity = identityOf(disk);
    if (identity !== null) checkOwner(disk, 'kvd/log', identity.replicaId, identity);
    if (identity?.witness === true) throw refusal(`${data} belongs to a witness, which keeps no state`);
    const copy = await openLogCopy(disk, this.createScratch());
    const { log } = copy;
    if (log !== null) this.releases.push(() => closeStore(log));
    return {
      replica: await ClosedReplica.open(copy, DiskFiles.ofReplica(disk.name)),
      id: (identity ?? log?.recovered.identity)?.replicaId ?? null,
      isIdentityDamaged: identity === null,
      isIntactMember:
        !isQuarantined && identity !== null && copy.isVerified && readMarkerFile(disk, 'removed') === null,
    };
  }

  /** Never rejects, because nothing was written that could be lost. */
  async close(): Promise<void> {
    for (const release of this.releases.splice(0).reverse())
      await Promise.allSettled([Promise.resolve().then(release)]);
  }
}

/** A directory in `set-aside` has the files of `kvd-log` at its top level. */
function isQuarantineDirectory(data: string): boolean {
  return existsSync(join(data, 'REASON')) && !existsSync(join(data, LOG_SUBDIRECTORY));
}

function refuseIncomplete(disk: LogFileDisk, data: string): void {
  const replacement = new Replacement(disk);
  if (replacement.isCommitted)
    throw refusal(`a restore or a recovery was interrupted in ${data}, and openLog() completes it`);
  if (replacement.isUnfinishedRestore)
    throw refusal(`restoreLog() was interrupted in ${data}; call it again`);
  if (!(['identity.json', 'log', 'snapshots'] as const).some((part) => disk.exists(part)))
    throw refusal(`${data} has no log`);
}

function refusal(problem: string): KvdError {
  return new KvdError('KVD_STORAGE', problem);
}

/** Turns an error of the directory or the disk into KVD_STORAGE. Any other KvdError says all that is needed. */
export function withCode(what: string, error: unknown): KvdError {
  return error instanceof KvdError && !(error instanceof StoreError) ? error : failureOf(what, error);
}
