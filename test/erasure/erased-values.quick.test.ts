/** After an erasure, no route of a follower returns the value from memory: retries, watches, traces and etcd's API. */
/* oxlint-disable unicorn/no-thenable -- the `then` of a transaction in JSON is a list, which nobody awaits */
import { tokenIdOf } from '@kvd/store-protocol';
import t from 'tap';
import { base64, startMembers } from '../../packages/store/etcd/test/json-cluster.js';
import { runCli } from '../../packages/tools/kvctl/src/cli/run-cli.js';
import { startDaemonCluster } from '../support/daemon-cluster.js';

const MARKER = 'a-value-to-be-erased';

const { cluster, follower } = await startMembers(t, startDaemonCluster);
const address = cluster.address(follower.id);

function send(
  method: string,
  path: string,
  body?: string | object,
  headers: Record<string, string> = {},
): Promise<Response> {
  const text = typeof body === 'object' ? JSON.stringify(body) : body;
  return fetch(`http://${address}${path}`, { method, headers, body: text ?? null });
}

async function succeed(...request: Parameters<typeof send>): Promise<string> {
  const response = await send(...request);
  const text = await response.text();
  if (!response.ok) throw new Error(text);
  return text;
}

/** Reads a stream until it contains `end`, and closes it. */
async function readUntil({ body }: Response, end: string): Promise<string> {
  let text = '';
  for await (const chunk of body ?? []) {
    text += Buffer.from(chunk).toString();
    if (text.includes(end)) return text;
  }
  throw new Error(`the stream ended after: ${text}`);
}

t.test('a retry over HTTP says that it was applied, without the value', async (t) => {
  await succeed('PUT', '/v1/kv/retried', MARKER);
  const txn = { then: [{ get: { key: 'retried' } }, { add: { key: 'runs', delta: 1 } }] };
  const request = ['POST', '/v1/txn', txn, { 'idempotency-key': 'once' }] as const;
  t.match(await succeed(...request), MARKER);
  await succeed('POST', '/v1/erase', { key: 'retried' });
  const retry = await send(...request);
  t.equal(retry.status, 410);
  t.match(await retry.json(), { code: 'KVD_SEQUENCE_FORGOTTEN', message: /was applied/ });
  t.same(JSON.parse(await succeed('POST', '/v1/outcome', { idempotencyKey: 'once' })), {
    status: 'answered',
  });
  t.equal(await succeed('GET', '/v1/kv/runs'), '1');
});

t.test('watches from the past, the live trace and the slots have no value', async (t) => {
  // While this watch is open, the replica caches the recent revisions.
  const open = await follower.watch(t, { key: base64('watched/'), range_end: base64('watched0') });
  await open.next();
  const live = await send('GET', '/v1/live');
  const start = await follower.put('watched/a', MARKER);
  t.match(JSON.stringify(await open.next()), base64(MARKER));
  const compare = [{ key: base64('watched/a'), target: 'VALUE', value: base64(MARKER) }];
  await follower.post('kv/txn', {
    compare,
    success: [{ request_put: { key: base64('watched/a'), value: base64(MARKER) } }],
  });
  await succeed('POST', '/v1/erase', { key: 'watched/a' });
  await succeed('PUT', '/v1/kv/watched/end', '');

  const replay = await follower.watch(t, { key: base64('watched/a'), start_revision: start, prev_kv: true });
  await replay.next();
  const { events = [] } = await replay.next();
  t.same(
    events.map(({ type, ...rest }) => [type, Object.keys(rest)]),
    [['DELETE', ['kv']]],
  );
  // etcd's revisions are one higher than kvd's.
  const watch = await send('GET', `/v1/watch?prefix=watched/&from_revision=${start - 1}&previous=true`);
  for (const text of [
    await readUntil(watch, 'watched/end'),
    await readUntil(live, 'watched/end'),
    await succeed('GET', '/v1/slots?last=100'),
  ]) {
    t.match(text, 'watched/a');
    t.notMatch(text, MARKER);
    t.notMatch(text, base64(MARKER));
  }
});

t.test("etcd's API neither counts an erased key nor replays it at the compact revision", async (t) => {
  for (const key of ['paged/1', 'paged/2', 'paged/3']) await follower.put(key);
  const revision = await follower.put('paged/4', MARKER);
  await follower.post('kv/compaction', { revision });
  const countFrom = async (key: string): Promise<unknown> =>
    (await follower.post('kv/range', { key: base64(key), range_end: base64('paged0'), limit: 1, revision }))[
      'count'
    ];
  t.equal(await countFrom('paged/'), '4');
  await succeed('POST', '/v1/erase', { key: 'paged/4' });
  t.equal(await countFrom('paged/1\0'), '2');
  const replay = await follower.watch(t, { key: base64('paged/4'), start_revision: revision });
  await replay.next();
  const response = await replay.next();
  t.ok(response['canceled'] === true || response.events?.[0]?.type === 'DELETE');
  t.notMatch(JSON.stringify(response), base64(MARKER));
});

t.test('kvctl grants the permission to erase, and the token sees only its own erasures', async (t) => {
  for (const name of ['eraser', 'writer'])
    await succeed('POST', '/v1/auth', { create: { name, id: tokenIdOf(name), allKeys: ['write'] } });
  const grants = ['--erase', 'patient/', '--erase-queue', 'mail', '--erase-journal', 'audit'];
  await runCli(['-e', address, 'token', 'update', 'eraser', ...grants]);
  await succeed('POST', '/v1/auth', { enable: { name: 'admin', id: tokenIdOf('admin') } });
  const eraser = { authorization: 'Bearer eraser' };
  const writer = { authorization: 'Bearer writer' };
  t.has(JSON.parse(await succeed('GET', '/v1/auth', undefined, eraser)), {
    grants: [],
    ranges: ['patient', 'kvd/queue/mail', 'kvd/journal/audit'].map((name) => ({
      access: 'erase',
      from: `${name}/`,
      to: `${name}0`,
    })),
  });
  t.equal((await send('POST', '/v1/erase', { key: 'patient/1' }, writer)).status, 403);
  t.equal((await send('GET', '/v1/erasures', undefined, writer)).status, 403);
  await succeed('POST', '/v1/erase', { key: 'patient/1' }, eraser);
  const listed = await succeed('GET', '/v1/erasures', undefined, eraser);
  t.match(listed, 'patient/1');
  t.notMatch(listed, 'watched/a');
});
