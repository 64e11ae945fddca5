/**
 * Handles the failures that prevent a simulated kvd process from continuing, as the daemon's `StorageGuard` does. When
 * the disk is full, the guard reopens and verifies the log, with exponential backoff. After other log failures it exits
 * the process, which is then restarted. A failure of the state machine is only logged. A replica that was removed from
 * the cluster exits permanently.
 */
import type { ReplicaFailure, ReplicatedLog } from '@kvd/log-core';
import type { LogDirectory } from '@kvd/log-directory';
import { StoreError } from '@kvd/storage';

const RECOVER_MIN_MS = 250;
const RECOVER_MAX_MS = 10_000;

/** The guard's view of the process. None of these methods is called after the process has ended. */
export interface GuardedProcess {
  readonly opened: LogDirectory;
  /** Null once the process has died. */
  replica(): ReplicatedLog | null;
  after(delayMs: number, run: () => void): void;
  log(what: string): void;
  /** Exits the process once the call that reports the failure has returned. */
  exit(reason: string): void;
  /** Called when the replica is no longer a member. Returns false if the process dies before recording that on disk. */
  onRemoved(): boolean;
}

export class SimStorageGuard {
  private attempts = 0;

  constructor(private readonly process: GuardedProcess) {}

  onFailure(failure: ReplicaFailure): void {
    const { process } = this;
    switch (failure.kind) {
      case 'log':
        if (failure.error instanceof StoreError && failure.error.kind === 'no-space') this.recoverLater();
        else if (!(failure.error instanceof StoreError && failure.error.kind === 'closed'))
          process.exit('the log failed');
        return;
      case 'state':
        process.log(`the state failed: ${failure.error.message}`);
        return;
      case 'rolled-back':
        // The directory is an older copy of itself, so the replica may have forgotten promises and votes.
        process.opened.markLogCorrupt('a peer has heard a newer write from it');
        process.exit('the directory was rolled back');
        return;
      case 'removed':
        if (process.onRemoved()) process.opened.recordRemoval('it was removed');
        process.exit('it was removed');
    }
  }

  private recoverLater(): void {
    const { process } = this;
    const waitMs = Math.min(RECOVER_MAX_MS, RECOVER_MIN_MS * 2 ** this.attempts++);
    process.after(waitMs, () => {
      process.replica()?.recoverLog((error) => {
        if (error !== null) this.onFailure({ kind: 'log', error });
        else this.attempts = 0;
      });
    });
  }
}
