/**
 * Tests a single replica: crashes, killed roles, a failed log, rolled-back data directories, and bootstrapping a
 * cluster.
 */
import { test } from 'tap';
import { compareBallots, ZERO_BALLOT } from '../src/ballot.js';
import type { Message } from '../src/messages.js';
import { PaxosNode } from '../src/node.js';
import { Cluster } from './support/cluster.js';
import { Disk } from './support/disk.js';
import {
  at,
  ballot,
  batch,
  CLUSTER_ID,
  configuration,
  configurationValue,
  identity,
  member,
  NOOP,
  recovered,
} from './support/literals.js';
import type { RecoveredLog, ReplicaId, Value } from '../src/types.js';

const IDS = [1, 2, 3];

/** Replica 2 with its disk. The test simulates all other replicas. */
class Alone {
  readonly disk: Disk;
  readonly node: PaxosNode;
  readonly sent: Message[] = [];
  /** The replicas to which it sent fetch requests. */
  readonly asked: ReplicaId[] = [];
  /** The replicas from which it wanted a snapshot. */
  readonly snapshotSources: ReplicaId[] = [];
  /** The result of every random draw: 0 selects the first option, 0.99 the last. */
  draw = 0;
  private after: Message[] = [];

  constructor(log: RecoveredLog = member(2, IDS), mayBootstrap = true, mayServe = () => true) {
    this.disk = new Disk(log);
    this.node = new PaxosNode(
      {
        identity: log.identity,
        initialMembers: IDS.map((id) => ({ id, address: `replica-${id}:15000` })),
        newClusterId: CLUSTER_ID,
        mayBootstrap,
        alpha: 8,
        mayServe,
        timing: { electionTicks: 10, heartbeatTicks: 3 },
        inFlightSlots: 4,
        random: () => this.draw,
      },
      log,
    );
  }

  hear(from: ReplicaId, message: Message, writeNumber = 1, life = 0): void {
    this.node.step({ type: 'message', from: identity(from, life), writeNumber, message });
  }

  accept(slot: number, value: Value, chosenThrough = 1): void {
    this.hear(1, { type: 'accept', ballot: ballot(1, 1), slot, value, chosenThrough });
  }

  heartbeat(chosenThrough: number): void {
    const digest = { slot: 0, hash: '' };
    this.hear(1, { type: 'heartbeat', ballot: ballot(1, 1), round: 1, chosenThrough, digest });
  }

  /** Performs the node's pending output. Returns true if a write was started. */
  begin(): boolean {
    const ready = this.node.takeReady();
    if (!ready) return false;
    this.sent.push(...ready.send.map(({ message }) => message));
    for (const { to, message } of ready.send) if (message.type === 'fetch') this.asked.push(...to);
    if (ready.snapshotFrom !== null) this.snapshotSources.push(ready.snapshotFrom);
    const waiting = ready.sendAfterPersist.map(({ message }) => message);
    if (!ready.persist) this.sent.push(...waiting);
    else this.after = waiting;
    if (ready.persist)
      this.pending = () => this.disk.commit(ready.persist as NonNullable<typeof ready.persist>);
    return ready.persist !== null;
  }

  /** Completes the write in flight. */
  end(): void {
    this.pending();
    this.sent.push(...this.after);
    this.node.step({ type: 'persisted', writeNumber: this.disk.writeNumber });
  }

  write(): void {
    while (this.begin()) this.end();
  }

  tick(ticks: number): void {
    for (let i = 0; i < ticks; i += 1) {
      this.node.step({ type: 'tick' });
      this.write();
    }
  }

  types(): string[] {
    return this.sent.map((message) => message.type);
  }

  private pending: () => void = () => undefined;
}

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

test('S5: an unlisted incarnation that probes or prepares receives chosenThrough instead of a vote', async (t) => {
  const replica = new Alone();
  replica.hear(3, { type: 'probe', attempt: 1, ballot: ballot(9, 3, 1) }, 1, 1);
  replica.hear(3, { type: 'prepare', ballot: ballot(9, 3, 1), fromSlot: 1 }, 1, 1);
  replica.write();
  t.same(replica.types(), ['chosen', 'chosen']);
  t.same(replica.disk.promised.counter, 0);
});

test('S4: a fetched value is stored and reported as chosen', async (t) => {
  const replica = new Alone();
  replica.accept(2, batch('lost'));
  replica.write();
  replica.hear(3, { type: 'chosen', entries: [{ slot: 2, value: batch('won') }], chosenThrough: 2 });
  replica.write();
  t.same(replica.disk.entryAt(2), at(2, ballot(1, 1), 'won', true));
});

test('S4: a chosen slot does not make an entry of another ballot the chosen value', async (t) => {
  const replica = new Alone(
    member(2, IDS, { promised: ballot(1, 3), accepted: [at(2, ballot(1, 3), 'other')] }),
  );
  const digest = { slot: 0, hash: '' };
  replica.hear(1, { type: 'heartbeat', ballot: ballot(2, 1), round: 1, chosenThrough: 2, digest });
  replica.write();
  t.equal(replica.node.chosenThrough, 1);
  t.same(replica.types(), ['fetch', 'heartbeat-answer']);
});

