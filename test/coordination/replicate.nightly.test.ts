/**
 * A replicated object has the same state in every process at every index, and applies each command once, while its
 * processes are killed, or paused until the log entries that they missed are trimmed. KVD_TEST_SEED=… reproduces the
 * faults.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { connect, type Entry, type KvdClient, type KvdError, type ReplicateOptions } from '@kvd/client';
import t, { type Test } from 'tap';
import { apply, initial } from './support/counted.mjs';
import { kvctlBin, root, runProgram, startCluster, type TestCluster } from '../support/cluster.js';
import { seededRandom, testSeed } from '../support/random.js';

t.setTimeout(280_000);

interface Told {
  readonly event: string;
  readonly n?: number;
  readonly answer?: number;
  readonly index?: number;
  readonly hash?: string;
  readonly code?: string;
}

const counted = { version: 1, initial, apply };

/** Collects the events that the processes report, and checks that their states agree. */
class Judge {
  /** State hashes, by the object's log index. */
  private readonly hashes = new Map<number, string>();
  /** Results, by process name and command number. */
  readonly answers = new Map<string, number>();
  readonly last = new Map<string, number>();
  readonly events: string[] = [];

  constructor(private readonly t: Test) {}

  take(name: string, { event, n = 0, answer = 0, index = 0, hash = '', code }: Told): void {
    if (event === 'answer') {
      this.answers.set(`${name}-${n}`, answer);
      this.last.set(name, n);
    } else if (event === 'state') {
      const known = this.hashes.get(index) ?? hash;
      this.hashes.set(index, known);
      if (known !== hash) this.t.fail(`${name} has another state at index ${index}`);
    } else this.events.push(`${name} ${event}${code === undefined ? '' : ` ${code}`}`);
  }

  has(event: string): true | undefined {
    return this.events.includes(event) ? true : undefined;
  }
}

function start(t: Test, cluster: TestCluster, judge: Judge, name: string, version = 1): ChildProcess {
  const script = path.join(root, 'test/coordination/support/replicator.mjs');
  const first = (judge.last.get(name) ?? 0) + 1;
  const args = [script, cluster.endpoints.join(','), name, String(version), String(first)];
  const child = spawn(process.execPath, args, { stdio: ['pipe', 'pipe', 'inherit'] });
  t.teardown(() => child.kill('SIGKILL'));
  createInterface({ input: child.stdout }).on('line', (line) => judge.take(name, JSON.parse(line) as Told));
  child.on('exit', (code) => {
    if (code !== 0 && code !== null) t.fail(`${name} ended with code ${code}`);
  });
  return child;
}

