/** connectLog() against replicas on real ports: values, errors, order, failover and readers. */
import { connect, connectLog, type KvdError } from '@kvd/client';
import { Rejection, replayLog } from '@kvd/log-library';
import { test } from 'tap';
import { until } from '../support/kvd-process.js';
import { ClientLogs, metricOf, PATIENT, Recorder } from './support/client-logs.js';

const range = (length: number, first = 1): number[] => Array.from({ length }, (_, i) => first + i);
const failureOf = (call: Promise<unknown>): Promise<KvdError> =>
  call.then(
    (result) => Promise.reject(new Error(`the call has returned ${String(result)}`)),
    (error: unknown) => error as KvdError,
  );

test('a client gets the values, results and errors of log.submit()', async (t) => {
  const logs = new ClientLogs(t);
  const log = await logs.openOne();
  const client = await logs.connect(log);
  const echo = {
    at: new Date(5),
    big: 2n ** 60n,
    bytes: Uint8Array.of(1),
    buffer: Buffer.from('a'),
    half: '\ud800',
  };
  t.strictSame(await client.submit({ echo }), echo);
  t.strictSame(await client.query('echo', echo), echo);
  t.equal(await client.query('later', 7), 7);
  t.equal(await client.query('echo'), undefined);
  t.equal(await client.query('caller'), null);

  const rejected = await failureOf(client.submit({ reject: { missing: 5 } }));
  t.match(rejected, { code: 'KVD_REJECTED', message: 'not allowed', cause: { missing: 5 } });
  t.ok(rejected.cause instanceof Rejection);
  await t.rejects(client.submit('bad'), {
    code: 'KVD_BAD_REQUEST',
    message: 'a bad command',
    outcome: 'not-done',
  });
  await t.rejects(client.submit(false), { code: 'KVD_BAD_REQUEST', message: /check has refused/ });
  await t.rejects(client.submit('forbidden'), { code: 'KVD_FORBIDDEN' });
  await t.rejects(client.submit(new Map()), { code: 'KVD_BAD_REQUEST' });
  await t.rejects(client.submit('x'.repeat(2 ** 20)), { code: 'KVD_TOO_LARGE' });
  await t.rejects(client.submit(1, { signal: AbortSignal.abort() }), { code: 'KVD_CLOSED' });
  await t.rejects(client.submit(1, { key: 'a' } as object), { code: 'KVD_BAD_REQUEST' });
  t.equal((await log.status()).index, 2, 'no refused command was submitted');
  await t.rejects(client.submit({ resultBytes: 2 ** 21 }), { code: 'KVD_RESULT_LOST' });

  for (const name of ['other', 'constructor']) await t.rejects(client.query(name), { code: 'KVD_NOT_FOUND' });
  await t.rejects(client.query('fails'), { code: 'KVD_BAD_REQUEST', message: /queries.fails has thrown/ });
  await t.rejects(client.query('map'), { code: 'KVD_BAD_REQUEST', message: /Map/ });

  const first = await client.submit('once', { id: 'é' });
  t.equal(await log.submit('once', { id: 'é' }), first, 'an id means the same at a replica');
  t.equal(await client.submit('once', { id: 'é' }), first);
  await t.rejects(client.submit('other', { id: 'é' }), { code: 'KVD_IDEMPOTENCY_CONFLICT' });

  const last = client.submit({ echo: 'last' });
  await client[Symbol.asyncDispose]();
  t.equal(await last, 'last');
  const other = await logs.connect(log);
  t.strictSame(await Promise.all([other.query('echo', 1), other.close()]), [1, undefined]);
  await t.rejects(client.submit(1), { code: 'KVD_CLOSED' });
});

test("a replay reports a client's commands like a replica's", async (t) => {
  const logs = new ClientLogs(t);
  const data = t.testdir();
  const log = await logs.openOne({ data, retainBytes: 1e9 });
  const client = await logs.connect(log);
  await client.submit('remote');
  await log.submit('local');
  await client.close();
  await log.close();
  const commands: unknown[] = [];
  await replayLog({ data, machine: new Recorder(), onApplied: ({ command }) => commands.push(command) });
  t.strictSame(commands, ['remote', 'local']);
});

test('refused commands among thousands in flight leave the others in order', async (t) => {
  const logs = new ClientLogs(t);
  const log = await logs.openOne();
  const client = await logs.connect(log);
  const commands = range(10_000).map((n) => (n % 7 === 0 || (n > 2_000 && n < 3_500) ? 'bad' : n));
  const results = await Promise.all(
    commands.map((each) => client.submit(each).catch(({ code }: KvdError) => code)),
  );
  const good = commands.filter((each) => each !== 'bad');
  t.strictSame(logs.machines.get(log)?.commands, good);
  t.strictSame(
    results.filter((each) => each !== 'KVD_BAD_REQUEST'),
    range(good.length),
  );
});

