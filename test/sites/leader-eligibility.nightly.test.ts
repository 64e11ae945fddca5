/** The leader preference passes over a voter that would serve worse, or not at all. Time advances manually. */
import type { ReplicaId } from '@kvd/paxos';
import { NO_ORIGIN } from '@kvd/store-protocol';
import type { Replica } from '@kvd/store-service';
import { test } from 'tap';
import { defaultOptions } from '../replication/support/default-options.js';
import { ManualCluster } from '../replication/support/manual-cluster.js';

const SITES = ['berlin', 'paris', 'boston'];
const options = await defaultOptions();

/** Puts a fault into a follower, and then makes its site the preferred one. */
async function preferFaulty(inject: (replica: Replica) => void) {
  const cluster = await ManualCluster.start(options, SITES);
  const [leader] = cluster.leaders() as [ReplicaId];
  const [preferred, third] = cluster.others(leader) as [ReplicaId, ReplicaId];
  inject(cluster.at(preferred).replica);
  cluster.mutate(leader, { type: 'put', origin: NO_ORIGIN, key: Buffer.from('a'), value: Buffer.from('1') });
  cluster.advance(6_000);
  const change = { type: 'prefer-leader', sites: SITES.slice(preferred - 1, preferred) } as const;
  cluster.request(leader, { type: 'members', timeoutMs: 10_000, change, plan: false, force: false });
  cluster.until(() => cluster.at(third).replica.log.internals.sites.preferredSites.length > 0);
  cluster.advance(15_000);
  return { cluster, leader, preferred, third };
}

const FAULTS: Record<string, (replica: Replica) => void> = {
  'has a slow disk': (replica) => {
    replica.slowMs = 300;
  },
  'has lost its proposer': (replica) => replica.killRole('proposer'),
  'stores its log but does not apply it': (replica) => replica.log.internals.stateManager.applier.pause(),
  'cannot repair its state': (replica) => {
    replica.ports.state.reload = () => undefined;
    replica.log.internals.stateManager.onReadFailure(new Error('injected'));
  },
};

for (const [fault, inject] of Object.entries(FAULTS))
  for (const end of ['shuts down', 'crashes'])
    test(`a preferred voter that ${fault} is passed over, also when the leader ${end}`, async (t) => {
      const { cluster, leader, preferred, third } = await preferFaulty(inject);
      const { replica, identity, events } = cluster.at(leader);
      t.notOk(events.includes('leader-preferred'));
      const rest = [preferred, third];
      if (end === 'shuts down') replica.stop(() => undefined);
      else {
        cluster.isolate(leader);
        for (const id of rest) cluster.at(id).replica.onPeerDisconnected(identity);
      }
      cluster.advance(options.electionTimeoutMs / 2, rest);
      t.same(cluster.leaders(rest), [third], 'nobody waits for the preferred voter');
    });

test('an idle cluster measures only a disk that is slow or preferred, and notices its recovery', async (t) => {
  const { cluster, preferred, third } = await preferFaulty((replica) => replica.killRole('proposer'));
  const writers = (): ReplicaId[] => {
    const writeNumberOf = (id: ReplicaId): number =>
      cluster.at(id).replica.log.internals.logDriver.writeNumber;
    const before = cluster.others().map(writeNumberOf);
    cluster.advance(3_000);
    return cluster.others().filter((id, i) => writeNumberOf(id) !== before[i]);
  };
  t.same(writers(), [preferred]);
  cluster.at(preferred).replica.restoreRole('proposer');
  cluster.advance(10_000);
  t.same(cluster.leaders(), [preferred]);
  cluster.at(third).replica.slowMs = 300;
  t.same(writers(), [third]);
});

test('a preferred voter that could be elected, but reaches no write quorum, is passed over', async (t) => {
  const { cluster, leader, preferred, third } = await preferFaulty((replica) => replica.killRole('proposer'));
  const change = { type: 'accept-quorum', size: 3 } as const;
  cluster.request(leader, { type: 'members', timeoutMs: 10_000, change, plan: false, force: true });
  cluster.advance(3_000);
  cluster.isolate(preferred);
  cluster.reconnect(preferred, leader);
  cluster.at(preferred).replica.onPeerDisconnected(cluster.at(third).identity);
  cluster.at(third).replica.onPeerDisconnected(cluster.at(preferred).identity);
  cluster.at(preferred).replica.restoreRole('proposer');
  cluster.advance(15_000);
  t.notOk(cluster.at(leader).events.includes('leader-preferred'));
  t.same(cluster.leaders(), [leader]);
});
