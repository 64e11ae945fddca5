/** The records of the command index, as they are stored in its files and in archives, and sent to peers. */
import { codec, type Decoded, fields, list, uint } from '@kvd/protocol';
import {
  type OutcomeRun,
  OutcomeTable,
  type RecordedOutcome,
  RunBuilder,
  runsCodec,
  UNLIMITED,
} from './outcome-runs.js';

export const PAGE_SLOTS = 256;

const numbering = fields({
  slot: uint('slot'),
  /** The indexes of its first and last command. */
  firstIndex: uint('index'),
  lastIndex: uint('index'),
  timeMs: uint('time'),
  version: uint('version'),
  /** The commands that were not applied, by their positions among all commands of the batch, in ascending order. */
  skipped: list('skipped', UNLIMITED, uint('position')),
});

/** A slot in which at least one command was applied. All but `outcomes` follows from the log alone. */
export type AppliedSlot = Decoded<typeof numbering> & { readonly outcomes: readonly OutcomeRun[] };

/** A record without outcomes lacks that field, and so has the format from before the capability `recorded-outcomes`. */
export const slotCodec = codec<AppliedSlot>(
  (out, applied) => {
    const hasOutcomes = applied.outcomes.length > 0;
    out.array(numbering.width + (hasOutcomes ? 1 : 0));
    numbering.write(out, applied);
    if (hasOutcomes) runsCodec.write(out, applied.outcomes);
  },
  (reader) => {
    const length = reader.readArrayHeader(numbering.width + 1, 'slot');
    if (length < numbering.width) reader.refuse('a slot has too few fields');
    return Object.assign(numbering.read(reader), {
      outcomes: length > numbering.width ? runsCodec.read(reader) : [],
    });
  },
);
export const pageCodec = list('slots', PAGE_SLOTS, slotCodec);

export function hasAllOutcomes({ firstIndex, lastIndex, outcomes }: AppliedSlot): boolean {
  return outcomes.reduce((sum, { count }) => sum + count, 0) === lastIndex - firstIndex + 1;
}

/** Fills in the outcomes that the record lacks. Returns the same record if `others` has none of them. */
export function withOutcomesFrom(applied: AppliedSlot, others: OutcomeTable): AppliedSlot {
  if (hasAllOutcomes(applied)) return applied;
  const own = new OutcomeTable(applied.outcomes);
  const completed = withOutcomes(applied, (index) => own.get(index) ?? others.get(index));
  return completed.outcomes.every((run) => own.has(run)) ? applied : completed;
}

/** Returns the same record if it has no outcome of a later command. */
export function withoutOutcomesAfter(applied: AppliedSlot, lastKept: number): AppliedSlot {
  if (applied.lastIndex <= lastKept || applied.outcomes.length === 0) return applied;
  const own = new OutcomeTable(applied.outcomes);
  return withOutcomes(applied, (index) => (index <= lastKept ? own.get(index) : undefined));
}

function withOutcomes(
  applied: AppliedSlot,
  outcomeOf: (index: number) => RecordedOutcome | undefined,
): AppliedSlot {
  const runs = new RunBuilder();
  for (let index = applied.firstIndex; index <= applied.lastIndex; index += 1) {
    const outcome = outcomeOf(index);
    if (outcome !== undefined) runs.add(index, outcome);
  }
  return { ...applied, outcomes: runs.take() };
}
