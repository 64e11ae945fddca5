/** Drills of docs/examples on the installed package. Every acknowledged command must be applied exactly once. */
import { spawnSync } from 'node:child_process';
import { cpSync, statSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { freePorts } from '@kvd/processes';
import t, { type Test } from 'tap';
import { scaled } from '../support/scale.js';
import { ExampleCluster, installProject } from './support/example-cluster.js';
import { ExampleLoad } from './support/example-load.js';

const project = installProject(t);
const FLAGS = ['--snapshotSlots=20'];
const WRITERS = 6;

/** How often a replica has applied each command. */
type Counts = Record<string, number>;

async function drill(
  t: Test,
  cluster: ExampleCluster,
  load: ExampleLoad,
  countsAt: (id: number) => Promise<Counts>,
): Promise<void> {
  for (let round = 0; round < scaled(1, 5); round++) {
    t.comment('kill -9 of the leader, and then of all replicas');
    await load.untilMore(200);
    const leader = await cluster.untilVoting();
    await cluster.kill(leader);
    await load.untilMore(200);
    await cluster.start(leader);
    await load.untilMore(100);
    await cluster.kill(1, 2, 3);
    await cluster.start(1, 2, 3);
  }

  await load.untilMore(200);
  const wiped = await cluster.untilVoting();
  await cluster.kill(wiped);
  cluster.wipe(wiped);
  await cluster.start(wiped);
  await cluster.untilVoting();
  t.match(cluster.events(wiped), 'snapshot-installed', 'a wiped replica gets a snapshot, and votes again');

  const [replaced = 0, last = 0] = [1, 2, 3].filter((id) => id !== wiped);
  await cluster.start(4);
  await cluster.addMember(wiped, 4);
  t.match(cluster.events(4), 'snapshot-installed', 'so does a new member');
  await cluster.kvctl(4, 'member', 'remove', String(replaced));
  await cluster.until(() => !cluster.running.includes(replaced), 'the removed replica to exit');

  t.comment('the two replicas that were built from snapshots carry on alone');
  await cluster.kill(last);
  await load.untilMore(100);
  await cluster.start(last);
  await load.stop();
  await cluster.untilVoting();

  for (const id of cluster.running) {
    const counts = await countsAt(id);
    t.strictSame(
      [...load.acknowledged.keys()].filter((name) => counts[name] !== 1),
      [],
      `nothing is lost or repeated at replica ${id}`,
    );
    t.equal(Object.keys(counts).length, load.acknowledged.size);
  }
  const indexes = [...load.acknowledged.values()].filter((index) => index !== null);
  t.equal(new Set(indexes).size, indexes.length, 'each command has its own index');
  t.strictSame(load.unexpectedErrors, []);
  t.equal(cluster.stderr, '');
}

t.test('the library changes nothing in its process, prints nothing, and lets it exit', async (t) => {
  const args = ['guest.mjs', ...(await freePorts(2)).map(String)];
  const { status, stdout, stderr } = spawnSync(process.execPath, args, {
    cwd: project,
    encoding: 'utf8',
    timeout: 60_000,
  });
  t.strictSame({ status, stdout, stderr }, { status: 0, stdout: '', stderr: '' });
});

t.test('the ledger survives crashes, a wiped disk and a replaced member', async (t) => {
  const cluster = await ExampleCluster.start(t, path.join(project, 'ledger.mjs'), FLAGS);
  const load = new ExampleLoad(cluster, (to) => ({ to, cents: 1 }), WRITERS);
  await drill(t, cluster, load, (id) => cluster.query(id, 'balances'));
  t.match(await cluster.submit(4, { to: 'c0', cents: 1 }, 'c0'), {
    index: load.acknowledged.get('c0'),
    balance: 1,
  });
  const transfer = { from: 'c0', to: 'c1', cents: 1 };
  t.match(await cluster.submit(4, transfer), { balance: 2 });
  await t.rejects(cluster.submit(4, transfer), { name: 'Error', status: 409 });
  for (const entry of [null, { to: 'a', cents: 0.5 }])
    await t.rejects(cluster.submit(4, entry), { name: 'Error', status: 400 });
});

const receive = (sku: string, units = 1) => ({ type: 'receive', sku, units });

async function stockAt(cluster: ExampleCluster, id: number): Promise<Counts> {
  const stock: Counts = {};
  for (let after: string | undefined = ''; after !== undefined;) {
    const rows: { sku: string; units: number }[] = await cluster.query(id, 'stock', { after });
    for (const { sku, units } of rows) if (units > 0) stock[sku] = units;
    after = rows.at(-1)?.sku;
  }
  return stock;
}

t.test('the migration of the SQLite database passes the simulator', async (t) => {
  const { status, stderr } = spawnSync(process.execPath, ['simulate-inventory.mjs'], {
    cwd: project,
    encoding: 'utf8',
  });
  t.strictSame({ status, stderr }, { status: 0, stderr: '' });
});

t.test('the SQLite database survives crashes, a wiped disk and a replaced member', async (t) => {
  const cluster = await ExampleCluster.start(t, path.join(project, 'sqlite.mjs'), FLAGS);
  const ship = (...units: number[]) => ({
    type: 'ship',
    items: units.map((each) => ({ sku: 'bolt', units: each })),
  });
  const reserve = (units: number) => ({ type: 'setReserve', sku: 'bolt', units });
  await cluster.submit(1, receive('bolt', 10));
  await cluster.submit(1, reserve(2));
  for (const rejected of [
    ship(5, 4),
    receive('bolt', Number.MAX_SAFE_INTEGER),
    { ...reserve(1), sku: 'nut' },
  ])
    await t.rejects(cluster.submit(2, rejected), { name: 'Error', status: 409 });
  for (const invalid of [
    null,
    [['DROP TABLE stock']],
    receive("'; --"),
    receive('a', 0.5),
    ship(-1),
    { type: 'ship' },
  ])
    await t.rejects(cluster.submit(2, invalid), { name: 'Error', status: 400 });
  t.strictSame(await stockAt(cluster, 3), { bolt: 10 }, 'a rejected shipment takes none of its items');
  await cluster.kvctl(3, 'snapshot', 'save', path.join(project, 'locked.backup'));
  const outsider = new DatabaseSync(path.join(cluster.dataOf(3), 'inventory.sqlite'));
  t.throws(() => outsider.exec('SELECT * FROM stock'), /locked/, 'a snapshot keeps the lock on the file');
  outsider.close();
  await cluster.submit(1, reserve(0));
  await cluster.submit(1, ship(5, 5));

  await drill(t, cluster, new ExampleLoad(cluster, receive, WRITERS), (id) => stockAt(cluster, id));
  for (const id of cluster.running) {
    t.notMatch(cluster.events(id), 'state-diverged');
    for (const name of ['inventory.sqlite', 'inventory.sqlite-wal'])
      t.equal(
        statSync(path.join(cluster.dataOf(id), name), { throwIfNoEntry: false })?.mode ?? 0o100600,
        0o100600,
      );
  }
});

t.test(
  'a backup of the SQLite database is taken under load, restored, and grown back to three',
  async (t) => {
    // The replicas' directories are named for their program.
    const program = path.join(project, 'sqlite-backup.mjs');
    cpSync(path.join(project, 'sqlite.mjs'), program);
    const cluster = await ExampleCluster.start(t, program, FLAGS);
    const load = new ExampleLoad(cluster, receive, WRITERS);
    await load.untilMore(200);
    const before = [...load.acknowledged.keys()];
    const file = path.join(project, 'sqlite.backup');
    await cluster.kvctl(1 + ((await cluster.untilVoting()) % 3), 'snapshot', 'save', file);
    await load.untilMore(100);
    await load.stop();
    await cluster.kill(1, 2, 3);

    t.comment('replica 1 keeps its database, which is ahead of the backup');
    const index = await cluster.restore(1, file);
    await cluster.startWith(1, `--listen=${cluster.addressOf(1)}`, `--join=${cluster.addressOf(1)}`);
    for (const id of [2, 3]) {
      cluster.wipe(id);
      await cluster.startWith(id, `--listen=${cluster.addressOf(id)}`, `--join=${cluster.addressOf(1)}`);
      await cluster.addMember(1, id);
    }
    const expected = [...load.acknowledged].filter(([, at]) => (at ?? 0) <= index).map(([name]) => name);
    t.ok(expected.length < load.acknowledged.size && before.every((name) => expected.includes(name)));
    t.match(await cluster.submit(2, receive('c0'), 'c0'), { index: load.acknowledged.get('c0') });
    for (const id of cluster.running) {
      t.strictSame(
        Object.keys(await stockAt(cluster, id)),
        expected.sort(),
        `replica ${id} has the commands through ${index}`,
      );
    }
    const next = await cluster.submit<{ index: number }>(3, receive('next'));
    t.ok(
      [...load.acknowledged.values()].every((at) => (at ?? 0) < next.index),
      'no index is used again',
    );
    t.strictSame(load.unexpectedErrors, []);
    t.equal(cluster.stderr, '');
  },
);
