/**
 * Clients of the ledger on the installed package, with TLS, through a crash, a freeze and a partition: first directly, and then
 * through HAProxy. Two processes use connectLog() without ids, and the manual's Python script uses HTTP. A model checks every outcome.
 */
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, cpSync, readFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import https from 'node:https';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { Readable } from 'node:stream';
import { connectLog, type LogClient, type LogClientEntry } from '@kvd/client';
import { freePorts, LinkProxy, OPEN } from '@kvd/processes';
import { EventSource } from 'eventsource';
import t, { type Test } from 'tap';
import { TestAuthority } from '../security/support/certificates.js';
import { kvctlBin } from '../support/cluster.js';
import { peersOf } from '../support/kvd-process.js';
import {
  createCertificates,
  ExampleCluster,
  installProject,
  type TlsFiles,
} from './support/example-cluster.js';
import { hasHaproxy, startHaproxy } from './support/haproxy.js';

interface Payment {
  readonly from?: string;
  readonly to: string;
  readonly cents: number;
  readonly memo: string;
}

const CALLERS = ['first', 'second', 'python'];
const INITIAL = [1, 2, 3];
const FLAGS = ['--snapshotSlots=100', '--retainBytes=1000000000'];
const skip = spawnSync('python3', ['--version']).status !== 0 && 'python3 is not installed';
const project = installProject(t);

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

/** The clients of one cluster, and what they have seen. */
class Load {
  readonly entries: LogClientEntry<Payment>[] = [];
  readonly #outcomes = new Map<string, unknown>();
  readonly #counts = new Map<string, number>();
  readonly #programs;
  readonly #reading;

  constructor(
    private readonly t: Test,
    private readonly cluster: ExampleCluster,
    private readonly options: { readonly endpoints: string; readonly tls: TlsFiles },
    readonly reader: LogClient<Payment>,
    httpAddresses: string,
  ) {
    t.teardown(() => reader.close());
    const { ca, cert, key } = options.tls;
    const pythonMemo = (): string => `python-${this.#countOf('python') + 1}`;
    const payWithPython = (): void => {
      if (python.child.stdin.writable)
        python.child.stdin.write(
          `${JSON.stringify({ from: 'a1', to: 'a2', cents: 30, memo: pythonMemo() })}\n`,
        );
    };
    const python = this.#run('python3', ['ledger_client.py', httpAddresses, ca, cert, key], (outcome) => {
      this.#record('python', pythonMemo(), outcome);
      payWithPython();
    });
    payWithPython();
    this.#programs = [this.#pay('first'), this.#pay('second'), python];
    this.#reading = (async () => {
      for await (const entry of reader.entries({ from: 1 })) this.entries.push(entry);
    })().catch((error: unknown) => error);
  }

  async untilAllProgress(what: string): Promise<void> {
    this.t.comment(`waiting for progress ${what}`);
    const before = new Map(this.#counts);
    const read = this.entries.length;
    const hasProgress = (name: string): boolean => this.#countOf(name) >= (before.get(name) ?? 0) + 40;
    await this.cluster.until(
      () => CALLERS.every(hasProgress) && this.entries.length > read + 100,
      `progress ${what}`,
    );
  }

  /** Starts a further caller, and kills it with calls in flight. */
  async exitWithoutClosing(name: string): Promise<void> {
    const { child, exited } = this.#pay(name);
    await this.cluster.until(() => this.#countOf(name) >= 20, `the calls of ${name}`);
    child.kill('SIGKILL');
    await exited;
  }

  async stopAndCheck(): Promise<void> {
    const { t, cluster, entries } = this;
    for (const { child } of this.#programs) child.stdin.end();
    for (const { exited } of this.#programs) t.strictSame(await exited, [0, null]);
    const { index: lastIndex } = await this.reader.status();
    await cluster.until(() => entries.length >= lastIndex, 'the reader');
    await this.reader.close();
    t.match(await this.#reading, { code: 'KVD_CLOSED' });

    t.ok(
      entries.every(({ index }, at) => index === at + 1),
      'the reader has no gap and no repetition',
    );
    for (const [name, count] of this.#counts) {
      const memos = entries.map(({ command }) => command.memo).filter((memo) => memo.startsWith(name));
      // A caller that was killed has not seen the outcomes of its last calls.
      const hasAll = CALLERS.includes(name) ? memos.length === count : memos.length >= count;
      t.ok(hasAll && memos.every((memo, at) => memo === `${name}-${at + 1}`), `${name}: once, in order`);
    }
    const expected = model(entries);
    const wrong = [...this.#outcomes].filter(
      ([memo, outcome]) => JSON.stringify(outcome) !== JSON.stringify(expected.outcomes.get(memo)),
    );
    t.strictSame(wrong.slice(0, 5), [], 'every call has got its own outcome');
    t.ok(entries.some(({ rejected }) => rejected));
    for (const id of cluster.running)
      t.strictSame(await cluster.query(id, 'balances'), expected.balances, `replica ${id}`);
    t.equal(cluster.stderr, '');
  }

  #countOf(name: string): number {
    return this.#counts.get(name) ?? 0;
  }

  #record(name: string, memo: string, outcome: unknown): void {
    this.#outcomes.set(memo, outcome);
    this.#counts.set(name, this.#countOf(name) + 1);
  }

  #pay(name: string) {
    return this.#run(
      process.execPath,
      ['paying-client.mjs', name, JSON.stringify(this.options)],
      ({ memo, outcome }) => this.#record(name, memo, outcome),
    );
  }

  #run(command: string, args: readonly string[], onLine: (json: never) => void) {
    const child = spawn(command, args, { cwd: project, stdio: ['pipe', 'pipe', 'inherit'] });
    this.t.teardown(() => void child.kill('SIGKILL'));
    createInterface(child.stdout).on('line', (line) => onLine(JSON.parse(line) as never));
    return { child, exited: once(child, 'close') };
  }
}