t.test('every process has the same state at the same index, and applies each command once', async (t) => {
  const seed = testSeed();
  t.comment(`KVD_TEST_SEED=${seed}`);
  const random = seededRandom(seed);
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  const judge = new Judge(t);
  const names = ['ann', 'bob', 'cleo'];
  const children = new Map(names.map((name) => [name, start(t, cluster, judge, name)]));
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  /** Waits until every process has received more results. */
  const untilAllGoOn = async (): Promise<void> => {
    const before = new Map(judge.last);
    await cluster.waitFor('answers for everybody', () =>
      names.every((name) => (judge.last.get(name) ?? 0) > (before.get(name) ?? 0) + 1) ? true : undefined,
    );
  };
  await untilAllGoOn();

  // Pause one process and break its connection. Meanwhile the others submit enough commands for the log to be trimmed.
  const sleeper = names[Math.floor(random() * names.length)] ?? '';
  children.get(sleeper)?.kill('SIGSTOP');
  const leader = await cluster.leader();
  await cluster.kill(leader);
  const head = 'kvd/object/counted/log/head';
  const before = await kv.get(head);
  const other = await kv.replicate('counted', counted);
  for (let i = 0; i < 11; i += 1)
    await Promise.allSettled(
      Array.from({ length: 100 }, () => other.do({ by: 'other', n: 0, isRefused: true })),
    );
  await cluster.waitFor('a snapshot', async () =>
    (await kv.get(head))?.modRevision === before?.modRevision ? undefined : true,
  );
  await cluster.waitFor('the log to be trimmed', async () =>
    (await kv.count({ prefix: 'kvd/object/counted/log/' })) < 1_000 ? true : undefined,
  );
  await kv.compact(await kv.revision());
  children.get(sleeper)?.kill('SIGCONT');
  await untilAllGoOn();
  await cluster.restart(leader);

  for (let i = 0; i < 3; i += 1) {
    const name = names[Math.floor(random() * names.length)] ?? '';
    children.get(name)?.kill('SIGKILL');
    children.set(name, start(t, cluster, judge, name));
    await untilAllGoOn();
  }
  for (const child of children.values()) child.stdin?.end();
  await cluster.waitFor('all to end', () =>
    [...children.values()].every(({ exitCode }) => exitCode !== null) ? true : undefined,
  );

  await other.sync();
  const { wrong, of, total } = other.state;
  t.same(wrong, [], 'no command was done twice, or left out');
  const done = Object.values(of).reduce((sum, n) => sum + n, 0);
  t.equal(total, done, 'what was refused has changed nothing');
  for (const [name, n] of judge.last)
    t.ok((of[name] ?? 0) >= n, `${name} had no answer to what was not done`);
  t.equal(new Set(judge.answers.values()).size, judge.answers.size, 'each command has an answer of its own');
  t.same(
    judge.events.filter((event) => /lost|refused/.test(event)),
    [],
  );
});

t.test('a higher version takes effect at one log position, once all processes support it', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const judge = new Judge(t);
  const ann = start(t, cluster, judge, 'ann');
  await cluster.waitFor('ann', () => judge.has('ann ready'));
  const bob = start(t, cluster, judge, 'bob', 2);
  await cluster.waitFor('bob', () => judge.last.get('bob'));
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const copy = await kv.replicate('counted', { ...counted, version: 3, oldestVersion: 1 });
  await copy.sync();
  t.match(copy, { version: 1, state: { newer: 0 } }, 'ann knows only version 1');
  // Ann's process is paused while the others raise the version, and detects the change when it resumes.
  ann.kill('SIGSTOP');
  await cluster.waitFor('version 2', () => (copy.version === 2 ? true : undefined));
  ann.kill('SIGCONT');
  await cluster.waitFor('ann to stop', () => judge.has('ann lost KVD_LEVEL_TOO_LOW'));
  start(t, cluster, judge, 'cleo');
  await cluster.waitFor('cleo to be refused', () => judge.has('cleo refused KVD_LEVEL_TOO_LOW'));
  bob.stdin?.end();
  await cluster.waitFor('version 3', () => (copy.version === 3 ? true : undefined));
  t.ok(copy.state.newer > 0);
  t.same(copy.state.wrong, []);
});

/** Two copies of an object in one process, on two clients. */
async function pair<State extends object, Command, Result>(
  clients: readonly KvdClient[],
  name: string,
  options: ReplicateOptions<State, Command, Result>,
) {
  const [a, b] = await Promise.all(clients.map((kv) => kv.replicate(name, options)));
  if (a === undefined || b === undefined) throw new Error('two clients are needed');
  return [a, b] as const;
}

