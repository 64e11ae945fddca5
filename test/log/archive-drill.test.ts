/**
 * Follows "Point-in-time recovery" of LOG-RECOVERY.md after the loss of all disks, with the installed package, three
 * processes, TLS and an archiver.
 */
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import path from 'node:path';
import t from 'tap';
import { Archiver } from '../backup/support/archiver.js';
import { createCertificates, ExampleCluster, installProject } from './support/example-cluster.js';
import { ExampleLoad } from './support/example-load.js';

interface Transfer {
  readonly from?: string;
  readonly to: string;
  readonly cents: number;
}

interface Receipt {
  readonly index: number;
  readonly balance: number;
}

const project = installProject(t);
const ACCOUNTS = ['a', 'b', 'c', 'd'];
const WRITERS = 4;
const RETRIES_AT_ONCE = 48;
const REJECTED = /KVD_REJECTED/;

/** The commands that the test submits itself, by their ids. */
const SCRIPT: Readonly<Record<string, Transfer>> = {
  ...Object.fromEntries([...ACCOUNTS, 'savings'].map((to) => [`open-${to}`, { to, cents: 100 }])),
  wrong: { from: 'savings', to: 'a', cents: 100 },
  /** It would have succeeded without the wrong command. */
  refused: { from: 'savings', to: 'cash', cents: 60 },
  'wrong-too': { to: 'typo', cents: 5 },
  /** It succeeds only because of a wrong command. */
  dependent: { from: 'typo', to: 'b', cents: 5 },
};

/** Many of the load's transfers exceed the balance. */
function commandOf(id: string): Transfer {
  const [from = 0, to = 0, cents = 0] = createHash('sha256').update(id).digest();
  const accountOf = (byte: number): string => ACCOUNTS[byte % ACCOUNTS.length] ?? '';
  return SCRIPT[id] ?? { from: accountOf(from), to: accountOf(to), cents: 1 + (cents % 150) };
}

/** What the clients may expect, from what they were told: the accepted commands in their order, where the money still suffices. */
function modelOf(accepted: readonly (readonly [id: string, index: number])[]) {
  const balances: Record<string, number> = {};
  const receipts = new Map<string, Receipt>();
  const rejected: number[] = [];
  for (const [id, index] of accepted.toSorted(([, a], [, b]) => a - b)) {
    const { from, to, cents } = commandOf(id);
    if (from !== undefined && (balances[from] ?? 0) < cents) {
      rejected.push(index);
      continue;
    }
    if (from !== undefined) balances[from] = (balances[from] ?? 0) - cents;
    balances[to] = (balances[to] ?? 0) + cents;
    receipts.set(id, { index, balance: balances[to] });
  }
  return { balances, receipts, rejected };
}

/** The one step that is a program, because it needs the machine. Returns `replay.rejected`. */
function restore(options: { archive: string; skip: readonly number[]; data: string }): unknown {
  const program = `import { replayLog, restoreLog } from 'kvd/log';
    import { Ledger } from './ledger.mjs';
    const { archive, skip, data } = ${JSON.stringify(options)};
    const replay = await replayLog({ archive, machine: new Ledger(), skip });
    await restoreLog({ from: await replay.backup(), data });
    console.log(JSON.stringify(replay.rejected));`;
  const args = ['--input-type=module', '--eval', program];
  return JSON.parse(execFileSync(process.execPath, args, { cwd: project, encoding: 'utf8' }));
}