/** Starts the replicas with a proxy on each link between them. Returns a function that cuts one off, or none. */
async function startWithProxies(t: Test, cluster: ExampleCluster): Promise<(id: number | null) => void> {
  const links: { readonly ends: readonly (number | null)[]; readonly proxy: LinkProxy }[] = [];
  for (const from of INITIAL) {
    const dial = [];
    for (const to of INITIAL.filter((id) => id !== from)) {
      const proxy = await LinkProxy.open(Number(cluster.addressOf(to).split(':')[1]), Math.random, 'all');
      t.teardown(() => proxy.close());
      links.push({ ends: [from, to], proxy });
      dial.push(`${to}=${proxy.address}`);
    }
    cluster.flagsOf.set(from, [`--listen=${cluster.addressOf(from)}`, `--dial=${dial.join()}`]);
  }
  await cluster.start(...INITIAL);
  await cluster.untilVoting();
  return (id) => {
    for (const { ends, proxy } of links) proxy.set(ends.includes(id) ? { type: 'held' } : OPEN);
  };
}

/** `nextVictim` is called while all replicas vote. */
async function crashFreezeAndCutOff(
  cluster: ExampleCluster,
  load: Load,
  cutOff: (id: number | null) => void,
  nextVictim: () => Promise<number>,
): Promise<void> {
  await load.untilAllProgress('at the start');
  let victim = await nextVictim();
  await cluster.kill(victim);
  await load.untilAllProgress('after kill -9');
  await cluster.start(victim);

  victim = await nextVictim();
  cluster.signal(victim, 'SIGSTOP');
  await load.untilAllProgress('while a replica is frozen');
  cluster.signal(victim, 'SIGCONT');

  cutOff(await nextVictim());
  await load.untilAllProgress('while a replica is cut off');
  cutOff(null);
  await cluster.untilVoting();
}

