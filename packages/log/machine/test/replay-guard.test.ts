import type { Identity } from '@kvd/paxos';
import { test } from 'tap';
import { ReplayGuard } from '../src/metadata/replay-guard.js';

const SELF = { replicaId: 2, incarnation: 'new' } as Identity;
const FORMER_SELF = { replicaId: 2, incarnation: 'old' } as Identity;

test('only a member whose program has the rules continues from a snapshot before its admission', (t) => {
  const guard = new ReplayGuard(SELF, { version: 3, oldestVersion: 2 });
  const applicable = () => [1, 2, 3].filter((version) => guard.mayApply(version));
  guard.base = 'snapshot-before-joining';
  guard.onMembers([FORMER_SELF]);
  t.strictSame(applicable(), [3]);
  guard.onMembers([SELF]);
  t.strictSame(applicable(), [2, 3]);
  for (const base of ['nothing', 'damaged-snapshot'] as const) {
    guard.base = base;
    t.strictSame(applicable(), [3], base);
  }
  t.end();
});
