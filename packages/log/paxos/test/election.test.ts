/**
 * Tests when a replica campaigns and which candidates' probes (Raft: pre-vote) it grants. These rules affect liveness
 * only.
 */
import { test } from 'tap';
import { Election } from '../src/election.js';
import { Cluster } from './support/cluster.js';
import { ballot, identity } from './support/literals.js';

const TIMING = { electionTicks: 10, heartbeatTicks: 3 };

function electionWith(...draws: readonly number[]): Election {
  let i = 0;
  return new Election(identity(2), TIMING, () => draws[i++ % draws.length] ?? 0);
}

function ticksToCampaign(election: Election, max = 1000): number {
  for (let tick = 1; tick <= max; tick++) if (election.tick()) return tick;
  return max;
}

test('a follower campaigns after the election timeout plus random jitter', async (t) => {
  t.equal(ticksToCampaign(electionWith(0)), 10);
  t.equal(ticksToCampaign(electionWith(0.5)), 15);
});

test('the election jitter doubles with every attempt, up to a limit', async (t) => {
  const election = electionWith(0.999);
  const waits = Array.from({ length: 7 }, () => ticksToCampaign(election));
  t.same(waits, [20, 20, 30, 50, 90, 90, 90]);
});

test('hearing from a leader resets the timeout and the attempt count', async (t) => {
  const election = electionWith(0);
  for (let i = 0; i < 9; i++) t.notOk(election.tick());
  election.onLeaderMessage(ballot(1, 1));
  t.equal(election.leader, 1);
  t.equal(ticksToCampaign(election), 10);
});

test('while a leader is alive, probes from other replicas are rejected, but those of the leader are granted', async (t) => {
  const election = electionWith(0.9);
  t.ok(election.grantsProbe(3), 'nobody leads');
  election.onLeaderMessage(ballot(1, 1));
  t.notOk(election.grantsProbe(3));
  t.ok(election.grantsProbe(1));
  for (let i = 0; i < 10; i++) election.tick();
  t.notOk(election.grantsProbe(3), 'an election timeout has not passed');
  election.tick();
  t.ok(election.grantsProbe(3));
  t.equal(election.leader, 0);
});

test('losing the connection to the leader triggers an earlier campaign', async (t) => {
  const election = electionWith(0);
  election.onLeaderMessage(ballot(1, 1));
  election.disconnected(3);
  t.equal(election.leader, 1);
  election.disconnected(1);
  t.equal(election.leader, 0);
  t.equal(ticksToCampaign(election), 1);
});

test('the short retry delay after a failed attempt does not disrupt a leader that appears in the meantime', async (t) => {
  const election = electionWith(0);
  election.backOff();
  election.onLeaderMessage(ballot(1, 1));
  t.equal(ticksToCampaign(election), 10);
});

test('a losing candidate retries soon, with increasing backoff', async (t) => {
  const election = electionWith(0.999);
  const waits = Array.from({ length: 6 }, () => {
    election.backOff();
    return ticksToCampaign(election);
  });
  t.ok((waits[0] ?? 0) < TIMING.electionTicks, `${waits.join()}`);
  t.ok((waits.at(-1) ?? 0) > (waits[0] ?? 0));
});

test('promising a candidate restarts the election timeout, as hearing from a leader does', async (t) => {
  const election = electionWith(0);
  election.onLeaderMessage(ballot(1, 1));
  for (let i = 0; i < 9; i++) t.notOk(election.tick());
  election.onCandidateMessage(ballot(2, 3));
  t.equal(election.leader, 0, 'the leader before it can get nothing more chosen here');
  t.equal(ticksToCampaign(election), 10);
});

test('a leader that requests a missing promise is still recognized as the leader', async (t) => {
  const election = electionWith(0);
  election.onLeaderMessage(ballot(2, 3));
  election.onCandidateMessage(ballot(2, 3));
  t.equal(election.leader, 3);
  t.notOk(election.grantsProbe(1));
});

test('a candidate that keeps requesting promise pages is not disrupted, up to a time limit', async (t) => {
  const election = electionWith(0);
  let ticks = 0;
  do {
    if (ticks % 5 === 0) election.onCandidateMessage(ballot(2, 3));
    ticks += 1;
  } while (!election.tick() && ticks < 10_000);
  t.ok(ticks > 100 && ticks < 10_000, `${ticks} ticks`);
});

// The same rules, tested with complete replicas.

