/** How long a snapshot that is ahead of the log is held back. */
import type { ConfigurationAt, ReplicaId } from '@kvd/paxos';
import { test } from 'tap';
import { GapGuard, type GapGuardDependencies } from '../src/log/gap-guard.js';

const SNAPSHOT_SLOT = 100;
const MEMBERS = [
  { slot: 1, configuration: { members: [1, 2, 3].map((replicaId) => ({ replicaId })) } },
] as unknown as ConfigurationAt[];

/** The guard of replica 3, whose log ends at slot 10. A tick takes 100 ms. */
function guardOf(connected: readonly ReplicaId[], isHistoryNeeded = true) {
  const node = { chosenThrough: 10 };
  const asked: ReplicaId[] = [];
  const deps = {
    identity: { replicaId: 3 },
    options: { electionTimeoutMs: 400 },
    node,
    neighbors: { has: (id: ReplicaId) => connected.includes(id) },
    traffic: { send: (to: ReplicaId) => asked.push(to) },
    toTicks: (ms: number) => ms / 100,
  } as unknown as GapGuardDependencies;
  const guard = new GapGuard(deps, () => isHistoryNeeded);
  const delays = (): boolean => guard.delaysInstall(SNAPSHOT_SLOT, MEMBERS);
  const ticksUntilInstall = (): number => {
    let ticks = 0;
    while (delays()) ticks += 1;
    return ticks;
  };
  return { guard, node, asked, delays, ticksUntilInstall };
}

test('a snapshot waits for as long as the log advances toward it', async (t) => {
  const { guard, node, delays } = guardOf([1, 2]);
  for (; node.chosenThrough < SNAPSHOT_SLOT; node.chosenThrough += 30) {
    for (let tick = 0; tick < 90; tick++) delays();
    guard.onFetchResponse(1, { type: 'cut', cutThrough: 90 });
    t.ok(delays());
  }
  t.notOk(delays());
});

test('it is installed as soon as every member lacks the next slot', async (t) => {
  const { guard, asked, delays } = guardOf([1, 2]);
  t.ok(delays());
  t.same(asked, [1, 2]);
  guard.onFetchResponse(1, { type: 'cut', cutThrough: 11 });
  guard.onFetchResponse(2, { type: 'cut', cutThrough: 10 });
  t.ok(delays(), 'replica 2 has slot 11');
  guard.onFetchResponse(2, { type: 'chosen', entries: [], chosenThrough: 10 });
  t.notOk(delays());
});

test('a member that has truncated the slots is not asked again, which would keep the learner waiting for it', async (t) => {
  const { guard, node, asked, delays } = guardOf([1, 2]);
  delays();
  guard.onFetchResponse(1, { type: 'cut', cutThrough: 90 });
  node.chosenThrough += 1;
  for (let tick = 0; tick < 4; tick++) delays();
  t.same(asked, [1, 2, 2]);
});

test('no member holds it back for good, and a log without readers does not wait', async (t) => {
  t.equal(guardOf([1, 2]).ticksUntilInstall(), 100);
  t.equal(guardOf([]).ticksUntilInstall(), 12);
  t.equal(guardOf([1, 2], false).ticksUntilInstall(), 0);
});
