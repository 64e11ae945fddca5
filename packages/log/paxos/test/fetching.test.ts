/** How a replica fetches the chosen values that it has missed. */
import { test } from 'tap';
import { at, ballot, batch, member, NOOP, recovered } from './support/literals.js';
import { Alone, IDS } from './support/alone.js';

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
