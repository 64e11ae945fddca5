/** Tokens and permissions on a cluster of real processes, one of them a witness, through the client, HTTP and kvctl. */
import { on } from 'node:events';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { connect, type KvdClient, op } from '@kvd/client';
import t from 'tap';
import { jsonLines, kvctlBin, type RunResult, runProgram, startCluster } from '../support/cluster.js';

const cluster = await startCluster({ replicas: 3, witnesses: [3], flags: ['--log-reads'] });
t.teardown(() => cluster.close());
const clients: KvdClient[] = [];
t.teardown(() => Promise.all(clients.map((client) => client.close())));
/** The token of an admin, from the second test on. */
let admin = '';

async function client(token: string, id = 1): Promise<KvdClient> {
  const opened = await connect({ endpoints: cluster.address(id), token });
  clients.push(opened);
  return opened;
}

function kvctl(words: readonly string[], token = ''): Promise<RunResult> {
  const file = path.join(cluster.dir, 'token');
  writeFileSync(file, token);
  const shown = token === '' ? [] : ['--token-file', file];
  return runProgram(kvctlBin, [...words, ...shown, '-o', 'json', '-e', cluster.endpoints.join(',')]);
}

async function secretOf(words: readonly string[], token = ''): Promise<string> {
  const result = await kvctl(words, token);
  const [line = {}] = jsonLines(result);
  if (typeof line['token'] !== 'string') throw new Error(`${words.join(' ')}: ${result.stderr}`);
  return line['token'];
}

async function ask(id: number, route: string, token = '', method = 'GET'): Promise<Response> {
  const headers = token === '' ? {} : { authorization: `Bearer ${token}` };
  return fetch(`http://${cluster.address(id)}${route}`, { method, headers });
}

async function status(id: number, route: string, token = '', method = 'GET'): Promise<number> {
  const response = await ask(id, route, token, method);
  await response.arrayBuffer();
  return response.status;
}

/** Waits until a replica has logged this event with all of these fields. */
function logged(event: string, fields: Readonly<Record<string, unknown>>): Promise<true> {
  const isIt = (text: string): boolean => {
    if (!text.includes(`"event":"${event}"`)) return false;
    const line = JSON.parse(text) as Record<string, unknown>;
    return Object.entries(fields).every(([name, value]) => line[name] === value);
  };
  return cluster.waitFor(`${event} in a log`, () =>
    Promise.resolve(
      cluster.ids.some((id) => cluster.log(id).split('\n').some(isIt)) ? (true as const) : undefined,
    ),
  );
}

