/** The log is retained for an archive for as long as the host says. */
import { type Command, NO_ORIGIN } from '@kvd/store-protocol';
import { test } from 'tap';
import { startWithRoles } from '../replication/support/cluster-roles.js';

const PUT: Command = { type: 'put', origin: NO_ORIGIN, key: Buffer.from('k'), value: Buffer.from('v') };

test('log truncation is delayed on a replica whose log is being copied', async (t) => {
  const { cluster, leader, follower } = await startWithRoles({ snapshotSlots: 10, alpha: 4 });
  const { replica } = cluster.at(follower);
  replica.logNeededFrom = () => 20;
  const cutAfter = (slots: number): readonly number[] => {
    for (let i = 0; i < slots; i += 1) cluster.resultOf(cluster.mutate(leader, PUT));
    cluster.advance(2_000);
    return [leader, follower].map((id) => cluster.at(id).replica.status().cutThrough);
  };
  const [usual = 0, held = 0] = cutAfter(80);
  t.ok(usual > 50, `cut through ${usual}`);
  t.ok(held < 20, `cut through ${held}, slot 20 is wanted`);
  t.equal(cutAfter(200)[1], held, 'however many slots follow');
  replica.logNeededFrom = () => Number.POSITIVE_INFINITY;
  const [all = 0, free = 0] = cutAfter(30);
  t.ok(free >= all - 20, 'without one it is cut as everywhere');
});
