/** Test helpers: empty state stores, in memory and on disk, and a shorthand for running one command. */
import type { Command, CommandResult } from '@kvd/store-protocol';
import type { Test } from 'tap';
import { LevelStore, MemoryContent, MemoryStore, type OrderedStore } from '@kvd/storage';
import { levelDbOptions } from '@kvd/data-directory';
import type { KvState } from '../src/kv-state.js';
import { DEFAULT_STATE_OPTIONS, type KvStateOptions } from '../src/kv-state-options.js';
import { createMemoryState } from '../src/memory-state.js';
import { initialStateOps } from '../src/persistence/state-loader.js';
import { call, run, scratch } from './helpers.js';

/**
 * The default options with a cache of 8 MiB, for tests that create many small states. The index of the default cache
 * is so large that allocating it triggers a full garbage collection.
 */
export const SMALL_CACHE: KvStateOptions = { ...DEFAULT_STATE_OPTIONS, cacheBytes: 8 * 1024 * 1024 };

/** An empty state in memory, with a small cache. */
export function smallState(): KvState {
  return createMemoryState(undefined, SMALL_CACHE);
}

export const KINDS = ['a memory store', 'LevelDB'] as const;

export async function freshStore(t: Test, kind: (typeof KINDS)[number]): Promise<OrderedStore> {
  if (kind === 'a memory store') return freshMemoryStore();
  const store = await LevelStore.open(scratch(t), { ...levelDbOptions('state'), createIfMissing: true });
  t.teardown(() => call<void>((done) => store.close(done)));
  await call<void>((done) => store.batch(initialStateOps(), done));
  return store;
}

export async function freshMemoryStore(): Promise<MemoryStore> {
  const store = new MemoryStore(new MemoryContent());
  await call<void>((done) => store.batch(initialStateOps(), done));
  return store;
}

/** Runs one command in a slot of its own. */
export async function one(state: KvState, command: Command, clusterMs = 0): Promise<CommandResult> {
  const [result] = await run(state, [command], clusterMs);
  if (result === undefined) throw new Error('no result');
  return result;
}
