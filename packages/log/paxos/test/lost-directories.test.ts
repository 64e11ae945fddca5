/** Rule S5: a replica whose data directory was rolled back or wiped does not vote. */
import { test } from 'tap';
import { Cluster } from './support/cluster.js';
import { ballot, batch, identity, member } from './support/literals.js';
import { Alone, IDS } from './support/alone.js';

test('S5: a prepare from a rolled-back directory gets no promise, and the sender is notified of the rollback', async (t) => {
  const replica = new Alone();
  replica.hear(1, { type: 'prepare', ballot: ballot(2, 1), fromSlot: 2 }, 9);
  replica.write();
  replica.hear(1, { type: 'prepare', ballot: ballot(3, 1), fromSlot: 2 }, 5);
  replica.write();
  t.same(replica.types(), ['promise', 'rolled-back']);
  t.same(replica.sent.at(-1), { type: 'rolled-back', heard: 9, incarnation: identity(1).incarnation });
  t.same(replica.disk.promised, ballot(2, 1));
});

test('S5: a replica that receives only reports also notifies a rolled-back directory', async (t) => {
  const replica = new Alone();
  replica.node.step({ type: 'write-number-heard', from: identity(1), writeNumber: 9 });
  replica.node.step({ type: 'write-number-heard', from: identity(1), writeNumber: 9 });
  replica.write();
  t.same(replica.types(), []);
  replica.node.step({ type: 'write-number-heard', from: identity(1), writeNumber: 5 });
  replica.write();
  t.same(replica.sent, [{ type: 'rolled-back', heard: 9, incarnation: identity(1).incarnation }]);
});

test('S5: a last write that failed locally, but reached the disk and was seen by peers, is not a rollback', async (t) => {
  const replica = new Alone();
  const { incarnation } = identity(2);
  replica.node.onLogFailure();
  replica.hear(1, { type: 'rolled-back', heard: 7, incarnation });
  t.notOk(replica.node.rolledBack, 'the log is still to be read');
  replica.node.step({ type: 'persisted', writeNumber: 7 });
  replica.node.restoreRole('acceptor', member(2, IDS, { writeNumber: 7 }));
  replica.hear(1, { type: 'rolled-back', heard: 7, incarnation });
  t.notOk(replica.node.rolledBack);
  replica.hear(1, { type: 'rolled-back', heard: 8, incarnation });
  t.ok(replica.node.rolledBack);
});

test('S5: a rolled-back replica sends nothing and refuses reads', async (t) => {
  const replica = new Alone();
  const { incarnation } = identity(2);
  replica.hear(1, { type: 'rolled-back', heard: 7, incarnation });
  t.ok(replica.node.rolledBack);
  replica.hear(1, { type: 'prepare', ballot: ballot(2, 1), fromSlot: 2 });
  for (let i = 0; i < 100; i++) replica.node.step({ type: 'tick' });
  replica.node.step({ type: 'read', token: 4 });
  t.same(replica.node.takeReady()?.refusedReads, [4]);
  replica.write();
  t.same(replica.types(), []);
});

test('S5: a delayed message from the replica itself does not prove a rollback', async (t) => {
  const replica = new Alone(member(2, IDS, { writeNumber: 9 }));
  replica.hear(1, { type: 'rolled-back', heard: 9, incarnation: identity(2).incarnation });
  t.notOk(replica.node.rolledBack, 'its write number is higher by now');
  replica.hear(1, { type: 'rolled-back', heard: 99, incarnation: identity(2, 1).incarnation });
  t.notOk(replica.node.rolledBack, 'that was another directory');
});

test('S5: a wiped replica of a founded cluster neither votes nor campaigns, but learns', async (t) => {
  const cluster = new Cluster(3);
  const leader = cluster.elect();
  const victim = IDS.find((id) => id !== leader) as number;
  const third = IDS.find((id) => id !== leader && id !== victim) as number;
  cluster.wipe(victim);
  cluster.restart(victim);
  t.ok(
    cluster.runUntil(() => cluster.at(victim).applied === cluster.at(leader).applied, 50),
    'it learns',
  );
  t.notOk(cluster.node(victim).status().votes);
  cluster.crash(third);
  const before = cluster.oracle.learnedThrough;
  cluster.propose(leader, batch('needs two votes'));
  t.notOk(
    cluster.runUntil(() => cluster.oracle.learnedThrough > before, 100),
    'one vote and a stranger do not choose',
  );
  t.same(cluster.leaders, []);
  cluster.restart(third);
  t.ok(cluster.runUntil(() => cluster.oracle.learnedThrough > before, 100));
});

test('S5: an unlisted incarnation that probes or prepares receives chosenThrough instead of a vote', async (t) => {
  const replica = new Alone();
  replica.hear(3, { type: 'probe', attempt: 1, ballot: ballot(9, 3, 1) }, 1, 1);
  replica.hear(3, { type: 'prepare', ballot: ballot(9, 3, 1), fromSlot: 1 }, 1, 1);
  replica.write();
  t.same(replica.types(), ['chosen', 'chosen']);
  t.same(replica.disk.promised.counter, 0);
});
