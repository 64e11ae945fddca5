/**
 * Clusters whose network links carry one megabyte per second or less. A message that is retransmitted because its
 * response is late delays everything behind it, which can congest the link permanently. The tests advance time
 * manually.
 */
import type { ReplicaId } from '@kvd/paxos';
import { type Command, encodeCommand, NO_ORIGIN } from '@kvd/store-protocol';
import { test } from 'tap';
import { commit, startWithRoles } from './support/cluster-roles.js';
import type { PendingResponse, ManualCluster } from './support/manual-cluster.js';

const KB = 1000;
const MB = 1000 * KB;

const put = (key: string, bytes: number): Command => ({
  type: 'keyed',
  idempotencyKey: Buffer.from(key),
  command: encodeCommand({
    type: 'put',
    origin: NO_ORIGIN,
    key: Buffer.from(key),
    value: Buffer.alloc(bytes, key),
  }),
});

function burst(cluster: ManualCluster, at: ReplicaId, count: number, bytes: number): PendingResponse[] {
  return Array.from({ length: count }, (_, i) => cluster.mutate(at, put(`b${i}`, bytes), 600_000));
}

/** Advances time until `isSo` is true, and returns the seconds that passed. */
function secondsUntil(cluster: ManualCluster, isSo: () => boolean, ids?: readonly ReplicaId[]): number {
  const from = cluster.nowMs;
  cluster.until(isSo, ids);
  return (cluster.nowMs - from) / 1000;
}

const isDone = ({ response }: PendingResponse): boolean => response?.type === 'result';

for (const [count, bytes, rate] of [
  [8, 500 * KB, MB],
  [400, 10 * KB, MB],
  [4, 900 * KB, 200 * KB],
] as const) {
  const size = (count * bytes) / rate;
  test(`the leader keeps its leadership while ${count} values of ${bytes / KB} KB are sent to its only follower at ${rate / KB} KB/s`, async (t) => {
    const { cluster, leader, follower, third } = await startWithRoles();
    cluster.isolate(third);
    cluster.slowDown(leader, follower, rate);
    const two = [leader, follower];
    const answers = burst(cluster, leader, count, bytes);
    const tookS = secondsUntil(cluster, () => answers.every(isDone), two);
    t.ok(tookS < 1.5 * size + 1, `they took ${tookS} s, the bytes alone take ${size} s`);
    t.strictSame(cluster.leaders(), [leader], 'the leader is still the same');
    const after = cluster.mutate(leader, put('after', 10));
    const afterS = secondsUntil(cluster, () => isDone(after), two);
    t.ok(afterS < size, `a small value after them took ${afterS} s`);
  });

  test(`writes resume when the leader is lost with ${count} values of ${bytes / KB} KB in flight at ${rate / KB} KB/s`, async (t) => {
    const { cluster, leader, follower, third } = await startWithRoles();
    for (const [a, b] of [
      [leader, follower],
      [leader, third],
      [follower, third],
    ] as const)
      cluster.slowDown(a, b, rate);
    burst(cluster, leader, count, bytes);
    cluster.advance((size * 1000) / 2);
    cluster.isolate(leader);
    const two = [follower, third];
    const after = two.map((id) => cluster.mutate(id, put('after', 10), 600_000));
    const tookS = secondsUntil(cluster, () => after.every(isDone), two);
    t.ok(tookS < 3 * size + 2, `a small write took ${tookS} s, the values under way take ${size} s`);
  });
}

/** Counts the large messages that arrive at each replica. */
function countLong(cluster: ManualCluster): Map<ReplicaId, number> {
  const counts = new Map<ReplicaId, number>();
  cluster.onFrame = (to, frame) => {
    if (frame.length > 100 * KB) counts.set(to, (counts.get(to) ?? 0) + 1);
    return frame;
  };
  return counts;
}