t.test('states, results and rejected commands of a replicated object', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const clients = await Promise.all(
    [1, 2].map(() => connect({ endpoints: cluster.address(1), timeoutMs: 60_000 })),
  );
  t.teardown(() => Promise.all(clients.map((kv) => kv.close())));

  const list = {
    version: 1,
    initial: () => ({ items: ['first'], last: {} as unknown }),
    apply(state: { items: string[]; last: unknown }, { add, as }: { add?: string; as?: string }) {
      if (add !== undefined) state.items.push(add);
      if (as === 'date') state.last = new Date();
      if (as === 'undefined') state.last = { gone: undefined, zero: -0 };
      if (as === 'late') return Promise.reject(new Error('later'));
      if (as === 'nothing') return undefined;
      if (as === 'map') return { items: new Map([[1, 2]]) };
      return state.items;
    },
  };
  const [a, b] = await pair(clients, 'list', list);
  const old = a.state;
  t.same(await a.do({ add: 'x' }, { id: 'once' }), ['first', 'x']);
  t.same(await b.do({ add: 'x' }, { id: 'once' }), ['first', 'x'], 'the same id gets the same answer');
  t.same(old.items, ['first'], 'a state that was read never changes');
  t.throws(() => a.state.items.push('y'), TypeError);
  t.equal(await b.do({ as: 'nothing' }), undefined);
  const refusal = { code: 'KVD_REJECTED', outcome: 'not-done' };
  await t.rejects(a.do({ add: 'y', as: 'date' }), { ...refusal, message: 'state.last is not JSON: Date' });
  await t.rejects(a.do({ add: 'y', as: 'late' }), refusal);
  const bad = { code: 'KVD_BAD_REQUEST' };
  const map = { add: new Map() as unknown as string };
  await t.rejects(a.do(map), { ...bad, outcome: 'not-done', message: 'command.add is not JSON: Map' });
  const told = /^the command was applied, but its answer.items is not JSON: Map$/;
  for (const copy of [a, b])
    await t.rejects(copy.do({ as: 'map' }, { id: 'map' }), { code: 'KVD_RESULT_LOST', message: told });
  await a.do({ as: 'undefined' });
  await b.sync();
  t.strictSame(b.state, { items: ['first', 'x'], last: { zero: 0 } });
  t.match([a.index, b.index], [6, 6]);
  await t.rejects(a.do({}, { id: '' }), { code: 'KVD_BAD_REQUEST' });
  await t.rejects(a.do({ add: 'x'.repeat(2 ** 21) }), { code: 'KVD_TOO_LARGE', outcome: 'not-done' });
  await t.rejects(a.do({}, { signal: AbortSignal.abort() }), { code: 'KVD_CLOSED', outcome: 'not-done' });

  t.comment('larger than a value');
  const long = 'é'.repeat(400_000);
  for (let i = 0; i < 5; i += 1) await a.do({ add: long });
  const [kv] = clients as [KvdClient];
  await cluster.waitFor('a snapshot of several parts', async () =>
    (await kv.count({ prefix: 'kvd/object/list/snapshot/' })) > 3 ? true : undefined,
  );
  await b.close();
  t.throws(() => b.state, { code: 'KVD_CLOSED' });
  t.notOk(b.signal.aborted, 'closing it is no loss');
  const again = await (clients[1] as KvdClient).replicate('list', list);
  t.strictSame(again.state, a.state);

  t.comment('not deterministic');
  const wild = await pair(clients, 'wild', {
    version: 1,
    initial: () => ({ n: 0 }),
    apply: (state) => void (state.n = Math.random()),
  });
  const lost = Promise.race(wild.map(({ signal }) => once(signal, 'abort')));
  for (let i = 0; i < 11; i += 1)
    await Promise.allSettled(
      Array.from({ length: 100 }, () => (wild[0].signal.aborted ? wild[1] : wild[0]).do(null)),
    );
  await lost;
  const reason = wild.find(({ signal }) => signal.aborted)?.signal.reason as unknown;
  t.match(reason, { code: 'KVD_STATE_DIVERGED' });

  t.comment('deleted');
  const gone = once(a.signal, 'abort');
  await kv.delete({ prefix: 'kvd/object/list/log/' });
  await t.rejects(a.sync(), { code: 'KVD_STATE_DIVERGED' }, 'also while it finds out');
  await gone;
  t.match(a.signal.reason, { code: 'KVD_STATE_DIVERGED', message: /deleted or restored/ });
  await t.rejects(a.do({}), { code: 'KVD_STATE_DIVERGED', outcome: 'not-done' });
  await kv.close();
  t.match(wild.map(({ signal }) => (signal.reason as KvdError).code).sort(), [
    'KVD_CLOSED',
    'KVD_STATE_DIVERGED',
  ]);
});

