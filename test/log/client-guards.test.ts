/** The functions in the option `clients` fail closed, show a caller no stored data, and never hide an earlier result. */
import { once } from 'node:events';
import { KvdError } from '@kvd/client';
import type { QueryContext } from '@kvd/log-library';
import { test } from 'tap';
import { until } from '../support/kvd-process.js';
import { ClientLogs, metricOf, PATIENT, post } from './support/client-logs.js';
import { rawClient } from './support/raw-client.js';

test('only true admits a command', async (t) => {
  const logs = new ClientLogs(t);
  const check = (command: unknown) => (command as { answer: boolean }).answer;
  const log = await logs.openOne({ clients: { check } });
  const client = await logs.connect(log);
  for (const answer of [undefined, null, 0, 1, 'secret', {}]) {
    const refusal = { code: 'KVD_BAD_REQUEST', message: /^(?!.*secret).*only true admits$/ };
    await t.rejects(client.submit({ answer }), refusal);
    t.match(await post(log, 'commands', JSON.stringify({ answer })), refusal);
  }
  t.equal(await client.submit({ answer: true }), 1);
});

test('an unexpected exception goes to the operator, and not to the caller', async (t) => {
  const logs = new ClientLogs(t);
  const lines: string[] = [];
  const broken = () => BigInt('secret') > 0;
  const queries = {
    broken,
    brokenLater: async () => broken(),
    text: () => Promise.reject('secret'),
    meant: () => Promise.reject(new KvdError('KVD_FORBIDDEN', 'not yours')),
  };
  const log = await logs.openOne({
    clients: { check: broken, queries, entries: broken },
    log: (line) => lines.push(line),
  });
  const client = await logs.connect(log);
  const warning = once(process, 'warning');
  const message = /^(?!.*secret).*the replica has logged/;
  for (const name of ['broken', 'brokenLater', 'text']) {
    await t.rejects(client.query(name), { code: 'KVD_BAD_REQUEST', message, cause: undefined });
    t.match(await post(log, `queries/${name}`), { status: 400, message });
    t.match(lines.join('\n'), new RegExp(`"callback":"clients.queries.${name}".*secret`));
  }
  t.match(await warning, [{ message: /queries.broken has thrown SyntaxError.*secret/ }]);
  await t.rejects(client.entries().next(), { code: 'KVD_FORBIDDEN', message });
  await t.rejects(client.submit(1), { code: 'KVD_BAD_REQUEST', message });
  t.match(await post(log, 'commands', '1'), { status: 400, message });
  t.match(lines.join('\n'), /"callback":"clients.check".*secret/);
  await t.rejects(client.query('meant'), { code: 'KVD_FORBIDDEN', message: 'not yours' });
});

test('a command that is repeated with its id gets its first outcome, although the check refuses it now', async (t) => {
  const logs = new ClientLogs(t);
  let isOpen = true;
  const [leader, follower, other] = await logs.openCluster(() => ({ clients: { check: () => isOpen } }));
  const client = await logs.connect(other);
  const send = (log: typeof leader, id: string, body: string) =>
    post(log, 'commands', body, { 'Idempotency-Key': id, 'Kvd-Timeout-Ms': '60000' });
  await t.rejects(client.submit({ reject: { missing: 5 } }, { id: 'r' }), { code: 'KVD_REJECTED' });
  t.match(await send(leader, 'a', '"a"'), { result: 1 });
  isOpen = false;
  t.match(await send(follower, 'a', '"a"'), { status: 200, result: 1 });
  t.match(await send(follower, 'r', '{"reject":{"missing":5}}'), { code: 'KVD_REJECTED', missing: 5 });
  const refused = { code: 'KVD_BAD_REQUEST', message: /check has refused/ };
  t.match(await send(follower, 'a', '"another command"'), refused);
  t.match(await send(follower, 'new', '"a"'), refused);
  const calls = [client.submit('a'), client.submit('a', { id: 'a' }), client.submit('b', { id: 'a' })];
  t.match(await Promise.allSettled(calls), [{ reason: refused }, { value: 1 }, { reason: refused }]);
  await t.rejects(client.submit('a', { id: 'new' }), refused);
  t.equal((await leader.status()).index, 2);
});

test('a query ends at its timeout, or when its caller has gone', async (t) => {
  const logs = new ClientLogs(t);
  const signals: AbortSignal[] = [];
  const wait = (_args: unknown, _caller: unknown, { signal }: QueryContext) => {
    signals.push(signal);
    return new Promise(() => undefined);
  };
  const log = await logs.openOne({ clients: { check: () => true, queries: { wait } } });
  await log.read(() => undefined, PATIENT);
  const begun = async (count: number): Promise<AbortSignal> => {
    await until(() => signals.length === count, 'the query');
    return signals[count - 1] as AbortSignal;
  };
  const aborted = (signal: AbortSignal) => until(() => signal.aborted, 'the signal');
  t.match(await post(log, 'queries/wait', '1', { 'Kvd-Timeout-Ms': '500' }), { code: 'KVD_TIMEOUT' });
  t.match((await begun(1)).reason, { code: 'KVD_TIMEOUT' });

  const leaving = new AbortController();
  const init = { method: 'POST', headers: { 'Kvd-Timeout-Ms': '600000' }, signal: leaving.signal };
  fetch(`http://${log.address}/v1/log/queries/wait`, init).catch(() => undefined);
  const overHttp = await begun(2);
  t.notOk(overHttp.aborted);
  leaving.abort();
  await aborted(overHttp);

  const { ws, request } = await rawClient(log);
  void request({ type: 'query', name: 'wait', args: new Uint8Array(0) });
  const overWebSocket = await begun(3);
  ws.terminate();
  await aborted(overWebSocket);

  const client = await logs.connect(log);
  await t.rejects(client.query('wait', 1, { timeoutMs: 1_000 }), { code: 'KVD_TIMEOUT' });
  await aborted(await begun(4));
  await until(async () => (await metricOf(log, 'kvd_machine_client_pending_bytes')) === 0, 'the release');
});
