/**
 * Decides how to handle failures of a replica's two stores: the Paxos log and the state. If the
 * log runs out of space, the guard releases the reserve (a ballast file that is kept for this case), and then reopens
 * and verifies the log with backoff until a write succeeds. Reads keep working in the meantime. If the log fails in any
 * other way, the replica stops: the log may have lost a Paxos promise, and only the verification at startup can tell.
 * The replica rebuilds a failed state store by itself, and can keep voting meanwhile. The guard never accesses a store
 * directly: it asks the replica to reopen the log with recoverLog().
 */
import type { LogEvent, ReplicatedLog, ReplicaFailure } from '@kvd/log-core';
import { StoreError, type StoreErrorKind } from '@kvd/storage';
import type { Clock } from '../time/clock.js';

const BACK_OFF_MIN_MS = 250;
const BACK_OFF_MAX_MS = 10_000;
const RESERVE_CHECK_MS = 10_000;
/**
 * The maximum backoff between attempts to reallocate the reserve. Under a disk quota, the file system reports free
 * space that cannot be used. Reallocating the reserve then makes the next write fail again, so the interval doubles
 * each time.
 */
const RESERVE_CHECK_MS_MAX = 3_600_000;
/** The reserve is not allocated while less than this is free, because the stores need the space. */
const FREE_BYTES_MIN = 96 * 1024 * 1024;

/** Space for one large accepted value, plus the database's own overhead. With less, the disk counts as full. */
const ACCEPT_BYTES = 4 * 1024 * 1024;

export interface StorageGuardPorts {
  readonly replica: Pick<ReplicatedLog, 'recoverLog' | 'isDiskFull'>;
  /** Creates or removes the reserve file. Throws if there is no space for it. */
  readonly setReserve: (isHeld: boolean) => void;
  /** Makes the next start quarantine the whole directory. */
  readonly markLogCorrupt: (reason: string) => void;
  /** Returns the free bytes on the disk of the data directory. */
  readonly freeBytes: () => number;
  /** The free bytes if the replica has released its reserve, or null if it still holds it. */
  readonly freeBytesOnReserve: () => number | null;
  readonly clock: Clock;
  readonly log: (level: 'info' | 'warn', event: LogEvent, fields: Readonly<Record<string, unknown>>) => void;
  /** Stops the replica because only a restart helps. */
  readonly shutDown: (reason: string) => void;
}

export class StorageGuard {
  readonly #ports: StorageGuardPorts;
  /** Recovery attempts since the last successful log write, or 0 if the log is healthy. */
  #recoveryAttempts = 0;
  #retryTimer: { cancel(): void } | null = null;
  #reserveTimer: { cancel(): void } | null = null;
  #reserveCheckMs = RESERVE_CHECK_MS;
  /** Whether the last periodic check allocated the reserve. If space then runs out, the check interval doubles. */
  #wasReserveReallocated = false;
  #isStopped = false;

  constructor(ports: StorageGuardPorts) {
    this.#ports = ports;
    this.#allocateReserve();
  }

  /** True from the first log write that fails for lack of space until the next one that succeeds. */
  get isDiskFull(): boolean {
    return this.#recoveryAttempts > 0;
  }

  onFailure(failure: Exclude<ReplicaFailure, { kind: 'removed' }>): void {
    if (this.#isStopped) return;
    switch (failure.kind) {
      case 'log':
        this.#onLogFailure(failure.error);
        return;
      case 'state':
        // The replica reports the failure, and reloads the state or copies it from a peer. If the disk was full,
        // onStoreError() has already freed space.
        return;
      case 'rolled-back':
        this.#onRolledBack();
    }
  }

  /**
   * Peers have seen newer writes from this replica than its disk holds, for example because the disk was restored from
   * a copy. The log may lack promises, so it is kept but never used to vote again (safety rule S5 in PROTOCOL.md: votes
   * belong to one incarnation of the data directory).
   */
  #onRolledBack(): void {
    const reason =
      'the data directory is an older copy of itself, or a copy of it was in use: peers know of newer writes';
    this.#ports.markLogCorrupt(reason);
    this.#shutDown(`${reason}; the next start quarantines it and resyncs from the peers`);
  }

  /** Called with a store's error before the replica handles it. Releases the reserve if the disk is full. */
  onStoreError(error: Error): void {
    if (this.#isStopped || kindOf(error) !== 'no-space') return;
    if (this.#wasReserveReallocated)
      this.#reserveCheckMs = Math.min(RESERVE_CHECK_MS_MAX, this.#reserveCheckMs * 2);
    this.#wasReserveReallocated = false;
    this.#trySetReserve(false);
    this.#checkReserveLater();
  }

  /** Called when a write of the log has reached the disk. */
  onLogWritten(): void {
    if (this.#recoveryAttempts === 0) return;
    this.#ports.log('info', 'log-works-again', { attempts: this.#recoveryAttempts });
    this.#recoveryAttempts = 0;
    this.#checkReserveLater();
  }

  stop(): void {
    this.#isStopped = true;
    this.#retryTimer?.cancel();
    this.#reserveTimer?.cancel();
  }

  #onLogFailure(error: Error): void {
    const kind = kindOf(error);
    if (kind === 'closed') return;
    if (kind !== 'no-space') {
      this.#shutDown(`the log failed: ${error.message}`);
      return;
    }
    if (this.#retryTimer !== null) return;
    const waitMs = Math.min(BACK_OFF_MAX_MS, BACK_OFF_MIN_MS * 2 ** this.#recoveryAttempts);
    this.#recoveryAttempts += 1;
    this.#ports.log('warn', 'log-out-of-space', { attempt: this.#recoveryAttempts, waitMs });
    this.#retryTimer = this.#ports.clock.after(waitMs, () => {
      this.#retryTimer = null;
      this.#recover();
    });
  }

  #recover(): void {
    this.#ports.replica.recoverLog((error) => {
      if (error !== null && !this.#isStopped) this.#onLogFailure(error);
    });
  }

  #shutDown(reason: string): void {
    this.stop();
    this.#ports.shutDown(reason);
  }

  /** Reallocates the reserve, but never while the log needs the space. Returns true if the reserve was allocated. */
  #allocateReserve(): boolean {
    if (this.#isStopped || this.#recoveryAttempts > 0) return false;
    const hasSpace = this.#ports.freeBytes() >= FREE_BYTES_MIN;
    const isHeld = hasSpace ? this.#trySetReserve(true) : false;
    // The disk is full if the reserve is released and even so less than ACCEPT_BYTES is free. This is set here because
    // an idle replica may write nothing for a long time, and would notice a full disk too late.
    const freeBytesOnReserve = this.#ports.freeBytesOnReserve();
    this.#ports.replica.isDiskFull = freeBytesOnReserve !== null && freeBytesOnReserve < ACCEPT_BYTES;
    if (!isHeld) this.#checkReserveLater();
    return isHeld;
  }

  #checkReserveLater(): void {
    this.#reserveTimer?.cancel();
    this.#reserveTimer = this.#ports.clock.after(this.#reserveCheckMs, () => {
      this.#wasReserveReallocated = this.#allocateReserve();
    });
  }

  /** Returns false if there is no space for the reserve, or the file system rejects the operation. */
  #trySetReserve(isHeld: boolean): boolean {
    try {
      this.#ports.setReserve(isHeld);
      return true;
    } catch {
      return false;
    }
  }
}

function kindOf(error: Error): StoreErrorKind {
  return error instanceof StoreError ? error.kind : 'io';
}
