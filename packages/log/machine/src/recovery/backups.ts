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
import { type KvdError, messageOf, PAGE_BYTES_MAX } from '@kvd/protocol';
import { asPromise } from '@kvd/storage';
import type { BackupOptions } from '../api.js';
import { Call, checkCallOptions, checkFlag, DEFAULT_TIMEOUT_MS } from '../calls/call.js';
import type { Reader } from '../calls/reader.js';
import { isCaughtUp } from '../requests.js';
import type { MachineState } from '../state/machine-state.js';
import { BACKUP_MAGIC } from './backup-format.js';
import { Waiters } from '../waiting.js';

/** The wait for a comparison counts toward the timeout after this long, because voters may lag too far to take part. */
const COMPARISON_MS_MAX = 60_000;

/** Returns true if the call still waits. */
type Check = (isProgressing: boolean, waitingFor: string) => boolean;

export class Backups {
  /** Checked on each tick, before the service asks whether a snapshot is due. */
  readonly ticks = new Waiters();
  private readonly calls = new Set<Call<Readable>>();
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
    const { stale, ...callOptions } = options;
    const isStale = checkFlag('stale', stale);
    const deadlineMs = this.steadyMs() + (options.timeoutMs ?? DEFAULT_TIMEOUT_MS);
    if (!isStale) await this.reader.read(() => undefined, callOptions);
    if (this.closeError !== null) throw this.closeError;
    const call = new Call<Readable>(deadlineMs, options.signal);
    this.calls.add(call);
    void this.take(call, isStale).finally(() => this.calls.delete(call));
    return call.promise;
  }

  /** Ends the calls and the streams. */
  close(error: KvdError): void {
    this.closeError = error;
    this.fail(error);
    this.ticks.close();
  }

  fail(error: KvdError): void {
    for (const call of this.calls) call.reject(error);
    for (const stream of this.streams) stream.destroy(error);
  }

  private async take(call: Call<Readable>, isStale: boolean): Promise<void> {
    const { log } = this;
    let checkedAtMs = this.steadyMs();
    // The time in which a snapshot is being written or compared does not count toward the timeout.
    const check: Check = (isProgressing, waitingFor) => {
      const nowMs = this.steadyMs();
      if (isProgressing) call.deadlineMs += nowMs - checkedAtMs;
      checkedAtMs = nowMs;
      return call.check(nowMs, 'KVD_TIMEOUT', waitingFor);
    };
    const snapshot = await this.openSnapshot(check);
    if (snapshot === null) return;
    const patientUntilMs = this.steadyMs() + COMPARISON_MS_MAX;
    await this.ticks.until(() => {
      const isCompared = isStale || log.state.hasCompared(snapshot.slot);
      const isPatient = isCaughtUp(log) && this.steadyMs() < patientUntilMs;
      return (
        !check(isCompared || isPatient, "the other replicas to confirm this replica's state") || isCompared
      );
    });
    if (call.isSettled) snapshot.close();
    else call.resolve(this.streamOf(snapshot));
  }

  /** Opens a snapshot that covers the present state. Null if the call ends first. */
  private async openSnapshot(check: Check): Promise<SnapshotReader | null> {
    const { state, log } = this;
    // The index is that of a later slot if this one was applied only in part.
    const { appliedThrough: slot, index } = state;
    let openError = '';
    let isWaiting = true;
    const isReady = (): boolean => {
      const { isTakingSnapshot } = log.state;
      const { refusal } = log.trust;
      const head = state.snapshots.latest?.head;
      const mayOpen = head !== undefined && head.slot >= slot && head.index >= index && refusal === null;
      const isWriting = (isTakingSnapshot || state.initial.isWriting) && !log.slots.hasFailed;
      const problem = refusal?.message || state.writer.error || openError;
      const waitingFor = `a snapshot of this replica's state${problem === '' ? '' : ` (${problem})`}`;
      isWaiting = check(isWriting || (mayOpen && openError === ''), waitingFor);
      // A snapshot that is being written may cover the slot.
      if (isWaiting && !mayOpen && !isTakingSnapshot) state.schedule.isWanted = true;
      return mayOpen || !isWaiting;
    };
    for (;;) {
      await this.ticks.next(isReady);
      if (!isWaiting || this.closeError !== null) return null;
      try {
        return await asPromise<SnapshotReader>((done) => state.openSnapshot(done));
      } catch (error) {
        openError = messageOf(error);
      }
    }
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