test('reads are served while large values are in flight', async (t) => {
  const { cluster, leader, follower, third } = await startWithRoles();
  for (const other of [follower, third]) cluster.slowDown(leader, other, MB);
  const answers = burst(cluster, leader, 8, 500 * KB);
  cluster.advance(500);
  const read = cluster.request(leader, {
    type: 'get',
    timeoutMs: 60_000,
    consistency: 'linearizable',
    key: Buffer.from('b0'),
    revision: 0,
  });
  const tookS = secondsUntil(cluster, () => read.response !== null);
  t.ok(tookS <= 0.2, `it took ${tookS} s`);
  t.notOk(answers.some(isDone), 'the first of the values is still on its way');
  cluster.until(() => answers.every(isDone));
  t.strictSame(cluster.leaders(), [leader]);
});

test('a value is sent over a slow link only once, even if another follower accepted it much earlier', async (t) => {
  const { cluster, leader, follower, third } = await startWithRoles();
  cluster.slowDown(leader, follower, MB);
  const counts = countLong(cluster);
  const answers = burst(cluster, leader, 8, 900 * KB);
  cluster.until(() => answers.every(isDone));
  t.equal(counts.get(follower), undefined, 'nothing has arrived there');
  cluster.until(() => cluster.at(follower).state.revision === cluster.at(third).state.revision);
  cluster.advance(5_000);
  t.strictSame([counts.get(follower), counts.get(third)], [8, 8]);
});

test('a value is sent over a slow link only once, even if the leader is waiting for that follower', async (t) => {
  const { cluster, leader, follower, third } = await startWithRoles();
  cluster.isolate(third);
  cluster.slowDown(leader, follower, MB);
  const counts = countLong(cluster);
  const answers = burst(cluster, leader, 8, 900 * KB);
  cluster.until(() => answers.every(isDone), [leader, follower]);
  cluster.advance(5_000, [leader, follower]);
  t.equal(counts.get(follower), 8);
});

/** The last `alpha` slots stay in the log. The small values that follow the large ones push those out of it. */
const ALPHA = 32;
const SMALL_VALUES = 3 * ALPHA;

for (const [what, change, isCut] of [
  ['the log', { alpha: ALPHA }, false],
  ['a snapshot', { alpha: ALPHA, snapshotSlots: 10 }, true],
] as const) {
  for (const [count, bytes, rate] of [
    [50, 200 * KB, MB],
    [500, 20 * KB, MB],
    [5, 900 * KB, 200 * KB],
  ] as const) {
    const size = (count * bytes) / rate;
    test(`a follower that lacks ${count} values of ${bytes / KB} KB catches up from ${what} at ${rate / KB} KB/s`, async (t) => {
      const { cluster, leader, follower, third } = await startWithRoles(change);
      cluster.isolate(follower);
      for (let i = 0; i < count; i += 1) commit(cluster, leader, put(`k${i}`, bytes));
      for (let i = 0; i < SMALL_VALUES; i += 1) commit(cluster, leader, put('small', 10));
      cluster.advance(2_000);
      for (const other of [leader, third]) {
        cluster.slowDown(other, follower, rate);
        cluster.reconnect(other, follower);
      }
      const { cutThrough } = cluster.at(leader).replica.status();
      t.equal(
        cutThrough > cluster.at(follower).state.appliedThrough,
        isCut,
        'it needs a snapshot only if the log was cut',
      );
      const through = cluster.at(leader).state.appliedThrough;
      const copied: number[] = [];
      const tookS = secondsUntil(cluster, () => {
        const { copying } = cluster.at(follower).replica.status();
        if (copying !== undefined && copying.bytes !== copied.at(-1)) copied.push(copying.bytes);
        return cluster.at(follower).state.appliedThrough >= through;
      });
      t.equal(copied.length > 2, isCut, 'its status says how much it has copied');
      t.same(
        copied,
        copied.toSorted((a, b) => a - b),
      );
      t.ok(tookS < 2 * size + 2, `it took ${tookS} s, the bytes alone take ${size} s`);
    });
  }
}
