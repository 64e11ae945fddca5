/** Rewinds a log without an archive, from a directory and a backup, with the installed package, three processes and TLS. */
import { execFileSync } from 'node:child_process';
import { renameSync } from 'node:fs';
import path from 'node:path';
import t from 'tap';
import { createCertificates, ExampleCluster, installProject } from './support/example-cluster.js';
import { ExampleLoad } from './support/example-load.js';

const project = installProject(t);
const FLAGS = ['--snapshotSlots=20', `--retainBytes=${16 * 1024 * 1024}`];
const WRONG = { to: 'typo', cents: 1_000_000 };
const WRITERS = 4;

/** The one step that is a program, because it needs the machine. */
function rewind(options: { data: string; backup: string; toIndex: number; into: string; id: number }): void {
  const program = `import fs from 'node:fs';
    import { replayLog, restoreLog } from 'kvd/log';
    import { Ledger } from './ledger.mjs';
    const { data, backup, toIndex, into, id } = ${JSON.stringify(options)};
    const replay = await replayLog({ data, backup: fs.createReadStream(backup), machine: new Ledger(), toIndex });
    await restoreLog({ from: await replay.backup(), data: into, id });`;
  execFileSync(process.execPath, ['--input-type=module', '--eval', program], { cwd: project });
}

t.test('the ledger is rewound to just before a wrong command, and grows back to three', async (t) => {
  const cluster = await ExampleCluster.start(
    t,
    path.join(project, 'ledger.mjs'),
    FLAGS,
    createCertificates(project),
  );
  const load = new ExampleLoad(cluster, (to) => ({ to, cents: 1 }), WRITERS);
  await load.untilMore(100);
  const backup = path.join(project, 'nightly.backup');
  const [saved] = await cluster.kvctl(3, 'snapshot', 'save', backup);
  const backupIndex = Number(saved?.['index']);
  t.ok(backupIndex >= 100, 'the backup has what was acknowledged');

  await load.untilMore(100);
  const submitted = await cluster.submit<{ index: number }>(1, WRONG, 'wrong');
  await cluster.until(
    async () => ((await cluster.status(2))?.snapshotIndex ?? 0) > submitted.index,
    'a snapshot with the wrong command, so that the replay needs the backup',
  );
  await load.stop();
  const [{ clusterId } = {}] = await cluster.kvctl(1, 'status');
  await cluster.kill(1, 2, 3);
  for (const id of [1, 2, 3]) renameSync(cluster.dataOf(id), `${cluster.dataOf(id)}.old`);

  const data = `${cluster.dataOf(2)}.old`;
  const entries = await cluster.kvctlOffline('inspect', data, '--entries', `--from=${backupIndex + 1}`);
  const found = entries.filter(({ command }) => (command as typeof WRONG).cents > 1);
  t.match(found, [{ index: submitted.index, command: WRONG }], 'kvctl inspect finds the command');
  const toIndex = Number(found[0]?.['index']) - 1;
  rewind({ data, backup, toIndex, into: cluster.dataOf(2), id: 2 });

  await cluster.startWith(2, `--listen=${cluster.addressOf(2)}`, `--join=${cluster.addressOf(2)}`);
  for (const id of [1, 3]) {
    await cluster.startWith(id, `--listen=${cluster.addressOf(id)}`, `--join=${cluster.addressOf(2)}`);
    await cluster.addMember(2, id);
  }
  await cluster.untilVoting();
  const kept = [...load.acknowledged].filter(([, index]) => Number(index) <= toIndex);
  t.equal(kept.length, toIndex);
  t.ok(kept.length < load.acknowledged.size, 'good commands had followed the wrong one');
  const balances = Object.fromEntries(kept.map(([account]) => [account, 1]));
  for (const id of [1, 2, 3]) t.strictSame(await cluster.query(id, 'balances'), balances, `replica ${id}`);
  const rows = await cluster.kvctl(1, 'status');
  t.match(
    rows,
    [1, 2, 3].map((id) => ({ id, ready: true, index: toIndex })),
  );
  t.not(rows[0]?.['clusterId'], clusterId, 'it is a new cluster');

  t.comment('the ids of commands continue up to the recovery point, and the cluster tolerates a crash');
  await cluster.kvctl(1, 'member', 'move-leader', '3');
  await cluster.kill(2);
  const [account = '', index] = kept.at(-1) ?? [];
  t.match(await cluster.submit(1, { to: account, cents: 1 }, account), { index, balance: 1 });
  const meant = await cluster.submit<{ index: number }>(3, { to: 'meant', cents: 1 }, 'wrong');
  t.ok(
    meant.index > Math.max(...[...load.acknowledged].map(([, each]) => Number(each))),
    'no index is used again',
  );
  t.strictSame(load.unexpectedErrors, []);
  t.equal(cluster.stderr, '');
});
