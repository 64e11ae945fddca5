/**
 * The simulated disk of one replica. Only synced data survives a crash, and the test decides when a write completes.
 * The disk checks the core's guarantees on every write: the promised ballot never decreases, and chosenThrough never
 * covers a slot that is missing from the log.
 */
import assert from 'node:assert/strict';
import { compareBallots, ZERO_BALLOT } from '../../src/ballot.js';
import type { ConfigurationAt, Identity, SlotEntry, Persist, RecoveredLog, Slot } from '../../src/types.js';

export class Disk {
  private durable: RecoveredLog;
  private readonly log = new Map<Slot, SlotEntry>();

  constructor(recovered: RecoveredLog) {
    this.durable = recovered;
    for (const { slot, configuration } of recovered.configurations) {
      const value = { type: 'configuration', configuration } as const;
      this.log.set(slot, { slot, ballot: ZERO_BALLOT, value, chosen: true });
    }
    for (const entry of recovered.accepted) this.log.set(entry.slot, entry);
  }

  get identity(): Identity {
    return this.durable.identity;
  }

  get writeNumber(): number {
    return this.durable.writeNumber;
  }

  get promised(): RecoveredLog['promised'] {
    return this.durable.promised;
  }

  get chosenThrough(): Slot {
    return this.durable.chosenThrough;
  }

  get truncatedThrough(): Slot {
    return this.durable.truncatedThrough;
  }

  get configurations(): readonly ConfigurationAt[] {
    return this.durable.configurations;
  }

  entryAt(slot: Slot): SlotEntry | undefined {
    return this.log.get(slot);
  }

  /** One atomic, synced write. */
  commit(persist: Persist): void {
    const before = this.durable;
    const promised = persist.promised ?? before.promised;
    assert.ok(compareBallots(promised, before.promised) >= 0, 'a promise on disk went back');
    const chosenThrough = persist.chosenThrough ?? before.chosenThrough;
    assert.ok(chosenThrough >= before.chosenThrough, 'the mark on disk went back');
    const truncatedThrough = Math.max(persist.truncatedThrough ?? 0, before.truncatedThrough);
    assert.ok(
      truncatedThrough <= chosenThrough,
      `truncated through ${truncatedThrough}, known chosen through ${chosenThrough}`,
    );
    for (const entry of persist.entries) this.log.set(entry.slot, entry);
    for (let slot = before.truncatedThrough + 1; slot <= truncatedThrough; slot++) this.log.delete(slot);
    for (let slot = Math.max(before.chosenThrough, truncatedThrough) + 1; slot <= chosenThrough; slot++) {
      assert.ok(this.log.has(slot), `the mark claims slot ${slot}, and the log lacks it`);
    }
    this.durable = {
      ...before,
      writeNumber: before.writeNumber + 1,
      promised,
      chosenThrough,
      truncatedThrough,
      configurations: persist.configurations ?? before.configurations,
    };
  }

  /** Returns what a replica recovers when it opens the log. */
  recovered(): RecoveredLog {
    const accepted = [...this.log.values()]
      .filter((entry) => entry.slot > this.durable.chosenThrough)
      .sort((a, b) => a.slot - b.slot);
    return { ...this.durable, accepted };
  }
}
