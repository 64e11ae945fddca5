/**
 * Tests the client over real sockets against fake replicas with injected faults: what it sends, where and how often,
 * and how its promises settle.
 */
import { compare, connect, KvdClient, op, parseEndpoints, tlsFor } from '@kvd/client';
import { KvdError, type Response, SESSION_IN_FLIGHT_MAX } from '@kvd/store-protocol';
import path from 'node:path';
import { freePorts } from '@kvd/processes';
import t from 'tap';
import { openSocket } from '../src/connection/link.js';
import { FakeCluster, isUserMutation, refusal } from './support/fake-cluster.js';
import { failure, setUp, until } from './support/set-up.js';

function blockEventLoop(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

t.test('close() rejects in-flight operations and leaves no socket or timer behind', async (t) => {
  const held = () =>
    process.getActiveResourcesInfo().filter((name) => ['Timeout', 'TCPSocketWrap'].includes(name)).length;
  const before = held();
  const { cluster, kv } = await setUp(t, 1);
  await kv.put('a', '0');
  t.ok(held() > before);
  cluster.replica(1).misbehave = (request) => isUserMutation(request) || request.type === 'get';
  const put = failure(kv.put('a', '1'));
  const get = failure(kv.get('a'));
  await until(() => cluster.replica(1).requests.length === 4);
  await kv.close();
  t.match(await put, { code: 'KVD_CLOSED', outcome: 'unknown' });
  t.match(await get, { code: 'KVD_CLOSED', outcome: 'not-done' });
  t.match(await failure(kv.get('a')), { code: 'KVD_CLOSED', outcome: 'not-done' });
  t.notOk(
    cluster.commands.some((command) => command.type === 'close-session'),
    'the session stays open, because the outcome of the put can be asked for',
  );
  await cluster.close();
  await until(() => held() <= before);
});

t.test('a leader of another cluster is not used, even if it responds late', async (t) => {
  const [ours, other] = await Promise.all([FakeCluster.start(1), FakeCluster.start(1)]);
  t.teardown(() => Promise.all([ours.close(), other.close()]));
  other.clusterId = 'd'.repeat(32);
  // The client's cluster has no leader at the moment.
  ours.leaderId = 0;
  const endpoints = [...ours.endpoints, ...other.endpoints];
  // The welcome messages are held back, so that the client dials the second address before the first has responded.
  const held = new Map<string, () => void>();
  const connecting = KvdClient.connect({ endpoints, connectTimeoutMs: 60_000 }, (address, options, events) =>
    openSocket(address, options, {
      onResponse: (...answer) => events.onResponse(...answer),
      onWatchMessage: (...told) => events.onWatchMessage(...told),
      onTransferProgress: () => events.onTransferProgress(),
      onClosed: (error) => events.onClosed(error),
      onWelcome: (welcome) => held.set(address, () => events.onWelcome(welcome)),
    }),
  );
  await until(() => held.size === 2);
  const [welcomeOurs, welcomeOther] = endpoints.map((address) => held.get(address));
  welcomeOurs?.();
  const kv = await connecting;
  t.teardown(() => kv.close());
  welcomeOther?.();
  await kv.get('a');
  t.equal(ours.replica(1).requests.length, 1);
  t.equal(other.replica(1).requests.length, 0);
});

/** The error of connect(), or of the first call that fails if the other cluster answers after it. */
async function objectionTo(endpoints: readonly string[]): Promise<unknown> {
  try {
    const kv = await connect({ endpoints });
    for (;;) await kv.get('a');
  } catch (error) {
    return error;
  }
}

for (const lateness of ['is slow', 'is down at first'])
  t.test(`an endpoint of another cluster that ${lateness} closes the client`, async (t) => {
    const [ours, other] = await Promise.all([FakeCluster.start(1), FakeCluster.start(1)]);
    t.teardown(() => Promise.all([ours.close(), other.close()]));
    other.clusterId = 'd'.repeat(32);
    const endpoints = [...ours.endpoints, ...other.endpoints];
    const release = Promise.withResolvers<void>();
    let isDown = lateness === 'is down at first';
    const kv = await KvdClient.connect({ endpoints }, (address, options, events) => {
      if (ours.endpoints.includes(address)) return openSocket(address, options, events);
      const socket = openSocket(address, options, {
        ...events,
        onWelcome: (welcome) => {
          if (!isDown) return void release.promise.then(() => events.onWelcome(welcome));
          socket.close();
          events.onClosed(new KvdError('KVD_UNAVAILABLE', 'down'));
        },
      });
      return socket;
    });
    t.teardown(() => kv.close());
    await kv.put('a', '1');
    isDown = false;
    release.resolve();
    let error: unknown;
    while (error === undefined) await kv.get('a').catch((reason: unknown) => (error = reason));
    t.match(error, { code: 'KVD_WRONG_CLUSTER', message: /belongs to a different cluster than / });
    t.equal(other.replica(1).requests.length, 0);
  });

t.test('endpoints from two clusters are rejected, in any order and proportion', async (t) => {
  const [ours, other] = await Promise.all([FakeCluster.start(1), FakeCluster.start(2)]);
  t.teardown(() => Promise.all([ours.close(), other.close()]));
  other.clusterId = 'd'.repeat(32);
  const [home = ''] = ours.endpoints;
  const [first = '', second = ''] = other.endpoints;
  const refused = { code: 'KVD_WRONG_CLUSTER', message: /belongs to a different cluster than / };
  for (const endpoints of [
    [home, first],
    [first, home],
    [home, first, second],
    [first, second, home],
  ])
    t.match(await objectionTo(endpoints), refused);
  await (await connect({ endpoints: [home, '127.0.0.1:1'] })).close();
  other.clusterId = '';
  t.match(await objectionTo([home, first]), refused, 'the other cluster is still being founded');
  t.match(await objectionTo([first, home]), refused);
  await (await connect({ endpoints: [first, second] })).close();
});

t.test('put, get, count, scan and delete', async (t) => {
  const { kv } = await setUp(t, 1);
  t.same(await kv.put('a', '1'), { revision: 1 });
  t.same(await kv.put('a', Buffer.from('zwölf')), { revision: 2 });
  const entry = await kv.get('a');
  t.match(entry, { key: 'a', createRevision: 1, modRevision: 2, version: 2 });
  t.equal(entry?.text(), 'zwölf');
  t.equal(await kv.get('b'), undefined);
  for (let i = 0; i < 8; i++) await kv.put(`p/${i}`, String(i));
  const keys: string[] = [];
  for await (const { key } of kv.scan({ prefix: 'p/' })) keys.push(key);
  t.same(keys, ['p/0', 'p/1', 'p/2', 'p/3', 'p/4', 'p/5', 'p/6', 'p/7'], 'over several pages');
  const some: string[] = [];
  for await (const found of kv.scan({ from: 'p/2', to: 'p/9', limit: 4, keysOnly: true })) {
    t.equal(found.value.length, 0);
    some.push(found.key);
  }
  t.same(some, ['p/2', 'p/3', 'p/4', 'p/5']);
  t.equal(await kv.count({ prefix: 'p/' }), 8);
  t.equal(await kv.count({ from: 'p/6' }), 2);
  t.same(await kv.delete('a'), { revision: 11, deleted: 1 });
  t.same(await kv.delete('a'), { revision: 11, deleted: 0 });
  t.match(await kv.delete({ prefix: 'p/' }), { deleted: 8 });
  t.equal(await kv.count(), 0);
});

t.test('a key that is not UTF-8 comes back byte for byte', async (t) => {
  const { kv } = await setUp(t, 1);
  const key = new Uint8Array([0xff, 0x00, 0xfe]);
  await kv.put(key, new Uint8Array(0));
  t.same(Buffer.from((await kv.get(key))?.keyBytes ?? []), Buffer.from(key));
});

t.test('an endpoint is HOST:PORT, optionally written as a URL', async (t) => {
  t.same(parseEndpoints('http://127.0.0.1:15000, h:1/,HTTP://[::1]:2/,h:1'), [
    '127.0.0.1:15000',
    'h:1',
    '[::1]:2',
  ]);
  t.same(parseEndpoints(['https://h:1']), ['h:1']);
  for (const wrong of ['http://h', 'http://h:1/v1', 'h:1//', 'h:0', 'ftp://h:1', '', 'http://'])
    t.throws(() => parseEndpoints(wrong), { message: `endpoints: '${wrong}' is not HOST:PORT` });
});

t.test('TLS is used when requested, and then for all endpoints', async (t) => {
  t.equal(tlsFor({ endpoints: ['h:1', 'http://h:2'] }), null);
  t.type(tlsFor({ endpoints: 'h:1, HTTPS://h:2' }), 'function');
  t.type(tlsFor({ endpoints: 'h:1', tls: {} }), 'function');
  const file = path.join(t.testdir({ 'no.pem': 'nothing' }), 'no.pem');
  const wrong: readonly (readonly [Parameters<typeof tlsFor>[0], string | RegExp])[] = [
    [
      { endpoints: 'https://h:1,http://h:2' },
      "endpoints: 'http://h:2' is a plaintext endpoint, but the client uses TLS",
    ],
    [{ endpoints: 'h:1', tls: { ca: '/none' } }, 'tls.ca: cannot read /none: no such file or directory'],
    [{ endpoints: 'h:1', tls: { ca: file } }, `tls.ca: ${file} is not in PEM format`],
    [{ endpoints: 'h:1', tls: { ca: '-----BEGIN CERTIFICATE-----' } }, /^tls\.ca: not a valid certificate/],
    [{ endpoints: 'h:1', tls: { cert: file } }, 'tls.cert: its key is missing'],
    [{ endpoints: 'h:1', tls: { key: file } }, 'tls.key: its certificate is missing'],
  ];
  for (const [options, message] of wrong)
    t.throws(() => tlsFor(options), { code: 'KVD_BAD_REQUEST', message });
});

t.test('an invalid request is rejected before anything is sent', async (t) => {
  const { cluster, kv } = await setUp(t, 1);
  t.equal((await failure(kv.put('', 'x'))).code, 'KVD_BAD_REQUEST');
  t.equal((await failure(kv.get('k'.repeat(5000)))).code, 'KVD_TOO_LARGE');
  t.equal((await failure(kv.put('k', new Uint8Array(1024 * 1024 + 1)))).code, 'KVD_TOO_LARGE');
  t.match(await failure(kv.put('a\ud800', 'x')), { code: 'KVD_BAD_REQUEST', message: /surrogate/ });
  t.match(await failure(kv.put('a', '\udc00')), { code: 'KVD_BAD_REQUEST', message: /surrogate/ });
  t.equal((await failure(kv.deleteRange({}))).code, 'KVD_BAD_REQUEST');
  t.equal((await failure(kv.get('k', { timeoutMs: -1 }))).code, 'KVD_BAD_REQUEST');
  t.equal(cluster.replica(1).requests.length, 0);
  t.equal((await failure(connect({ endpoints: [] }))).code, 'KVD_BAD_REQUEST');
  // Call the client as plain JavaScript would, without type checks.
  const untyped = kv as unknown as Record<string, (...args: unknown[]) => Promise<unknown>>;
  for (const [name, ...args] of [
    ['put', 'a'],
    ['put', 5, '1'],
    ['put', 'a', '1', { ifAbsent: 'true' }],
    ['get'],
    ['delete', null],
    ['put', 'a', '1', null],
    ['put', 'a', '1', { signal: {} }],
    ['transact'],
    ['transact', { success: [{ type: 'swap', key: 'a' }] }],
    ['outcome'],
    ['deleteRange'],
    ['count', null],
    ['setRetention'],
    // A missing bound must not mean every key.
    ['delete', { prefix: null }],
    ['delete', { prefix: undefined }],
    ['deleteRange', { prefix: null }],
    ['deleteRange', { from: null, to: 'b' }],
    ['deleteRange', { from: 'a', to: '' }],
    // A misspelled option could have been meant as a condition or a bound.
    ['put', 'a', '1', { ifAbsnt: true }],
    ['get', 'a', { timeout: 3 }],
    ['count', { prefx: 'a' }],
  ] as [string, ...unknown[]][]) {
    const error = await failure((untyped[name] as (...args: unknown[]) => Promise<unknown>).apply(kv, args));
    t.match(error, { code: 'KVD_BAD_REQUEST', outcome: 'not-done' }, `${name}(${args.join(', ')})`);
  }
  t.equal((await failure((connect as () => Promise<unknown>)())).code, 'KVD_BAD_REQUEST');
  t.equal((await failure(connect({ endpoints: 'no-port' }))).code, 'KVD_BAD_REQUEST');
  const misspelt = { endpoints: cluster.endpoints, timeout: 3 };
  t.match(await failure(connect(misspelt)), {
    code: 'KVD_BAD_REQUEST',
    message: /no option 'timeout'; expected one of endpoints, timeoutMs, /,
  });
  const unnamed = { endpoints: cluster.endpoints, name: 5 as unknown as string };
  t.equal((await failure(connect(unnamed))).code, 'KVD_BAD_REQUEST');
  t.throws(() => op.deletePrefix(undefined as unknown as string), { code: 'KVD_BAD_REQUEST' });
  t.throws(() => compare.value('a', '==' as '=', '1'), { code: 'KVD_BAD_REQUEST' });
  t.equal((await failure(kv.lock.acquire(undefined as unknown as string))).code, 'KVD_BAD_REQUEST');
  t.throws(() => kv.watch({ prefx: 'a' } as object), { message: /no option 'prefx'/ });
  const hasty = { ttlMs: 1_000, tryonce: true };
  t.match(await failure(kv.lock.acquire('a', hasty)), { message: /no option 'tryonce'/ });
  t.equal((await failure(kv.lock.acquire('a', { value: 'x'.repeat(40_000) }))).code, 'KVD_TOO_LARGE');
  t.equal((await failure(kv.scan({ prefix: 'x'.repeat(5000) }).next())).code, 'KVD_TOO_LARGE');
});

t.test('a put whose response was lost is retried on another replica and applied once', async (t) => {
  const { cluster, kv } = await setUp(t, 3);
  await kv.put('a', '0');
  const leader = cluster.replica(1);
  leader.misbehave = (request, _reply, replica) => {
    if (!isUserMutation(request)) return false;
    replica.answer(request);
    void replica.kill();
    return true;
  };
  t.same(await kv.put('a', '1'), { revision: 2 }, 'the stored result');
  t.same([...cluster.applied.values()], [1, 1]);
  const elsewhere = [...cluster.replica(2).mutations, ...cluster.replica(3).mutations];
  t.same(
    elsewhere.map((command) => ('origin' in command ? command.origin.sequence : 0)),
    [2],
    'the same number, not another',
  );
});

t.test('a put that was sent but got no response has an unknown outcome', async (t) => {
  const { cluster, kv } = await setUp(t, 1);
  await kv.put('a', '0');
  cluster.replica(1).misbehave = isUserMutation;
  const error = await failure(kv.put('a', '1', { timeoutMs: 300 }));
  t.match(error, { code: 'KVD_OUTCOME_UNKNOWN', outcome: 'unknown' });
});

t.test('a response that arrived in time is accepted, even if the event loop was blocked', async (t) => {
  const { cluster, kv } = await setUp(t, 1);
  await kv.put('a', '0');
  cluster.replica(1).misbehave = (request, reply, replica) => {
    if (!isUserMutation(request)) return false;
    reply(replica.answer(request));
    // By then the response is in flight and has not been read yet.
    setImmediate(() => blockEventLoop(500));
    return true;
  };
  t.same(await kv.put('a', '1', { timeoutMs: 300 }), { revision: 2 });
});

t.test('connect() gets its full timeout, even if the event loop was blocked', async (t) => {
  const { cluster } = await setUp(t, 1);
  const connecting = connect({ endpoints: cluster.endpoints, connectTimeoutMs: 300 });
  blockEventLoop(500);
  const kv = await connecting;
  t.teardown(() => kv.close());
  t.equal(await kv.get('a'), undefined);
});

t.test('a put that was rejected after a lost attempt has an unknown outcome', async (t) => {
  const { cluster, kv } = await setUp(t, 2);
  await kv.put('a', '0');
  cluster.replica(1).misbehave = (request, _reply, replica) => {
    if (isUserMutation(request)) void replica.kill();
    return isUserMutation(request);
  };
  cluster.replica(2).misbehave = (request, reply) => {
    if (request.type === 'mutate') reply(refusal('KVD_UNAVAILABLE'));
    return request.type === 'mutate';
  };
  t.match(await failure(kv.put('a', '1', { timeoutMs: 500 })), {
    code: 'KVD_OUTCOME_UNKNOWN',
    outcome: 'unknown',
  });
});

t.test('a put that was never sent has the outcome not-done', async (t) => {
  const { cluster, kv } = await setUp(t, 1);
  cluster.replica(1).misbehave = (request) => request.type === 'mutate';
  const silent = await failure(kv.put('a', '1', { timeoutMs: 300 }));
  const never = 'never sent, timed out after 300 ms: ';
  t.match(silent, { code: 'KVD_UNAVAILABLE', outcome: 'not-done' });
  t.equal(silent.message, `${never}no session could be opened: there is no leader, or it has no majority`);
  await kv.close();

  const other = await connect({ endpoints: cluster.endpoints });
  t.teardown(() => other.close());
  cluster.replica(1).misbehave = (request, reply) => {
    reply({ type: 'error', code: 'KVD_UNAVAILABLE', outcome: 'not-done', message: 'no leader is known' });
    return request.type === 'mutate';
  };
  const refused = await failure(other.put('a', '1', { timeoutMs: 300 }));
  t.match(refused, { code: 'KVD_UNAVAILABLE', outcome: 'not-done', message: `${never}no leader is known` });
});

t.test('a put that every replica rejects has the outcome not-done', async (t) => {
  const { cluster, kv } = await setUp(t, 2);
  await kv.put('a', '0');
  for (const replica of cluster.replicas.values()) {
    replica.misbehave = (request, reply) => {
      if (isUserMutation(request)) reply(refusal('KVD_UNAVAILABLE'));
      return isUserMutation(request);
    };
  }
  const error = await failure(kv.put('a', '1', { timeoutMs: 700 }));
  t.match(error, { code: 'KVD_UNAVAILABLE', outcome: 'not-done' });
});

t.test('an operation that fails with a transient error is retried', async (t) => {
  const { cluster, kv } = await setUp(t, 1);
  const codes = ['KVD_UNAVAILABLE', 'KVD_OVERLOADED', 'KVD_OUTCOME_UNKNOWN', 'KVD_STORAGE'] as const;
  let refusals = 0;
  cluster.replica(1).misbehave = (request, reply) => {
    const code = isUserMutation(request) ? codes[refusals++] : undefined;
    if (code !== undefined) reply(refusal(code));
    return code !== undefined;
  };
  t.same(await kv.put('a', '1'), { revision: 1 });
  t.equal(refusals, 5);
});

t.test(
  'an expired session fails the in-flight operations, and the next put uses a new session',
  async (t) => {
    const { cluster, kv } = await setUp(t, 1);
    await kv.put('a', '0');
    cluster.expireSessions();
    const errors = await Promise.all([failure(kv.put('a', '1')), failure(kv.put('b', '1'))]);
    for (const error of errors) t.match(error, { code: 'KVD_SESSION_EXPIRED', outcome: 'unknown' });
    t.same(await kv.put('a', '2'), { revision: 2 });
  },
);

t.test(
  'mutations carry a sequence number and the lowest sequence number still awaiting a response',
  async (t) => {
    const { cluster, kv } = await setUp(t, 1);
    const held: (() => void)[] = [];
    await kv.put('a', '0');
    cluster.replica(1).misbehave = (request, reply, replica) => {
      if (!isUserMutation(request) || held.length > 0) return false;
      held.push(() => reply(replica.answer(request)));
      return true;
    };
    const second = kv.put('a', '1');
    await until(() => held.length === 1);
    await kv.put('b', '2');
    held[0]?.();
    await second;
    await kv.put('c', '3');
    const origins = cluster.replica(1).mutations.flatMap((c) => ('origin' in c ? [c.origin] : []));
    t.same(
      origins.map(({ sequence, lowestUnanswered }) => [sequence, lowestUnanswered]),
      [
        [1, 1],
        [2, 2],
        [3, 2],
        [4, 4],
      ],
    );
  },
);

t.test('the client uses the leader and follows leader changes', async (t) => {
  const cluster = await FakeCluster.start(3);
  t.teardown(() => cluster.close());
  cluster.leaderId = 2;
  const kv = await connect({ endpoints: cluster.replica(1).address });
  t.teardown(() => kv.close());
  await kv.put('a', '0');
  await until(() => cluster.replica(2).requests.length > 0 || (void kv.get('a'), false));
  cluster.elect(3);
  await until(() => cluster.replica(3).requests.length > 0 || (void kv.get('a'), false));
  const before = cluster.replica(1).requests.length;
  await kv.put('a', '1');
  t.equal(cluster.replica(1).requests.length, before);
});

t.test(
  'an unreachable leader address does not stop the client from using a responsive replica',
  async (t) => {
    const { cluster, kv } = await setUp(t, 2);
    cluster.replica(2).address = `127.0.0.1:${(await freePorts(1))[0]}`;
    cluster.elect(2);
    t.same(await kv.put('a', '1'), { revision: 1 });
    t.equal((await kv.get('a'))?.text(), '1');
  },
);

t.test(
  'the client fails over from an unresponsive replica and resends its requests to another',
  async (t) => {
    const { cluster, kv } = await setUp(t, 2);
    await kv.put('a', '0');
    cluster.replica(1).misbehave = () => true;
    const startMs = performance.now();
    t.same(await kv.put('a', '1'), { revision: 2 });
    t.ok(performance.now() - startMs < 3_000, 'within three seconds');
    t.equal(cluster.replica(2).mutations.length > 0, true);
  },
);

t.test('the client fails over from a replica that gives no useful responses', async (t) => {
  const { cluster, kv } = await setUp(t, 2);
  await kv.put('a', '0');
  cluster.replica(1).misbehave = isUserMutation;
  t.same(await kv.put('a', '1'), { revision: 2 });
});

t.test('reads are retried when the connection breaks', async (t) => {
  const { cluster, kv } = await setUp(t, 2);
  await kv.put('a', '0');
  cluster.replica(1).misbehave = (request, _reply, replica) => {
    if (request.type === 'get') void replica.kill();
    return request.type === 'get';
  };
  t.equal((await kv.get('a'))?.text(), '0');
  cluster.replica(2).misbehave = (request) => request.type === 'get';
  t.match(await failure(kv.get('a', { timeoutMs: 200 })), { code: 'KVD_TIMEOUT', outcome: 'not-done' });
});

t.test('a client survives the loss of all replicas and resumes when they return', async (t) => {
  const { cluster, kv } = await setUp(t, 1);
  await kv.put('a', '0');
  await cluster.replica(1).kill();
  const late = kv.put('a', '1');
  await cluster.replica(1).restart();
  t.same(await late, { revision: 2 });
});

t.test('operations beyond the in-flight limit are queued, and rejected once the queue is full', async (t) => {
  const { cluster, kv } = await setUp(t, 1, { inFlightMax: 4, queueMax: 4 });
  await kv.put('a', '0');
  const replies: (() => void)[] = [];
  const replica = cluster.replica(1);
  replica.unansweredMax = 0;
  replica.misbehave = (request, reply) => {
    replies.push(() => reply(replica.answer(request)));
    return true;
  };
  const puts = Array.from({ length: 8 }, (_, i) => kv.put(`k${i}`, 'x'));
  t.match(await failure(kv.put('k9', 'x')), { code: 'KVD_OVERLOADED', outcome: 'not-done' });
  await until(() => replies.length === 4);
  replica.misbehave = () => false;
  for (const reply of replies) reply();
  await Promise.all(puts);
  t.equal(replica.unansweredMax, 4);
  await kv.put('k9', 'x');
});

t.test('a queued operation is unaffected if the caller modifies its buffers', async (t) => {
  const { kv } = await setUp(t, 1, { inFlightMax: 1 });
  const value = Buffer.from('before');
  const puts = [kv.put('a', 'x'), kv.put('b', value)];
  value.fill('!');
  await Promise.all(puts);
  t.equal((await kv.get('b'))?.text(), 'before');
});

t.test('an aborted operation fails immediately and reports whether it may have been applied', async (t) => {
  const { cluster, kv } = await setUp(t, 1);
  await kv.put('a', '0');
  cluster.replica(1).misbehave = () => true;
  const early = AbortSignal.abort(new Error('enough'));
  t.match(await failure(kv.put('a', '1', { signal: early })), { code: 'KVD_CLOSED', outcome: 'not-done' });
  const abort = new AbortController();
  const put = failure(kv.put('a', '1', { signal: abort.signal }));
  const get = failure(kv.get('a', { signal: abort.signal }));
  abort.abort(new Error('enough'));
  t.match(await put, { code: 'KVD_OUTCOME_UNKNOWN', outcome: 'unknown', cause: { message: 'enough' } });
  t.match(await get, { code: 'KVD_CLOSED', outcome: 'not-done' });
});

t.test('many operations can share an abort signal without a listener leak warning', async (t) => {
  const { cluster, kv } = await setUp(t, 1);
  const warnings: string[] = [];
  const onWarning = ({ name }: Error) => warnings.push(name);
  process.on('warning', onWarning);
  t.teardown(() => process.off('warning', onWarning));
  const aborting = new AbortController();
  const { signal } = aborting;
  await Promise.all(Array.from({ length: 100 }, (_, i) => kv.put(`key${i}`, '0', { signal })));
  cluster.replica(1).misbehave = () => true;
  const gets = Array.from({ length: 100 }, () => failure(kv.get('a', { signal })));
  aborting.abort();
  for (const error of await Promise.all(gets)) t.match(error, { code: 'KVD_CLOSED', outcome: 'not-done' });
  // Warnings are emitted in a later iteration of the event loop.
  await new Promise((resolve) => setImmediate(resolve));
  t.same(warnings, []);
});

t.test('if no endpoint responds, connect() reports the error of each one', async (t) => {
  const endpoints = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
  const error = await failure(connect({ endpoints, connectTimeoutMs: 200 }));
  t.equal(error.code, 'KVD_UNAVAILABLE');
  t.match(error.message, new RegExp(`${endpoints[0]}: .*${endpoints[1]}: `));
});

t.test('a response of the wrong type is an error, not a crash', async (t) => {
  const { cluster, kv } = await setUp(t, 1);
  await kv.put('a', '0');
  const page: Response = { type: 'page', entries: [], count: 0, next: null, revision: 1 };
  cluster.replica(1).misbehave = (_request, reply) => {
    reply(page);
    return true;
  };
  t.match(await failure(kv.get('a')), { code: 'KVD_INTERNAL' });
  t.match(await failure(kv.put('a', '1')), { code: 'KVD_INTERNAL', outcome: 'unknown' });
  cluster.replica(1).misbehave = () => false;
});

t.test('puts beyond the in-flight limit of a session are all applied', async (t) => {
  const { kv } = await setUp(t, 1, { inFlightMax: SESSION_IN_FLIGHT_MAX * 2, timeoutMs: 60_000 });
  const count = SESSION_IN_FLIGHT_MAX + 1000;
  const results = await Promise.all(Array.from({ length: count }, (_, i) => kv.put(`k${i % 100}`, 'x')));
  t.equal(new Set(results.map((result) => result.revision)).size, count);
});