t.test(
  'tokens are created first, and their permissions are enforced once authentication is enabled',
  async (t) => {
    const ann = await secretOf([
      'token',
      'create',
      'ann',
      '--read',
      'd/',
      '--read',
      'b/',
      '--write',
      'a/',
      '--ttl',
      '1d',
    ]);
    const kv = await client(ann);
    await kv.put('a/1', 'before');
    admin = await secretOf(['auth', 'enable']);
    t.match(admin, /^kvd_[\w-]{43}$/);

    t.comment('a client that has shown its token goes on');
    await kv.put('a/1', 'after');
    t.equal((await kv.get('a/1'))?.text(), 'after');
    await t.rejects(kv.put('b/1', 'x'), { code: 'KVD_FORBIDDEN', outcome: 'not-done' });
    await t.rejects(kv.get('c'), { code: 'KVD_FORBIDDEN' });
    await t.rejects(kv.count({ prefix: '' }), { code: 'KVD_FORBIDDEN' });

    t.comment('HTTP, at every replica');
    for (const id of cluster.ids) {
      t.equal(await status(id, '/v1/kv/a/1', ann), 200);
      t.equal(await status(id, '/v1/kv/c', ann), 403);
      t.equal(await status(id, '/v1/folders?prefix=d/', ann), 200, 'each --read counts');
      t.equal(await status(id, '/v1/kv/a/1'), 401);
      t.equal(await status(id, '/v1/kv/a/2', ann, 'DELETE'), 200);
      t.equal(await status(id, '/v1/kv/a/2', 'kvd_wrong', 'DELETE'), 401);
      t.equal(await status(id, '/v1/folders?prefix=a/', ann), 200);
      t.equal(await status(id, '/v1/folders', ann), 403);
      for (const route of ['/v1/members', '/v1/snapshot', '/v1/live', '/v1/slots', '/v1/local', '/v1/chaos'])
        t.equal(await status(id, route, ann), 403, `${route} at ${id}`);
      t.equal(await status(id, '/v1/hour', ann), 200);
      for (const route of ['/v1/hour', '/v1/chaos']) t.equal(await status(id, route), 401);
      t.equal(await status(id, '/v1/chaos', admin), 200);
    }

    t.comment('what clients need besides keys');
    t.ok((await kv.revision()) > 0, 'the revision is no secret');
    const backup = path.join(cluster.dir, 'backup');
    t.match(await kvctl(['snapshot', 'save', backup], ann), { code: 4, stderr: /KVD_FORBIDDEN/ });
    t.match(await kvctl(['snapshot', 'save', backup], admin), { code: 0 });

    t.comment('kvctl');
    t.match(await kvctl(['get', 'a/1']), { code: 4, stderr: /KVD_UNAUTHENTICATED/ });
    t.match(await kvctl(['status']), { code: 4, stderr: /KVD_UNAUTHENTICATED/ });
    t.match(await kvctl(['status'], ann), { code: 0 });
    t.match(await kvctl(['compact', '1'], ann), { code: 4, stderr: /KVD_FORBIDDEN/ });
    t.match(jsonLines(await kvctl(['auth', 'status'], ann)), [{ enabled: true, name: 'ann' }]);
    t.match(jsonLines(await kvctl(['token', 'list'], admin)), [{ name: 'admin' }, { name: 'ann' }]);
    const again = await kvctl(['auth', 'enable'], admin);
    t.match(again, { code: 1, stderr: /rights are on already/ }, 'which would end the token of the admin');
    const [change] = jsonLines(await kvctl(['log', 'a/1', '--last', '1'], admin));
    t.match(change, { principal: 'ann' }, 'the history names the token');

    t.comment('the log of the replicas');
    await logged('rights-changed', { what: 'token-create', name: 'ann' });
    const lines = cluster.ids.map((id) => cluster.log(id)).join();
    t.match(lines, /"name":"ann","rights":"[^}]*write \\"a\/\\"[^}]*ends \d+/, 'with the rights that it got');
    await logged('rights-changed', { what: 'auth-enable', name: 'admin' });
    await logged('request-refused', { reason: 'the token ann may not read "c"' });
    await logged('read', { by: 'ann' });
    t.match(await kvctl(['member', 'move-leader'], admin), { code: 0 });
    await logged('leader-hand-over', { by: 'admin' });
    for (const id of cluster.ids)
      for (const secret of [ann, admin]) t.notOk(cluster.log(id).includes(secret), 'no secret in the log');
  },
);

t.test('an unauthenticated client sees only health checks, minimal status and basic metrics', async (t) => {
  for (const id of cluster.ids) {
    for (const route of ['/livez', '/readyz']) t.same(await (await ask(id, route)).json(), { status: 'ok' });
    const little = (await (await ask(id, '/v1/status')).json()) as object;
    // Without TLS, any program on this machine could pose as a replica, and replicas need the member list.
    const shown = ['clusterId', 'id', 'leader', 'members', 'needsToken', 'reachable', 'ready', 'role'];
    t.same(Object.keys(little).sort(), shown, `replica ${id}`);
    const metrics = await (await ask(id, '/metrics')).text();
    t.match(metrics, /^kvd_ready/m);
    t.notMatch(metrics, /kvd_revision/);
    t.equal((await ask(id, '/metrics', 'kvd_wrong')).status, 401);
    const headers = { authorization: 'Bearer kvd_wrong', 'X-Prometheus-Scrape-Timeout-Seconds': '10' };
    const scraped = await fetch(`http://${cluster.address(id)}/metrics`, { headers });
    t.equal(await scraped.text(), metrics, 'to Prometheus, a replica that refuses its token is not down');
    t.match(await (await ask(id, '/metrics', admin)).text(), /kvd_revision/);
    for (const token of ['', 'kvd_wrong'])
      await t.rejects(connect({ endpoints: cluster.address(id), token }), { code: 'KVD_UNAUTHENTICATED' });
  }
});

t.test('revoking a token ends its watches on every replica', async (t) => {
  const ben = await secretOf(['token', 'create', 'ben', '--read', 'a/'], admin);
  const watches = await Promise.all(
    [1, 2].map(async (id) => {
      const watch = (await client(ben, id)).watch({ prefix: 'a/' });
      await watch.started;
      return watch;
    }),
  );
  const ended = Promise.allSettled(
    watches.map(async (watch) => {
      for await (const _event of watch);
    }),
  );
  const second = await secretOf(['token', 'create', 'second', '--admin'], admin);
  t.equal((await kvctl(['token', 'revoke', 'ben'], second)).code, 0);
  for (const end of await ended) t.match(end, { reason: { code: 'KVD_UNAUTHENTICATED' } });

  t.comment('a client gets the new secret from its program');
  let secret = second;
  const kv = await connect({ endpoints: cluster.address(1), token: () => secret });
  clients.push(kv);
  await kv.put('a/1', 'x');
  secret = await secretOf(['token', 'rotate', 'second'], admin);
  await kv.put('a/1', 'y');
  t.equal(await status(1, '/v1/kv/a/1', second), 401);
  t.equal(await status(1, '/v1/kv/a/1', secret), 200);
});

t.test('updating a token changes its permissions and keeps its secret', async (t) => {
  const secret = await secretOf(
    ['token', 'create', 'mover', '--write', 'm/', '--ttl', '1d', '--rate', '50'],
    admin,
  );
  t.equal(await status(1, '/v1/kv/m/1', secret), 404);
  t.equal(await status(1, '/v1/kv/n/1', secret), 403);
  const update = ['token', 'update', 'mover', '--read', 'n/', '--rate', '60'];
  t.equal((await kvctl(update, admin)).code, 0);
  t.equal(await status(2, '/v1/kv/m/1', secret), 403);
  t.equal(await status(2, '/v1/kv/n/1', secret), 404);
  const kv = await client(admin);
  await kv.put('held', 'x');
  const { stdout } = await kvctl(['token', 'list', '-o', 'json'], admin);
  const tokens = stdout
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line));
  t.match(
    tokens.find(({ name }) => name === 'mover'),
    {
      admin: false,
      grants: [{ access: 'read', prefix: 'n/' }],
      ends: String,
      rate: 60,
      held: { sessions: 0 },
    },
  );
  t.ok(
    tokens.some(({ held }) => held.sessions > 0),
    'the holders of sessions are reported',
  );
});

