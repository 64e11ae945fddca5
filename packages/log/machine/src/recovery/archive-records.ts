/**
 * Gives archivers the record of each slot, which says which of its commands were rejected.
 *
 * Rule: a record has only agreed outcomes (O1), and a slot waits for them only briefly.
 * Why: an archive never gets a slot twice, and its commands matter more than their outcomes. So the outcomes that are
 *   agreed later are added to the record of a later slot, where the tools look for them (source.ts).
 */
import type { Slot } from '@kvd/paxos';
import { encodeAs } from '@kvd/protocol';
import { type AppliedSlot, commandsOf, lackingIn, slotCodec } from '../state/index-records.js';
import { IndexSet, through } from '../state/index-set.js';
import type { MachineState } from '../state/machine-state.js';
import type { OutcomeAgreement } from '../state/outcome-agreement.js';
import { type OutcomeRun, rejectionBytesOf } from '../state/outcome-runs.js';

const LOOK_UP_MS = 400;
/** One record gets at most about this many bytes of earlier rejections, from at most this many reads of the index. */
const LATE_BYTES_MAX = 256 * 1024;
const LATE_READS_MAX = 64;
/** The late outcomes of this many slots are remembered, for other archivers and for one that asks again. */
const CARRIERS_MAX = 32;

export class ArchiveRecords {
  /** The commands that an archiver has got without their outcomes. */
  private readonly owed = new IndexSet();
  private readonly lateBySlot = new Map<Slot, readonly OutcomeRun[]>();
  private lastSlot: Slot = 0;

  constructor(
    private readonly state: MachineState,
    private readonly agreement: OutcomeAgreement,
  ) {}

  /** The encoded record of each of these slots that has commands and is indexed. @throws if the disk fails */
  async read(fromSlot: Slot, throughSlot: Slot): Promise<ReadonlyMap<Slot, Uint8Array>> {
    const { state, agreement } = this;
    const range = { previousSlot: fromSlot - 1, slot: Math.min(throughSlot, state.appliedThrough) };
    let records = await state.commands.recordsIn(range);
    const lacking = records.flatMap(lackingIn);
    const [first, last] = [lacking[0], lacking.at(-1)];
    if (first !== undefined && last !== undefined) {
      const wanted = new IndexSet();
      for (const each of lacking) wanted.add(each);
      const lookUps = wanted.rangesIn(through(last.end)).map((each) => agreement.lookUp(each, LOOK_UP_MS));
      await Promise.all([agreement.settle(last.end - 1), ...lookUps]);
      records = await state.commands.recordsIn(range);
    }
    const carrier = records.at(-1);
    if (carrier !== undefined && carrier.slot > this.lastSlot) await this.addLateOutcomes(carrier);
    for (const each of records.flatMap(lackingIn)) this.owed.add(each);
    return new Map(
      records.map((applied) => {
        const outcomes = [...(this.lateBySlot.get(applied.slot) ?? []), ...applied.outcomes];
        return [applied.slot, encodeAs(slotCodec, { ...applied, outcomes })];
      }),
    );
  }

  /** No archiver has got the carrier yet, so each will get these outcomes. */
  private async addLateOutcomes(carrier: AppliedSlot): Promise<void> {
    const { owed, lateBySlot } = this;
    const { commands, outcomes: ledger } = this.state;
    this.lastSlot = carrier.slot;
    const late: OutcomeRun[] = [];
    for (let reads = 0; reads < LATE_READS_MAX && rejectionBytesOf(late) < LATE_BYTES_MAX; reads += 1) {
      const [decided] = owed
        .rangesIn(through(commandsOf(carrier).first - 1))
        .flatMap((range) => ledger.votes.known.gapsIn(range))
        .flatMap((range) => ledger.missing.gapsIn(range));
      if (decided === undefined) break;
      const { outcomes, end } = await commands.outcomesIn(decided);
      const range = outcomes.limit({ first: decided.first, end }, LATE_BYTES_MAX);
      late.push(...outcomes.runsIn(range));
      owed.delete(range);
    }
    if (late.length > 0) lateBySlot.set(carrier.slot, late);
    for (const slot of lateBySlot.keys()) if (lateBySlot.size > CARRIERS_MAX) lateBySlot.delete(slot);
  }
}
