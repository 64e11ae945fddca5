/** Fault injection from the console into a local cluster: POST /v1/local on a replica that kvctl started. */
import { readFile } from 'node:fs/promises';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { freePorts } from '@kvd/processes';
import t, { type Test } from 'tap';
import { kvctlBin, localClusterDirectory, runProgram, startCluster } from '../support/cluster.js';

const WAIT_MS = 60_000;

type Json = Record<string, unknown>;

async function ask(port: number, method: string, where: string, body?: object, headers = {}) {
  const response = await fetch(`http://127.0.0.1:${port}${where}`, {
    method,
    headers,
    ...(body !== undefined && { body: JSON.stringify(body) }),
  });
  return { status: response.status, text: await response.text() };
}

async function until(t: Test, what: string, isSo: () => Promise<boolean>): Promise<void> {
  const deadlineMs = performance.now() + WAIT_MS;
  while (!(await isSo())) {
    if (performance.now() > deadlineMs) return void t.fail(`never: ${what}`);
    await sleep(50);
  }
  t.pass(what);
}

t.test('POST /v1/local injects and heals faults in a cluster that kvctl started', async (t) => {
  const dir = localClusterDirectory(t);
  const ports = await freePorts(3);
  const [port = 0] = ports;
  const kvctl = (...words: string[]) =>
    runProgram(kvctlBin, ['-o', 'json', 'cluster', '--dir', dir, ...words]);
  const up = await kvctl('up', '--replicas', '3', '--port', String(port));
  t.equal(up.code, 0, up.stderr);
  const local = async (): Promise<Json & { replicas: Json[] }> =>
    JSON.parse((await ask(port, 'GET', '/v1/local')).text);
  const state = async (id: number) => (await local()).replicas.find((replica) => replica.id === id)?.state;
  const act = async (action: Json, at = port) => {
    const answer = await ask(at, 'POST', '/v1/local', action);
    t.match(answer, { status: 200, text: '{"status":"ok"}\n' }, JSON.stringify(action));
  };
  const statusOf = async (id: number): Promise<Json> =>
    JSON.parse((await ask(port + id - 1, 'GET', '/v1/status')).text);

  t.match(await local(), {
    replicas: [1, 2, 3].map((id) => ({ id, address: `127.0.0.1:${port + id - 1}`, state: 'running' })),
    drills: [{ name: 'crash-acceptor', title: /\w/ }],
  });
  await act({ do: 'pause', replica: 2 });
  t.equal(await state(2), 'paused');
  await act({ do: 'resume', replica: 2 });
  t.equal(await state(2), 'running');
  await act({ do: 'kill', replica: 2 });
  t.equal(await state(2), 'stopped');
  await act({ do: 'wipe', replica: 2 });
  await act({ do: 'restart', replica: 2 });
  await until(t, 'it has fetched everything again', async () => (await statusOf(2)).ready === true);

  await act({ do: 'cut-off', replica: 3 });
  t.equal(await state(3), 'cut-off');
  t.equal((await kvctl('status')).code, 1);
  await until(t, 'the others have lost it', async () => {
    const members = (await statusOf(1)).members as Json[];
    return members.find(({ id }) => id === 3)?.connected === false;
  });
  await act({ do: 'reconnect', replica: 3 });
  await until(t, 'it is back', async () => (await statusOf(3)).ready === true);
  t.equal(await state(3), 'running');

  await act({ do: 'kill-role', replica: 2, role: 'acceptor' });
  t.match(await statusOf(2), { down: ['acceptor'] });
  await act({ do: 'restore-role', replica: 2, role: 'acceptor' });
  await until(t, 'the role is back', async () => ((await statusOf(2)).down as unknown[]).length === 0);

  // Slow down every disk, so that it does not matter which replica is the leader.
  for (const id of [1, 2, 3]) await act({ do: 'slow-disk', replica: id, ms: 400 });
  const beganMs = performance.now();
  t.equal((await ask(port, 'PUT', '/v1/kv/a', {})).status, 200);
  t.ok(performance.now() - beganMs >= 400, 'a put waits for the disks');
  for (const id of [1, 2, 3]) await act({ do: 'slow-disk', replica: id, ms: 0 });

  const leader = Number((await statusOf(1)).leader);
  const follower = [1, 2, 3].find((id) => id !== leader) ?? 0;
  await act({ do: 'slow-disk', replica: follower, ms: 60_000 });
  t.equal((await ask(port, 'PUT', '/v1/kv/held', {}, { 'kvd-principal': 'ada' })).status, 200);
  const explain = (...words: string[]) =>
    runProgram(kvctlBin, ['-e', `127.0.0.1:${port}`, 'explain', ...words]);
  const held = await explain('held');
  t.match(held.stdout, new RegExp(`^put held by ada, operation .*, in slot \\d+ of the log`), held.stderr);
  t.match(held.stdout, new RegExp(`arrived at replica ${leader}, the leader\\n`));
  t.notMatch(held.stdout, new RegExp(`replica ${follower} wrote it to disk`), 'what it says is what happens');
  await act({ do: 'slow-disk', replica: follower, ms: 0 });
  await until(t, 'it gets there when the disk does', async () =>
    new RegExp(`replica ${follower} wrote it to disk`).test((await explain('held')).stdout),
  );

  const refused: readonly [Json, RegExp][] = [
    [{ do: 'kill', replica: 4 }, /there is no replica 4/],
    [{ do: 'kill' }, /replica/],
    [{ do: 'explode', replica: 1 }, /do/],
    [{ do: 'kill-role', replica: 1, role: 'king' }, /role/],
    [{ drill: '--help' }, /drill/],
  ];
  for (const [action, why] of refused) {
    const { status, text } = await ask(port, 'POST', '/v1/local', action);
    t.match([status, text], [400, why], JSON.stringify(action));
  }
  t.equal((await ask(port, 'DELETE', '/v1/local')).status, 405);
  t.equal((await ask(port, 'GET', '/v1/localhost')).status, 404);

  await act({ do: 'kill', replica: 1 });
  const other = ports[1] ?? 0;
  const first = async (): Promise<Json> =>
    JSON.parse((await ask(other, 'GET', '/v1/local')).text).replicas[0];
  await until(
    t,
    'the replica that was asked is gone itself',
    async () => (await first()).state === 'stopped',
  );
  await act({ do: 'restart', replica: 1 }, other);
  const pid = () => readFile(path.join(dir, 'replica-1.pid'), 'utf8').catch(() => '');
  const before = await pid();
  await act({ do: 'restart', replica: 1 });
  await until(t, 'it starts anew although it cannot wait for that', async () => {
    // The old process keeps responding for a moment.
    if ([before, ''].includes(await pid())) return false;
    const answer = await ask(port, 'GET', '/readyz').catch(() => null);
    return answer?.status === 200;
  });
});

