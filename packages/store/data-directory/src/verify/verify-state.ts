/**
 * Verifies a replica's state (the key-value data), given as an open database. kvd runs this on LevelDB
 * in a child process (verify-main.ts); the simulator runs it in memory.
 */
import type { Done } from '@kvd/log-core';
import type { OrderedStore } from '@kvd/storage';
import { checkStateLoads, scrubState } from '@kvd/state';

/**
 * Checks that the state loads. With `isFullCheck`, also reads every record and compares the result with the state's
 * stored hash, which takes longer the larger the state is.
 */
export function verifyStatePart(store: OrderedStore, isFullCheck: boolean, done: Done<void>): void {
  checkStateLoads(store, (error) => {
    if (error !== null || !isFullCheck) return done(error, undefined);
    scrubState(store, done);
  });
}
