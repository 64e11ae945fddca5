/** The client either honors every option of a call or rejects the call. Runs against a follower of a real cluster. */
import { tracingChannel } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { compare, connect, type KvdError, op, type TracedRequest, type TxnOperation } from '@kvd/client';
import t from 'tap';
import { startCluster } from '../support/cluster.js';

const cluster = await startCluster({ replicas: 3 });
const leader = await cluster.leader();
const kv = await cluster.connect(cluster.address(cluster.ids.find((id) => id !== leader) ?? leader));
t.teardown(async () => {
  await kv.close();
  await cluster.close();
});

const REFUSED = { code: 'KVD_BAD_REQUEST', outcome: 'not-done' };
const FALSE = { code: 'KVD_CONDITION_FALSE' };
/** Options as plain JavaScript may pass them. */
const loose = (options: object): never => options as never;
const textsOf = async (prefix: string): Promise<string[]> =>
  (await kv.list({ prefix })).map((entry) => `${entry.key}=${entry.text()}`);

t.test(
  'conditions and limits that a call does not support are rejected, and nothing is written',
  async (t) => {
    await kv.put('r/a', '1');
    const lock = await kv.lock.acquire('refusing');
    const mirror = await kv.mirror({ prefix: 'r/' });
    const journal = kv.journal('refusing');
    await journal.append('first');
    const before = await kv.revision();
    const calls: (() => unknown)[] = [
      () => kv.put('r/a', '2', loose({ revision: 1 })),
      () => kv.put('r/a', '2', loose({ ifAbsent: true, revision: 1 })),
      () => kv.delete('r/a', loose({ revision: 1 })),
      () => kv.delete(loose({ prefix: 'r/', limit: 1 })),
      () => kv.delete(loose({ prefix: 'r/', ifRevision: 1 })),
      () => kv.delete({ prefix: 'r/' }, { ifUnchanged: undefined }),
      () => kv.delete({ prefix: 'r/' }, loose({ dryRun: true })),
      () => kv.deleteRange({ prefix: 'r/' }, loose({ to: 'r/a' })),
      () => kv.deleteRange(loose({ prefix: 'r/', form: 'r/b' })),
      () => kv.add('r/a', 1, loose({ ifRevision: 1 })),
      () => kv.add('r/a', 1, loose({ lease: 1 })),
      () =>
        kv
          .txn()
          .then(op.delete('r/a'))
          .commit(loose({ ifAbsent: true })),
      () => kv.transact(loose({ compare: [compare.absent('r/a')], success: [op.delete('r/a')] })),
      ...[
        op.put('r/a', '2', loose({ ifAbsent: true })),
        op.deleteRange(loose({ prefix: 'r/', limit: 1 })),
        Reflect.apply(op.delete, null, ['r/a', { ifRevision: 1 }]) as TxnOperation,
        Reflect.apply(op.get, null, ['r/a', { revision: 1 }]) as TxnOperation,
      ].flatMap((operation) => [
        () => kv.txn().then(operation).commit(),
        () => kv.txn().else(operation).commit(),
      ]),
      () => lock.delete(loose({ prefix: 'r/', limit: 1 })),
      () => journal.append('second', loose({ ifRevision: 1 })),
      () => journal.trim(loose({ before: 2, after: 1 })),
      () => journal.read(loose({ limit: 1 })).next(),
      () => kv.count(loose({ prefix: 'r/', limit: 1 })),
      () => kv.list(loose({ key: 'r/a' })),
      () => kv.history(loose({ revision: 1 })).next(),
      () => kv.watch(loose({ prefix: 'r/', revision: 1 })),
      () => mirror.sync(loose({ revision: 1 })),
      () => kv.election('refusing').leader(loose({ limit: 1 })),
    ];
    for (const call of calls) await t.rejects((async () => call())(), REFUSED, String(call));
    t.equal(await kv.revision(), before);
    mirror.close();
    await lock.release();
  },
);

t.test(
  'harmless options can be shared between calls, and also take effect when passed together with a prefix',
  async (t) => {
    const shared = { timeoutMs: 20_000, principal: 'tidy', consistency: 'linearizable', revision: undefined };
    await kv.put('s/a', '1', loose(shared));
    t.equal((await kv.get('s/a', loose(shared)))?.text(), '1');
    t.equal(['s/b', 's/c'].map(op.delete).length, 2);
    const { revision } = await kv.delete(loose({ prefix: 's/', reason: 'spring' }), loose(shared));
    t.match((await kv.history({ fromRevision: revision }).next()).value, {
      principal: 'tidy',
      reason: 'spring',
    });
  },
);

t.test('ifUnchanged requires the key to be as it was read, including when it was absent', async (t) => {
  const lock = await kv.lock.acquire('unchanged');
  for (const [key, writer] of [
    ['u/plain', kv],
    ['u/fenced', lock],
  ] as const) {
    const absent = await kv.get(key);
    await writer.put(key, 'first', { ifUnchanged: absent });
    await t.rejects(writer.put(key, 'second', { ifUnchanged: absent }), FALSE);
    await t.rejects(writer.delete(key, { ifUnchanged: absent }), FALSE);
    const seen = await kv.get(key);
    await writer.put(key, 'third', { ifUnchanged: seen });
    await t.rejects(writer.delete(key, { ifUnchanged: seen }), FALSE);
    t.match(await kv.txn().if(compare.unchanged(key, seen)).commit(), { succeeded: false });
    await t.rejects(writer.put('u/other', 'x', { ifUnchanged: seen }), {
      ...REFUSED,
      message: /another key/,
    });
    await t.rejects(writer.put(key, 'x', loose({ ifUnchanged: Promise.resolve(seen) })), REFUSED);
    t.match(await writer.delete(key, { ifUnchanged: await kv.get(key) }), { deleted: 1 });
  }
  await lock.release();
});

