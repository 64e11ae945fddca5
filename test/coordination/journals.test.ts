/** Journals on real replicas: through the client, kvctl and HTTP, and while leaders are killed and paused. */
import { compare, type KvdClient, KvdError, op } from '@kvd/client';
import t, { type Test } from 'tap';
import { jsonLines, kvctlBin, runProgram, startCluster, type TestCluster } from '../support/cluster.js';
import { type ObservedEntry, journalViolations } from './support/journal-checker.js';

t.setTimeout(280_000);

const all = async <T>(list: AsyncIterable<T>): Promise<T[]> => {
  const found: T[] = [];
  for await (const each of list) found.push(each);
  return found;
};

async function clientOf(t: Test, cluster: TestCluster): Promise<KvdClient> {
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  return kv;
}

t.test('the invariant checker detects duplicate, misnumbered, lost and phantom entries', async (t) => {
  const writes = { acknowledged: new Map([['a', 1]]), open: new Set(['b']) };
  const judge = (...texts: readonly string[]) =>
    journalViolations(
      texts.map((text, i) => ({ index: i + 1, text })),
      writes,
    );
  t.same([judge('a'), judge('a', 'b')], [[], []]);
  t.match(judge('a', 'a'), [/twice/, /told 1/]);
  t.match(judge('b', 'a'), [/told 1/]);
  t.match(judge('b'), [/lost/]);
  t.match(judge('a', 'c'), [/nobody wrote/]);
  t.match(journalViolations([{ index: 2, text: 'b' }], { ...writes, acknowledged: new Map() }), [
    /comes after 0/,
  ]);
});

