/**
 * A mirror matches the cluster at the mirror's revision, while leaders are killed and its process is paused until the
 * events that it missed are compacted. KVD_TEST_SEED=… reproduces the writes.
 */
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { connect } from '@kvd/client';
import t from 'tap';
import { startClientTestBed } from '../support/client-programs.js';
import { kvctlBin, runProgram, startCluster } from '../support/cluster.js';

t.setTimeout(280_000);

interface Told {
  readonly event: string;
  readonly revision: number;
  readonly entries: readonly (readonly [string, string])[];
  readonly compared: number;
  readonly followed: boolean;
}

t.test(
  'a mirror matches the cluster at its revision, even after a pause across a leader crash and a compaction',
  async (t) => {
    const { random, cluster, kv, run } = await startClientTestBed(t);

    /** Changes keys inside and outside the mirrored prefix. Some revisions change many keys. */
    const change = (): Promise<unknown> => {
      const key = `m/${Math.floor(random() * 40)}`;
      const kind = random();
      if (kind < 0.5) return kv.put(key, String(random()));
      if (kind < 0.7) return kv.put(`beside/${key}`, '');
      return kind < 0.95 ? kv.delete(key) : kv.delete({ prefix: `m/${Math.floor(random() * 4)}` });
    };
    const write = async (times: number): Promise<void> => {
      for (let i = 0; i < times; i += 10) await Promise.all(Array.from({ length: 10 }, change));
    };
    await write(100);

    const child = run('coordination/support/mirror-reader.mjs', 'm/');
    const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
    const next = async (): Promise<Told> => {
      const line = await lines.next();
      return JSON.parse(line.done === true ? '{"event":"dead"}' : line.value) as Told;
    };
    t.match(await next(), { event: 'whole' });
    const synced = async (what: string): Promise<number> => {
      const { revision } = await kv.put('beside/last', what);
      const there: [string, string][] = [];
      for await (const entry of kv.scan({ prefix: 'm/' })) there.push([entry.key, entry.text()]);
      child.stdin.write('\n');
      const told = await next();
      t.match(told, { event: 'synced', entries: there, followed: true }, what);
      t.ok(told.revision >= revision, 'it knows that it has everything');
      return told.compared;
    };

    await write(200);
    await synced('after writes');
    for (const sleeps of ['once', 'again']) {
      const leader = await cluster.leader();
      child.kill('SIGSTOP');
      // This also breaks the mirror's connection. Otherwise the events would be buffered in it.
      await cluster.kill(leader);
      await write(150);
      await kv.compact(await kv.revision());
      await write(20);
      child.kill('SIGCONT');
      await synced(`slept past a compaction, ${sleeps}`);
      await cluster.restart(leader);
      await write(50);
      await synced('after the replica came back');
    }
    // Progress notifications arrive every few seconds. If sync() waited for them, this would take minutes.
    for (let i = 0; i < 20; i += 1) await synced('a round trip');
    t.ok((await synced('at the end')) > 10, 'the mirror was compared with the cluster many times');
    child.stdin.end();
    t.match(await next(), { event: 'closed', loop: 'ended', signal: 'KVD_CLOSED' });
  },
);

t.test('closing a mirror ends its change iterators, and revoking its token fails the mirror', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kvctl = async (...words: string[]): Promise<string> => {
    const { stdout } = await runProgram(kvctlBin, [...words, '-o', 'json', '-e', cluster.address(1)]);
    return (JSON.parse(stdout) as { token: string }).token;
  };
  const token = await kvctl('token', 'create', 'reader', '--read', 'm/', '--write', 'w/');
  const admin = await kvctl('auth', 'enable');
  const kv = await connect({ endpoints: cluster.address(1), token: admin });
  t.teardown(() => kv.close());
  const reader = await connect({ endpoints: cluster.address(1), token });
  t.teardown(() => reader.close());

  await t.rejects(kv.mirror({ prefx: 'm/' } as never), { code: 'KVD_BAD_REQUEST' });
  await t.rejects(kv.mirror({}), { code: 'KVD_BAD_REQUEST' }, "every key is { prefix: '' }");
  await t.rejects(reader.mirror({ prefix: '' }), { code: 'KVD_FORBIDDEN' });

  await kv.put('m/ä', '1');
  const mirror = await reader.mirror({ prefix: 'm/' });
  const changes = mirror.changes();
  const left = mirror.changes();
  const waiting = left.next();
  await left.return?.();
  t.same(await waiting, { done: true, value: undefined }, 'a loop can be left while it waits');
  await kv.put('m/ä', '2');
  t.match(await changes.next(), { value: { key: 'm/ä', entry: { version: 2 } } });
  t.equal(mirror.get('m/ä')?.text(), '2');
  t.equal(mirror.get(Buffer.from('m/ä'))?.text(), '2');
  await mirror.sync();

  const other = await reader.mirror({ prefix: 'm/' });
  mirror.close();
  t.match(await changes.next(), { done: true });
  t.throws(() => mirror.get('m/ä'), { code: 'KVD_CLOSED' });
  t.notOk(mirror.signal.aborted, 'closing it is no loss');

  const refused = t.rejects(other.changes().next(), { name: 'KvdError' });
  const lost = once(other.signal, 'abort');
  t.equal(
    (
      await runProgram(kvctlBin, ['token', 'revoke', 'reader', '-e', cluster.address(1)], {
        env: { KVCTL_TOKEN: admin },
      })
    ).code,
    0,
  );
  await refused;
  await lost;
  t.match(other.signal.reason, { code: /KVD_(FORBIDDEN|UNAUTHENTICATED)/ });
  t.throws(() => other.size, { code: other.signal.reason.code });
});
