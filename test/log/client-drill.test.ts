/**
 * Clients of the ledger on the installed package, with TLS, through a crash, a freeze, a partition and a replaced member. Two
 * processes use connectLog() without ids, and the manual's Python script uses HTTP. A model of its own checks every outcome.
 */
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { connectLog, type LogClientEntry } from '@kvd/client';
import { LinkProxy, OPEN } from '@kvd/processes';
import t from 'tap';
import { kvctlBin } from '../support/cluster.js';
import { createCertificates, ExampleCluster, installProject } from './support/example-cluster.js';

interface Payment {
  readonly from?: string;
  readonly to: string;
  readonly cents: number;
  readonly memo: string;
}

const CALLERS = ['first', 'second', 'python'];
const INITIAL = [1, 2, 3];
const skip = spawnSync('python3', ['--version']).status !== 0 && 'python3 is not installed';

/** What the ledger's rules give for these payments, in this order. */
function model(entries: readonly LogClientEntry<Payment>[]) {
  const balances: Record<string, number> = {};
  const outcomes = new Map<string, unknown>();
  for (const { index, command } of entries) {
    const { from, to, cents, memo } = command;
    if (from !== undefined && (balances[from] ?? 0) < cents) {
      outcomes.set(memo, { code: 'KVD_REJECTED', message: 'insufficient funds' });
      continue;
    }
    if (from !== undefined) balances[from] = (balances[from] ?? 0) - cents;
    balances[to] = (balances[to] ?? 0) + cents;
    outcomes.set(memo, { result: { index, balance: balances[to] } });
  }
  return { balances, outcomes };
}

t.test('each call is applied once, in order, and gets its own result', { skip }, async (t) => {
  const project = installProject(t);
  const replicaTls = createCertificates(project);
  const directory = path.dirname(replicaTls.ca);
  execFileSync(process.execPath, [kvctlBin, 'cert', 'create', '--client', 'shop', '--dir', directory], {
    stdio: 'pipe',
  });
  const tls = {
    ca: replicaTls.ca,
    cert: path.join(directory, 'shop.pem'),
    key: path.join(directory, 'shop.key'),
  };
  const flags = ['--snapshotSlots=100', '--retainBytes=1000000000'];
  const cluster = await ExampleCluster.start(t, path.join(project, 'ledger.mjs'), flags, replicaTls);

  t.comment('the replicas restart with a proxy on each link between them');
  const links: { readonly ends: readonly number[]; readonly proxy: LinkProxy }[] = [];
  for (const from of INITIAL) {
    const dial = [];
    for (const to of INITIAL.filter((id) => id !== from)) {
      const proxy = await LinkProxy.open(Number(cluster.addressOf(to).split(':')[1]), Math.random, 'all');
      t.teardown(() => proxy.close());
      links.push({ ends: [from, to], proxy });
      dial.push(`${to}=${proxy.address}`);
    }
    cluster.flagsOf.set(from, [`--dial=${dial.join()}`]);
  }
  await cluster.kill(...INITIAL);
  await cluster.start(...INITIAL);

  const outcomes = new Map<string, unknown>();
  const counts = new Map(CALLERS.map((name) => [name, 0]));
  const record = (name: string, memo: string, outcome: unknown): void => {
    outcomes.set(memo, outcome);
    counts.set(name, (counts.get(name) ?? 0) + 1);
  };
  const run = (command: string, args: readonly string[], onLine: (json: never) => void) => {
    const child = spawn(command, args, { cwd: project, stdio: ['pipe', 'pipe', 'inherit'] });
    t.teardown(() => void child.kill('SIGKILL'));
    createInterface(child.stdout).on('line', (line) => onLine(JSON.parse(line) as never));
    return { stdin: child.stdin, exited: once(child, 'close') };
  };
  const options = { endpoints: cluster.addressOf(1), tls, timeoutMs: 120_000 };
  const programs = ['first', 'second'].map((name) =>
    run(process.execPath, ['paying-client.mjs', name, JSON.stringify(options)], ({ memo, outcome }) =>
      record(name, memo, outcome),
    ),
  );
  const pythonMemo = (): string => `python-${(counts.get('python') ?? 0) + 1}`;
  const payWithPython = (): void => {
    if (python.stdin.writable)
      python.stdin.write(`${JSON.stringify({ from: 'a1', to: 'a2', cents: 30, memo: pythonMemo() })}\n`);
  };
  const addresses = [...INITIAL, 4].map((id) => cluster.addressOf(id)).join();
  const python = run('python3', ['ledger_client.py', addresses, tls.ca, tls.cert, tls.key], (outcome) => {
    record('python', pythonMemo(), outcome);
    payWithPython();
  });
  payWithPython();
  const reader = await connectLog<Payment>(options);
  t.teardown(() => reader.close());
  const entries: LogClientEntry<Payment>[] = [];
  const reading = (async () => {
    for await (const entry of reader.entries({ from: 1 })) entries.push(entry);
  })().catch((error: unknown) => error);

  const untilAllProgress = async (what: string): Promise<void> => {
    const before = new Map(counts);
    const read = entries.length;
    const hasProgress = (name: string): boolean => (counts.get(name) ?? 0) >= (before.get(name) ?? 0) + 40;
    await cluster.until(() => CALLERS.every(hasProgress) && entries.length > read + 100, `progress ${what}`);
  };
  await untilAllProgress('at the start');
  let leader = await cluster.untilVoting();
  await cluster.kill(leader);
  await untilAllProgress('after kill -9 of the leader');
  await cluster.start(leader);

  leader = await cluster.untilVoting();
  cluster.signal(leader, 'SIGSTOP');
  await untilAllProgress('while the leader is frozen');
  cluster.signal(leader, 'SIGCONT');

  leader = await cluster.untilVoting();
  for (const { ends, proxy } of links) if (ends.includes(leader)) proxy.set({ type: 'held' });
  await untilAllProgress('while the leader is cut off');
  for (const { proxy } of links) proxy.set(OPEN);

  await cluster.untilVoting();
  await cluster.start(4);
  await cluster.addMember(2, 4);
  await cluster.kvctl(2, 'member', 'remove', '1');
  await cluster.until(() => !cluster.running.includes(1), 'the removed replica to exit');
  await cluster.kill(2);
  await untilAllProgress("without the clients' only endpoint, and with a member that they were never given");

  for (const { stdin } of [...programs, python]) stdin.end();
  for (const { exited } of [...programs, python]) t.strictSame(await exited, [0, null]);
  await cluster.until(() => entries.length >= outcomes.size, 'the reader');
  await reader.close();
  t.match(await reading, { code: 'KVD_CLOSED' });

  t.ok(
    entries.every(({ index }, at) => index === at + 1),
    'the reader has no gap and no repetition',
  );
  for (const name of CALLERS) {
    const memos = entries.map(({ command }) => command.memo).filter((memo) => memo.startsWith(name));
    t.ok(
      memos.length === counts.get(name) && memos.every((memo, at) => memo === `${name}-${at + 1}`),
      `${name}: once, in order`,
    );
  }
  const expected = model(entries);
  const wrong = [...outcomes].filter(
    ([memo, outcome]) => JSON.stringify(outcome) !== JSON.stringify(expected.outcomes.get(memo)),
  );
  t.strictSame(wrong.slice(0, 5), [], 'every call has got its own outcome');
  t.ok(entries.some(({ rejected }) => rejected));
  for (const id of cluster.running)
    t.strictSame(await cluster.query(id, 'balances'), expected.balances, `replica ${id}`);
  t.equal(cluster.stderr, '');
});