test('a replica that promised a candidate does not depose it while it learns what was accepted', async (t) => {
  const cluster = new Cluster(3, { seed: 5 });
  cluster.crash(cluster.elect());
  const [candidate = 0, other = 0] = cluster.ids.filter((id) => cluster.at(id).node);
  const prepare = { type: 'prepare', ballot: ballot(9, candidate), fromSlot: 1 } as const;
  for (let tick = 0; tick < 100; tick++) {
    if (tick % 5 === 0)
      cluster.step(other, {
        type: 'message',
        from: cluster.at(candidate).identity,
        writeNumber: 0,
        message: prepare,
      });
    cluster.tick(other);
    t.equal(cluster.node(other).status().phase, 'idle', `tick ${tick}`);
  }
});

test('a former leader that occasionally sends large messages is replaced in bounded time', async (t) => {
  const cluster = new Cluster(3, { seed: 5 });
  const leader = cluster.elect();
  const [other = 0, third = 0] = cluster.ids.filter((id) => id !== leader);
  cluster.crash(third);
  cluster.killRole(leader, 'proposer');
  let ticks = 0;
  for (; !cluster.node(other).isLeading && ticks < 5_000; ticks++) {
    if (ticks % 9 === 0) cluster.step(other, { type: 'arriving', peer: leader });
    cluster.round();
  }
  t.ok(ticks < 300, `${ticks} ticks, where an election time-out is 10`);
});

test('a replica that rejoins after a partition does not disrupt the leader', async (t) => {
  const cluster = new Cluster(5);
  const leader = cluster.elect();
  const { promised } = cluster.at(leader).disk;
  const away = cluster.ids.find((id) => id !== leader) as number;
  cluster.partition([away]);
  for (let i = 0; i < 200; i++) cluster.round();
  cluster.heal();
  for (let i = 0; i < 50; i++) cluster.round();
  t.same(cluster.leaders, [leader]);
  t.same(cluster.at(leader).disk.promised, promised, 'no new ballot was used');
});

test('a partitioned leader steps down, and the others elect a new one', async (t) => {
  const cluster = new Cluster(5);
  const leader = cluster.elect();
  cluster.partition([leader]);
  t.ok(cluster.runUntil(() => cluster.leaders.length === 1 && !cluster.leaders.includes(leader), 60));
});

test('one-way links do not prevent the election of a stable leader', async (t) => {
  for (const direction of ['deaf', 'mute']) {
    const cluster = new Cluster(3, { seed: 7 });
    const leader = cluster.elect();
    for (const other of cluster.ids) {
      if (direction === 'deaf') cluster.block(other, leader);
      else cluster.block(leader, other);
    }
    const isReplaced = (): boolean =>
      cluster.leaders.some((id) => id !== leader && cluster.node(id).isEstablished);
    t.ok(cluster.runUntil(isReplaced, 100), `a ${direction} leader is replaced`);
    for (let i = 0; i < 100; i++) cluster.round();
    t.equal(cluster.leaders.length, 1, 'and the new one is left in peace');
  }
});

test('of two replicas that prepare at once, one becomes the leader', async (t) => {
  for (let seed = 1; seed <= 30; seed++) {
    const cluster = new Cluster(4, { seed });
    for (const id of [1, 2]) cluster.step(id, { type: 'campaign' });
    cluster.quiesce();
    cluster.elect(200);
    t.equal(cluster.leaders.length, 1, `seed ${seed}`);
  }
});

test('a crashed leader is replaced within a few election timeouts', async (t) => {
  for (let seed = 1; seed <= 30; seed++) {
    const cluster = new Cluster(3, { seed });
    const leader = cluster.elect();
    for (let i = 0; i < 20; i++) cluster.round();
    cluster.crash(leader);
    const isReplaced = (): boolean => cluster.leaders.some((id) => cluster.node(id).isEstablished);
    t.ok(cluster.runUntil(isReplaced, TIMING.electionTicks * 4), `seed ${seed}`);
  }
});

test('a lost probe is retransmitted during the attempt', async (t) => {
  const cluster = new Cluster(3, { seed: 3 });
  const leader = cluster.elect();
  cluster.crash(leader);
  const [first] = cluster.ids.filter((id) => id !== leader);
  while (cluster.node(first as number).status().phase === 'idle') cluster.tick(first as number);
  cluster.drop(() => true);
  const probes = (): number => cluster.packets.filter(({ cargo }) => cargo.type === 'probe').length;
  cluster.tick(first as number, 3);
  t.ok(probes() > 0);
});