t.test('values can be parsed as JSON wherever they are returned', async (t) => {
  const { revision } = await kv.put('j/a', '{"on":true}');
  await kv.journal('json').append('[1]');
  await kv.delete('j/a');
  await kv.put('j/b', 'plain');
  t.same((await kv.get('j/a', { revision }))?.json<{ on: boolean }>(), { on: true });
  t.same((await kv.journal('json').read().next()).value?.json(), [1]);
  const told: unknown[] = [];
  for await (const { events } of kv.history({ key: 'j/a' })) told.push(events[0]?.json());
  t.strictSame(told, [{ on: true }, undefined]);
  const plain = await kv.get('j/b');
  t.throws(() => plain?.json(), { name: 'SyntaxError', message: /'j\/b' is not valid JSON/ });
});

t.test('list() returns at most 10,000 entries unless a limit is given', async (t) => {
  for (let part = 0; part < 10; part++)
    await kv
      .txn()
      .then(...Array.from({ length: 1_000 }, (_, i) => op.put(`l/${part}/${i}`, '')))
      .commit();
  t.equal((await kv.list({ prefix: 'l/' })).length, 10_000);
  await kv.put('l/more', '');
  await t.rejects(kv.list({ prefix: 'l/' }), { code: 'KVD_TOO_LARGE' });
  t.equal((await kv.list({ prefix: 'l/', limit: 20_000 })).length, 10_001);
});

t.test('a prefix is restored to its state at a revision or a time', async (t) => {
  await kv.put('f/a', '1');
  const { revision } = await kv.put('f/b', '2');
  const { wallMs = 0 } = (await kv.history({ fromRevision: revision }).next()).value ?? {};
  // Timestamps in the log have the resolution of the leader's ticks.
  const isLater = async (): Promise<boolean> => {
    const fromRevision = (await kv.put('tick', '')).revision;
    return ((await kv.history({ fromRevision }).next()).value?.wallMs ?? 0) > wallMs + 200;
  };
  while (!(await isLater()));
  await kv.delete('f/a');
  await kv.put('f/c', '3');
  const plan = await kv.restore({ prefix: 'f/', at: new Date(wallMs + 100), dryRun: true });
  t.match(plan, {
    put: 1,
    deleted: 1,
    same: 1,
    changes: [
      { type: 'put', key: 'f/a' },
      { type: 'delete', key: 'f/c' },
    ],
  });
  t.same(await textsOf('f/'), ['f/b=2', 'f/c=3']);
  await kv.put('f/b', 'meanwhile');
  await t.rejects(kv.restore({ prefix: 'f/', revision, ifUnchangedSince: plan.ifUnchangedSince }), FALSE);
  await t.rejects(kv.restore({ revision }), REFUSED);
  await t.rejects(kv.restore({ prefix: 'f/', revision: 0 }), REFUSED);
  t.match(await kv.restore({ prefix: 'f/', revision }), {
    put: 2,
    deleted: 1,
    revision: await kv.revision(),
  });
  t.same(await textsOf('f/'), ['f/a=1', 'f/b=2']);
});

t.test(
  "an error's stack includes the awaiting function, and an argument error names the invalid argument",
  async (t) => {
    const calls = [
      () => kv.put('e', '', { lease: 12_345 }),
      () => kv.get('e', { revision: 2 ** 40 }),
      () => kv.lease.revoke(12_345),
    ];
    async function theProgram(call: () => Promise<unknown>): Promise<void> {
      await call();
    }
    for (const call of calls)
      t.match(await theProgram(call).catch((error: KvdError) => error.stack), /theProgram/);
    await t.rejects(kv.put('e', loose({})), { message: /^the value must be/ });
    await t.rejects(kv.put(loose({}), ''), { message: /^the key must be/ });
  },
);

t.test('each call is published once on the tracing channel', async (t) => {
  const told: TracedRequest[] = [];
  const onEnd = (request: unknown): void => void told.push(request as TracedRequest);
  const { asyncEnd } = tracingChannel('kvd:request');
  asyncEnd.subscribe(onEnd);
  await kv.put('t', '1');
  await kv.put('t', '2', { ifAbsent: true }).catch(() => undefined);
  await kv.get('t');
  asyncEnd.unsubscribe(onEnd);
  const each = { key: 't', endpoint: /^127\.0\.0\.1:\d+$/ };
  t.match(told, [
    { operation: 'put', ...each },
    { operation: 'put', ...each, error: FALSE },
    { operation: 'get', ...each },
  ]);
  t.equal(told.length, 3);
});

t.test('connect() mentions failFast after it times out, and does not wait with failFast', async (t) => {
  const server = createServer((socket) => socket.destroy()).listen(0, '127.0.0.1');
  t.teardown(() => server.close());
  await once(server, 'listening');
  const endpoints = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  await t.rejects(connect({ endpoints, timeoutMs: 2_000 }), { code: 'KVD_UNAVAILABLE', message: /failFast/ });
  await t.rejects(connect({ endpoints, timeoutMs: 600_000, failFast: true }), {
    message: /^no endpoint responded \(/,
  });
});

t.test('a put that close() could not complete fails with an error that names it', async (t) => {
  const unlucky = await cluster.connect();
  await cluster.close();
  const left = t.rejects(unlucky.put('c/left', '1'), { code: 'KVD_CLOSED', message: /put 'c\/left'/ });
  await unlucky.close();
  await left;
});