test('a result is kept until the client has it, and a session until it is closed', async (t) => {
  const logs = new ClientLogs(t);
  const log = await logs.openOne();
  const client = await logs.connect(log);
  const results = await Promise.all(range(40).map(() => client.submit({ resultBytes: 1_000_000 })));
  t.ok(results.every((result) => (result as string).length === 1_000_000));
  await until(
    async () => (await metricOf(log, 'kvd_machine_client_result_bytes')) === 0,
    'the acknowledgment',
  );
  t.equal(await metricOf(log, 'kvd_machine_client_sessions'), 1);
  await client.close();
  await until(
    async () => (await metricOf(log, 'kvd_machine_client_sessions')) === 0,
    'the end of the session',
  );
});

test('calls and a reader continue when the leader stops, and nothing is sent without a quorum', async (t) => {
  const logs = new ClientLogs(t);
  const [leader, second, third] = await logs.openCluster();
  const client = await logs.connect(leader);
  const seen: unknown[] = [];
  const reading = (async () => {
    for await (const { command } of client.entries({ from: 1 })) if (seen.push(command) === 3_000) return;
  })();
  const calls = range(3_000).map((n) => client.submit(n));
  await calls[100];
  await leader.close();
  t.strictSame(await Promise.all(calls), range(3_000));
  await reading;
  t.strictSame(seen, range(3_000));
  t.equal(await client.query('count'), 3_000);
  const last: number[] = [];
  for await (const { index } of client.entries({ from: 2_999, follow: false })) last.push(index);
  t.strictSame(last, [2_999, 3_000]);

  await second.close();
  await until(async () => (await third.status()).leader === 0, 'the loss of the leader');
  const late = await logs.connect(third);
  await t.rejects(late.submit(0, { timeoutMs: 200 }), { code: 'KVD_UNAVAILABLE', outcome: 'not-done' });
  await t.rejects(late.submit(0, { id: 'a', timeoutMs: 200 }), { message: /An earlier call with this id/ });
  await t.rejects(late.query('count', undefined, { timeoutMs: 200 }), { code: 'KVD_TIMEOUT' });
  await t.rejects(
    late.entries({ from: 3_001, timeoutMs: 200 }).next(),
    { code: 'KVD_UNAVAILABLE' },
    'it does not look idle',
  );
});

test('a reader tries the other replicas before it reports KVD_COMPACTED', async (t) => {
  const logs = new ClientLogs(t);
  const small = { snapshotSlots: 2, alpha: 2 };
  const all = await logs.openCluster((id) => ({ ...small, retainBytes: id === 3 ? 2 ** 30 : 0 }));
  const [first, second, keeper] = all.sort((a, b) => a.id - b.id);
  await first.transferLeadership(1, PATIENT);
  const client = await logs.connect(first);
  const isTruncated = async () =>
    (await first.status()).firstIndex > 1 && (await second.status()).firstIndex > 1;
  while (!(await isTruncated()))
    await failureOf(client.submit({ reject: {}, padding: new Uint8Array(1_000_000) }));
  for await (const entry of client.entries({ from: 1 })) {
    t.match(entry, { index: 1, rejected: true });
    break;
  }
  await first.removeMember(keeper.id, PATIENT);
  await t.rejects(client.entries({ from: 1 }).next(), { code: 'KVD_COMPACTED' });
});

test('a signal and close() end a waiting reader, which the replica then forgets', async (t) => {
  const logs = new ClientLogs(t);
  const log = await logs.openOne();
  const client = await logs.connect(log);
  const readers = (count: number) =>
    until(async () => (await metricOf(log, 'kvd_machine_client_readers')) === count, `${count} readers`);
  const stop = new AbortController();
  const ends = [client.entries({ signal: stop.signal }), client.entries()].map((entries) =>
    failureOf(entries.next()),
  );
  await readers(2);
  stop.abort();
  await readers(1);
  await client.close();
  await readers(0);
  t.match(await Promise.all(ends), [{ code: 'KVD_CLOSED' }, { code: 'KVD_CLOSED' }]);
});

test('a wrong option or a wrong port is refused with the remedy', async (t) => {
  const logs = new ClientLogs(t);
  const plain = await logs.openOne({ clients: undefined });
  await t.rejects(logs.connect(plain), { code: 'KVD_NOT_FOUND', message: /the option clients/ });
  const log = await logs.openOne({ clients: { check: () => true } }, '2');
  await t.rejects(connect({ endpoints: log.address ?? '' }), { code: 'KVD_WRONG_CLUSTER' });
  await t.rejects(connectLog({ endpoints: 'a:1', token: 'x' } as never), { message: /no option 'token'/ });
  await t.rejects(
    (await logs.connect(log)).entries().next(),
    { code: 'KVD_FORBIDDEN' },
    'nobody reads by default',
  );
  for (const clients of [
    true,
    {},
    { check: async () => undefined },
    { check: () => true, queries: { a: 1 } },
    { check: () => true, query: {} },
  ])
    await t.rejects(logs.openOne({ clients } as object, '3'), {
      code: 'KVD_BAD_REQUEST',
      message: /clients/,
    });
  await t.rejects(logs.open('4', { clients: { check: () => true } }), { message: /clients needs a port/ });
});
