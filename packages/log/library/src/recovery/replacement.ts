/**
 * Replaces the contents of a log's directory atomically, for a restore or a recovery. The caller holds its lock.
 *
 * The new parts are built in a subdirectory. The identity file is written there last, which commits the replacement, and
 * is moved into place last, which completes it. After a crash, the next user of the directory finds one of these:
 *
 *     subdirectory             directory      meaning
 *     has an identity          any            committed: the remaining parts are moved
 *     has none                 has one        a recovery that changed nothing, or a complete replacement
 *     has none                 has none       an interrupted restore, which must be repeated
 */
import { existsSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { LogFileDisk, makeDirectory } from '@kvd/log-directory';
import { DirectoryError, syncDirectory } from '@kvd/storage';

const PARTS = ['log', 'snapshots', 'acknowledged', 'identity.json'] as const;

export class Replacement {
  /** Where the new parts are built. */
  readonly staged: LogFileDisk;

  constructor(private readonly disk: LogFileDisk) {
    this.staged = new LogFileDisk(join(disk.name, '.replacement'));
  }

  /** True if a restore was interrupted, so that no log has ever run here. */
  get isUnfinishedRestore(): boolean {
    return this.hasBegun && !this.disk.exists('identity.json');
  }

  /** True from the commit until all parts are in place. */
  get isCommitted(): boolean {
    return this.staged.exists('identity.json');
  }

  private get hasBegun(): boolean {
    return existsSync(this.staged.name);
  }

  /** Begins with an empty subdirectory. That of an unfinished restore remains throughout, as the sign of it. */
  begin(): void {
    if (this.isUnfinishedRestore) {
      this.staged.remove(['identity.json']);
      this.disk.remove(PARTS);
      this.staged.remove(PARTS);
    }
    makeDirectory(this.staged.name);
  }

  /** Completes a committed replacement, and discards any other. @throws DirectoryError for an interrupted restore */
  settle(): void {
    const { disk } = this;
    if (!this.hasBegun) return;
    if (this.isCommitted) this.moveParts();
    if (this.isUnfinishedRestore)
      throw new DirectoryError('io', `restoreLog() was interrupted in ${disk.name}; call it again`);
    this.removeStaged();
  }

  /** Undoes a replacement that has failed before its commit. */
  abort(): void {
    if (!this.isCommitted) this.removeStaged();
  }

  private moveParts(): void {
    const { disk, staged } = this;
    // The operator has chosen this state, and no peer could replace it.
    disk.remove(['state-overruled']);
    for (const part of PARTS.filter((each) => staged.exists(each))) {
      // A file is replaced in one step.
      if (part === 'log' || part === 'snapshots') disk.remove([part]);
      renameSync(join(staged.name, part), join(disk.name, part));
      syncDirectory(disk.name);
      syncDirectory(staged.name);
    }
  }

  private removeStaged(): void {
    rmSync(this.staged.name, { recursive: true, force: true });
    syncDirectory(this.disk.name);
  }
}
