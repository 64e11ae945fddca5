/**
 * Promise wrappers for the callback-style methods of an OrderedStore (kvd's interface to LevelDB). Only for code that
 * does not run under the deterministic simulator, which can schedule callbacks but not promises.
 */
import type { Done } from '@kvd/log-core';
import type { OrderedStore, StoreOp } from './database/ordered-store.js';
import { damaged } from './errors.js';

/** Wraps a callback-style operation in a promise. */
export function asPromise<T>(start: (done: Done<T>) => void): Promise<T> {
  return new Promise((resolve, reject) => {
    start((error, result) => (error === null ? resolve(result) : reject(error)));
  });
}

export function closeStore(store: Pick<OrderedStore, 'close'>): Promise<void> {
  return asPromise((done) => store.close(done));
}

/** Writes the operations as one batch, if there are any. */
export async function writeAll(store: OrderedStore, ops: readonly StoreOp[]): Promise<void> {
  if (ops.length > 0) await asPromise<void>((done) => store.batch(ops, done));
}

/**
 * Returns what `load` reads from the store. Closes the store if loading fails.
 * @throws StoreError
 */
export async function loadFrom<T>(
  store: OrderedStore,
  load: (store: OrderedStore, done: Done<T | null>) => void,
): Promise<T> {
  try {
    const loaded = await asPromise<T | null>((done) => load(store, done));
    if (loaded === null) throw damaged('the database could not be loaded');
    return loaded;
  } catch (error) {
    await closeStore(store);
    throw error;
  }
}
