/** How the founding members bootstrap a cluster. */
import { test } from 'tap';
import { PaxosNode } from '../src/node.js';
import { Cluster } from './support/cluster.js';
import {
  at,
  ballot,
  batch,
  CLUSTER_ID,
  configurationValue,
  identity,
  recovered,
} from './support/literals.js';
import { Alone, IDS } from './support/alone.js';

test('founding: slot 1 needs every founding member, slot 2 a majority', async (t) => {
  const cluster = new Cluster(3);
  cluster.crash(3);
  t.notOk(
    cluster.runUntil(() => cluster.leaders.length > 0, 200),
    'two of three do not found',
  );
  cluster.restart(3);
  const leader = cluster.elect();
  cluster.crash(IDS.find((id) => id !== leader) as number);
  const slot = cluster.propose(leader, batch('a')) ?? 0;
  t.ok(
    cluster.runUntil(() => cluster.oracle.chosen.has(slot), 50),
    'two of three choose',
  );
});

test('founding: a replica whose directory was quarantined does not participate', async (t) => {
  const replica = new Alone(recovered(2), false);
  replica.hear(1, { type: 'prepare', ballot: ballot(1, 1), fromSlot: 1 });
  replica.hear(1, { type: 'probe', attempt: 1, ballot: ballot(1, 1) });
  for (let i = 0; i < 100; i++) replica.node.step({ type: 'tick' });
  replica.write();
  t.same([...new Set(replica.types())], ['fetch'], 'it only asks');
});

test('founding: the configuration names the incarnations that promised', async (t) => {
  const cluster = new Cluster(3);
  cluster.tick(1, 3);
  cluster.wipe(2);
  cluster.restart(2);
  cluster.elect();
  const initialConfiguration = cluster.node(1).configurations.latest?.configuration;
  t.same(
    initialConfiguration?.members.map(({ incarnation }) => incarnation),
    [identity(1).incarnation, identity(2, 1).incarnation, identity(3).incarnation],
  );
});

test('a sole founding member founds a cluster, unless a peer reports an existing one', (t) => {
  const initialMember = (): PaxosNode =>
    new PaxosNode(
      {
        identity: identity(1),
        initialMembers: [{ id: 1, address: 'replica-1:15000' }],
        newClusterId: CLUSTER_ID,
        mayBootstrap: true,
        alpha: 8,
        timing: { electionTicks: 10, heartbeatTicks: 3 },
        inFlightSlots: 4,
        random: () => 0,
      },
      recovered(1),
    );
  const phaseAfter = (node: PaxosNode): string => {
    for (let tick = 0; tick < 100; tick++) node.step({ type: 'tick' });
    return node.status().phase;
  };
  t.equal(phaseAfter(initialMember()), 'preparing', 'as soon as its ballot is on disk it founds');
  const lostItsDisk = initialMember();
  lostItsDisk.onClusterExists(CLUSTER_ID);
  t.equal(phaseAfter(lostItsDisk), 'idle', 'it waits to learn of that one');
  t.end();
});

test('a replica that accepted the initial configuration of the cluster that a peer reports completes its bootstrap', (t) => {
  const campaignsAfterHearingOf = (clusterId: string): boolean => {
    const accepted = [at(1, ballot(1, 1), configurationValue(IDS))];
    const replica = new Alone(recovered(2, { promised: ballot(1, 1), accepted, writeNumber: 2 }));
    replica.node.onClusterExists(clusterId);
    replica.tick(100);
    return replica.types().includes('probe');
  };
  t.equal(campaignsAfterHearingOf(CLUSTER_ID), true);
  t.equal(campaignsAfterHearingOf('f'.repeat(32)), false, 'but not if another configuration was chosen');
  t.end();
});