t.test('a token with a rate limit is throttled', async (t) => {
  const slow = await secretOf(['token', 'create', 'slow', '--write', 's/', '--rate', '5'], admin);
  const answers = await Promise.all(Array.from({ length: 20 }, () => status(1, '/v1/kv/s/1', slow)));
  t.ok(answers.includes(429), `some of 20 at once have to wait: ${answers.join(' ')}`);
  const kv = await client(slow);
  await Promise.all(Array.from({ length: 12 }, (_, n) => kv.put(`s/${n}`, 'x')));
  t.equal(await status(1, '/v1/kv/s/1', admin), 200, 'others do not wait, and the client did by itself');
});

/** Resolves at the next process warning that matches. */
async function warning(pattern: RegExp): Promise<void> {
  for await (const [{ message }] of on(process, 'warning')) if (pattern.test(message)) return;
}

t.test("jobs terminate, and run only once, when their token's quota is exhausted", async (t) => {
  const permissions = ['--write', 'kvd/queue/full/', '--max-bytes', '2kB'];
  const token = await secretOf(['token', 'create', 'full', ...permissions], admin);
  const follower = (await cluster.leader()) === 1 ? 2 : 1;
  const kv = await client(token, follower);
  const queue = kv.queue('full');
  const large = 'x'.repeat(5_000);

  const adds = await Promise.allSettled([queue.add(large), queue.add(null, { id: 'http', attempts: 1 })]);
  t.match(adds, [{ status: 'rejected' }, { status: 'fulfilled' }], 'one refused job does not refuse another');
  const taken = await ask(follower, '/v1/queues/full/take', token, 'POST');
  const { claim } = (await taken.json()) as { claim: string };
  const failed = await fetch(`http://${cluster.address(follower)}/v1/queues/full/http/fail?claim=${claim}`, {
    method: 'POST',
    headers: { authorization: `Bearer ${token}` },
    body: large,
  });
  t.match(await failed.json(), { state: 'failed' }, 'over HTTP, the error is cut');
  await queue.drop('http');

  for (const id of ['result', 'steps']) await queue.add(null, { id });
  const runs: string[] = [];
  const unkept = warning(/result is not kept: quota exceeded/);
  const worker = queue.work(
    async (job) => {
      runs.push(job.id);
      await job.setProgress(large);
      if (job.id === 'result') return large;
      await job.step('fits', () => 'x'.repeat(3_100));
      return job.step('charge', () => large);
    },
    { onFailed: () => undefined },
  );
  await unkept;
  await t.rejects(queue.result('steps'), { message: /step 'charge' cannot be stored.*quota exceeded/ });
  t.same(runs, ['result', 'steps']);
  await worker.close();

  const waits = warning(/worker of queue 'full' is waiting for quota/);
  const late = queue.work(() => 'done');
  await waits;
  await queue.drop('steps');
  t.equal(await queue.result((await queue.add(null)).id), 'done', 'a worker goes on when there is space');
  await late.close();

  const stopped = warning(/worker of queue 'other' has stopped/);
  const refused = kv.queue('other').work(() => undefined);
  await stopped;
  t.match(refused.signal.reason, { code: 'KVD_FORBIDDEN' });
  await kvctl(['token', 'revoke', 'full'], admin);
});

