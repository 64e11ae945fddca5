/**
 * Verifies the parts of a data directory, given as open databases. kvd runs this on LevelDB in a child process
 * (verify-main.ts); the simulator runs it in memory.
 */
import type { Done } from '@kvd/replica';
import type { OrderedStore } from '../../database/ordered-store.js';
import { asStoreError } from '../../errors.js';
import type { WalFile } from '../log/wal-file.js';
import type { SideFile } from '../log/side-file.js';
import { WriteAheadLog } from '../log/write-ahead-log.js';
import { loadState, scrubState } from '../state/state-loader.js';
import { verifyLog } from './verify-log.js';

/** First replays the WAL into the database, as LevelDB does with its own WAL on open. */
export function verifyLogPart(
  store: OrderedStore,
  side: Pick<SideFile, 'read'>,
  walFile: WalFile | undefined,
  done: Done<void>,
): void {
  let acknowledged: number;
  try {
    acknowledged = side.read();
  } catch (error) {
    store.defer(() => done(asStoreError(error), undefined));
    return;
  }
  new WriteAheadLog(store, walFile).replay((failure) => {
    if (failure !== null) return done(failure, undefined);
    verifyLog(store, acknowledged, (error) => done(error, undefined));
  });
}

/** With `whole`, also reads every record and compares the content hash, which takes longer the larger the state is. */
export function verifyStatePart(store: OrderedStore, whole: boolean, done: Done<void>): void {
  loadState(store, (error) => {
    if (error !== null || !whole) return done(error, undefined);
    scrubState(store, done);
  });
}
