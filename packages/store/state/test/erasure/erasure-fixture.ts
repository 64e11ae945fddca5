/** Tools for the tests of erasure. */
import { CLUSTER_VERSION, type Command, type ErasureTarget, NO_ORIGIN } from '@kvd/store-protocol';
import { asPromise, MemoryContent, MemoryStore, type OrderedStore, type Pair } from '@kvd/storage';
import { KvState } from '../../src/kv-state.js';
import type { KvStateOptions } from '../../src/kv-state-options.js';
import { freshState } from '../../src/persistence/state-loader.js';
import { StateStore } from '../../src/persistence/state-store.js';
import { freshMemoryStore, SMALL_CACHE } from '../fresh-store.js';
import { apply, bytes } from '../helpers.js';

export const erase = (target: ErasureTarget): Command => ({ type: 'erase', origin: NO_ORIGIN, target });
export const eraseKey = (key: string): Command => erase({ type: 'key', key: bytes(key) });
export const erasePrefix = (prefix: string): Command => erase({ type: 'prefix', prefix: bytes(prefix) });

export interface ErasableState {
  readonly state: KvState;
  /** Everything in both databases, including the values that are marked as outdated. */
  readonly diskText: () => Promise<string>;
}

/** An empty state with separate databases for records and values, as in a data directory. */
export async function erasableState(
  options: Partial<KvStateOptions> = {},
  level = CLUSTER_VERSION,
): Promise<ErasableState> {
  const records = await freshMemoryStore();
  const values = new MemoryStore(new MemoryContent());
  const store = await StateStore.open({
    openRecords: () => Promise.resolve(records),
    openValues: () => Promise.resolve(values),
    hasValues: () => true,
    mayCreate: true,
    paced: false,
    outdatedMax: 1_000,
    deadBytesMax: 1e9,
  });
  const state = new KvState(store, freshState(), { ...SMALL_CACHE, cacheBytes: 1024 * 1024, ...options });
  await bootstrap(state, level);
  return { state, diskText: async () => (await textOf(records)) + (await textOf(values)) };
}

async function textOf(store: OrderedStore): Promise<string> {
  const reader = store.range({ gte: Buffer.of(0), lt: Buffer.of(255) });
  let text = '';
  for (;;) {
    const pairs = await asPromise<readonly Pair[]>((done) => reader.next(1_000, done));
    if (pairs.length === 0) break;
    text += Buffer.concat(pairs.flat()).toString('latin1');
  }
  reader.close();
  return text;
}

/** Resolves when the background vacuum has finished all erasures. They must have been flushed. */
export async function vacuumed(state: KvState): Promise<void> {
  while (state.erasures.vacuumedThrough < state.erasures.lastId) await new Promise(setImmediate);
}

/** Applies the first configuration of a cluster with this cluster version. */
export async function bootstrap(state: KvState, level = CLUSTER_VERSION): Promise<void> {
  const members = [
    { replicaId: 1, incarnation: 'ab'.repeat(16), role: 'voter', address: '127.0.0.1:1' },
  ] as const;
  const configuration = {
    clusterId: 'cd'.repeat(16),
    alpha: 1,
    replaces: 0,
    members,
    acceptQuorum: 0,
    level,
  };
  await apply(state, { type: 'configuration', configuration });
}
