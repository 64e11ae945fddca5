/** What the tools read: the chosen slots of one lineage, and states from which they can be applied. A closed replica is such a source, and so is an archive. */
import type { Slot, Value } from '@kvd/paxos';
import { decodeAs } from '@kvd/protocol';
import { damaged } from '@kvd/storage';
import { createNumberer } from '../state/offline-applier.js';
import { type AppliedSlot, commandsOf, lackingIn, slotCodec } from '../command-index/index-records.js';
import type { Metadata } from '../metadata/metadata.js';
import { OutcomeTable } from '../outcomes/outcome-runs.js';
import { entriesInSlot } from '../wire.js';
import type { StoredSnapshot } from './stored-snapshot.js';

export interface SourceSlot {
  readonly slot: Slot;
  readonly value: Value;
  /** What `MachineReplica.recordsOf()` gave for this slot. Without it, the outcomes of its commands are unknown. */
  readonly record?: Uint8Array | undefined;
}

/** Slots that cannot be read. */
export interface Hole {
  readonly slot: Slot;
  readonly throughSlot: Slot;
  readonly reason: string;
  /** False if the source never had them, or has deleted them. */
  readonly isDamage: boolean;
}

export type Outcomes = Pick<OutcomeTable, 'get'>;

export interface SlotSource {
  /** In any order. */
  readonly snapshots: readonly StoredSnapshot[];
  /** The cluster's initial state, if the source has it. Otherwise a replay from the start takes that of its machine. */
  readonly initialSnapshot?: StoredSnapshot | null;
  /** The source has no slot up to this one. With 0, a replay can begin with the initial state. */
  readonly truncatedThrough: Slot;
  /** Its last chosen slot. */
  readonly committedThrough: Slot;
  /** It has every command whose `timeMs` is at most this. 0 if it knows no more than its slots show. */
  readonly completeThroughMs: number;
  /** Why committed commands that it should have may follow `committedThrough`, or null. */
  readonly whyIncomplete: string | null;
  /** Default: that of its latest snapshot. */
  readonly clusterId?: string;
  /** Accounts for every slot of the range, in order. */
  slots(fromSlot: Slot, throughSlot: Slot): AsyncIterable<SourceSlot | Hole>;
  /** For a source whose records are not beside its slots: the outcomes of the slot whose first command this is. */
  outcomesFrom?(firstIndex: number): Promise<Outcomes>;
}

export const isHole = (found: SourceSlot | Hole): found is Hole => 'reason' in found;

/** The outcomes of a slot whose commands, if it has any, begin with `firstIndex`. @throws StoreError damaged */
export async function outcomesIn(
  source: SlotSource,
  { slot, record }: SourceSlot,
  firstIndex: number,
): Promise<Outcomes> {
  if (record === undefined) return source.outcomesFrom?.(firstIndex) ?? new OutcomeTable();
  const applied = decodeAs(slotCodec, record, 'record');
  if (applied.slot !== slot || applied.firstIndex !== firstIndex)
    throw damaged(`the record of slot ${slot} belongs to another history`);
  const outcomes = new OutcomeTable(applied.outcomes);
  if (lackingIn(applied).length > 0)
    outcomes.fillFrom(await lateOutcomesAfter(source, slot), commandsOf(applied));
  return outcomes;
}

/** What the slots of a source after `slot` say of earlier ones. */
const lateOutcomes = new WeakMap<SlotSource, { readonly slot: Slot; readonly outcomes: OutcomeTable }>();

/** Finds the outcomes that were agreed after their commands had been archived (archive-records.ts). It reads the rest of the source, once. */
async function lateOutcomesAfter(source: SlotSource, slot: Slot): Promise<OutcomeTable> {
  const known = lateOutcomes.get(source);
  if (known !== undefined && known.slot <= slot) return known.outcomes;
  const outcomes = new OutcomeTable();
  for await (const found of source.slots(slot + 1, source.committedThrough))
    for (const entry of isHole(found) ? [] : entriesInSlot(found.value))
      if (entry.type === 'late-outcomes') outcomes.add(entry.outcomes);
  lateOutcomes.set(source, { slot, outcomes });
  return outcomes;
}

export interface NumberedSlot extends SourceSlot {
  /** Null if it has no commands. */
  readonly applied: AppliedSlot | null;
}

/** Applies the slots that follow the metadata to it, one for each step. A hole is the last step. */
export async function* numberedSlots(
  source: SlotSource,
  metadata: Metadata,
  throughSlot: Slot = source.committedThrough,
): AsyncGenerator<NumberedSlot | Hole> {
  const number = createNumberer(metadata);
  const [first, last] = [metadata.head.slot + 1, Math.min(throughSlot, source.committedThrough)];
  if (first > last) return;
  for await (const found of source.slots(first, last)) {
    if (isHole(found)) return yield found;
    yield { slot: found.slot, value: found.value, record: found.record, applied: number(found) };
  }
}

/** Like numberedSlots(), for a caller that needs only the metadata. */
export async function advance(source: SlotSource, metadata: Metadata, throughSlot?: Slot): Promise<void> {
  for await (const _ of numberedSlots(source, metadata, throughSlot));
}
