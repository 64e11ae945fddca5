/** Tests a single replica: its writes, crashes, killed roles and a failed log. */
import { test } from 'tap';
import { compareBallots, ZERO_BALLOT } from '../src/ballot.js';
import { Cluster } from './support/cluster.js';
import {
  at,
  ballot,
  batch,
  configuration,
  configurationValue,
  member,
  NOOP,
  recovered,
} from './support/literals.js';
import type { ReplicaId } from '../src/types.js';
import { Alone, IDS } from './support/alone.js';

test('S1: promise and accepted messages are sent after the write, and a nack immediately', async (t) => {
  const replica = new Alone();
  replica.hear(1, { type: 'prepare', ballot: ballot(2, 1), fromSlot: 2 });
  t.ok(replica.begin(), 'a write begins');
  t.same(replica.types(), []);
  replica.hear(3, { type: 'prepare', ballot: ballot(1, 3), fromSlot: 2 });
  replica.begin();
  t.same(replica.types(), ['nack']);
  replica.end();
  t.same(replica.types(), ['nack', 'promise']);
});

test('everything that arrives during a write is batched into the next one', async (t) => {
  const replica = new Alone();
  replica.accept(2, batch('a'));
  replica.begin();
  replica.accept(3, batch('b'));
  replica.accept(4, batch('c'));
  t.notOk(replica.begin(), 'one write at a time');
  replica.end();
  t.ok(replica.begin());
  replica.end();
  const accepted = replica.sent.filter((message) => message.type === 'accepted');
  t.same(
    accepted.map(({ slots }) => slots),
    [[2], [3, 4]],
  );
});

test('a candidate uses a ballot only once it is on disk', async (t) => {
  const replica = new Alone();
  replica.node.step({ type: 'campaign' });
  replica.begin();
  t.same(replica.types(), []);
  t.same(replica.disk.promised.counter, 0);
  replica.end();
  t.same(replica.types(), ['prepare'], 'its own promise does not leave the core');
  t.same(replica.disk.promised, ballot(1, 2));
});

test('S1: the vote of a leader for its own value counts once the value is on its disk', async (t) => {
  const cluster = new Cluster(3);
  const leader = cluster.elect();
  const [follower] = IDS.filter((id) => id !== leader) as [ReplicaId];
  const slot = cluster.propose(leader, batch('a')) as number;
  cluster.deliver(({ to, cargo }) => to === follower && cargo.type === 'accept');
  cluster.sync(follower);
  cluster.deliver(({ to, cargo }) => to === leader && cargo.type === 'accepted');
  t.equal(cluster.node(leader).chosenThrough, slot - 1, 'one vote of three, and one that is not on disk yet');
  cluster.sync(leader);
  t.equal(cluster.node(leader).chosenThrough, slot);
});

test('a leader whose acceptor is killed before the write completes continues without its own vote', async (t) => {
  const cluster = new Cluster(3);
  const leader = cluster.elect();
  const [follower, other] = IDS.filter((id) => id !== leader) as [ReplicaId, ReplicaId];
  const slot = cluster.propose(leader, batch('a')) as number;
  cluster.killRole(leader, 'acceptor');
  cluster.sync(leader);
  for (const id of [follower, other]) {
    t.equal(cluster.node(leader).chosenThrough, slot - 1);
    cluster.deliver(({ to, cargo }) => to === id && cargo.type === 'accept');
    cluster.sync(id);
    cluster.deliver(({ to, cargo }) => to === leader && cargo.type === 'accepted');
  }
  t.equal(cluster.node(leader).chosenThrough, slot, 'both followers are a majority');
});

test('after the learner and then the acceptor are killed, chosenThrough on disk covers only what the log holds', async (t) => {
  const replica = new Alone();
  replica.accept(2, batch('a'));
  replica.begin();
  replica.accept(3, batch('b'));
  replica.heartbeat(3);
  t.equal(replica.node.chosenThrough, 3);
  replica.node.killRole('learner');
  replica.node.killRole('acceptor');
  replica.end();
  replica.write();
  t.equal(replica.disk.chosenThrough, 3);
  t.ok(replica.disk.entryAt(3), 'else the disk has failed the test already');
});

test('a killed acceptor loses its unwritten promise and vote', async (t) => {
  const replica = new Alone();
  replica.accept(2, batch('a'));
  replica.begin();
  replica.hear(3, { type: 'prepare', ballot: ballot(5, 3), fromSlot: 2 });
  replica.node.killRole('acceptor');
  replica.end();
  replica.node.restoreRole('acceptor', replica.disk.recovered());
  replica.write();
  t.notOk(replica.types().includes('promise'));
  t.same(replica.disk.promised, ballot(1, 1), 'it may answer again');
  replica.hear(3, { type: 'prepare', ballot: ballot(5, 3), fromSlot: 2 });
  replica.write();
  t.same(replica.sent.at(-1), {
    type: 'promise',
    ballot: ballot(5, 3),
    fromSlot: 2,
    throughSlot: null,
    accepted: [at(2, ballot(1, 1), 'a')],
    chosenThrough: 1,
  });
});

