/** Opens the parts of a private copy of a data directory (private-copy.ts). */
import type { Done } from '@kvd/replica';
import { join } from 'node:path';
import type { OrderedStore } from '../../database/ordered-store.js';
import {
  levelOptions,
  openStateStore,
  KvState,
  type KvStateOptions,
  formatStateOps,
  type LoadedState,
  loadState,
} from '../../running/index.js';
import { damaged } from '../../errors.js';
import { LevelStore } from '../../leveldb/index.js';
import { asPromise } from '../../as-promise.js';

export function openCopy(copy: string, part: 'log'): Promise<LevelStore>;
export function openCopy(copy: string, part: 'log' | 'state'): Promise<OrderedStore>;
export function openCopy(copy: string, part: 'log' | 'state'): Promise<OrderedStore> {
  return part === 'state'
    ? openStateStore(copy, { createIfMissing: false, mayCreate: true })
    : LevelStore.open(join(copy, part), levelOptions(part));
}

export async function openState(copy: string): Promise<KvState> {
  return stateOf(await openCopy(copy, 'state'));
}

/** Makes an empty state in `directory`. */
export async function createState(directory: string, options?: KvStateOptions): Promise<KvState> {
  const store = await openStateStore(directory, { createIfMissing: true, mayCreate: true });
  await asPromise<void>((done) => store.batch(formatStateOps(), done));
  return stateOf(store, options);
}

async function stateOf(store: OrderedStore, options?: KvStateOptions): Promise<KvState> {
  const loaded = await asPromise((done: Done<LoadedState | null>) => loadState(store, done));
  if (loaded === null) throw damaged('the state could not be loaded');
  return new KvState(store, loaded, options);
}