t.test("restoring an object's keys to an earlier revision restores its state at that revision", async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const options = {
    version: 1,
    initial: () => ({ list: [] as number[] }),
    apply: (state: { list: number[] }, n: number) => state.list.push(n),
  };
  const entriesAt = async (revision: number): Promise<Entry[]> => {
    const found: Entry[] = [];
    for await (const entry of kv.scan({ prefix: 'kvd/object/list/', revision })) found.push(entry);
    return found;
  };
  const copy = await kv.replicate('list', options);
  for (const n of [1, 2, 3]) await copy.do(n);
  const then = await entriesAt(await kv.revision());
  await copy.do(4);
  for (const { key } of await entriesAt(await kv.revision()))
    if (!then.some((entry) => entry.key === key)) await kv.delete(key);
  for (const { key, value } of then.toReversed()) await kv.put(key, value);
  if (!copy.signal.aborted) await once(copy.signal, 'abort');
  t.match(copy.signal.reason, { code: 'KVD_STATE_DIVERGED' }, 'a running copy is notified');
  const restored = await kv.replicate('list', options);
  t.same(restored.state.list, [1, 2, 3]);
  t.equal(await restored.do(5), 4);
});

t.test(
  "commands get the cluster's time despite a wrong client clock, and fail as not done on a disconnected client",
  async (t) => {
    const cluster = await startCluster({ replicas: 1 });
    t.teardown(() => cluster.close());
    const kv = await cluster.connect();
    t.teardown(() => kv.close());
    const aheadMs = 24 * 3_600_000;
    const clock = Date.now;
    t.teardown(() => (Date.now = clock));
    Date.now = () => clock() + aheadMs;
    const copy = await kv.replicate<object, null, number>('clock', {
      version: 1,
      initial: () => ({}),
      apply: (_state, _command, { wallMs }) => wallMs,
    });
    const wrongByMs = Math.abs((await copy.do(null)) - clock());
    t.ok(wrongByMs < aheadMs / 2, 'the time is that of the cluster');

    await cluster.kill(1);
    await t.rejects(kv.get('x', { timeoutMs: 100 }), 'the client knows that it is cut off');
    const refusal = { code: 'KVD_UNAVAILABLE', outcome: 'not-done' };
    await t.rejects(copy.do(null, { timeoutMs: 100 }), refusal, 'what was never sent was not done');
  },
);

t.test(
  'groups, semaphores, locks and replicated objects need permissions only for their own prefixes',
  async (t) => {
    const cluster = await startCluster({ replicas: 1 });
    t.teardown(() => cluster.close());
    const kvctl = async (...words: string[]): Promise<string> => {
      const { stdout } = await runProgram(kvctlBin, [...words, '-o', 'json', '-e', cluster.address(1)]);
      return (JSON.parse(stdout) as { token: string }).token;
    };
    const prefixes = ['group', 'semaphore', 'lock', 'object'].map((kind) => `kvd/${kind}/mine/`);
    const token = await kvctl('token', 'create', 'app', ...prefixes.flatMap((each) => ['--write', each]));
    await kvctl('auth', 'enable');
    const kv = await connect({ endpoints: cluster.address(1), token });
    t.teardown(() => kv.close());
    const me = await kv.group('mine').join();
    t.equal((await kv.group('mine').members())[0]?.id, me.id);
    const permits = await Promise.all([1, 2].map(() => kv.semaphore('mine', 2).acquire()));
    const waiting = kv.semaphore('mine', 2).acquire();
    await permits[0]?.release();
    await waiting;
    await (await kv.lock.acquire('mine', { shared: true })).release();
    const object = await kv.replicate('mine', counted);
    t.equal(await object.do({ by: 'app', n: 1 }), 1);
    await object.sync();
    const refusal = { code: 'KVD_FORBIDDEN' };
    await t.rejects(kv.group('other').join(), refusal);
    await t.rejects(kv.semaphore('other', 2).acquire(), refusal);
    await t.rejects(kv.lock.acquire('other', { shared: true }), refusal);
    await t.rejects(kv.replicate('other', counted), refusal);
  },
);