t.test('a drill started through POST /v1/local streams its progress and its verdict', async (t) => {
  const dir = localClusterDirectory(t);
  const [port = 0] = await freePorts(1);
  const kvctl = (...words: string[]) => runProgram(kvctlBin, ['cluster', '--dir', dir, ...words]);
  t.equal(
    (await kvctl('up', '--replicas', '1', '--port', String(port), '--', '--allow-origin', 'http://page.test'))
      .code,
    0,
  );
  const page = { origin: 'http://page.test' };
  t.equal((await ask(port, 'GET', '/v1/status', undefined, page)).status, 200);
  t.match(await ask(port, 'GET', '/v1/local', undefined, page), { status: 403, text: /only pages/ });
  const body = JSON.stringify({ drill: 'crash-leader', seconds: 1 });
  const drill = await fetch(`http://127.0.0.1:${port}/v1/local`, { method: 'POST', body });
  t.equal((await ask(port, 'POST', '/v1/local', { drill: 'none' })).status, 429, 'another one has to wait');
  const lines = (await drill.text())
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line) as Json);
  t.match(lines[0], { progress: /crash-leader/ });
  // On a busy machine an outage may last too long and fail the drill, which does not matter here.
  const { verdict, report } = lines.at(-1) as { verdict: string; report: Json };
  t.match(report, { drill: 'crash-leader', verdict, lost: 0, linearizable: true });
  t.match(verdict, /^(passed|failed)$/);
  const none = await ask(port, 'POST', '/v1/local', { drill: 'none' });
  t.match(none.text, /"verdict":"failed","report":\{"reason":"unknown drill 'none'/);
});

t.test('a replica that was started manually responds to /v1/local with 404', async (t) => {
  const cluster = await startCluster({ replicas: 1, env: { KVD_LOCAL_CLUSTER: '' } });
  t.teardown(() => cluster.close());
  const port = Number(cluster.address(1).split(':')[1]);
  for (const where of ['/v1/local', '/v1/local/faults'])
    t.match(await ask(port, 'GET', where), { status: 404, text: /KVD_NOT_FOUND/ });
});
