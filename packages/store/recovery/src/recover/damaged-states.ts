/**
 * Salvages damaged states during a disaster recovery. A survivor is the data directory of a surviving replica. Its
 * state is the database of keys that results from applying the log. Recovery works on a private `copy` of each
 * survivor, and first extracts the readable records of a damaged state into a scratch database.
 *
 * A state that lacks only its history (earlier versions of keys) counts as intact. If no state is intact, the damaged
 * state that loses the least is salvaged: rebuilt from its readable records. No log is replayed on a salvaged state,
 * because the effect of a command may depend on data that is missing.
 */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { type DiskWaitOptions, levelDbOptions } from '@kvd/data-directory';
import { closeStore, LevelStore } from '@kvd/storage';
import { openState } from './open-copy.js';
import { extractFromCopy } from './inspect-child.js';
import type { Survivor } from './inspect.js';
import type { RecoveryReplayResult } from './replay.js';
import { copyWithoutHistory, type SalvagedState, salvageState } from './salvage-state.js';

/** Replaces states that lack only their history with intact copies. Other survivors are unchanged. */
export async function withoutDamagedHistory(
  survivors: readonly Survivor[],
  waitOptions: DiskWaitOptions,
): Promise<Survivor[]> {
  const repaired: Survivor[] = [];
  for (const survivor of survivors) {
    const { copy, stateDamage } = survivor;
    if (stateDamage === null) {
      repaired.push(survivor);
      continue;
    }
    await extractFromCopy(copy, extractedPathOf(copy), waitOptions);
    const stateCopy = `${copy}-present`;
    // A state that was marked as corrupt (by the file `state-condemned`) may be complete, but its content is wrong.
    const isMarkedCorrupt = existsSync(join(copy, 'state-condemned'));
    const state = isMarkedCorrupt
      ? null
      : await withExtracted(copy, (extracted) => copyWithoutHistory(extracted, stateCopy));
    if (state === null) repaired.push(survivor);
    else
      repaired.push({ ...survivor, state, stateCopy, stateDamage: null, repairedStateDamage: stateDamage });
  }
  return repaired;
}

/**
 * Salvages the state with the least data loss; null if no state has an intact key. `withoutDamagedHistory()` must have
 * run before, because it extracts the records.
 */
export async function salvageBestState(survivors: readonly Survivor[]): Promise<RecoveryReplayResult | null> {
  const candidates: { readonly base: Survivor; readonly salvaged: SalvagedState }[] = [];
  for (const base of survivors) {
    if (base.stateDamage === null) continue;
    const salvaged = await withExtracted(base.copy, (extracted) =>
      salvageState(extracted, salvagedPathOf(base.copy)),
    );
    if (salvaged !== null) candidates.push({ base, salvaged });
  }
  // The loss is the number of lost keys, plus the number of revisions by which another state is ahead of this one. Each
  // revision represents about one write.
  const newestRevision = Math.max(...candidates.map(({ salvaged }) => salvaged.head.revision));
  const lossOf = ({ head, keysBefore, lost }: SalvagedState): number =>
    Math.max(lost, (keysBefore ?? 0) - head.keys) + newestRevision - head.revision;
  const [best] = candidates.sort((a, b) => lossOf(a.salvaged) - lossOf(b.salvaged));
  if (best === undefined) return null;
  const { base, salvaged } = best;
  return {
    state: await openState(salvagedPathOf(base.copy)),
    base,
    baseSlot: salvaged.head.appliedThrough,
    revisions: new Map(),
    wallMs: null,
    salvaged: { ...salvaged, directory: base.directory },
  };
}

/** Scratch directories beside a survivor's copy: for its extracted records, and for the state rebuilt from them. */
const extractedPathOf = (copy: string): string => `${copy}-sifted`;
const salvagedPathOf = (copy: string): string => `${copy}-salvaged`;

/** Runs `work` with the database of the records that were extracted from the copy's damaged state. */
async function withExtracted<T>(copy: string, work: (extracted: LevelStore) => Promise<T>): Promise<T> {
  const extracted = await LevelStore.open(extractedPathOf(copy), {
    ...levelDbOptions('state'),
    createIfMissing: true,
  });
  try {
    return await work(extracted);
  } finally {
    await closeStore(extracted);
  }
}
