/** Which refused snapshots convince a replica that the revision of its purge is wrong (rule E4 of ERASURE.md). */
import { test } from 'tap';
import { ReplicaPurger, type ReplicaPurgerDependencies } from '../src/erasure/replica-purger.js';
import { UnvacuumedSnapshotError } from '../src/erasure/unvacuumed-snapshot-error.js';

/** The replica has truncated its log through slot 100 and recorded revision 50. Each snapshot has vacuumed revision 7. */
function requiredAfter(...refused: [from: number, snapshotId: number, slot: number][]): number {
  const deps = { log: { slots: { deletedThrough: 100 } }, ports: { purger: { purgedRevision: 50 } } };
  const purger = new ReplicaPurger(deps as unknown as ReplicaPurgerDependencies);
  for (const [from, snapshotId, slot] of refused)
    purger.onSnapshotRefused({ from, snapshotId, slot, error: new UnvacuumedSnapshotError(7, 50) });
  return purger.purgedRevision;
}

test('only a peer that had applied the erasure before it began its snapshot is believed', async (t) => {
  t.equal(requiredAfter([2, 1, 99], [2, 2, 99], [2, 3, 99]), 50, 'a peer that lags behind');
  t.equal(requiredAfter([2, 1, 99], [2, 2, 100]), 50, 'a peer that may still be vacuuming');
  t.equal(requiredAfter([2, 1, 100], [2, 1, 100]), 50, 'a retransmission');
  t.equal(requiredAfter([2, 1, 100], [3, 2, 100]), 50, 'two different peers');
  t.equal(requiredAfter([2, 1, 100], [3, 1, 99], [2, 2, 100]), 7);
});
