/** Captures the state for a snapshot, and writes it while applying continues. */
import type { Done } from '@kvd/log-core';
import { messageOf } from '@kvd/protocol';
import type { JournalPosition } from '../outcomes/apply-journal.js';
import { MachineError } from '../driver/machine-driver.js';
import type { Head, Metadata } from '../metadata/metadata.js';
import { type Capture, capture } from './snapshot-file.js';
import type { StateParts } from './state-parts.js';

/** A snapshot that is not on disk yet. */
interface CapturedSnapshot extends Capture {
  readonly head: Head;
  readonly journalPosition: JournalPosition;
}

export class SnapshotWriter {
  /** Why the last snapshot could not be written, or ''. */
  error = '';
  /** For how long the last capture has blocked the event loop. */
  blockedMs = 0;
  /** Ends the wait for the machine's chunks. */
  readonly abandoned = new AbortController();
  private captured: CapturedSnapshot | null = null;

  constructor(
    private readonly parts: StateParts,
    private readonly onMachineFailure: (error: MachineError) => void,
  ) {}

  capture(metadata: Metadata): void {
    const { driver, commands, outcomes, schedule, snapshots, queue, ports, options } = this.parts;
    const { index, version, preparedSlot } = metadata.head;
    schedule.restart(snapshots.slot < preparedSlot);
    commands.recent.endPage();
    const { generation } = queue;
    const startMs = ports.monotonicMs();
    try {
      const snapshot = driver.snapshot({ index, version });
      const checkWanted = (): void => queue.checkWanted(generation);
      this.captured = {
        ...capture(metadata, snapshot, this.abandoned.signal, checkWanted, options.snapshotBlockBytes),
        head: { ...metadata.head },
        journalPosition: outcomes.rotate(index),
      };
    } catch (error) {
      this.onFailure(error);
    }
    this.blockedMs = ports.monotonicMs() - startMs;
  }

  persist(done: Done<void>): void {
    const { captured } = this;
    const { queue } = this.parts;
    const { generation } = queue;
    this.captured = null;
    queue.complete(
      captured === null ? Promise.resolve() : queue.run(() => this.write(captured, generation)),
      done,
    );
  }

  /** Gives up the snapshot that is captured or being written. */
  cancel(): void {
    const { captured } = this;
    const { queue } = this.parts;
    queue.generation += 1;
    this.captured = null;
    if (captured !== null) void queue.run(captured.release);
  }

  /** A failure of the disk or the machine leaves the state in memory intact. So the log only sees that nothing has become durable. */
  private async write(captured: CapturedSnapshot, generation: number): Promise<void> {
    const { commands, journal, guard, snapshots, queue } = this.parts;
    try {
      // Otherwise nearly every file of the index would have to be written again, for its last outcomes.
      await this.parts.settleOutcomes(captured.head.index);
      await commands.flush(captured.head.slot);
      await snapshots.write(captured.head, captured.blocks, generation);
      guard.base = 'snapshot';
      this.error = '';
      await snapshots.removeOlder();
      await journal.removeBefore(captured.journalPosition);
    } catch (error) {
      await captured.release();
      if (generation === queue.generation) this.onFailure(error);
    }
    // The next snapshot tries again.
    await commands.tidy().catch(() => undefined);
  }

  private onFailure(error: unknown): void {
    this.parts.schedule.onFailure();
    this.error = messageOf(error);
    this.parts.ports.trace.event('error', 'snapshot-write-failed', { error: this.error });
    if (error instanceof MachineError) this.onMachineFailure(error);
  }
}