t.test('one replica', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());

  t.test('entries are numbered from 1, hold text or bytes, and record their principal', async (t) => {
    const kv = await clientOf(t, cluster);
    const orders = kv.journal('orders');
    t.same(await orders.bounds(), { first: 1, last: 0 });
    t.same(await all(orders.read()), []);
    t.same(await orders.append('one', { principal: 'me' }), { index: 1 });
    t.same(await orders.appendAll(['two', Buffer.of(0, 255)]), { first: 2, last: 3 });
    const [first, second, third] = await all(orders.read({ from: 1 }));
    t.match(first, { index: 1, principal: 'me' });
    t.ok(Math.abs((first?.wallMs ?? 0) - Date.now()) < 60_000);
    t.same([first?.text(), second?.text(), [...(third?.value ?? [])]], ['one', 'two', [0, 255]]);
    t.same(await orders.bounds(), { first: 1, last: 3 });
    await t.rejects(orders.appendAll([]), { code: 'KVD_BAD_REQUEST' });
    await t.rejects(orders.appendAll(Array.from({ length: 1025 }, () => '')), { code: 'KVD_TOO_LARGE' });
    for (const name of ['', 'a/b', 'a\n'])
      t.throws(() => kv.journal(name), { code: 'KVD_BAD_REQUEST' }, name);
    for (const from of [0, -1, 1.5]) await t.rejects(all(orders.read({ from })), { code: 'KVD_BAD_REQUEST' });
  });

  t.test('numbering continues after everything was deleted or trimmed', async (t) => {
    const kv = await clientOf(t, cluster);
    const journal = kv.journal('trimmed');
    await journal.appendAll(['1', '2', '3', '4']);
    t.match(await journal.trim({ before: 3 }), { deleted: 2 });
    t.same(
      (await all(journal.read())).map(({ index }) => index),
      [3, 4],
    );
    await t.rejects(all(journal.read({ from: 2 })), { code: 'KVD_COMPACTED' });
    await kv.delete({ prefix: 'kvd/' });
    t.same(await journal.bounds(), { first: 5, last: 4 });
    t.same(await journal.append('5'), { index: 5 });
    t.match(await all(kv.journals()), [
      { name: 'orders', last: 3 },
      { name: 'trimmed', last: 5 },
    ]);
  });

  t.test('a transaction appends entries atomically with other changes', async (t) => {
    const kv = await clientOf(t, cluster);
    const order = kv
      .txn()
      .if(compare.absent('order/17'))
      .then(
        op.put('order/17', 'x'),
        op.append('sold', '17'),
        op.append('sold', 'again'),
        op.append('log', '17'),
      );
    const { results } = await order.commit();
    t.same(
      results.slice(1),
      [1, 2, 1].map((index) => ({ type: 'appended', index })),
    );
    t.match(await order.commit(), { succeeded: false });
    t.same(await kv.journal('sold').bounds(), { first: 1, last: 2 });
  });

  t.test(
    'a following reader receives new entries, and ends when its signal aborts or its client closes',
    async (t) => {
      const [kv, other] = [await clientOf(t, cluster), await clientOf(t, cluster)];
      const journal = kv.journal('followed');
      await journal.append('1');
      const end = new AbortController();
      const seen: number[] = [];
      const bySignal: number[] = [];
      const byClose: number[] = [];
      const collect = async (entries: AsyncIterable<{ index: number }>, indexes: number[]) => {
        for await (const { index } of entries) indexes.push(index);
      };
      const ended = Promise.all([
        collect(kv.journal('followed').read({ follow: true, signal: end.signal }), bySignal),
        collect(other.journal('followed').read({ from: 3, follow: true }), byClose),
      ]);
      for await (const { index } of journal.read({ from: 1, follow: true })) {
        seen.push(index);
        if (index < 5) await journal.append('more');
        else break;
      }
      t.same(seen, [1, 2, 3, 4, 5]);
      const last = kv.journal('followed').read({ from: 5, follow: true });
      t.match(await last.next(), { value: { index: 5 } });
      await cluster.waitFor('both readers', () => (bySignal.includes(5) && byClose.includes(5)) || undefined);
      end.abort();
      await other.close();
      await ended;
      t.same(bySignal, [1, 2, 3, 4, 5]);
      t.same(byClose, [3, 4, 5]);
      await last.return();
    },
  );

  t.test('a following reader continues past a gap', async (t) => {
    const kv = await clientOf(t, cluster);
    const journal = kv.journal('loaded');
    const url = `http://${cluster.address(1)}/v1/journals/loaded?follow&limit=3`;
    const response = await fetch(url);
    const readers = [journal.read({ follow: true }), journal.read({ from: 1, follow: true })];
    const first = readers.map((reader) => reader.next());
    // Responses arrive in request order, so after this call the readers have reached the end.
    await journal.bounds();
    const load = (index: number) =>
      kv.put(`kvd/journal/loaded/${String(index).padStart(16, '0')}`, `${index}`);
    await load(501);
    t.match(await Promise.all(first), [{ value: { index: 501 } }, { value: { index: 501 } }]);
    await journal.trim({ before: 502 });
    const second = readers.map((reader) => reader.next());
    await load(700);
    t.match(await Promise.all(second), [{ value: { index: 700 } }, { value: { index: 700 } }]);
    await journal.append('next');
    t.same(jsonLines({ stdout: await response.text() }), [
      { index: 501, value: '501' },
      { index: 700, value: '700' },
      { index: 701, value: 'next' },
    ]);
    await Promise.all(readers.map((reader) => reader.return()));
    await t.rejects(all(journal.read({ from: 1 })), { code: 'KVD_COMPACTED' });
  });

  t.test('the cluster enforces the retention policy itself, without a client', async (t) => {
    const kv = await clientOf(t, cluster);
    const journal = kv.journal('short');
    await journal.appendAll(Array.from({ length: 30 }, (_, i) => `${i}`));
    await journal.setRetention({ keepEntries: 10 });
    const firstIs = (first: number): Promise<true> =>
      cluster.waitFor(`the first entry to be ${first}`, async () =>
        (await journal.bounds()).first === first ? true : undefined,
      );
    await firstIs(21);
    await journal.append('30');
    await firstIs(22);
    await journal.setRetention({ keepMs: 200 });
    await firstIs(32);
    t.same(await journal.append('31'), { index: 32 });
  });
});

