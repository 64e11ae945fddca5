/** Tests embedded replicas, hosted by this process and by child processes that terminate in every possible way. */
import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import {
  existsSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  realpathSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';
import { connect, KvdError } from '@kvd/client';
import { type KvdSettings, type Replica, startReplica } from '@kvd/embed';
import type { OptionName } from '@kvd/daemon';
import { MEMORY_SETTINGS } from '@kvd/store-protocol';
import { freePorts } from '@kvd/processes';
import { type Test, test } from 'tap';
import { kvctlBin } from '../../../../test/support/cluster.js';
import { environmentOf } from '../../../../test/support/environment.js';
import { until } from '../../../../test/support/kvd-process.js';

type CamelCase<S extends string> = S extends `${infer First}-${infer Rest}`
  ? `${First}${Capitalize<CamelCase<Rest>>}`
  : S;
/** `npm run lint` type-checks the tests, so an option that is missing on either side fails there. */
const described: Record<CamelCase<OptionName>, true> extends Record<keyof KvdSettings, true>
  ? Record<keyof KvdSettings, true> extends Record<CamelCase<OptionName>, true>
    ? true
    : 'kvd has an option that startReplica does not describe'
  : 'startReplica describes an option that kvd does not have' = true;

async function start(t: Test, options: Parameters<typeof startReplica>[0]): Promise<Replica> {
  const replica = await startReplica(options);
  t.teardown(() => replica.stop());
  return replica;
}

function isRunning(pid: number): boolean {
  try {
    return process.kill(pid, 0);
  } catch {
    return false;
  }
}

/** Counts the TCP ports that a process listens on. Linux only. */
function portsOf(pid: number): number {
  const sockets = readdirSync(`/proc/${pid}/fd`).flatMap((fd) => {
    try {
      return readlinkSync(`/proc/${pid}/fd/${fd}`);
    } catch {
      // The descriptor was closed in the meantime.
      return [];
    }
  });
  const listening = ['tcp', 'tcp6'].flatMap((table) =>
    readFileSync(`/proc/${pid}/net/${table}`, 'utf8')
      .split('\n')
      .map((line) => line.trim().split(/\s+/))
      .filter((fields) => fields[3] === '0A'),
  );
  return listening.filter((fields) => sockets.includes(`socket:[${fields[9]}]`)).length;
}

test('a standalone replica needs only a directory, opens no port, and persists its data', async (t) => {
  t.ok(described);
  const data = path.join(t.testdir({}), 'new', 'data');
  const lines: string[] = [];
  const replica = await start(t, { data, log: (line) => lines.push(line) });
  t.match(replica, { id: 1, address: null });
  if (process.platform === 'linux') {
    t.equal(portsOf(replica.pid), 0);
    t.match(environmentOf(replica.pid), MEMORY_SETTINGS);
  }
  const kv = await replica.connect({ principal: 'shop' });
  await kv.put('a', '1');
  const { incarnation, leader } = await replica.status();
  t.equal(leader, 1);
  const name = createHash('sha256').update(incarnation).update(realpathSync(data)).digest('hex');
  const folder = path.join(tmpdir(), `.kvd-${name.slice(0, 16)}`);
  if (process.platform !== 'win32') t.equal(statSync(folder).mode & 0o777, 0o700, 'no other user gets in');
  await replica.stop();
  t.notOk(replica.signal.aborted, 'it was stopped on purpose');
  t.notOk(existsSync(folder));
  t.ok(lines.some((line) => JSON.parse(line).event === 'stopped'));
  await t.rejects(kv.get('a'), { code: 'KVD_CLOSED' }, 'its clients are closed');
  await t.rejects(replica.connect(), { code: 'KVD_CLOSED' });

  const log = path.join(path.dirname(data), 'kvd.log');
  const again = await start(t, { data, log });
  t.equal((await (await again.connect()).get('a'))?.text(), '1');
  await t.rejects(again.connect({ endpoints: 'a:1' } as object), { code: 'KVD_BAD_REQUEST' });
  await again.stop();
  t.match(readFileSync(log, 'utf8'), /"event":"stopped"/);
});

test('a standalone replica grows into a cluster of three, and stays leader while its host application blocks for 5 s', async (t) => {
  const folder = t.testdir({});
  const data = (id: number): string => path.join(folder, String(id));
  const alone = await start(t, { data: data(1) });
  await (await alone.connect()).put('a', '1');
  await alone.stop();

  const [one, two, three] = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
  const first = await start(t, { id: 1, listen: one ?? '', join: one ?? '', data: data(1) });
  const others = [
    await start(t, { id: 2, listen: two ?? '', join: one ?? '', data: data(2) }),
    await start(t, { id: 3, listen: three ?? '', join: [one ?? '', two ?? ''], data: data(3) }),
  ];
  for (const id of ['2', '3'])
    await promisify(execFile)(process.execPath, [kvctlBin, '-e', one ?? '', 'member', 'add', id]);
  const kv = await others[0]?.connect();
  t.equal((await kv?.get('a'))?.text(), '1');

  const before = await first.status();
  // Blocks the host application's event loop.
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5_000);
  const after = await first.status();
  t.match(after, { ballot: before.ballot, leader: before.leader, role: 'leader' });
  await kv?.put('a', '2');
  await first.stop();
  await until(async () => (await others[1]?.status())?.members[0]?.connected === false, 'its end');
  t.equal((await others[1]?.status())?.members[0]?.address, one, 'the log has its new address');
});