t.test(
  'after the loss of all disks, the archive restores the ledger without its wrong commands',
  async (t) => {
    const tls = createCertificates(project);
    const cluster = await ExampleCluster.start(
      t,
      path.join(project, 'ledger.mjs'),
      ['--snapshotSlots=20'],
      tls,
    );
    const tlsFlags = Object.entries(tls).map(([name, file]) => `--tls-${name}=${file}`);
    const archiver = new Archiver(
      t,
      [1, 2, 3].map((id) => cluster.addressOf(id)),
      tlsFlags,
      project,
    );
    archiver.program = path.join(project, 'node_modules/kvd/bin/kvctl');
    const load = new ExampleLoad(cluster, commandOf, WRITERS, true);
    for (const account of [...ACCOUNTS, 'savings']) await load.submit(`open-${account}`);
    archiver.start('--keep=30d');
    await archiver.until(1);
    await load.untilMore(50);
    for (const id of ['wrong', 'refused', 'wrong-too', 'dependent']) await load.submit(id);
    t.ok(load.rejected.has('refused'));

    t.comment('the leader crashes, then the replica that the archiver reads, and then the archiver');
    const sourceOf = (): number =>
      cluster.running.find(
        (id) => cluster.addressOf(id) === archiver.events('following').at(-1)?.['address'],
      ) ?? 1;
    for (const victimOf of [(leader: number) => leader, sourceOf]) {
      const victim = victimOf(await cluster.untilVoting());
      await cluster.kill(victim);
      await load.untilMore(30);
      await cluster.start(victim);
    }
    await archiver.end('SIGKILL');
    await load.untilMore(100);
    archiver.start('--keep=30d');

    const entries = await cluster.kvctlOffline('inspect', archiver.directory, '--entries');
    const skipped = ['wrong', 'wrong-too'];
    await load.stop();
    const accepted = [...load.acknowledged].map(([id, index]) => [id, Number(index)] as const);
    await archiver.until(load.acknowledged.size + load.rejected.size);
    await cluster.kill(1, 2, 3);
    for (const id of [1, 2, 3]) cluster.wipe(id);
    await archiver.end('SIGKILL');
    t.match(await archiver.kvctl('check'), { code: 0 });
    for (const { id, index, rejected } of entries)
      if (
        rejected !== load.rejected.has(String(id)) ||
        (!rejected && index !== load.acknowledged.get(String(id)))
      )
        t.fail(`the running archive has listed ${String(id)} wrongly`);

    const listed = await cluster.kvctlOffline('inspect', archiver.directory, '--entries');
    const skip = listed.filter(({ id }) => skipped.includes(String(id))).map(({ index }) => Number(index));
    const model = modelOf(accepted.filter(([id]) => !skipped.includes(id)));
    t.ok(model.rejected.includes(Number(load.acknowledged.get('dependent'))));
    t.strictSame(restore({ archive: archiver.directory, skip, data: cluster.dataOf(1) }), model.rejected);
    await cluster.startWith(1, `--listen=${cluster.addressOf(1)}`, `--join=${cluster.addressOf(1)}`);
    for (const id of [2, 3]) {
      await cluster.startWith(id, `--listen=${cluster.addressOf(id)}`, `--join=${cluster.addressOf(1)}`);
      await cluster.addMember(1, id);
    }
    await cluster.untilVoting();

    t.comment('the clients repeat every id');
    const ids = [...load.acknowledged.keys(), ...load.rejected];
    const retry = (id: string, at: number): Promise<Receipt | 'rejected'> =>
      cluster.submit<Receipt>(1 + (at % 3), commandOf(id), id).catch((error: Error) => {
        if (REJECTED.test(error.message)) return 'rejected';
        throw error;
      });
    const outcomes = [];
    for (let first = 0; first < ids.length; first += RETRIES_AT_ONCE) {
      const retries = ids
        .slice(first, first + RETRIES_AT_ONCE)
        .map(async (id, at) => [id, await retry(id, at)]);
      outcomes.push(...(await Promise.all(retries)));
    }
    t.strictSame(
      outcomes,
      ids.map((id) => [id, model.receipts.get(id) ?? 'rejected']),
    );
    for (const id of [1, 2, 3])
      t.strictSame(await cluster.query(id, 'balances'), model.balances, `replica ${id}`);
    t.strictSame(load.unexpectedErrors, []);
    t.equal(cluster.stderr, '');
  },
);
