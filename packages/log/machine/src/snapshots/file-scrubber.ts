/** Verifies the latest snapshot and the files of the command index, in the small steps of the log's scrubber. */
import type { Slot } from '@kvd/paxos';
import { messageOf } from '@kvd/protocol';
import { isDamage } from '@kvd/storage';
import { blocksIn } from './snapshot-file.js';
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
    const { queue, commands } = this.state;
    yield* this.scrubSnapshot();
    for (let slot: Slot | null = afterSlot; !queue.isClosed; yield) {
      slot = await commands.scrubAfter(slot);
      if (slot === null) return;
    }
  }

  private async *scrubSnapshot(): AsyncGenerator<void> {
    const { snapshots, ports } = this.state;
    const stored = snapshots.latest;
    if (stored === null) return;
    try {
      for await (const _ of blocksIn(ports.files, stored.name, 'disk')) {
        yield;
        // A newer snapshot makes this one irrelevant, and the open file would keep its space.
        if (snapshots.latest !== stored) return;
      }
    } catch (error) {
      if (!isDamage(error)) throw error;
      snapshots.onUnreadable(stored, error);
    }
  }
}
