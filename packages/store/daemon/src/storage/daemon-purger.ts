/** Purges the whole data directory after an erasure: any archive spool of an earlier release, and then the log and the state. */
import type { Purger } from '@kvd/store-service';
import { asStoreError } from '@kvd/storage';
import type { LeftoverSpool } from '../archive/leftover-spool.js';

/** `stores` comes last, because it records that the purge is complete. */
export function daemonPurger(stores: Purger, spool: () => Pick<LeftoverSpool, 'purgeThrough'>): Purger {
  return {
    get purgedThrough() {
      return stores.purgedThrough;
    },
    get purgedRevision() {
      return stores.purgedRevision;
    },
    get quarantined() {
      return stores.quarantined;
    },
    purge(target, done) {
      spool()
        .purgeThrough(target.slot)
        .then(
          () => stores.purge(target, done),
          (error: unknown) => done(asStoreError(error), undefined),
        );
    },
  };
}
