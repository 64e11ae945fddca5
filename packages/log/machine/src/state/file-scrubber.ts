/** Verifies the latest snapshot and the files of the command index, in the small steps of the log's scrubber. */
import { messageOf } from '@kvd/protocol/base';
import { isDamage } from '@kvd/storage';
import type { MachinePorts } from '../ports.js';
import type { MachineState } from './machine-state.js';
import { readBlocks } from './snapshot-file.js';

export class FileScrubber {
  private pass: AsyncGenerator<void> | null = null;

  constructor(
    private readonly state: MachineState,
    private readonly ports: Pick<MachinePorts, 'files' | 'trace'>,
  ) {}

  /** Resolves with true at the end of a pass. It never rejects. */
  async step(): Promise<boolean> {
    this.pass ??= this.scrub();
    const { done = false } = await this.pass.next().catch((error: unknown) => {
      this.ports.trace.event('error', 'snapshot-read-failed', { error: messageOf(error) });
      return { done: true };
    });
    if (done) this.pass = null;
    return done;
  }

  async close(): Promise<void> {
    await this.pass?.return(undefined);
  }

  private async *scrub(): AsyncGenerator<void> {
    const { state } = this;
    yield* this.scrubSnapshot();
    for (let slot = await state.scrubIndexAfter(0); slot !== null; slot = await state.scrubIndexAfter(slot))
      yield;
  }

  private async *scrubSnapshot(): AsyncGenerator<void> {
    const { state } = this;
    const { stored } = state;
    if (stored === null) return;
    try {
      const file = await this.ports.files.open(stored.name);
      try {
        // A newer snapshot makes this one irrelevant, and the open file would keep its space.
        for (
          const blocks = readBlocks(file);
          state.stored === stored && (await blocks.next()).done !== true;
        )
          yield;
      } finally {
        await file.close();
      }
    } catch (error) {
      if (!isDamage(error)) throw error;
      state.onSnapshotUnreadable(stored, error);
    }
  }
}
