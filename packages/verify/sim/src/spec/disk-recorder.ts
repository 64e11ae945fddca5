/** Records what happens to one data directory, across all processes that use it: writes, crashes, flushes and snapshots. */
import {
  type Ballot,
  type Identity,
  type Persist,
  type RecoveredLog,
  type Slot,
  truncationOf,
  ZERO_BALLOT,
} from '@kvd/paxos';
import type { LogStore, StateMachine } from '@kvd/log-core';
import { wrap } from '../bugs/patch.js';
import type { Argument, Step } from './step.js';

/** The parts of a log that the specification is compared with after each write. */
interface LogHead {
  readonly promised: Ballot;
  readonly chosenThrough: Slot;
  readonly truncatedThrough: Slot;
}

export class DiskRecorder {
  /** As the specification has them in memory. A learner that is rebuilt learns slots again, which is no step there. */
  chosenThrough: Slot = 0;
  truncatedThrough: Slot = 0;
  private head: LogHead = { promised: ZERO_BALLOT, chosenThrough: 0, truncatedThrough: 0 };
  private writeNumber = 0;
  /** The write in flight. After a crash, `sync` counts if the next start finds that write on the disk. */
  private write: { persist: Persist; sync?: Step } | undefined;
  private hasCrashed = true;
  private state: StateMachine | undefined;
  private stateThrough: Slot = 0;
  /** The slots of the snapshots whose installation has begun. */
  private readonly snapshotSlots = new Set<Slot>();

  constructor(
    readonly node: Identity,
    readonly isWitness: boolean,
    private readonly steps: Step[],
    private readonly nowMs: () => number,
  ) {}

  record(action: string, ...args: readonly Argument[]): Step {
    this.recordStateChange();
    return this.append(action, args);
  }

  private append(action: string, args: readonly Argument[]): Step {
    const step = { action, node: this.node, args, atMs: this.nowMs() };
    this.steps.push(step);
    return step;
  }

  /** Must be called before a planted bug wraps the log, so that this sees what really reaches the disk. */
  observeLog(log: LogStore): void {
    if (this.state === undefined) this.writeNumber = log.recovered.writeNumber;
    else this.onCrash();
    wrap(log, 'write', (write) => (persist, done) => {
      if (this.write !== undefined) this.write.persist = persist;
      write(persist, (error, writeNumber) => {
        if (error === null) this.onSynced(writeNumber);
        done(error, writeNumber);
      });
    });
    wrap(
      log,
      'reload',
      (reload) => (done) =>
        reload((error, recovered) => {
          if (error === null) this.onRecovered(recovered);
          done(error, recovered);
        }),
    );
  }

  observeState(state: StateMachine): void {
    this.state = state;
    wrap(state, 'createInstaller', (createInstaller) => (...conditions) => {
      const installer = createInstaller(...conditions);
      wrap(installer, 'finish', (finish) => (slot, done) => {
        this.recordStateChange();
        this.snapshotSlots.add(slot);
        finish(slot, done);
      });
      return installer;
    });
  }

  onWriteBegun(persist: Persist): void {
    this.record('BeginWrite');
    this.write = { persist };
  }

  private onSynced(writeNumber: number): void {
    if (this.write === undefined) return;
    const { persist, sync } = this.write;
    this.head = headAfter(this.head, persist);
    this.writeNumber = writeNumber;
    this.write = undefined;
    if (sync === undefined) this.append('Sync', argumentsOf(this.head));
    else sync.isTentative = false;
  }

  onCrash(): void {
    if (this.write !== undefined && this.write.sync === undefined) {
      this.write.sync = this.append('Sync', argumentsOf(headAfter(this.head, this.write.persist)));
      this.write.sync.isTentative = true;
    }
    this.append('Crash', []);
    this.hasCrashed = true;
    ({ chosenThrough: this.chosenThrough, truncatedThrough: this.truncatedThrough } = this.head);
  }

  onRecovered({ writeNumber, promised, chosenThrough, truncatedThrough, accepted }: RecoveredLog): void {
    if (this.write?.sync !== undefined) {
      if (writeNumber > this.writeNumber) this.onSynced(writeNumber);
      this.write = undefined;
    }
    if (this.hasCrashed)
      ({ chosenThrough: this.chosenThrough, truncatedThrough: this.truncatedThrough } = this.head);
    this.hasCrashed = false;
    const entries = accepted.map(({ slot, ballot, value }) => [slot, ballot, value]);
    this.append('Recovered', [promised, chosenThrough, truncatedThrough, entries]);
  }

  /** A witness has no state, so the slot that it skips to is recorded when its log is truncated. */
  onSnapshotInstalled(slot: Slot): void {
    if (this.isWitness) {
      this.record('Skip', slot);
      this.stateThrough = slot;
    }
    this.record('FinishInstall', slot);
    this.chosenThrough = Math.max(this.chosenThrough, slot);
    this.truncatedThrough = Math.max(this.truncatedThrough, slot);
  }

  private recordStateChange(): void {
    const { stateThrough: before, isWitness } = this;
    const slot = this.state?.durableThrough ?? before;
    if (slot === before || (isWitness && slot < before)) return;
    this.stateThrough = slot;
    if (!isWitness && this.snapshotSlots.delete(slot)) this.append('InstallSnapshot', [slot]);
    else this.append(slot > before ? 'Flush' : 'LoseState', [slot]);
  }
}

function headAfter(head: LogHead, persist: Persist): LogHead {
  const { promised, chosenThrough = 0 } = persist;
  return {
    promised: promised ?? head.promised,
    chosenThrough: Math.max(head.chosenThrough, chosenThrough),
    truncatedThrough: Math.max(head.truncatedThrough, truncationOf(persist)),
  };
}

function argumentsOf({ promised, chosenThrough, truncatedThrough }: LogHead): Argument[] {
  return [promised, chosenThrough, truncatedThrough];
}
