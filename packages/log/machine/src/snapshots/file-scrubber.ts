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
    const { queue, commands, snapshots, ports } = this.state;
    const stored = snapshots.latest;
    try {
      for await (const _ of stored === null ? [] : blocksIn(ports.files, stored.name, 'disk')) {
        yield;
        // A newer snapshot makes this one irrelevant, and the open file would keep its space.
        if (snapshots.latest !== stored) break;
      }
    } catch (error) {
      if (stored === null || !isDamage(error)) throw error;
      snapshots.onUnreadable(stored, error);
    }
    for (let slot: Slot | null = afterSlot; !queue.isClosed; yield) {
      slot = await commands.scrubAfter(slot);
      if (slot === null) return;
    }
  }
}