test('after a page with nothing new, the next page is not fetched immediately', async (t) => {
  const replica = new Alone(recovered(2));
  replica.hear(1, { type: 'chosen', entries: [], chosenThrough: 5 });
  replica.hear(1, { type: 'chosen', entries: [{ slot: 4, value: NOOP }], chosenThrough: 5 });
  replica.write();
  t.same(replica.types(), []);
  replica.node.step({ type: 'tick' });
  replica.write();
  t.same(replica.types(), ['fetch']);
});

test('a disconnected replica is no longer fetched from, even if it was ahead of all others', async (t) => {
  const replica = new Alone(recovered(2));
  replica.hear(1, { type: 'chosen', entries: [], chosenThrough: 9 });
  replica.tick(1);
  t.same(replica.asked, [1]);
  replica.node.step({ type: 'disconnected', peer: 1 });
  replica.hear(3, { type: 'chosen', entries: [], chosenThrough: 5 });
  replica.tick(1);
  t.same(replica.asked, [1, 3], 'at once: no answer is waited for');
  replica.tick(100);
  t.notOk(replica.asked.slice(1).includes(1), `asked ${replica.asked.join(', ')}`);
});

test('slots that a peer has truncated are requested from every replica, whether or not it is known to be ahead', async (t) => {
  const replica = new Alone();
  replica.draw = 0.99;
  replica.hear(1, { type: 'chosen', entries: [], chosenThrough: 9 });
  replica.tick(1);
  t.same(replica.asked, [1], 'no other replica is known to be ahead');
  replica.hear(1, { type: 'cut', cutThrough: 5 });
  replica.tick(12);
  t.same(replica.asked, [1, 3], 'a replica that never said how far it is');
  replica.hear(3, { type: 'chosen', entries: [{ slot: 2, value: NOOP }], chosenThrough: 2 });
  replica.tick(1);
  t.same(replica.asked, [1, 3, 1], 'no peer has cut the next slots yet');
});

test('after a snapshot, truncated slots are requested from its sender for as long as it can help', async (t) => {
  const endings: Record<string, (replica: Alone) => void> = {
    'has truncated them too': (replica) => replica.hear(3, { type: 'cut', cutThrough: 50 }),
    'is disconnected': (replica) => replica.node.step({ type: 'disconnected', peer: 3 }),
    'is silent': () => undefined,
  };
  for (const [ending, end] of Object.entries(endings)) {
    const replica = new Alone();
    const configurations = replica.node.configurations.all;
    replica.node.step({ type: 'snapshot-installed', slot: 10, configurations, from: 3 });
    replica.heartbeat(60);
    replica.hear(1, { type: 'cut', cutThrough: 50 });
    replica.write();
    replica.node.step({ type: 'disconnected', peer: 3 });
    replica.tick(1);
    replica.hear(1, { type: 'cut', cutThrough: 50 });
    replica.write();
    t.same(replica.asked, [1, 3, 1, 3], 'also after a connection reset');
    t.same(replica.snapshotSources, []);
    end(replica);
    for (let tick = 0; tick < 200; tick++) {
      replica.tick(1);
      if (replica.asked.pop() === 1) replica.hear(1, { type: 'cut', cutThrough: 50 });
    }
    t.equal(replica.snapshotSources[0], 1, `it wants another peer's snapshot if the sender ${ending}`);
  }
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

test('after a long isolation, a replica fetches immediately from the first peer that returns', async (t) => {
  const replica = new Alone();
  replica.draw = 0.99;
  const alone = (ticks: number): void => {
    for (let tick = 0; tick < ticks; tick++) {
      const before = replica.asked.length;
      replica.tick(1);
      for (const peer of replica.asked.slice(before)) replica.node.step({ type: 'unsent', peer });
    }
  };
  alone(1_000);
  t.ok(replica.asked.includes(3), 'it asked a replica that is gone');
  const before = replica.asked.length;
  replica.heartbeat(9);
  replica.tick(1);
  t.same(replica.asked.slice(before), [1]);
});

test('a "log truncated" response counts as a response: the retransmit timer does not back off', async (t) => {
  const replica = new Alone();
  replica.draw = 0;
  replica.hear(1, { type: 'chosen', entries: [], chosenThrough: 9 });
  for (let tick = 0; tick < 300; tick++) {
    const before = replica.asked.length;
    replica.tick(1);
    if (replica.asked.length > before) replica.hear(1, { type: 'cut', cutThrough: 5 });
  }
  t.ok(replica.asked.length >= 25, `asked ${replica.asked.length} times`);
});

test('a follower learns from an accept before it decides whether it may accept', async (t) => {
  const replica = new Alone(member(2, IDS, { alpha: 1 }));
  replica.accept(2, batch('a'), 1);
  replica.accept(3, batch('b'), 2);
  replica.write();
  const accepted = replica.sent.filter((message) => message.type === 'accepted');
  t.same(
    accepted.flatMap(({ slots }) => slots),
    [2, 3],
  );
});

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