t.test('kvctl and HTTP append and read, at a follower too', async (t) => {
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  const leader = await cluster.leader();
  const follower = cluster.address(cluster.ids.find((id) => id !== leader) ?? 0);
  const kvctl = (...args: readonly string[]) => runProgram(kvctlBin, ['-e', follower, 'journal', ...args]);
  const http = (path: string, init?: RequestInit) => fetch(`http://${follower}/v1/journals${path}`, init);
  t.match(await kvctl('append', 'log', 'one'), { code: 0, stdout: '1\n' });
  const posted = await http('/log', { method: 'POST', body: 'two' });
  t.same([posted.status, await posted.json()], [200, { index: 2 }]);
  const again = { method: 'POST', body: 'three', headers: { 'Idempotency-Key': 'k' } };
  t.same(
    [await (await http('/log', again)).json(), await (await http('/log', again)).json()],
    [{ index: 3 }, { index: 3 }],
  );

  const lines = ['one', 'two', 'three'].map((value, i) => ({ index: i + 1, value }));
  t.same(jsonLines(await kvctl('read', 'log', '-o', 'json')), lines);
  t.same(jsonLines({ stdout: await (await http('/log?from=2')).text() }), lines.slice(1));
  t.match(await kvctl('read', 'log', '--from', '3', '--', 'sh', '-c', 'cat; echo $KVD_ENTRY_INDEX'), {
    code: 0,
    stdout: '{"index":3,"value":"three"}\n3\n',
  });
  t.match(jsonLines({ stdout: await (await http('')).text() }), [{ name: 'log', last: 3 }]);

  const stream = (await http('/log?from=3&follow=true')).body?.pipeThrough(new TextDecoderStream());
  const reader = stream?.getReader();
  t.match(await reader?.read(), { value: '{"index":3,"value":"three"}\n' });
  const followed = kvctl('read', 'log', '--follow', '--limit', '4');
  await kvctl('append', 'log', 'four');
  t.match(await reader?.read(), { value: '{"index":4,"value":"four"}\n' });
  await reader?.cancel();
  t.match(await followed, { code: 0, stdout: /\n4\tfour\n$/ });

  t.match(await kvctl('trim', 'log', '--before', '3'), { code: 0, stdout: /^deleted 2/ });
  t.match(await kvctl('read', 'log', '--from', '1'), { code: 4, stderr: /KVD_COMPACTED/ });
  t.equal((await http('/log?from=1')).status, 410);
  for (const [path, method, status] of [
    ['/a%2Fb', 'POST', 400],
    ['/log', 'PUT', 405],
    ['/log?from=0', 'GET', 400],
    ['/log?form=1', 'GET', 400],
  ] as const)
    t.equal((await http(path, { method })).status, status, `${method} ${path}`);
});

t.test('each entry is stored exactly once while leaders are killed and paused', async (t) => {
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  const [one, two, reader] = [
    await clientOf(t, cluster),
    await clientOf(t, cluster),
    await clientOf(t, cluster),
  ];
  const acknowledged = new Map<string, number>();
  const open = new Set<string>();
  let isOver = false;
  const write = async (kv: KvdClient, name: string): Promise<void> => {
    for (let i = 1; !isOver; i += 1) {
      const text = `${name} ${i}`;
      open.add(text);
      try {
        const { index } = await kv.journal('j').append(text);
        acknowledged.set(text, index);
        open.delete(text);
      } catch (error) {
        // The append definitely had no effect.
        if (error instanceof KvdError && error.outcome === 'not-done') open.delete(text);
        else if (!(error instanceof KvdError)) throw error;
      }
    }
  };
  const writers = [one, two].flatMap((kv, i) => Array.from({ length: 8 }, (_, j) => write(kv, `${i}.${j}`)));
  const seen: ObservedEntry[] = [];
  const following = (async () => {
    for await (const entry of reader.journal('j').read({ from: 1, follow: true }))
      seen.push({ index: entry.index, text: entry.text() });
  })();
  const more = (): Promise<true> => {
    const { length } = seen;
    return cluster.waitFor('more entries', () => (seen.length > length + 50 ? true : undefined));
  };
  await more();
  const killed = await cluster.leader();
  await cluster.kill(killed);
  await more();
  await cluster.restart(killed);
  const paused = await cluster.leader();
  cluster.pause(paused);
  await more();
  cluster.resume(paused);
  await more();
  isOver = true;
  await Promise.all(writers);
  const { last } = await one.journal('j').bounds();
  await cluster.waitFor('the reader', () => (seen.length >= last ? true : undefined));
  await reader.close();
  await following;
  t.same(journalViolations(seen, { acknowledged, open }), []);
  t.ok(acknowledged.size > 200, `${acknowledged.size} entries, ${open.size} of unknown fate`);
  const again = (await all(one.journal('j').read())).map((entry) => ({
    index: entry.index,
    text: entry.text(),
  }));
  t.same(again, seen, 'who reads later sees the same');
  await cluster.waitSameState();
});