test('a crashed replica is restarted, until it is in a crash loop', async (t) => {
  const lines: unknown[] = [];
  const log = (line: unknown): void => void lines.push(line);
  const replica = await start(t, { data: path.join(t.testdir({}), 'data'), log });
  const kv = await replica.connect({ timeoutMs: 60_000 });
  await kv.put('a', '1');
  await until(() => lines.length > 0, 'a line of its log');
  const crash = async (): Promise<void> => {
    const { pid } = replica;
    process.kill(pid, 'SIGKILL');
    await until(() => replica.pid !== pid || replica.signal.aborted, 'another process, or the end');
  };
  await crash();
  t.equal((await kv.get('a'))?.text(), '1', 'the client goes on');
  t.equal((await replica.status()).id, 1);
  while (!replica.signal.aborted) await crash();
  const reason: unknown = replica.signal.reason;
  t.ok(reason instanceof KvdError);
  t.match(reason, { code: 'KVD_UNAVAILABLE', message: /killed by SIGKILL\. The last lines of its log:\n\{/ });
  await t.rejects(replica.status(), reason as KvdError);
  await t.rejects(kv.get('a'), { code: 'KVD_CLOSED' });
});

function collectWarnings(t: Test): string[] {
  const warnings: string[] = [];
  const listener = ({ name, message }: Error): number => warnings.push(`${name}: ${message}`);
  process.on('warning', listener);
  t.teardown(() => void process.off('warning', listener));
  return warnings;
}

for (const shared of [false, true])
  test(`a replica says once why it cannot join, and starts when it can (shared: ${shared})`, async (t) => {
    const folder = t.testdir({});
    const warnings = collectWarnings(t);
    const [one = '', two = '', three = ''] = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
    const joining = start(t, {
      id: 2,
      listen: two,
      join: [one, three],
      data: path.join(folder, '2'),
      shared,
    });
    await until(() => warnings.length > 0, 'the warning');
    await start(t, { id: 1, listen: one, data: path.join(folder, '1') });
    t.equal((await joining).id, 2);
    t.equal(warnings.length, 1);
    t.match(warnings[0], /^KvdWarning: the replica is waiting for the cluster to join: 127\.0\.0\.1:\d+: \w/);
  });

test('a sole founder needs join to add a member, and ever after', async (t) => {
  const folder = t.testdir({});
  const [one = '', two = ''] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
  const founder = { listen: one, data: path.join(folder, '1') };
  const alone = await start(t, founder);
  const second = await start(t, { id: 2, listen: two, join: one, data: path.join(folder, '2') });
  const add = () => promisify(execFile)(kvctlBin, ['-e', one, '--timeout', '60000', 'member', 'add', '2']);
  await until(async () => (await second.status()).members[0]?.connected === true, 'it to be known');
  await t.rejects(add(), { message: /restart replica 1 before you add a member/ });
  const isKnown = async () => (await second.status()).members[0]?.connected;
  await alone.stop();
  await until(async () => (await isKnown()) === false, 'it to be missed');
  const first = await start(t, { ...founder, join: one });
  await until(async () => (await isKnown()) === true, 'its return');
  await add();
  await first.stop();
  for (const options of [founder, { ...founder, peers: { 1: one } }])
    await t.rejects(startReplica(options), {
      code: 'KVD_BAD_REQUEST',
      message: /second cluster.* join: '127/,
    });
  await start(t, { ...founder, join: two });
});

test('a data directory in the build output of Next.js is refused', async (t) => {
  const folder = t.testdir({});
  await t.rejects(startReplica({ data: `${folder}/.next/standalone/data` }), {
    code: 'KVD_BAD_REQUEST',
    message: /\.next\/standalone\/data is inside \.next/,
  });
  for (const data of ['my.next/data', '.next/standalone/../../data'])
    await (await startReplica({ data: `${folder}/${data}` })).stop();
});

test('a failed start reports the reason', async (t) => {
  const folder = t.testdir({ used: {} });
  const data = path.join(folder, 'used');
  const wrong: [object, RegExp][] = [
    [{ data, tlsCrt: 'a' }, /no option 'tlsCrt'; did you mean 'tlsCert'/],
    [{ data, log: 5 }, /^log must be/],
    [{ data, id: () => 1 }, /could not be cloned/],
  ];
  for (const [options, message] of wrong)
    await t.rejects(startReplica(options as { data: string }), { code: 'KVD_BAD_REQUEST', message });
  t.same(readdirSync(data), [], 'nothing was written');
  const first = await start(t, { data });
  await t.rejects(
    startReplica({ data }),
    { code: 'KVD_STORAGE', message: /used/ },
    'another one has the folder',
  );
  await first.stop();
});

/** An application that counts its starts, prints the count, and terminates in the way given by its argument. */
const PROGRAM = `
import { startReplica } from '@kvd/embed';
const [way, data] = process.argv.slice(2);
const replica = await startReplica({ data });
const kv = await replica.connect({ timeoutMs: 60_000 });
const { value } = await kv.add('starts', 1);
process.once('SIGTERM', async () => {
  await kv.put('last words', 'written');
  await replica.stop();
});
console.log(JSON.stringify({ starts: Number(value), pid: replica.pid, words: (await kv.get('last words'))?.text() }));
if (way === 'exit') process.exit(0);
if (way === 'throw') setTimeout(() => { throw new Error('on purpose'); });
`;

test('a replica exits with its host application however that terminates, and the next one takes over immediately', async (t) => {
  const folder = t.testdir({});
  const file = path.join(folder, 'program.mjs');
  writeFileSync(file, PROGRAM);
  let program: ChildProcess | undefined;
  t.teardown(() => program?.kill('SIGKILL'));
  const replicas: number[] = [];
  const run = async (way: string): Promise<{ starts: number; pid: number; words?: string }> => {
    const args = [file, way, path.join(folder, 'data')];
    // In its own process group, as in a terminal.
    const child = spawn(process.execPath, args, { detached: true, stdio: ['ignore', 'pipe', 'ignore'] });
    program = child;
    const ended = once(child, 'exit');
    const [line] = (await once(createInterface(child.stdout), 'line')) as [string];
    if (way.startsWith('SIG')) process.kill(-(child.pid ?? 0), way as NodeJS.Signals);
    await ended;
    const said = JSON.parse(line) as { starts: number; pid: number; words?: string };
    replicas.push(said.pid);
    return said;
  };
  for (const [index, way] of ['SIGKILL', 'throw', 'SIGINT', 'exit', 'SIGTERM'].entries())
    t.equal((await run(way)).starts, index + 1, way);
  t.match(await run('exit'), { words: 'written' }, 'at the end a program can still write');
  await until(() => !replicas.some(isRunning), 'the end of all replicas');
});

test('signals intended for the host application do not terminate a replica', async (t) => {
  const replica = await start(t, { data: t.testdir({}) });
  const { pid } = replica;
  for (const signal of ['SIGTERM', 'SIGUSR2', 'SIGQUIT', 'SIGALRM'] as const) {
    process.kill(pid, signal);
    await replica.status();
    t.equal(replica.pid, pid, signal);
  }
});

test('a rolling restart as described in the manual loses no increments of a running counter', async (t) => {
  const folder = t.testdir({});
  const peers = (await freePorts(3)).map((port, index) => `${index + 1}=127.0.0.1:${port}`).join();
  const startCopy = (id: number) => start(t, { id, peers, data: path.join(folder, String(id)) });
  const copies = await Promise.all([1, 2, 3].map(startCopy));
  const kv = await connect({ endpoints: copies.map(({ address }) => address ?? ''), timeoutMs: 60_000 });
  t.teardown(() => kv.close());
  let counted = Number((await kv.add('n', 1)).value);
  let isOver = false;
  const counting = (async () => {
    for (; !isOver; counted++) await kv.add('n', 1);
  })();
  for (const old of copies) {
    await old.stop();
    const fresh = await startCopy(old.id);
    await until(async () => {
      const { ready, catchingUp } = await fresh.status();
      return ready && catchingUp === undefined;
    }, `the new copy ${old.id}`);
  }
  isOver = true;
  await counting;
  t.equal((await kv.get('n'))?.json(), counted);
});
