/**
 * Verifies a replica's Paxos log and its state (the key-value data), given as open databases. kvd runs this on LevelDB
 * in a child process (verify-main.ts); the simulator runs it in memory.
 */
import type { Done } from '@kvd/log';
import { asStoreError, type OrderedStore, type AckFile, type WalFile, WriteAheadLog } from '@kvd/storage';
import { checkStateLoads, scrubState } from '@kvd/state';
import { verifyLog } from './verify-log.js';

/**
 * Checks that the log has every write up to the last acknowledged one, whose number is in `ackFile`. First replays
 * kvd's write-ahead log (`walFile`) into the database, as LevelDB does with its own WAL on open.
 */
export function verifyLogPart(
  store: OrderedStore,
  ackFile: Pick<AckFile, 'read'>,
  walFile: WalFile | undefined,
  done: Done<void>,
): void {
  let acknowledged: number;
  try {
    acknowledged = ackFile.read();
  } catch (error) {
    store.defer(() => done(asStoreError(error), undefined));
    return;
  }
  new WriteAheadLog(store, walFile).replay((failure) => {
    if (failure !== null) return done(failure, undefined);
    verifyLog(store, acknowledged, (error) => done(error, undefined));
  });
}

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
