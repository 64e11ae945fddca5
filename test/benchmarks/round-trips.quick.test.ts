/**
 * Performance regression test: the sequential round trips of each operation, from the client to the leader and from the
 * leader to a quorum. They are counted, not timed. BENCHMARKS.md, "Round trips", lists them: change both together.
 */
import { connect, type Job, op } from '@kvd/client';
import { RANGE_COMPARE_KEYS_MAX, toRange } from '@kvd/store-protocol';
import t, { type Test } from 'tap';
import { RoundTripCounter, type RoundTrips } from './support/round-trip-counter.js';

const ONE: RoundTrips = [1, 1];
const TWO: RoundTrips = [2, 2];
/** No keep-alive falls due during the test. */
const LONG = { ttlMs: 3_600_000 };

const counter = await RoundTripCounter.start();
const kv = await counter.run(() => connect({ endpoints: counter.address }));
t.teardown(async () => {
  await counter.run(() => kv.close());
  counter.close();
});
// The first write opens the session.
await counter.run(() => kv.put('a', ''));

async function takes<T>(
  t: Test,
  name: string,
  expected: RoundTrips,
  operation: () => Promise<T>,
): Promise<T> {
  const { result, trips } = await counter.count(operation);
  t.strictSame(trips, expected, name);
  return result;
}

t.test('keys', async (t) => {
  await takes(t, 'put', ONE, () => kv.put('a', '1'));
  await takes(t, 'get', ONE, () => kv.get('a'));
  await takes(t, 'stale get', [1, 0], () => kv.get('a', { consistency: 'stale' }));
  await takes(t, 'transaction', ONE, () => kv.txn().then(op.put('b', '1')).commit());
  await takes(t, 'delete a prefix', ONE, () => kv.delete({ prefix: 'b' }));
  await takes(t, 'two puts, one after the other', TWO, () => kv.put('a', '2').then(() => kv.put('a', '3')));
});

t.test('leases', async (t) => {
  const lease = await takes(t, 'grant a lease', ONE, () => kv.lease.grant(LONG));
  await takes(t, 'put with a lease', ONE, () => kv.put('leased', '', { lease: lease.id }));
  await takes(t, 'renew a lease', ONE, () => lease.keepAliveOnce());
  await takes(t, 'revoke a lease', ONE, () => lease.revoke());
});

t.test('exclusive locks', async (t) => {
  const lock = await takes(t, 'acquire a free lock', ONE, () => kv.lock.acquire('l', LONG));
  t.equal((await counter.run(() => kv.get(lock.key)))?.createRevision, lock.token, 'its fencing token');
  await takes(t, 'fenced put', ONE, () => lock.put('a', '4'));
  await takes(t, 'try a held lock', [3, 3], () =>
    t.rejects(kv.lock.acquire('l', { ...LONG, tryOnce: true })),
  );
  const waiting = kv.lock.acquire('l', LONG);
  await counter.run(async () => undefined);
  const [, next] = await takes(t, 'hand a lock over', TWO, () => Promise.all([lock.release(), waiting]));
  await takes(t, 'release a lock', ONE, () => next.release());
});

t.test('shared locks', async (t) => {
  const shared = { ...LONG, shared: true };
  await takes(t, 'acquire a free lock as shared', ONE, () => kv.lock.acquire('l', shared));
  await takes(t, 'join the holders of a shared lock', TWO, () => kv.lock.acquire('l', shared));
});

t.test('semaphores', async (t) => {
  await takes(t, 'acquire the first permit', ONE, () => kv.semaphore('s', 2).acquire(LONG));
  const permit = await takes(t, 'acquire another permit', TWO, () => kv.semaphore('s', 2).acquire(LONG));
  await takes(t, 'release a permit', ONE, () => permit.release());
});

t.test('elections', async (t) => {
  const leadership = await takes(t, 'campaign unopposed', ONE, () => kv.election('e').campaign('a', LONG));
  await takes(t, 'proclaim', ONE, () => leadership.proclaim('b'));
  await takes(t, 'read the leader', ONE, () => kv.election('e').leader());
  await takes(t, 'resign', ONE, () => leadership.resign());
});

t.test('groups', async (t) => {
  const member = await takes(t, 'join a group', ONE, () => kv.group('g').join(LONG));
  await takes(t, 'list the members', ONE, () => kv.group('g').members());
  await takes(t, 'leave a group', ONE, () => member.leave());
});

t.test('journals', async (t) => {
  await takes(t, 'append to a journal', ONE, () => kv.journal('j').append('x'));
  await takes(t, 'read a journal', ONE, () => kv.journal('j').read().next());
});

t.test('mirrors', async (t) => {
  const mirror = await takes(t, 'open a mirror', ONE, () => kv.mirror({ prefix: 'a' }));
  await takes(t, 'sync a mirror', ONE, () => mirror.sync());
});

t.test('replicated objects', async (t) => {
  const object = {
    ...LONG,
    version: 1,
    initial: () => ({ n: 0 }),
    apply: (state: { n: number }) => ++state.n,
  };
  await takes(t, 'create a replicated object', [6, 6], () => kv.replicate('o', object));
  const instance = await takes(t, 'open a replicated object', [4, 4], () => kv.replicate('o', object));
  await takes(t, 'apply a command', ONE, () => instance.do(null));
  await takes(t, 'sync a replicated object', ONE, () => instance.sync());
});

t.test('job queues', async (t) => {
  const queue = kv.queue('q');
  await takes(t, 'pause a queue', ONE, () => queue.pause());
  await takes(t, 'resume a queue', ONE, () => queue.resume());
  const { id } = await takes(t, 'add a job', ONE, () => queue.add(null));
  let onStart = (_job: Job): void => undefined;
  const nextStart = (): Promise<Job> => new Promise((resolve) => (onStart = resolve));
  const handler = (job: Job): string => {
    onStart(job);
    return 'done';
  };
  await takes(t, 'start a worker and its first job', [4, 3], () => {
    queue.work(handler, LONG);
    return nextStart();
  });
  await takes(t, 'read the result of a finished job', ONE, () => queue.result(id));
  await takes(t, 'add a job and start it', ONE, () => Promise.all([nextStart(), queue.add(null)]));
  await takes(t, 'add a job and await its result', TWO, async () => queue.result((await queue.add(null)).id));
  await takes(t, 'count the jobs', ONE, () => queue.status());
});

t.test('a range with too many keys to compare', async (t) => {
  // The keys of a lock with a longer name are under the prefix of 'crowded', but are not in its queue.
  const crowded = toRange({ prefix: 'kvd/lock/crowded/' });
  for (let first = 0; first <= RANGE_COMPARE_KEYS_MAX; first += 1_000) {
    const success = Array.from({ length: 1_000 }, (_, i) =>
      op.put(`kvd/lock/crowded/other/${first + i}`, ''),
    );
    await counter.run(() => kv.transact({ compares: [], success, failure: [] }));
  }
  const ranges = [{ ...crowded, target: 'count', comparison: '=', number: 0 }] as const;
  await takes(t, 'a range that is too large is rejected only after a read round', ONE, () =>
    t.rejects(kv.transact({ compares: [], ranges, success: [], failure: [] }), { code: 'KVD_TOO_LARGE' }),
  );
  await t.resolves(
    counter.run(() => kv.lock.acquire('crowded', { ...LONG, tryOnce: true })),
    'a lock whose range is too large to compare is still acquired',
  );
});
