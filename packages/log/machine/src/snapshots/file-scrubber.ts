/** Verifies the latest snapshot and the files of the command index, in the small steps of the log's scrubber. */
import type { Slot } from '@kvd/paxos';
import { messageOf } from '@kvd/protocol';
import { isDamage } from '@kvd/storage';
import { readBlocks } from './snapshot-file.js';
import type { StateParts } from './state-parts.js';

export class FileScrubber {
  private pass: AsyncGenerator<void> | null = null;

  constructor(private readonly state: StateParts) {}

  /** Resolves with true at the end of a pass. It never rejects. A pass skips the index through `afterSlot`. */
  async step(afterSlot: Slot): Promise<boolean> {
    this.pass ??= this.scrub(afterSlot);
    const { done = false } = await this.pass.next().catch((error: unknown) => {
      this.state.ports.trace.event('error', 'snapshot-read-failed', { error: messageOf(error) });
      return { done: true };
    });
    if (done) this.pass = null;
    return done;
  }

  async close(): Promise<void> {
    await this.pass?.return(undefined);
  }

  private async *scrub(afterSlot: Slot): AsyncGenerator<void> {
    yield* this.scrubSnapshot();
    for (
      let slot = await this.scrubIndexAfter(afterSlot);
      slot !== null;
      slot = await this.scrubIndexAfter(slot)
    )
      yield;
  }

  private async scrubIndexAfter(slot: Slot): Promise<Slot | null> {
    const { queue, commands } = this.state;
    return queue.isClosed ? null : commands.scrubAfter(slot);
  }

  private async *scrubSnapshot(): AsyncGenerator<void> {
    const { snapshots } = this.state;
    const stored = snapshots.latest;
    if (stored === null) return;
    try {
      const file = await this.state.ports.files.open(stored.name, 'disk');
      try {
        // A newer snapshot makes this one irrelevant, and the open file would keep its space.
        for (
          const blocks = readBlocks(file);
          snapshots.latest === stored && (await blocks.next()).done !== true;
        )
          yield;
      } finally {
        await file.close();
      }
    } catch (error) {
      if (!isDamage(error)) throw error;
      snapshots.onUnreadable(stored, error);
    }
  }
}