test('killing the learner persists chosenThrough, and the restored learner recovers it', async (t) => {
  const cluster = new Cluster(1);
  cluster.elect();
  cluster.propose(1, batch('a'));
  cluster.quiesce();
  const { applied } = cluster.at(1);
  t.ok(cluster.at(1).disk.chosenThrough < applied, 'the mark rides on the next write');
  cluster.killRole(1, 'learner');
  cluster.quiesce();
  t.equal(cluster.at(1).disk.chosenThrough, applied);
  cluster.restoreRole(1, 'learner');
  t.equal(cluster.elect(), 1, 'a lone replica goes on');
});

test('a configuration that was chosen during a failed write is written again', async (t) => {
  const replica = new Alone();
  const changed = configurationValue([1, 2], { replaces: 1 });
  replica.accept(2, changed);
  replica.write();
  replica.heartbeat(2);
  t.equal(replica.node.configurations.latest?.slot, 2);
  replica.node.onLogFailure();
  const log = replica.disk.recovered();
  t.equal(log.configurations.length, 1, 'that write was lost');
  replica.node.step({ type: 'persisted', writeNumber: log.writeNumber });
  for (const role of ['acceptor', 'learner', 'proposer'] as const) replica.node.restoreRole(role, log);
  replica.heartbeat(2);
  replica.write();
  t.equal(replica.disk.chosenThrough, 2);
  t.same(
    replica.disk.configurations.map(({ slot }) => slot),
    [1, 2],
  );
});

test('after the log failed, a node sends nothing and writes nothing', async (t) => {
  const replica = new Alone();
  replica.accept(2, batch('a'));
  replica.begin();
  replica.accept(3, batch('b'));
  replica.node.onLogFailure();
  replica.accept(4, batch('c'));
  replica.hear(3, { type: 'prepare', ballot: ballot(5, 3), fromSlot: 2 });
  for (let i = 0; i < 100; i++) replica.node.step({ type: 'tick' });
  t.notOk(replica.begin());
  const said = new Set(replica.types());
  for (const type of ['promise', 'accepted', 'probe', 'prepare', 'heartbeat-answer'])
    t.notOk(said.has(type), type);
});

test('an acceptor that is restored before its failed log is recovered does not vote', async (t) => {
  const replica = new Alone();
  replica.node.onLogFailure();
  const log = replica.disk.recovered();
  replica.node.restoreRole('acceptor', log);
  replica.accept(2, batch('a'));
  t.notOk(replica.begin(), 'nothing is written');
  t.notOk(replica.types().includes('accepted'));
  replica.node.step({ type: 'persisted', writeNumber: log.writeNumber });
  replica.write();
  t.ok(replica.types().includes('accepted'));
});

test('entries that are truncated in the same write are not written', async (t) => {
  const replica = new Alone();
  replica.accept(2, batch('a'));
  replica.heartbeat(2);
  replica.node.step({ type: 'truncate', through: 2 });
  const persist = replica.node.takeReady()?.persist;
  t.same(persist?.entries, []);
  t.equal(persist?.truncatedThrough, 2);
});

test('truncation never goes past the chosen slots of the log', async (t) => {
  const replica = new Alone();
  replica.node.step({ type: 'truncate', through: 7 });
  t.equal(replica.node.takeReady()?.persist?.truncatedThrough, 1);
});

test('a replica that is unable to serve does not campaign, but still votes', (t) => {
  let serves = false;
  const replica = new Alone(member(2, IDS), true, () => serves);
  const until = (ticks: number): void => {
    for (let i = 0; i < ticks; i += 1) replica.node.step({ type: 'tick' });
    replica.write();
  };
  until(100);
  replica.node.step({ type: 'campaign' });
  until(1);
  t.same(
    replica.types().filter((type) => type === 'probe' || type === 'prepare'),
    [],
  );
  replica.hear(1, { type: 'prepare', ballot: ballot(9, 1), fromSlot: 2 });
  replica.write();
  t.equal(replica.disk.promised.counter, 9);
  serves = true;
  until(100);
  t.ok(replica.types().includes('probe'), 'it stands as soon as it can');
  t.end();
});

