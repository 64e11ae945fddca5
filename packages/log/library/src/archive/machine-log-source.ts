/** Presents the log of a running replica to the code that ships it to archivers. */
import type { ArchivedEntry, StateCheckpoint } from '@kvd/archive';
import type { LogSource } from '@kvd/host';
import type { MachineReplica } from '@kvd/machine';
import { asPromise } from '@kvd/storage';
import { RecentSlots } from './recent-slots.js';

export class MachineLogSource implements LogSource {
  readonly recent = new RecentSlots();
  #checkpoint: StateCheckpoint = { slot: 0, revision: 0, stateHash: '' };

  constructor(private readonly replica: MachineReplica) {}

  get refusal(): string | null {
    return this.replica.whyNotArchivable;
  }

  origin(): ReturnType<LogSource['origin']> {
    const { log, state } = this.replica;
    const clusterId = state?.configurations.at(-1)?.configuration.clusterId ?? log.status().clusterId;
    return { clusterId, replicaId: log.identity.replicaId, version: String(state?.version ?? 0) };
  }

  storedSlots(): ReturnType<LogSource['storedSlots']> {
    return this.replica.log.heldSlots;
  }

  holeThrough(slot: number): number | null {
    return this.replica.log.handle.slots.holeThrough(slot);
  }

  checkpoint(): StateCheckpoint {
    const { log, state } = this.replica;
    if (state === null || this.refusal !== null) return this.#checkpoint;
    const { loop, slots } = log.handle;
    const { appliedThrough: slot, commands, metadata } = state;
    // A peer may still be asked for the records of the last slots.
    if (this.replica.recordedThrough >= slot)
      this.#checkpoint = {
        slot,
        revision: commands.lastIndex,
        stateHash: metadata.chain?.toString() ?? '',
      };
    // Left alone, a follower defers applying slots, and a log records them as chosen only with its next write.
    if (slot < slots.chosenThrough || slots.durableChosenThrough < slot) {
      loop.wake();
      slots.persistChosenThrough();
      loop.drainAtEndOfTurn();
    }
    return this.#checkpoint;
  }

  /**
   * The annotation of a slot says which of its commands were rejected, which the log alone does not.
   *
   * Rule: a slot is not returned while a peer may still supply its record, even if the checkpoint covers it.
   * Why: the archive never gets a slot twice, and without its record, no earlier command could be skipped. The read
   *   itself may be what finds a record damaged.
   */
  async read(from: number, through: number, bytesMax: number): Promise<readonly ArchivedEntry[]> {
    const { slots } = this.replica.log.handle;
    let entries: readonly ArchivedEntry[] = this.recent.take(from, through, bytesMax);
    if (entries.length === 0)
      entries = await asPromise<readonly ArchivedEntry[]>((done) =>
        slots.read(from, through, bytesMax, done),
      );
    const recordedBefore = this.replica.recordedThrough;
    const records = await this.replica.recordsOf(from, entries.at(-1)?.slot ?? from);
    const recordedThrough = Math.min(recordedBefore, this.replica.recordedThrough);
    return entries
      .filter(({ slot }) => slot <= recordedThrough)
      .map(({ slot, value }) => ({ slot, value, annotation: records.get(slot) }));
  }
}
