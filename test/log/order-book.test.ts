/** The example docs/examples/order-book on the packed file: its types, and a drill whose report must equal a model's. */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { connectLog } from '@kvd/client';
import { freePorts } from '@kvd/processes';
import t from 'tap';
import { root } from '../support/cluster.js';
import { peersOf, until } from '../support/kvd-process.js';
import { seededRandom, testSeed } from '../support/random.js';
import { installProject } from './support/example-cluster.js';

const folder = path.join(installProject(t), 'order-book');
const sourceOf = (name: string): string => readFileSync(path.join(folder, name), 'utf8');

interface Placed {
  readonly index: number;
  readonly trader: string;
  readonly side: string;
  readonly price: number;
  readonly quantity: number;
}

/** Matches unit by unit, unlike the example. */
function modelOf(orders: readonly Placed[], firstWithFee: number): unknown[] {
  const resting: Placed[] = [];
  const trades = new Map<string, { quantity: number; fee: number }>();
  for (const order of orders)
    for (let unit = 0; unit < order.quantity; unit++) {
      const cost = ({ price }: Placed): number => (order.side === 'buy' ? price : -price);
      const best = resting
        .filter((other) => other.side !== order.side && cost(other) <= cost(order))
        .reduce<Placed | null>((a, b) => (a !== null && cost(a) <= cost(b) ? a : b), null);
      if (best === null) {
        resting.push(order);
        continue;
      }
      resting.splice(resting.indexOf(best), 1);
      const [buyer, seller] =
        order.side === 'buy' ? [order.trader, best.trader] : [best.trader, order.trader];
      const blank = { command: order.index, buyer, seller, price: best.price, quantity: 0, fee: 0 };
      const key = `${order.index} ${best.index}`;
      const trade = trades.get(key) ?? blank;
      trades.set(key, trade);
      trade.quantity += 1;
      trade.fee += order.index >= firstWithFee ? 1 : 0;
    }
  return [...trades.values()];
}

t.test('fewer than 50 lines are not rules', async (t) => {
  const lines = ['server', 'report', 'trades', 'undo'].flatMap((name) => sourceOf(`${name}.mts`).split('\n'));
  t.ok(lines.filter((line) => line !== '' && !line.startsWith('//')).length < 50);
});

t.test('a client gets its types from the service, and mistakes do not compile', async (t) => {
  cpSync(path.join(import.meta.dirname, 'support/typed-client.mts'), path.join(folder, 'typed-client.mts'));
  const compilerOptions = {
    strict: true,
    noEmit: true,
    skipLibCheck: true,
    module: 'nodenext',
    target: 'esnext',
    allowImportingTsExtensions: true,
    erasableSyntaxOnly: true,
    typeRoots: [path.join(root, 'node_modules/@types')],
    types: ['node'],
  };
  writeFileSync(path.join(folder, 'tsconfig.json'), JSON.stringify({ compilerOptions }));
  const tsc = path.join(root, 'node_modules/typescript-native/bin/tsc');
  const { stdout, status } = spawnSync(process.execPath, [tsc, '-p', folder], { encoding: 'utf8' });
  t.strictSame({ stdout, status }, { stdout: '', status: 0 });
});

t.test('the report survives killed processes, a migration and an undone command', async (t) => {
  const ports = await freePorts(3);
  const endpoints = ports.map((port) => `127.0.0.1:${port}`).join();
  const start = (...args: string[]): ChildProcess => {
    const child = spawn(process.execPath, ['--no-warnings', ...args], {
      cwd: folder,
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    t.teardown(() => void child.kill('SIGKILL'));
    return child;
  };
  const stop = async (child: ChildProcess | undefined, signal: NodeJS.Signals): Promise<void> => {
    if (child?.kill(signal) === true) await once(child, 'exit');
  };
  const startReplica = (id: number) => start('server.mts', `data/${id}`, String(id), peersOf(ports));
  const connect = async () => {
    const client = await connectLog<object, { order: number }>({
      endpoints,
      timeoutMs: 60_000,
      connectTimeoutMs: 60_000,
    });
    t.teardown(() => client.close());
    return client;
  };
  const random = seededRandom(testSeed());
  const below = (limit: number): number => Math.floor(random() * limit);
  const orders: Placed[] = [];
  const place = (count: number): Promise<unknown> =>
    Promise.all(
      Array.from({ length: count }, async (_, at) => {
        const order = {
          trader: `trader ${below(3)}`,
          side: below(2) === 0 ? 'buy' : 'sell',
          price: 95 + below(10),
          quantity: 1 + below(9),
        };
        // Spreads the orders over many slots, so that a kill falls between them.
        for (let turns = at >> 2; turns > 0; turns--) await client.status();
        orders.push({ ...order, index: (await client.submit({ type: 'place', ...order })).order });
      }),
    );
  const file = path.join(folder, 'report.sqlite');
  const reported = (): unknown[] => {
    if (!existsSync(file)) return [];
    using db = new DatabaseSync(file, { timeout: 60_000 });
    const hasTable = db.prepare("SELECT 1 FROM sqlite_schema WHERE name = 'trades'").get() !== undefined;
    return hasTable
      ? db
          .prepare('SELECT * FROM trades ORDER BY rowid')
          .all()
          .map((row) => ({ ...row }))
      : [];
  };
  let firstWithFee = Number.POSITIVE_INFINITY;
  const checkReport = async (title: string): Promise<void> => {
    const expected = modelOf(
      orders.sort((a, b) => a.index - b.index),
      firstWithFee,
    );
    // After an undo, the report is longer than the model until it has been rebuilt.
    await until(() => reported().length === expected.length, title);
    t.strictSame(reported(), expected, title);
  };

  const current = sourceOf('book.mts');
  writeFileSync(path.join(folder, 'book.mts'), current.replace(/ {2}version = 2;\n.*\n.*\n/, ''));
  const replicas = [1, 2, 3].map(startReplica);
  let client = await connect();
  let report = start('report.mts', endpoints);
  await place(40);
  await checkReport('the first trades');

  const load = place(120);
  await until(() => orders.length >= 70, 'some orders');
  const { leader } = await client.status();
  await Promise.all([stop(replicas[leader - 1], 'SIGKILL'), stop(report, 'SIGKILL')]);
  report = start('report.mts', endpoints);
  await load;
  await checkReport('after the leader and the consumer were killed');

  writeFileSync(path.join(folder, 'book.mts'), current);
  for (const id of new Set([leader, 1, 2, 3])) {
    await stop(replicas[id - 1], 'SIGKILL');
    replicas[id - 1] = startReplica(id);
    await client.status();
  }
  await until(async () => (await client.status()).version === 2, 'the migration');
  firstWithFee = orders.length + 1;
  await place(40);
  await checkReport('after the migration');

  const survivor = (await client.status()).leader;
  await client.close();
  await stop(report, 'SIGKILL');
  await stop(replicas[survivor - 1], 'SIGTERM');
  await Promise.all(replicas.map((replica) => stop(replica, 'SIGKILL')));
  const { command: undone } = reported()[30] as { command: number };
  const undo = start('undo.mts', `data/${survivor}`, String(undone), 'data/new');
  const [output, exit] = await Promise.all([undo.stdout?.toArray(), once(undo, 'exit')]);
  t.strictSame(exit, [0, null]);
  t.match(String(output), /other results or trades: \d+/);
  orders.splice(undone - 1, 1);
  start('server.mts', 'data/new', '1', peersOf(ports.slice(0, 1)));
  client = await connect();
  await place(20);
  start('report.mts', endpoints);
  await checkReport('after a command was undone');
});
