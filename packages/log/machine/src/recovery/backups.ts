/**
 * Takes backups. A backup is a snapshot that covers a read index, so it has every command that was acknowledged before
 * the call (S7). It is streamed from the snapshot's file, so a slow consumer holds up neither the machine nor the log.
 *
 * The snapshot must have been compared with the other replicas' states (S12). A stale backup cannot wait for that, so it
 * fails if this replica is overruled before the stream has ended.
 *
 * A backup has no commands to replay. It can therefore be restored by a program that has dropped the rules of its version.
 */
import { Readable } from 'node:stream';
import type { LogHandle, SnapshotReader } from '@kvd/log-core';
import type { Slot } from '@kvd/paxos';
import { KvdError, PAGE_BYTES_MAX } from '@kvd/protocol';
import type { BackupOptions } from '../api.js';
import { Call, checkCallOptions, DEFAULT_TIMEOUT_MS } from '../calls/call.js';
import type { Reader } from '../calls/reader.js';
import { isCaughtUp } from '../requests.js';
import type { MachineState } from '../state/machine-state.js';
import { BACKUP_MAGIC } from './backup-format.js';

/** The wait for a comparison counts toward the timeout after this long, because voters may lag too far to take part. */
const COMPARISON_MS_MAX = 60_000;

/** A backup that waits for its snapshot. */
interface PendingBackup {
  readonly call: Call<Readable>;
  /** The snapshot must cover both. The index is that of a later slot if this was applied only in part. */
  readonly slot: Slot;
  readonly index: number;
  readonly isStale: boolean;
  /** The time in which a snapshot was being written or compared, which does not count toward the timeout. */
  workingMs: number;
  checkedAtMs: number;
  openedAtMs: number;
  /** The open snapshot waits for its comparison. */
  snapshot: SnapshotReader | 'opening' | null;
  /** Why the last attempt to open the snapshot failed, or ''. */
  openError: string;
}

export class Backups {
  private pending: PendingBackup[] = [];
  private readonly streams = new Set<Readable>();
  private closeError: KvdError | null = null;

  constructor(
    private readonly log: LogHandle,
    private readonly state: Pick<
      MachineState,
      'appliedThrough' | 'index' | 'initial' | 'openSnapshot' | 'schedule' | 'snapshots' | 'writer'
    >,
    private readonly reader: Reader,
    private readonly steadyMs: () => number,
  ) {}

  async begin(options: BackupOptions = {}): Promise<Readable> {
    checkCallOptions('backup()', options, 'stale');
    const { stale = false, ...callOptions } = options;
    if (typeof stale !== 'boolean') throw new KvdError('KVD_BAD_REQUEST', 'stale must be true or false');
    const deadlineMs = this.steadyMs() + (options.timeoutMs ?? DEFAULT_TIMEOUT_MS);
    if (!stale) await this.reader.read(() => undefined, callOptions);
    if (this.closeError !== null) throw this.closeError;
    const call = new Call<Readable>(deadlineMs, options.signal);
    const { appliedThrough: slot, index } = this.state;
    this.pending.push({
      call,
      slot,
      index,
      isStale: stale,
      workingMs: 0,
      checkedAtMs: this.steadyMs(),
      openedAtMs: 0,
      snapshot: null,
      openError: '',
    });
    return call.promise;
  }

  /** Called before the service checks whether a snapshot is due. */
  tick(): void {
    if (this.pending.length === 0) return;
    for (const backup of this.pending) {
      if (backup.snapshot === null) this.awaitSnapshot(backup);
      else if (backup.snapshot !== 'opening') this.awaitComparison(backup, backup.snapshot);
    }
    this.pending = this.pending.filter(({ call }) => !call.isSettled);
  }

  /** Ends the calls and the streams. */
  close(error: KvdError): void {
    this.closeError = error;
    this.fail(error);
  }

  fail(error: KvdError): void {
    for (const { call, snapshot } of this.pending.splice(0)) {
      if (snapshot !== null && snapshot !== 'opening') snapshot.close();
      call.reject(error);
    }
    for (const stream of this.streams) stream.destroy(error);
  }

  private awaitSnapshot(backup: PendingBackup): void {
    const { state, log } = this;
    const { isTakingSnapshot } = log.state;
    const { refusal } = log.trust;
    const head = state.snapshots.latest?.head;
    const isStored = head !== undefined && head.slot >= backup.slot && head.index >= backup.index;
    const mayOpen = isStored && refusal === null;
    const isWriting = (isTakingSnapshot || state.initial.isWriting) && !log.slots.hasFailed;
    const problem = refusal?.message || state.writer.error || backup.openError;
    const waitingFor = `a snapshot of this replica's state${problem === '' ? '' : ` (${problem})`}`;
    if (!this.check(backup, isWriting || (mayOpen && backup.openError === ''), waitingFor)) return;
    if (mayOpen) this.open(backup);
    // A snapshot that is being written may cover the slot.
    else if (!isTakingSnapshot) state.schedule.isWanted = true;
  }

  private open(backup: PendingBackup): void {
    backup.snapshot = 'opening';
    backup.openedAtMs = this.steadyMs();
    this.state.openSnapshot((error, reader) => {
      backup.snapshot = null;
      if (error !== null) backup.openError = error.message;
      else if (backup.call.isSettled) reader.close();
      else backup.snapshot = reader;
    });
  }

  private awaitComparison(backup: PendingBackup, snapshot: SnapshotReader): void {
    const { log } = this;
    const isPatient = isCaughtUp(log) && this.steadyMs() - backup.openedAtMs < COMPARISON_MS_MAX;
    const isCompared = backup.isStale || log.state.hasCompared(snapshot.slot);
    if (!this.check(backup, isCompared || isPatient, "the other replicas to confirm this replica's state"))
      snapshot.close();
    else if (isCompared) backup.call.resolve(this.streamOf(snapshot));
  }

  /** Returns true if the call still waits. */
  private check(backup: PendingBackup, isProgressing: boolean, waitingFor: string): boolean {
    const nowMs = this.steadyMs();
    if (isProgressing) backup.workingMs += nowMs - backup.checkedAtMs;
    backup.checkedAtMs = nowMs;
    return backup.call.check(nowMs - backup.workingMs, 'KVD_TIMEOUT', waitingFor);
  }

  private streamOf(reader: SnapshotReader): Readable {
    const stream: Readable = new Readable({
      read: () =>
        reader.next(PAGE_BYTES_MAX, (error, block) => {
          if (error === null) stream.push(block);
          else stream.destroy(error);
        }),
      destroy: (error, done) => {
        this.streams.delete(stream);
        reader.close();
        done(error);
      },
    });
    // The log may close before the caller listens, which would end the process. A later reader still gets the error.
    stream.on('error', () => undefined);
    stream.push(BACKUP_MAGIC);
    this.streams.add(stream);
    return stream;
  }
}