t.test('a quota is enforced at every replica and entry point, and is shown next to the usage', async (t) => {
  const team = await secretOf(['token', 'create', 'team', '--write', 't/'], admin);
  const kv = await client(team);
  await kv.put('t/1', 'from before');
  t.match(await kvctl(['token', 'update', 'team', '--max-keys', '2', '--max-bytes', '1kB'], admin), {
    code: 0,
  });
  await kv.put('t/2', 'x');
  const refusal = /quota exceeded: the token team has 2 keys, this adds 1, and --max-keys is 2/;
  await t.rejects(kv.put('t/3', 'x'), { code: 'KVD_FORBIDDEN', outcome: 'not-done', message: refusal });
  await t.rejects(kv.put('t/2', 'x'.repeat(1_000)), { message: /--max-bytes is 1000/ });
  t.match(await kvctl(['put', 't/3', 'x'], team), { code: 4, stderr: refusal });
  const limits = { maxKeys: 2, maxBytes: 1_000, used: { keys: 2, bytes: 18 } };
  for (const id of cluster.ids) {
    t.match(await (await ask(id, '/v1/kv/t/3', team, 'PUT')).text(), refusal, `replica ${id}`);
    t.match(await (await ask(id, '/v1/auth', team)).json(), limits, 'a team sees its own use');
  }
  t.match(
    jsonLines(await kvctl(['token', 'list'], admin)).find(({ name }) => name === 'team'),
    limits,
  );
  const shown = ['token', 'list', '-o', 'text', '--token-file', path.join(cluster.dir, 'token')];
  const { stdout } = await runProgram(kvctlBin, [...shown, '-e', cluster.address(2)]);
  t.match(stdout, /^team {2}write "t\/" {2}keys 2 of 2, size 18 B of 1 kB/m);
  await logged('rights-changed', { what: 'token-limit', rights: 'write "t/", maxKeys 2, maxBytes 1000' });
  await kv.delete('t/1');
  await kv.put('t/3', 'there is room again');

  t.comment('bytes a second');
  const slow = ['token', 'update', 'team', '--max-keys', 'none', '--max-bytes', 'none', '--rate-bytes', '10'];
  t.match(await kvctl(slow, admin), { code: 0 });
  await kv.put('t/4', 'x'.repeat(100_000));
  for (const id of cluster.ids) {
    const answer = await ask(id, '/v1/kv/t/5', team, 'PUT');
    t.match([answer.status, await answer.text()], [429, /10 bytes per second/], `replica ${id}`);
    t.equal(await status(id, '/v1/kv/t/4', team, 'DELETE'), 200, 'deleting does not wait');
  }
  for (const wrong of ['lots', '0', '1XB'])
    t.match(await kvctl(['token', 'update', 'team', '--max-bytes', wrong], admin), {
      code: 2,
      stderr: /expected a size/,
    });
});

t.test('fair scheduling lets a put overtake the queued transactions of another token', async (t) => {
  const flood = await client(await secretOf(['token', 'create', 'flood', '--write', 'kvd/queue/'], admin));
  const kv = await client(admin);
  await Promise.all([kv.put('lone', '1'), flood.queue('q').add(0)]);
  const jobs = Array.from({ length: 500 }, (_, n) => op.enqueue('q', n));
  const all = Array.from({ length: 24 }, () =>
    flood
      .txn()
      .then(...jobs)
      .commit({ timeoutMs: 120_000 }),
  );
  await Promise.race(all);
  const { revision } = await kv.put('lone', '2', { timeoutMs: 120_000 });
  const later = (await Promise.all(all)).filter((done) => done.revision > revision).length;
  t.ok(later >= 12, `${later} of 24 came after it`);
});

t.test("auth recover issues a new admin token only with access to a replica's data directory", async (t) => {
  const data = cluster.dataDir(2);
  const recovered = await secretOf(['auth', 'recover', '--data', data]);
  t.equal(await status(1, '/v1/kv/a/1', admin), 401, 'the lost one has ended');
  t.equal(await status(1, '/v1/kv/a/1', recovered), 200);
  t.match(await kvctl(['auth', 'recover', '--data', cluster.dir]), { code: 2, stderr: /data directory/ });
  t.equal((await kvctl(['auth', 'disable'], recovered)).code, 0);
  t.equal(await status(1, '/v1/kv/a/1'), 200, 'rights are off');
  t.match(await kvctl(['auth', 'recover', '--data', data]), {
    code: 4,
    stderr: /authentication is disabled/,
  });
});
