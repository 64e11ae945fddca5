/** Purges the whole data directory after an erasure: the archive spool, and then the log and the state. */
import type { Purger } from '@kvd/store-service';
import { asStoreError } from '@kvd/storage';
import type { ArchiveSpool } from '../archive/archive-spool.js';

/** `stores` comes last, because it records that the purge is complete. */
export function daemonPurger(stores: Purger, spool: () => Pick<ArchiveSpool, 'purgeThrough'>): Purger {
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
