/** How a replica that lags behind or needs repair catches up while keys are erased. Time advances manually. */
import { type Command, NO_ORIGIN } from '@kvd/store-protocol';
import { test } from 'tap';
import { type ClusterRoles, commit, startWithRoles } from '../replication/support/cluster-roles.js';

/** Few no-ops per purge keep the tests quick. */
const OPTIONS = { alpha: 16 };
const VALUE_BYTES = 200_000;
const LINK_BYTES_PER_S = 100_000;

function write({ cluster, leader }: ClusterRoles, count: number): void {
  for (let i = 0; i < count; i += 1) {
    const value = Buffer.alloc(VALUE_BYTES, i);
    commit(cluster, leader, { type: 'put', origin: NO_ORIGIN, key: Buffer.from(`photo/${i}`), value });
  }
}

function erase({ cluster, leader }: ClusterRoles): void {
  const command: Command = {
    type: 'erase',
    origin: NO_ORIGIN,
    target: { type: 'key', key: Buffer.from('a') },
  };
  commit(cluster, leader, command);
}

function purgedThrough({ cluster, leader, follower }: ClusterRoles): number {
  return Math.min(...[leader, follower].map((id) => cluster.at(id).replica.purger.status.purgedThrough));
}

/** The third replica returns over slow links, and needs about 40 seconds for what it has missed. */
async function startLagging(needs: 'log' | 'snapshot'): Promise<ClusterRoles> {
  const roles = await startWithRoles(OPTIONS);
  const { cluster, third } = roles;
  cluster.isolate(third);
  write(roles, 20);
  if (needs === 'snapshot') {
    erase(roles);
    cluster.until(() => purgedThrough(roles) === 1);
  }
  for (const id of cluster.others(third)) {
    cluster.slowDown(id, third, LINK_BYTES_PER_S);
    cluster.reconnect(id, third);
  }
  cluster.advance(2_000);
  return roles;
}

for (const needs of ['log', 'snapshot'] as const)
  test(`regular erasures cost a replica that is fetching the ${needs} no further snapshot`, async (t) => {
    const roles = await startLagging(needs);
    const { cluster, leader, follower, third } = roles;
    write(roles, 15);
    const reasons = new Set<string>();
    for (let i = 0; i < 12; i += 1) {
      erase(roles);
      cluster.advance(10_000);
      for (const { id, waitingFor } of cluster.at(leader).replica.store?.purgeCoordinator.progress ?? [])
        reasons.add(`${id}: ${waitingFor}`);
    }
    cluster.until(() => {
      const { completedThrough, lastId } = cluster.at(leader).state.erasures;
      return completedThrough === lastId;
    });
    const snapshots = cluster.at(third).events.filter((event) => event === 'snapshot-wanted');
    t.equal(snapshots.length, needs === 'snapshot' ? 1 : 0);
    for (const id of [leader, follower]) {
      t.match([...reasons].join('\n'), `${id}: its log is kept for replica ${third}, which is catching up`);
      t.ok(cluster.at(id).events.includes('purge-delayed'));
    }
  });

for (const [fault, withinMs] of [
  ['is partitioned', 15_000],
  ['has a disk that hangs', 65_000],
] as const)
  test(`a purge stops waiting for a replica that ${fault}`, async (t) => {
    const roles = await startLagging('snapshot');
    const { cluster, leader, follower, third } = roles;
    // The sender also keeps its log until the transfer has timed out.
    const bystander = cluster.at(
      cluster.at(third).replica.status().copying?.from === leader ? follower : leader,
    );
    erase(roles);
    cluster.until(() => bystander.events.includes('purge-delayed'));
    if (fault === 'is partitioned') cluster.isolate(third);
    else cluster.at(third).hangs = true;
    cluster.advance(withinMs);
    t.equal(bystander.replica.purger.status.purgedThrough, 2);
    cluster.until(() => purgedThrough(roles) === 2);
  });

test('a purge waits for an archiver that is behind, but not forever', async (t) => {
  const roles = await startWithRoles();
  const { cluster, follower } = roles;
  const { replica } = cluster.at(follower);
  replica.activeArchiveNeedsFrom = () => 1;
  erase(roles);
  cluster.advance(9 * 60_000);
  t.equal(replica.status().cutThrough, 0);
  t.match(replica.purger.status, { purgedThrough: 0, waitingFor: /archiver/ });
  cluster.advance(70_000);
  t.equal(purgedThrough(roles), 1);
});

for (const needs of ['log', 'snapshot'] as const)
  test(`a replica that is fetching the ${needs} is not ready until it has caught up, however few slots it lacks`, async (t) => {
    const roles = await startLagging(needs);
    const { cluster, leader, third } = roles;
    const { replica, state } = cluster.at(third);
    write(roles, 10);
    if (needs === 'log') cluster.advance(4_000);
    else t.equal(replica.status().catchingUp, 'it is receiving a snapshot');
    cluster.until(() => {
      const { ready, catchingUp } = replica.status();
      return ready && catchingUp === undefined;
    });
    t.equal(state.revision, cluster.at(leader).state.revision);
  });

test('a replica that recorded a wrong revision for its purge repairs itself from a snapshot', async (t) => {
  const roles = await startWithRoles(OPTIONS);
  const { cluster, leader, third } = roles;
  const { replica, state, events } = cluster.at(third);
  erase(roles);
  cluster.until(() => state.erasures.completedThrough === 1);
  Object.assign(replica.ports.purger ?? {}, { purgedRevision: 1_000 });
  replica.log.internals.stateManager.trust.dispatch({
    type: 'diverged',
    divergence: { isSplit: false, isLogIntact: true, slot: 1, index: 0, agreedIndex: 0 },
    reason: 'injected',
    isBug: false,
    from: leader,
  });
  cluster.until(() => events.includes('snapshot-installed'));
  t.ok(events.includes('snapshot-aborted'));
  write(roles, 1);
  erase(roles);
  cluster.until(() => state.erasures.completedThrough === 2);
  t.equal(state.stateHash, cluster.at(leader).state.stateHash);
});

test('a purge waits for a replica that does not know of its lag, because the news is queued on its link', async (t) => {
  const roles = await startWithRoles(OPTIONS);
  const { cluster, leader, third } = roles;
  cluster.slowDown(leader, third, LINK_BYTES_PER_S);
  write(roles, 10);
  erase(roles);
  cluster.advance(15_000);
  t.equal(purgedThrough(roles), 0);
  cluster.until(() => cluster.at(leader).state.erasures.completedThrough === 1);
  t.notOk(cluster.at(third).events.includes('snapshot-wanted'));
});
