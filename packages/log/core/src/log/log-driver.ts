/**
 * Executes the log writes that the Paxos core asks for, one at a time, and holds back the messages that depend on a
 * write until it is synced. For example, a promise is sent only once it is on disk (safety rule S1 of PROTOCOL.md:
 * persist before sending). It also tracks what the log on disk holds, and reloads the log after a failure or when a
 * Paxos role that chaos testing killed is restored.
 */
import type { Envelope, LogGap, WriteNumber, Persist, RecoveredLog, ReplicaId, Slot } from '@kvd/paxos';
import { truncationOf, withoutRole } from '@kvd/paxos';
import type { PaxosRole } from '../api.js';
import type { LogStore } from '../ports.js';

export interface LogDriverHandler {
  /** A write is done. `deferredMessages` are the messages that waited for it. */
  onPersisted(writeNumber: WriteNumber, deferredMessages: readonly Envelope[], persist: Persist): void;
  onLogFailure(error: Error): void;
}

export class LogDriver {
  readonly replicaId: ReplicaId;
  /** The sequence number of the last synced write. */
  writeNumber: WriteNumber = 0;
  /** The log holds every chosen value through this slot, except those that were truncated. */
  chosenThrough: Slot = 0;
  /** For Paxos and the state, the log begins after this slot. */
  truncatedThrough: Slot = 0;
  /** For readers, it begins after this one. The two differ only if there are gaps, of which the last ends with `truncatedThrough`. */
  deletedThrough: Slot = 0;
  gaps: readonly LogGap[] = [];
  /** The slot through which the log was last truncated because a snapshot was installed. */
  installedThrough: Slot = 0;
  /**
   * True if the last write succeeded. A log that was reloaded after a failure must first prove this, because reading
   * also works on a full disk.
   */
  isWritable = true;
  /** Why the last write failed, such as a full disk. Empty if it did not. */
  failureMessage = '';
  /** The messages that wait for the current write. */
  private deferredMessages: readonly Envelope[] = [];
  private writing = false;
  private reloading = false;
  /** A write that waits for the reload to complete. */
  private heldWrite: Persist | null = null;
  private failed = false;
  private reloadCallbacks: ((error: Error | null, recovered: RecoveredLog) => void)[] = [];

  constructor(
    private readonly log: LogStore,
    private readonly handler: LogDriverHandler,
  ) {
    this.replicaId = log.recovered.identity.replicaId;
    this.adopt(log.recovered);
  }

  get hasFailed(): boolean {
    return this.failed;
  }

  /** Called for each Ready with something to persist. The core issues no further write until this one completes. */
  write(persist: Persist, deferredMessages: readonly Envelope[]): void {
    this.deferredMessages = deferredMessages;
    if (this.reloading) {
      this.heldWrite = persist;
      return;
    }
    this.writing = true;
    this.log.write(persist, (error, writeNumber) => {
      this.writing = false;
      if (error) {
        this.fail(error);
        return;
      }
      this.isWritable = true;
      this.failureMessage = '';
      this.writeNumber = writeNumber;
      this.chosenThrough = Math.max(this.chosenThrough, persist.chosenThrough ?? 0);
      const truncatedThrough = truncationOf(persist);
      this.truncatedThrough = Math.max(this.truncatedThrough, truncatedThrough);
      this.deletedThrough = Math.max(this.deletedThrough, persist.truncatedThrough ?? 0);
      if (truncatedThrough > 0)
        this.gaps = [...this.gaps, ...(persist.gaps ?? [])].filter(
          ({ lastSlot }) => lastSlot > this.deletedThrough,
        );
      this.installedThrough = Math.max(this.installedThrough, persist.installedThrough ?? 0);
      const released = this.deferredMessages;
      this.deferredMessages = [];
      this.startReload();
      this.handler.onPersisted(writeNumber, released, persist);
    });
  }

  /** Drops the deferred messages of a role that chaos testing has killed. The proposer's go with the acceptor's. */
  dropRole(role: PaxosRole): void {
    this.deferredMessages = withoutRole(this.deferredMessages, role);
    if (role === 'acceptor') this.deferredMessages = withoutRole(this.deferredMessages, 'proposer');
  }

  /** Reads the log from disk again, as at the start of a process. Writes wait meanwhile. */
  reload(done: (error: Error | null, recovered: RecoveredLog) => void): void {
    this.reloadCallbacks.push(done);
    if (!this.writing) this.startReload();
  }

  private startReload(): void {
    if (this.reloadCallbacks.length === 0 || this.reloading) return;
    this.reloading = true;
    const waiting = this.reloadCallbacks;
    this.reloadCallbacks = [];
    this.log.reload((error, recovered) => {
      this.reloading = false;
      if (error) this.setFailed();
      else this.adopt(recovered);
      for (const done of waiting) done(error, recovered);
      const { heldWrite } = this;
      this.heldWrite = null;
      if (heldWrite && !this.failed) this.write(heldWrite, this.deferredMessages);
      else if (this.reloadCallbacks.length > 0) this.startReload();
    });
  }

  private adopt(recovered: RecoveredLog): void {
    this.failed = false;
    this.writeNumber = recovered.writeNumber;
    this.chosenThrough = recovered.chosenThrough;
    this.truncatedThrough = recovered.truncatedThrough;
    this.deletedThrough = recovered.older?.deletedThrough ?? recovered.truncatedThrough;
    this.gaps = recovered.older?.gaps ?? [];
    this.installedThrough = recovered.installedThrough ?? 0;
  }

  private setFailed(): void {
    this.failed = true;
    this.isWritable = false;
  }

  private fail(error: Error): void {
    this.failureMessage = error.message;
    this.setFailed();
    this.deferredMessages = [];
    this.heldWrite = null;
    this.handler.onLogFailure(error);
  }
}