test('a candidate requests a lost promise again, regardless of how many earlier attempts failed', async (t) => {
  const replica = new Alone();
  for (let attempt = 1; attempt <= 5; attempt++) {
    replica.sent.length = 0;
    replica.node.step({ type: 'campaign' });
    replica.write();
    replica.hear(2, {
      type: 'promise',
      ballot: ballot(attempt, 2),
      fromSlot: 2,
      throughSlot: null,
      accepted: [],
      chosenThrough: 1,
    });
    replica.tick(4);
    t.equal(replica.types().filter((type) => type === 'prepare').length, 3, `attempt ${attempt}`);
    replica.tick(5);
  }
});

test('S11: nothing is accepted in slot 2 before slot 1 is known, nor more than alpha ahead', async (t) => {
  const newcomer = new Alone(recovered(2));
  newcomer.accept(2, batch('a'), 0);
  newcomer.write();
  t.notOk(newcomer.types().includes('accepted'));
  const replica = new Alone();
  replica.accept(9, batch('a'));
  replica.accept(10, batch('b'));
  replica.write();
  t.same(
    replica.sent.flatMap((message) => (message.type === 'accepted' ? message.slots : [])),
    [9],
    'alpha is 8',
  );
});

test('S9: a snapshot replaces chosenThrough, configurations and log in one write', async (t) => {
  const replica = new Alone();
  replica.accept(2, batch('a'));
  replica.write();
  const configurations = [{ slot: 1, configuration: member(2, IDS).configurations[0]?.configuration }];
  const known = configurations.flatMap(({ slot, configuration }) =>
    configuration ? [{ slot, configuration }] : [],
  );
  replica.node.step({ type: 'snapshot-installed', slot: 20, configurations: known });
  t.ok(replica.begin());
  replica.end();
  t.equal(replica.disk.chosenThrough, 20);
  t.equal(replica.disk.truncatedThrough, 20);
  t.equal(replica.disk.entryAt(2), undefined);
  t.equal(replica.node.chosenThrough, 20);
});

test('a learner that was removed before its first promise can still tell after a restart that it was a member', async (t) => {
  const asLearner = { slot: 5, configuration: configuration(IDS, { roles: { 2: 'learner' } }) };
  const removed = { slot: 9, configuration: configuration([1, 3], { replaces: 5 }) };
  const install = (before: typeof removed) => {
    const replica = new Alone(recovered(2, { configurations: [before], chosenThrough: 6 }));
    replica.node.step({ type: 'snapshot-installed', slot: 20, configurations: [removed] });
    t.ok(replica.begin());
    replica.end();
    return replica.disk.promised;
  };
  t.ok(
    compareBallots(install(asLearner), ZERO_BALLOT) > 0,
    'the write that drops its configuration has a promise',
  );
  t.ok(compareBallots(install(asLearner), ballot(1, 1)) < 0, 'which rejects no proposer');
  t.same(
    install({ slot: 5, configuration: configuration([1, 3]) }),
    ZERO_BALLOT,
    'a replica that waits to be added makes none',
  );
});

test('leadership is transferred without waiting for an election timeout', async (t) => {
  const cluster = new Cluster(3);
  const leader = cluster.elect();
  const target = IDS.find((id) => id !== leader) as number;
  cluster.step(leader, { type: 'transfer', to: target });
  cluster.quiesce();
  t.same(cluster.leaders, [target]);
});

test('an acceptor restored while the learner is down accepts nothing below a chosenThrough that is still being written', (t) => {
  const replica = new Alone();
  replica.hear(1, { type: 'prepare', ballot: ballot(1, 1), fromSlot: 2 });
  t.ok(replica.begin(), 'its promise is being written');
  // Meanwhile replica 3 leads with ballot 2.3 and a quorum that excludes this replica, and reports the chosen slots.
  const digest = { slot: 0, hash: '' };
  replica.hear(3, { type: 'heartbeat', ballot: ballot(2, 3), round: 1, chosenThrough: 3, digest });
  const entries = [
    { slot: 2, value: batch('chosen') },
    { slot: 3, value: NOOP },
  ];
  replica.hear(3, { type: 'chosen', entries, chosenThrough: 3 });
  t.equal(replica.node.chosenThrough, 3);
  replica.node.killRole('learner');
  replica.node.killRole('acceptor');
  replica.end();
  // The log is read after that write but before the next one, which persists chosenThrough.
  const log = replica.disk.recovered();
  replica.begin();
  replica.node.restoreRole('acceptor', log);
  replica.end();
  t.equal(replica.disk.chosenThrough, 3);
  // An accept of the former leader arrives late.
  replica.accept(2, batch('lost'));
  replica.write();
  t.same(replica.disk.entryAt(2)?.value, batch('chosen'), 'the log holds the chosen value');
  t.end();
});
