/** Captures the state for a snapshot, and writes it while applying continues. */
import type { Done } from '@kvd/log-core';
import { messageOf, PAGE_BYTES_MAX } from '@kvd/protocol';
import { iterateUntilAborted } from '../until-aborted.js';
import type { JournalPosition } from '../outcomes/apply-journal.js';
import { inBlocks, MachineError } from '../driver/machine-driver.js';
import type { Head, Metadata } from '../metadata/metadata.js';
import { captureMetadata, encodeSnapshot } from './snapshot-file.js';
import type { StateParts } from './state-parts.js';

/** A snapshot that is not on disk yet. */
interface CapturedSnapshot {
  readonly head: Head;
  readonly blocks: AsyncIterable<Uint8Array>;
  readonly machineBlocks: AsyncIterableIterator<Uint8Array>;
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
    private readonly blockBytes = PAGE_BYTES_MAX,
  ) {}

  capture(metadata: Metadata): void {
    const { driver, commands, outcomes, schedule, snapshots, queue, ports } = this.parts;
    const { index, version, preparedSlot } = metadata.head;
    schedule.restart(snapshots.slot < preparedSlot);
    commands.endPage();
    const { generation } = queue;
    const startMs = ports.monotonicMs();
    try {
      const { chunks, hash } = driver.snapshot({ index, version });
      const machineBlocks = iterateUntilAborted(
        inBlocks(chunks, this.blockBytes, () => queue.checkWanted(generation)),
        this.abandoned.signal,
      );
      this.captured = {
        head: { ...metadata.head },
        blocks: queue.untilCanceled(
          encodeSnapshot(captureMetadata(metadata, driver.outbox.pending), machineBlocks, hash),
          generation,
        ),
        machineBlocks,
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
    if (captured !== null) void queue.run(() => release(captured));
  }

  /** A failure of the disk or the machine leaves the state in memory intact. So the log only sees that nothing has become durable. */
  private async write(captured: CapturedSnapshot, generation: number): Promise<void> {
    const { commands, journal, guard, snapshots, queue } = this.parts;
    try {
      // Otherwise nearly every file of the index would have to be written again, for its last outcomes.
      await this.parts.settleOutcomes(captured.head.index);
      await commands.flush(captured.head.slot);
      const { name, bytes } = await snapshots.write(captured.blocks, () => queue.checkWanted(generation));
      snapshots.onStored(name, captured.head, bytes);
      guard.base = 'snapshot';
      this.error = '';
      await snapshots.removeOlder();
      await journal.removeBefore(captured.journalPosition);
    } catch (error) {
      await release(captured);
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

/** Ends the iteration of a snapshot early. It is begun first, because the `finally` of a generator runs only then. */
export async function release({ machineBlocks }: Pick<CapturedSnapshot, 'machineBlocks'>): Promise<void> {
  await Promise.allSettled([machineBlocks.next(), machineBlocks.return?.()]);
}
