/** The records of the command index, as they are stored in its files and in archives, and sent to peers. */
import { type Codec, type Decoded, list, uint } from '@kvd/protocol';
import { extendedRecord } from '@kvd/storage';
import { type IndexRange, IndexSet } from '../outcomes/index-set.js';
import { type OutcomeRun, OutcomeTable, rangeOf, runsCodec, UNLIMITED } from '../outcomes/outcome-runs.js';

export const PAGE_SLOTS = 256;

const numbering = {
  slot: uint('slot'),
  /** The indexes of its first and last command. */
  firstIndex: uint('index'),
  lastIndex: uint('index'),
  timeMs: uint('time'),
  version: uint('version'),
  /** The commands that were not applied, by their positions among all commands of the batch, in ascending order. */
  skipped: list('skipped', UNLIMITED, uint('position')),
};

/** A slot in which at least one command was applied. All but `outcomes` follows from the log alone. */
export type AppliedSlot = Decoded<typeof numbering> & { readonly outcomes: readonly OutcomeRun[] };

/** A record without outcomes lacks that field, and so has the format of the releases before 0.10.0. */
export const slotCodec: Codec<AppliedSlot> = extendedRecord(
  'slot',
  numbering,
  { outcomes: runsCodec },
  (): Pick<AppliedSlot, 'outcomes'> => ({ outcomes: [] }),
  ({ outcomes }) => outcomes.length === 0,
);
export const pageCodec = list('slots', PAGE_SLOTS, slotCodec);

export const commandsOf = (extent: Pick<AppliedSlot, 'firstIndex' | 'lastIndex'>): IndexRange => ({
  first: extent.firstIndex,
  end: extent.lastIndex + 1,
});

/** The commands of the slot whose outcomes the record lacks. */
export function lackingIn(applied: AppliedSlot): readonly IndexRange[] {
  return new IndexSet(applied.outcomes.map(rangeOf)).absentIn(commandsOf(applied));
}

/** Fills in the outcomes that the record lacks. Returns the same record if `others` has none of them. */
export function withOutcomesFrom(applied: AppliedSlot, others: OutcomeTable): AppliedSlot {
  const range = commandsOf(applied);
  if (applied.outcomes.length === 0) {
    const outcomes = others.runsIn(range);
    return outcomes.length === 0 ? applied : { ...applied, outcomes };
  }
  const own = new OutcomeTable(applied.outcomes);
  return own.fillFrom(others, range).length === 0 ? applied : { ...applied, outcomes: own.runsIn(range) };
}
