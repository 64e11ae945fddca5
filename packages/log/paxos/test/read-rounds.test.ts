/** Tests linearizable reads, which are confirmed in shared read rounds (Raft: ReadIndex). (S7) */
import { test } from 'tap';
import { ReadRounds } from '../src/read-rounds.js';
import { Cluster } from './support/cluster.js';
import { batch, configuration, identity } from './support/literals.js';

const THREE = configuration([1, 2, 3]);

test('a read is confirmed by a round that began after it arrived', async (t) => {
  const reads = new ReadRounds();
  reads.begin();
  t.notOk(reads.add(7, 4, true), 'a round is under way: the next one is to come after it');
  reads.onResponse(identity(1), 1);
  reads.onResponse(identity(2), 1);
  t.same(reads.takeConfirmed(THREE), [], 'that round began before');
  t.ok(reads.wantsRound);
  reads.begin();
  reads.onResponse(identity(1), 2);
  t.same(reads.takeConfirmed(THREE), [], 'one is no quorum');
  reads.onResponse(identity(3), 2);
  t.match(reads.takeConfirmed(THREE), [{ token: 7, slot: 4 }]);
});

test('with several rounds in flight, each read still needs one that began after it arrived', async (t) => {
  const reads = new ReadRounds(() => 2);
  reads.begin();
  t.ok(reads.add(7, 4, true), 'it need not wait for round 1');
  reads.begin();
  t.notOk(reads.add(8, 4, true), 'two rounds are the limit');
  for (const id of [1, 2]) reads.onResponse(identity(id), 1);
  t.same(reads.takeConfirmed(THREE), []);
  t.ok(reads.wantsRound);
  for (const id of [1, 2]) reads.onResponse(identity(id), 2);
  t.same(
    reads.takeConfirmed(THREE).map(({ token }) => token),
    [7],
  );
});

test('waiting reads share a round; an idle leader begins one at once', async (t) => {
  const reads = new ReadRounds();
  t.ok(reads.add(1, 4, true));
  reads.add(2, 5, true);
  reads.begin();
  for (const id of [1, 2]) reads.onResponse(identity(id), 1);
  t.same(
    reads.takeConfirmed(THREE).map(({ token, slot }) => [token, slot]),
    [
      [1, 4],
      [2, 5],
    ],
  );
});

test('a response to a later round confirms earlier rounds, but not vice versa', async (t) => {
  const reads = new ReadRounds();
  reads.add(1, 4, true);
  reads.begin();
  reads.begin();
  reads.add(2, 4, true);
  reads.onResponse(identity(1), 2);
  reads.onResponse(identity(2), 2);
  t.same(
    reads.takeConfirmed(THREE).map(({ token }) => token),
    [1],
  );
  reads.onResponse(identity(2), 1);
  t.same(reads.takeConfirmed(THREE), []);
});

test('S5: a response from an unlisted incarnation confirms nothing', async (t) => {
  const reads = new ReadRounds();
  reads.add(1, 4, true);
  reads.begin();
  reads.onResponse(identity(1), 1);
  reads.onResponse(identity(2, 1), 1);
  reads.onResponse(identity(9), 1);
  t.same(reads.takeConfirmed(THREE), []);
  t.equal(reads.confirmed, 0);
});

test('a read is held until the barrier is passed', async (t) => {
  const reads = new ReadRounds();
  reads.begin();
  reads.add(1, 3, false);
  for (const id of [1, 2]) reads.onResponse(identity(id), 1);
  t.same(reads.takeConfirmed(THREE), []);
  t.ok(reads.release(6));
  reads.begin();
  for (const id of [1, 2]) reads.onResponse(identity(id), 2);
  t.match(reads.takeConfirmed(THREE), [{ token: 1, slot: 6 }]);
});

test('all waiting reads restart when the next slot has a different configuration', async (t) => {
  const reads = new ReadRounds();
  reads.setConfiguration(THREE);
  reads.add(1, 4, true);
  reads.begin();
  const moved = configuration([1, 4, 5]);
  reads.setConfiguration(moved);
  for (const id of [1, 4]) reads.onResponse(identity(id), 1);
  t.same(reads.takeConfirmed(moved), []);
  t.ok(reads.release(9));
  reads.begin();
  for (const id of [1, 4]) reads.onResponse(identity(id), 2);
  t.match(reads.takeConfirmed(moved), [{ token: 1, slot: 9 }]);
});

test('a leader that steps down returns all its pending reads', async (t) => {
  const reads = new ReadRounds();
  reads.add(1, 4, false);
  reads.add(2, 4, true);
  t.same(reads.takeAll(), [1, 2]);
  t.same(reads.takeAll(), []);
});

// The same rules, tested with complete replicas.

test('S7: a deposed leader that is unaware of its successor confirms no read', async (t) => {
  const cluster = new Cluster(3);
  const old = cluster.elect();
  cluster.partition([old]);
  const token = cluster.read(old);
  t.ok(cluster.runUntil(() => cluster.leaders.some((id) => id !== old && cluster.node(id).canPropose), 60));
  const leader = cluster.leaders.find((id) => id !== old) as number;
  cluster.propose(leader, batch('new'));
  cluster.quiesce();
  t.same(cluster.confirmedReads, []);
  cluster.heal();
  for (let i = 0; i < 20; i++) cluster.round();
  t.same(cluster.refusedReads, [{ replica: old, token }]);
});

test('S7: a read right after an election waits until a slot of the new ballot is chosen', async (t) => {
  const cluster = new Cluster(3);
  const old = cluster.elect();
  cluster.propose(old, batch('acknowledged'));
  cluster.quiesce();
  const slot = cluster.oracle.learnedThrough;
  cluster.crash(old);
  t.ok(cluster.runUntil(() => cluster.leaders.length > 0, 60));
  const token = cluster.read(cluster.leaders[0] as number);
  for (let i = 0; i < 5; i++) cluster.round();
  const read = cluster.confirmedReads.find((one) => one.token === token);
  t.ok(read && read.slot >= slot, 'values acknowledged by the old leader are chosen again first');
});

test('S7: a leader whose acceptor is down still needs a quorum of the others', async (t) => {
  const cluster = new Cluster(3);
  const leader = cluster.elect();
  const [other] = cluster.ids.filter((id) => id !== leader);
  cluster.killRole(leader, 'acceptor');
  cluster.crash(other as number);
  cluster.read(leader);
  for (let i = 0; i < 5; i++) cluster.round();
  t.same(cluster.confirmedReads, [], 'one of three');
  cluster.restart(other as number);
  cluster.read(leader);
  for (let i = 0; i < 10; i++) cluster.round();
  t.ok(cluster.confirmedReads.length > 0, 'two of three');
});
