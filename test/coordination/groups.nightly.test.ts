/**
 * Group membership tracks live clients: a member that fails is removed automatically, and one that recovers rejoins.
 */
import { once } from 'node:events';
import { connect, type Member } from '@kvd/client';
import { freePorts, LinkProxy } from '@kvd/processes';
import t from 'tap';
import { type ClientProgram, startClientTestBed } from '../support/client-programs.js';
import { startCluster, TestCluster } from '../support/cluster.js';
import { pick } from '../support/random.js';

const TTL_MS = 1_000;
/** A TTL longer than the test, so a member that disappears within it has left explicitly. */
const LONG_MS = 3_600_000;

t.setTimeout(100_000);

const namesOf = (members: readonly Member[]): string[] => members.map((each) => each.text());

t.test('killed or paused members are removed, and resumed members rejoin', async (t) => {
  const { random, cluster, kv, run } = await startClientTestBed(t);
  const group = kv.group('workers');
  const seen = group.observe();
  /** Consumes updates until the group has exactly these members. */
  const until = async (expected: readonly string[]): Promise<void> => {
    const wanted = [...expected].toSorted().join();
    for (;;) {
      const { value } = (await seen.next()) as { value: readonly Member[] };
      if (namesOf(value).toSorted().join() === wanted) return;
    }
  };
  await until([]);

  const children = new Map<string, ClientProgram>();
  const start = async (name: string, ttlMs = TTL_MS): Promise<string> => {
    const child = run('coordination/support/member.mjs', 'workers', name, String(ttlMs));
    children.set(name, child);
    const [id] = (await once(child.stdout, 'data')) as [Buffer];
    return id.toString().trim();
  };
  const names = ['ann', 'bob', 'cleo', 'dan'];
  const ids = new Map<string, string>();
  for (const name of names) ids.set(name, await start(name));
  await until(names);

  const [killed = '', ...paused] = pick(random, names, 3);
  for (const name of paused) children.get(name)?.kill('SIGSTOP');
  children.get(killed)?.kill('SIGKILL');
  const leader = await cluster.leader();
  await cluster.kill(leader);
  const awake = names.filter((name) => name !== killed && !paused.includes(name));
  await until(awake);
  for (const name of paused) children.get(name)?.kill('SIGCONT');
  await until([...awake, ...paused]);
  for (const { id, text } of await group.members())
    t.equal(id, ids.get(text()), 'each has the id that it had');
  await cluster.restart(leader);

  await start('eve', LONG_MS);
  await until([...awake, ...paused, 'eve']);
  children.get('eve')?.stdin.end();
  await until([...awake, ...paused]);
  t.pass('a client that is closed has left its groups');
});

t.test('members are listed in the order of their latest join', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const group = kv.group('g');
  // With a short TTL, a member could expire on a busy machine and rejoin at the end of the list.
  const join = (value: string) => group.join({ value, ttlMs: LONG_MS });
  const first = await join('ann');
  const others = ['eve', 'bob', 'dan', 'cleo', 'fay'];
  for (const name of others) await join(name);
  t.same(namesOf(await group.members()), ['ann', ...others]);

  await kv.delete(`kvd/group/g/${first.id}`);
  const members = await cluster.waitFor('the member to rejoin', async () => {
    const current = await group.members();
    return current.some(({ id }) => id === first.id) ? current : undefined;
  });
  t.same(namesOf(members), [...others, 'ann']);
});

t.test('joining and leaving', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const endpoints = cluster.address(1);
  const kv = await connect({ endpoints });
  const other = await connect({ endpoints });
  t.teardown(() => Promise.all([kv.close(), other.close()]));
  const group = other.group('g');
  const me = await kv.group('g').join({ value: '10.0.0.1', ttlMs: LONG_MS });
  const [member] = await group.members();
  t.match(member, { id: me.id, value: Buffer.from('10.0.0.1') });

  const lists = group.observe();
  t.same(namesOf((await lists.next()).value as Member[]), ['10.0.0.1']);
  // Another client deletes the key by mistake.
  await other.delete(`kvd/group/g/${me.id}`);
  t.same((await lists.next()).value, []);
  t.same(namesOf((await lists.next()).value as Member[]), ['10.0.0.1'], 'it enters again');
  await me.leave();
  await me.leave();
  t.same((await lists.next()).value, []);
  t.notOk(me.signal.aborted, 'to leave is no loss');

  const waiting = lists.next();
  await lists.return?.();
  t.match(await waiting, { done: true }, 'a loop can be left while it waits');
  const stop = new AbortController();
  const stopped = group.observe({ signal: stop.signal });
  await stopped.next();
  stop.abort();
  t.match(await stopped.next(), { done: true });
  const last = other.group('h').observe();
  await last.next();
  const again = await kv.group('h').join();
  t.equal(((await last.next()).value as Member[]).length, 1);
  await kv.close();
  t.match(again.signal.reason, { code: 'KVD_CLOSED' });
  await again.leave();
  t.same((await last.next()).value, []);
  await other.close();
  t.match(await last.next(), { done: true });
  await t.rejects(kv.group('h').join(), { code: 'KVD_CLOSED' });
  t.throws(() => kv.group(''), { code: 'KVD_BAD_REQUEST' });
});

t.test(
  "a client's membership, permit, mirror and replicated object survive a network partition, or report their loss",
  async (t) => {
    const [port = 0] = await freePorts(1);
    const proxy = await LinkProxy.open(port, Math.random, 'all');
    t.teardown(() => proxy.close());
    const flags = ['--listen', `127.0.0.1:${port}`, '--advertise', proxy.address];
    const cluster = new TestCluster([port], { replicas: 1, flags });
    t.teardown(() => cluster.close());
    await cluster.restart(1);
    const kv = await connect({ endpoints: proxy.address, timeoutMs: 60_000 });
    t.teardown(() => kv.close());
    const ttlMs = TTL_MS / 2;
    const group = kv.group('g');
    const me = await group.join({ ttlMs });
    const permit = await kv.semaphore('s', 2).acquire({ ttlMs });
    const mirror = await kv.mirror({ prefix: 'm/' });
    const object = await kv.replicate('o', {
      version: 1,
      ttlMs,
      initial: () => ({ sum: 0 }),
      apply: (state, add: number) => (state.sum += add),
    });

    proxy.set({ type: 'held' });
    const writing = Promise.all([kv.put('m/a', '1'), object.do(1)]);
    await once(permit.signal, 'abort');
    proxy.reset();
    proxy.set({ type: 'open' });
    t.same((await writing)[1], 1);
    await t.rejects(permit.put('x', ''), { code: 'KVD_LOCK_LOST' });
    await mirror.sync();
    t.equal(mirror.get('m/a')?.text(), '1');
    t.equal(await object.do(2), 3);
    await cluster.waitFor('the member', async () =>
      (await group.members()).some(({ id }) => id === me.id) ? true : undefined,
    );
    t.notOk(me.signal.aborted);
  },
);
