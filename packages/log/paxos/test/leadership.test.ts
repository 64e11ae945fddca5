/**
 * Tests an active leader: which slots it may report as chosen, which reads it may confirm, and when it must step down.
 */
import { test } from 'tap';
import { Cluster } from './support/cluster.js';
import { batch, configuration, configurationValue, identity, member, NOOP } from './support/literals.js';

/** Creates a cluster in which all replicas are members and have learned slot 1. */
function bootstrappedCluster(size: number, alpha = 8): Cluster {
  const ids = Array.from({ length: size }, (_, i) => i + 1);
  return new Cluster(size, { alpha, disks: ids.map((id) => member(id, ids, { alpha })) });
}

/** Makes replica `id` campaign and become leader. Only the replicas in `among` receive its messages. */
function lead(cluster: Cluster, id: number, among: readonly number[]): void {
  cluster.step(id, { type: 'campaign' });
  settle(cluster, among);
}

/** Delivers the messages among these replicas and completes their writes. All other messages are dropped. */
function settle(cluster: Cluster, among: readonly number[]): void {
  const inside = ({ from, to }: { from: { replicaId: number }; to: number }): boolean =>
    among.includes(from.replicaId) && among.includes(to);
  for (let busy = true; busy;) {
    busy = false;
    while (cluster.deliver(inside)) busy = true;
    for (const id of among) busy = cluster.sync(id) || busy;
  }
  cluster.drop(() => true);
}

test('a leader that learns a different value in a slot it proposed in steps down, and does not report its own value as chosen', async (t) => {
  const cluster = bootstrappedCluster(5);
  lead(cluster, 1, [1, 2, 3, 4, 5]);
  t.equal(cluster.propose(1, batch('lost')), 3);
  settle(cluster, [1, 5]);
  lead(cluster, 2, [2, 3, 4]);
  t.equal(cluster.propose(2, batch('won')), 3, 'replica 2 knows nothing of it');
  settle(cluster, [2, 3, 4]);

  const entries = [{ slot: 3, value: batch('won') }];
  const message = { type: 'chosen', entries, chosenThrough: 3 } as const;
  cluster.step(1, { type: 'message', from: identity(2), writeNumber: 9, message });
  t.notOk(cluster.node(1).isLeading, 'a higher ballot chose there');
  cluster.tick(1, 3);
  settle(cluster, [1, 5]);
  t.equal(cluster.at(5).applied, 2, 'replica 5 holds the losing value and does not apply it');
});

test('a leader that learns its own value from a peer remains the leader', async (t) => {
  const cluster = bootstrappedCluster(3);
  lead(cluster, 1, [1, 2, 3]);
  cluster.propose(1, batch('a'));
  const entries = [{ slot: 3, value: batch('a') }];
  settle(cluster, [1, 2]);
  const message = { type: 'chosen', entries, chosenThrough: 3 } as const;
  cluster.step(1, { type: 'message', from: identity(2), writeNumber: 9, message });
  t.ok(cluster.node(1).isLeading);
});

test('S7: members of a configuration later than that of the read slot do not confirm the read', async (t) => {
  // Slot 3 changes the members from 1, 2, 3 to 1, 4, 5. With alpha 1, the change takes effect at slot 4.
  const ids = [1, 2, 3];
  const others = {
    chosenThrough: 1,
    configurations: [{ slot: 1, configuration: configuration(ids, { alpha: 1 }) }],
  };
  const disks = [1, 2, 3, 4, 5].map((id) => member(id, ids, { alpha: 1, ...others }));
  const cluster = new Cluster(3, { alpha: 1, disks });
  lead(cluster, 1, [1, 2, 3]);
  lead(cluster, 2, [2, 3]);
  const moved = configurationValue([1, 4, 5], { alpha: 1, replaces: 1 });
  const slot = cluster.propose(2, moved);
  settle(cluster, [2, 3]);
  for (let i = 0; i < 12; i++) {
    cluster.tick(4, 11);
    settle(cluster, [2, 3, 4, 5]);
  }
  t.equal(cluster.at(4).applied, slot, 'replica 4 knows that it votes');

  cluster.read(1);
  cluster.drop(() => true);
  const entries = [{ slot: 3, value: moved }];
  const message = { type: 'chosen', entries, chosenThrough: 3 } as const;
  cluster.step(1, { type: 'message', from: identity(2), writeNumber: 9, message });
  for (let i = 0; i < 3; i++) {
    cluster.tick(1, 3);
    settle(cluster, [1, 4, 5]);
  }
  t.ok(
    cluster.confirmedReads.every((read) => read.slot >= 3),
    'else the oracle has failed already',
  );
});