/** A standard EventSource. Only its fetch() is ours, because that of Node.js takes no certificate. */
function openEventSource(url: string, { ca, cert, key }: TlsFiles): EventSource {
  const pems = { ca: readFileSync(ca), cert: readFileSync(cert), key: readFileSync(key) };
  return new EventSource(url, {
    async fetch(target, { headers, signal }) {
      const request = https.get(target, { ...pems, agent: false, headers, signal: signal as AbortSignal });
      const [response] = (await once(
        request.on('error', () => undefined),
        'response',
      )) as [IncomingMessage];
      return new Response(Readable.toWeb(response) as ReadableStream, {
        status: response.statusCode ?? 0,
        headers: response.headers as Record<string, string>,
      });
    },
  });
}

t.test('each call is applied once, in order, and gets its own result', { skip }, async (t) => {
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
  const cluster = await ExampleCluster.create(t, path.join(project, 'ledger.mjs'), FLAGS, replicaTls);
  const cutOff = await startWithProxies(t, cluster);
  const options = { endpoints: cluster.addressOf(1), tls, timeoutMs: 120_000 };
  const addresses = [...INITIAL, 4].map((id) => cluster.addressOf(id)).join();
  const load = new Load(t, cluster, options, await connectLog<Payment>(options), addresses);
  await crashFreezeAndCutOff(cluster, load, cutOff, () => cluster.untilVoting());

  await cluster.start(4);
  await cluster.addMember(2, 4);
  await cluster.kvctl(2, 'member', 'remove', '1');
  await cluster.until(() => !cluster.running.includes(1), 'the removed replica to exit');
  await cluster.kill(2);
  await load.untilAllProgress(
    "without the clients' only endpoint, and with a member that they were never given",
  );
  await load.stopAndCheck();
});

const skipProxied = skip || (!hasHaproxy && 'haproxy is not installed');
t.test("so it is through HAProxy, under a company's CA", { skip: skipProxied }, async (t) => {
  const root = new TestAuthority(path.join(project, 'root'), 'company root');
  const issuer = new TestAuthority(path.join(project, 'issuer'), 'company issuer', root);
  const issue = (name: string, hosts: readonly string[] = []): TlsFiles => {
    const files = issuer.issue({ name, hosts });
    appendFileSync(files.cert, readFileSync(issuer.ca));
    return { ca: root.ca, ...files };
  };
  const program = path.join(project, 'proxied-ledger.mjs');
  cpSync(path.join(project, 'ledger.mjs'), program);
  // Nothing listens at the advertised addresses, which clients outside a private network cannot reach either.
  const flags = [...FLAGS, `--peers=${peersOf(await freePorts(3))}`, '--tlsClientNames=*.apps.example'];
  const cluster = await ExampleCluster.create(t, program, flags, issue('replica', ['127.0.0.1']));
  const cutOff = await startWithProxies(t, cluster);
  const replicas = INITIAL.map((id) => cluster.addressOf(id));
  const endpoints = await startHaproxy(t, project, replicas, root.ca);
  const options = { endpoints, tls: issue('shop.apps.example'), timeoutMs: 120_000 };
  const load = new Load(t, cluster, options, await connectLog<Payment>(options), endpoints);
  await t.rejects(connectLog({ ...options, tls: issue('employee') }), { code: 'KVD_UNAUTHENTICATED' });

  const streamed: unknown[] = [];
  const source = openEventSource(`https://${endpoints}/v1/log/entries?from=1`, options.tls);
  t.teardown(() => source.close());
  source.onmessage = ({ data }) => void streamed.push(JSON.parse(String(data)));

  let visitors = 0;
  await crashFreezeAndCutOff(cluster, load, cutOff, async () => {
    await Promise.all([cluster.untilVoting(), load.exitWithoutClosing(`visitor${++visitors}`)]);
    return (await load.reader.status()).id;
  });
  await load.stopAndCheck();
  const { entries } = load;
  await cluster.until(
    () => streamed.length >= entries.length || source.readyState === source.CLOSED,
    'the EventSource',
  );
  t.ok(
    JSON.stringify(streamed.map(summaryOf)) === JSON.stringify(entries.map(summaryOf)),
    'the EventSource has every command once',
  );
});

function summaryOf(entry: unknown): unknown {
  const { index, command, rejected } = entry as LogClientEntry<Payment>;
  return [index, command.memo, rejected];
}
