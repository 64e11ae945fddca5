/**
 * Salvages damaged states. A state that lacks only its history counts as intact. If no state is intact, the best of the
 * others is salvaged. No log is replayed on a salvaged state, because the effect of a command may depend on data that
 * is missing.
 */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { levelOptions, type Patience } from '../../running/index.js';
import { LevelStore } from '../../leveldb/index.js';
import { closed } from '../../as-promise.js';
import { openState } from './copies.js';
import { siftCopy } from './inspect-child.js';
import type { Survivor } from './inspect.js';
import type { Replayed } from './replay.js';
import { copyPresent, type SalvagedState, salvageState } from './salvage-state.js';

/** Replaces states that lack only their history with intact copies. Other survivors are unchanged. */
export async function withoutDamagedHistory(
  survivors: readonly Survivor[],
  patience: Patience,
): Promise<Survivor[]> {
  const found: Survivor[] = [];
  for (const survivor of survivors) {
    const { copy, stateDamage } = survivor;
    if (stateDamage === null) {
      found.push(survivor);
      continue;
    }
    await siftCopy(copy, siftedOf(copy), patience);
    const stateCopy = `${copy}-present`;
    // A state that was marked as corrupt (condemned) may be complete, but its content is wrong.
    const isCondemned = existsSync(join(copy, 'state-condemned'));
    const state = isCondemned ? null : await withSifted(copy, (sifted) => copyPresent(sifted, stateCopy));
    if (state === null) found.push(survivor);
    else found.push({ ...survivor, state, stateCopy, stateDamage: null, stateMended: stateDamage });
  }
  return found;
}

/** Salvages the state with the least data loss; null if no state has an intact key. */
export async function salvageOne(survivors: readonly Survivor[]): Promise<Replayed | null> {
  const found: { readonly base: Survivor; readonly salvaged: SalvagedState }[] = [];
  for (const base of survivors) {
    if (base.stateDamage === null) continue;
    const salvaged = await withSifted(base.copy, (sifted) => salvageState(sifted, salvagedOf(base.copy)));
    if (salvaged !== null) found.push({ base, salvaged });
  }
  // The loss is the number of lost keys, plus the number of revisions by which another state is ahead of this one. Each
  // revision represents about one write.
  const newest = Math.max(...found.map(({ salvaged }) => salvaged.head.revision));
  const lossOf = ({ head, keysBefore, lost }: SalvagedState): number =>
    Math.max(lost, (keysBefore ?? 0) - head.keys) + newest - head.revision;
  const [best] = found.sort((a, b) => lossOf(a.salvaged) - lossOf(b.salvaged));
  if (best === undefined) return null;
  const { base, salvaged } = best;
  return {
    state: await openState(salvagedOf(base.copy)),
    base,
    baseSlot: salvaged.head.appliedThrough,
    revisions: new Map(),
    wallMs: null,
    salvaged: { ...salvaged, directory: base.directory },
  };
}

const siftedOf = (copy: string): string => `${copy}-sifted`;
const salvagedOf = (copy: string): string => `${copy}-salvaged`;

async function withSifted<T>(copy: string, work: (sifted: LevelStore) => Promise<T>): Promise<T> {
  const sifted = await LevelStore.open(siftedOf(copy), { ...levelOptions('state'), createIfMissing: true });
  try {
    return await work(sifted);
  } finally {
    await closed(sifted);
  }
}