test('S7: a read waits for promises from the configuration that governs the next slot', async (t) => {
  // Slot 2 changes the members to 1, 4, 5 from slot 5 on. Slot 5 is chosen there before replica 1 leads.
  const first = { slot: 1, configuration: configuration([1, 2, 3], { alpha: 3 }) };
  const moved = { slot: 2, configuration: configuration([1, 4, 5], { alpha: 3, replaces: 1 }) };
  const disks = [1, 2, 3, 4, 5].map((id) =>
    member(id, [1, 2, 3], { chosenThrough: id > 3 ? 4 : 3, configurations: [first, moved] }),
  );
  const cluster = new Cluster(3, { alpha: 3, disks });
  for (const slot of [3, 4]) cluster.oracle.assume(slot, NOOP);
  lead(cluster, 4, [4, 5]);
  t.equal(cluster.oracle.learnedThrough, 5, 'replica 4 knows slot 5 to be chosen');

  cluster.step(1, { type: 'campaign' });
  settle(cluster, [1]);
  lead(cluster, 1, [1, 2]);
  t.equal(cluster.node(1).chosenThrough, 4, 'others vote on slot 5, and have not promised');
  const token = cluster.read(1);
  for (let i = 0; i < 4; i++) {
    cluster.tick(1, 3);
    settle(cluster, [1, 4, 5]);
  }
  t.same(cluster.confirmedReads, [{ replica: 1, token, slot: 5 }]);
});

test('a leader that cannot learn a slot reported as chosen lets another ballot decide', async (t) => {
  const cluster = bootstrappedCluster(3);
  cluster.crash(3);
  lead(cluster, 1, [1, 2]);
  const ballot = cluster.at(1).disk.promised;
  const message = {
    type: 'promise',
    ballot,
    fromSlot: 2,
    throughSlot: null,
    accepted: [],
    chosenThrough: 5,
  } as const;
  cluster.step(1, { type: 'message', from: identity(3), writeNumber: 1, message });
  t.notOk(cluster.node(1).canPropose, 'it learns before it proposes');
  t.ok(
    cluster.runUntil(() => cluster.leaders.some((id) => cluster.node(id).canPropose), 100),
    'replica 3 is gone for good, with slots 3 to 5',
  );
});

test("a leader asks a member's new incarnation to promise once a configuration names it", async (t) => {
  const cluster = bootstrappedCluster(3, 1);
  cluster.partition([2]);
  lead(cluster, 1, [1, 3]);
  const { promised } = cluster.at(1).disk;
  cluster.propose(1, configurationValue([1, 2, 3], { alpha: 1, replaces: 1, lives: { 3: 1 } }));
  settle(cluster, [1, 3]);
  cluster.wipe(3);
  cluster.restart(3);
  t.ok(cluster.runUntil(() => cluster.node(1).canPropose, 20));
  t.same(cluster.at(1).disk.promised, promised, 'the same ballot still leads');
});

test('S11: a leader proposes no-ops until the new configuration is in force', async (t) => {
  const cluster = bootstrappedCluster(3);
  lead(cluster, 1, [1, 2, 3]);
  const slot = cluster.propose(1, configurationValue([1, 2], { replaces: 1 })) ?? 0;
  for (let i = 0; i < 5; i++) cluster.round();
  t.ok(
    cluster.node(1).chosenThrough >= slot + 7,
    `chosen through ${cluster.node(1).chosenThrough}, alpha is 8`,
  );
});

test('a lost accept is retransmitted, but one that is still in flight is not', async (t) => {
  const cluster = bootstrappedCluster(3);
  lead(cluster, 1, [1, 2, 3]);
  cluster.propose(1, batch('a'));
  const accepts = (): number[] =>
    cluster.packets.filter(({ cargo }) => cargo.type === 'accept').map(({ to }) => to);
  t.strictSame(accepts(), [2, 3]);
  const isAcceptTo = (id: number) => (packet: { to: number; cargo: { type: string } }) =>
    packet.to === id && packet.cargo.type === 'accept';
  // The accept to replica 2 is lost. Everything sent to replica 3 is queued behind a large message.
  cluster.drop(isAcceptTo(2));
  for (let i = 0; i < 5; i++) {
    cluster.tick(1, 2);
    while (cluster.deliver(({ from, to }) => from.replicaId + to === 3));
    cluster.step(1, { type: 'arriving', peer: 3 });
  }
  t.ok(cluster.node(1).isLeading, 'it is heard');
  t.equal(accepts().filter((to) => to === 3).length, 1, 'replica 3 will have it once');
  cluster.sync(2);
  while (cluster.deliver(({ from, to }) => from.replicaId + to === 3));
  cluster.sync(1);
  while (cluster.deliver(({ from, to }) => from.replicaId === 1 && to === 1));
  t.equal(cluster.at(1).applied, 3, 'replica 2 has it after all');
});

