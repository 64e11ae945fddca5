/** Tests client logic that needs no socket: endpoint selection, key ranges and the FIFO queue. */
import { Fifo, KvdError, prefixEnd, type Welcome } from '@kvd/store-protocol';
import t from 'tap';
import { isEmptyRange, toRange } from '../src/bytes.js';
import { EndpointList } from '../src/connection/endpoint-list.js';

const none = () => false;

function welcome(leaderId: number, ...members: [id: number, address: string][]): Welcome {
  const named = members.map(([id, address]) => ({ id, address }));
  return { type: 'welcome', protocolVersion: 1, clusterId: '', replicaId: 1, leaderId, members: named };
}

t.test('the leader is tried first, then configured addresses, then discovered ones', async (t) => {
  const roster = new EndpointList(['a:1', 'b:1'], () => 0);
  t.equal(roster.pick(0, none), 'a:1');
  roster.updateMembers(welcome(3, [1, 'a:1'], [2, 'b:1'], [3, 'c:1'], [4, 'd:1']));
  t.equal(roster.leaderAddress, 'c:1');
  const order: string[] = [];
  for (let next = roster.pick(0, none); next !== null; next = roster.pick(0, (a) => order.includes(a)))
    order.push(next);
  t.same(order, ['c:1', 'a:1', 'b:1', 'd:1']);
});

t.test('a failing address is retried with exponential backoff until it succeeds', async (t) => {
  const roster = new EndpointList(['a:1'], () => 1);
  const waits: number[] = [];
  let nowMs = 0;
  for (let i = 0; i < 10; i++) {
    roster.recordFailure('a:1', nowMs, new Error('refused'));
    t.equal(roster.pick(nowMs, none), null);
    const start = nowMs;
    while (roster.pick(nowMs, none) === null) nowMs += 10;
    waits.push(nowMs - start);
  }
  t.same(waits, [50, 100, 200, 400, 800, 1600, 3200, 5000, 5000, 5000]);
  t.match(roster.errors().get('a:1'), { message: 'refused' });
  roster.recordSuccess('a:1', true);
  t.equal(roster.errors().get('a:1'), undefined);
});

t.test('the address with the fewest failures is preferred, and an avoided address is not used', async (t) => {
  const roster = new EndpointList(['a:1', 'b:1'], () => 0);
  roster.recordFailure('a:1', 0, new Error('x'));
  t.equal(roster.pick(10_000, none), 'b:1');
  roster.avoid('b:1', 10_000, 500);
  t.equal(roster.pick(10_000, none), 'a:1');
  roster.recordFailure('b:1', 10_000, new Error('x'));
  t.equal(roster.mayTry('b:1', 10_100), false, 'a failure does not shorten it');
});

t.test(
  'the cluster counts as replaced when another cluster responds at the addresses of most members',
  async (t) => {
    const foreign = new KvdError('KVD_WRONG_CLUSTER', 'this is cluster d, not c');
    const gone = new KvdError('KVD_UNAVAILABLE', 'refused');
    const setUp = () => {
      const roster = new EndpointList(['a:1', 'stray:1'], () => 0);
      roster.recordSuccess('a:1', true);
      roster.updateMembers(welcome(1, [1, 'a:1'], [2, 'b:1'], [3, 'c:1']));
      return roster;
    };
    const most = setUp();
    most.recordFailure('a:1', 0, foreign);
    t.equal(most.isClusterReplaced(0), false);
    most.recordFailure('b:1', 20, foreign);
    t.equal(most.isClusterReplaced(20), true);

    const longAgo = setUp();
    longAgo.recordFailure('a:1', 0, foreign);
    longAgo.recordSuccess('c:1', true);
    longAgo.recordFailure('b:1', 60_000, foreign);
    t.equal(longAgo.isClusterReplaced(60_000), false, 'the answer of a:1 is too old to count');

    const stray = setUp();
    for (let ms = 0; ms <= 600_000; ms += 5_000) {
      for (const address of ['a:1', 'b:1', 'c:1']) stray.recordFailure(address, ms, gone);
      stray.recordFailure('stray:1', ms, foreign);
      t.equal(stray.isClusterReplaced(ms), false, 'our cluster was never there, and may come back');
    }

    const tunnel = new EndpointList(['tunnel:1'], () => 0);
    tunnel.recordSuccess('tunnel:1', true);
    tunnel.updateMembers(welcome(1, [1, 'a:1'], [2, 'b:1'], [3, 'c:1']));
    t.same(tunnel.indirectEndpoints(), ['tunnel:1']);
    t.same(setUp().indirectEndpoints(), []);
    for (const ms of [0, 20_000])
      for (const address of ['a:1', 'b:1', 'c:1']) tunnel.recordFailure(address, ms, foreign);
    t.equal(tunnel.isClusterReplaced(20_000), false, 'these addresses were only learned');
    for (const ms of [20_000, 30_000]) tunnel.recordFailure('tunnel:1', ms, foreign);
    t.equal(tunnel.isClusterReplaced(30_000), true);

    const smaller = setUp();
    const tryAll = (ms: number): boolean => {
      smaller.recordFailure('a:1', ms, foreign);
      for (const address of ['b:1', 'c:1']) smaller.recordFailure(address, ms, gone);
      return smaller.isClusterReplaced(ms);
    };
    t.equal(tryAll(0), false);
    t.equal(tryAll(9_000), false);
    smaller.recordSuccess('b:1', true);
    t.equal(tryAll(11_000), false, 'our cluster has answered since');
    t.equal(tryAll(21_000), true);
  },
);

t.test('a prefix ends at the first key beyond it', async (t) => {
  t.same([...prefixEnd(Buffer.from('ab'))], [...Buffer.from('ac')]);
  t.same([...prefixEnd(new Uint8Array([1, 0xff]))], [2]);
  t.same([...prefixEnd(new Uint8Array([0xff, 0xff]))], [], 'no upper bound');
  t.same([...prefixEnd(new Uint8Array(0))], [], 'every key');
});

t.test('prefix, from and to bound a range together', async (t) => {
  const text = (given: Parameters<typeof toRange>[0]) => {
    const { from, to } = toRange(given);
    return `${Buffer.from(from).toString()}..${Buffer.from(to).toString()}`;
  };
  t.equal(text({}), '..');
  t.equal(text({ prefix: 'a/' }), 'a/..a0');
  t.equal(text({ prefix: 'a/', from: 'a/5' }), 'a/5..a0');
  t.equal(text({ prefix: 'a/', from: 'a', to: 'b' }), 'a/..a0');
  t.equal(text({ prefix: 'a/', to: 'a/7' }), 'a/..a/7');
  t.equal(isEmptyRange(toRange({ from: 'b', to: 'b' })), true);
  t.equal(isEmptyRange(toRange({ from: 'b' })), false);
});

t.test('a FIFO queue keeps its order when it discards its consumed front', async (t) => {
  const queue = new Fifo<number>();
  let next = 0;
  let expected = 0;
  for (let round = 0; round < 50; round++) {
    for (let i = 0; i < 100 + round; i++) queue.push(next++);
    for (let i = 0; i < 95 + round; i++) if (queue.shift() !== expected++) t.fail(`lost ${expected - 1}`);
  }
  t.equal(queue.length, next - expected);
  queue.filter((item) => item % 2 === 0);
  t.ok([...queue].every((item) => item % 2 === 0));
  t.equal(queue.peek(), expected % 2 === 0 ? expected : expected + 1);
});