test('a lost promise is requested again, but a delayed one is not', async (t) => {
  const cluster = bootstrappedCluster(3);
  lead(cluster, 1, [1, 2]);
  const prepares = (): number =>
    cluster.packets.filter(({ to, cargo }) => to === 3 && cargo.type === 'prepare').length;
  cluster.drop(({ to }) => to === 3);
  const talk = (): void => {
    cluster.tick(1);
    while (cluster.deliver(({ from, to }) => from.replicaId + to === 3));
  };
  for (let i = 0; i < 60; i++) talk();
  t.equal(prepares(), 1, 'all that is said to replica 3 is still on its way');
  cluster.drop(({ to, cargo }) => to === 3 && cargo.type === 'prepare');
  while (cluster.deliver(({ from, to }) => from.replicaId + to === 4));
  for (let i = 0; i < 10; i++) talk();
  t.equal(prepares(), 1, 'it has answered a later heartbeat');
});

test('a leader that receives only partial messages eventually steps down', async (t) => {
  const cluster = bootstrappedCluster(3);
  lead(cluster, 1, [1, 2]);
  cluster.crash(3);
  // The acceptor of replica 2 is killed, but its clients keep sending large values.
  cluster.killRole(2, 'acceptor');
  let ticks = 0;
  for (; cluster.node(1).isLeading && ticks < 2_000; ticks++) {
    cluster.step(1, { type: 'arriving', peer: 2 });
    cluster.tick(1);
  }
  t.ok(ticks > 200 && ticks < 300, `${ticks} ticks`);
});

test('a member that is receiving a large message from the leader does not campaign, and counts as alive', async (t) => {
  const cluster = bootstrappedCluster(3);
  lead(cluster, 1, [1, 2]);
  cluster.crash(3);
  for (let i = 0; i < 100; i++) {
    cluster.step(2, { type: 'arriving', peer: 1 });
    cluster.tick(1);
    cluster.tick(2);
    while (cluster.deliver(({ from }) => from.replicaId === 2));
  }
  t.ok(cluster.node(1).isLeading);
  t.match(cluster.node(2).status(), { phase: 'idle', leader: 1 });
  // Nothing arrives anymore, not even the rest of the partial message.
  cluster.drop(() => true);
  cluster.tick(1, 30);
  cluster.tick(2, 30);
  t.notOk(cluster.node(1).isLeading);
  t.not(cluster.node(2).status().phase, 'idle');
});

test('a leader survives a period without responses, but steps down after two election timeouts', (t) => {
  const cluster = bootstrappedCluster(3);
  lead(cluster, 1, [1, 2, 3]);
  // The election timeout is ten ticks.
  cluster.tick(1, 20);
  t.ok(cluster.node(1).isLeading);
  cluster.tick(1, 2);
  t.notOk(cluster.node(1).isLeading);
  t.end();
});

test('only messages to members outside the last quorum may be delayed, and none after a tick', async (t) => {
  const cluster = bootstrappedCluster(3);
  lead(cluster, 1, [1, 2, 3]);
  const delayable = (type: 'accept' | 'heartbeat' | 'prepare'): number[] =>
    [2, 3].filter((id) => cluster.node(1).mayDelay(id, type));
  cluster.propose(1, batch('a'));
  settle(cluster, [1, 2]);
  t.same(delayable('accept'), [3]);
  t.same(delayable('prepare'), []);
  cluster.propose(1, batch('b'));
  settle(cluster, [1, 3]);
  t.same(delayable('accept'), [2], 'replica 2 has stalled, and replica 3 takes its place');
  t.same(delayable('heartbeat'), [], 'no read has been confirmed');
  cluster.read(1);
  settle(cluster, [1, 2]);
  t.same(delayable('heartbeat'), [3], 'reads have a quorum of their own');
  cluster.tick(1);
  t.same([...delayable('accept'), ...delayable('heartbeat')], []);
});
