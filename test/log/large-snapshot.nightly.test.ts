/** Snapshots are streamed, so their size is limited by the disk, not by memory. */
import path from 'node:path';
import t from 'tap';
import { ExampleCluster, installProject } from './support/example-cluster.js';
import { ExampleLoad } from './support/example-load.js';

const project = installProject(t);
/** As in large-machine.mjs. */
const PADDED_FROM = 300;
const PEAK_MIB_MAX = 350;

t.test('a snapshot of 1 GiB reaches a new member while commands continue', async (t) => {
  const cluster = await ExampleCluster.start(t, path.join(project, 'large-machine.mjs'), [
    '--snapshotSlots=50',
    '--electionTimeoutMs=2000',
  ]);
  const load = new ExampleLoad(cluster, (name) => name, 2);
  // Writing 3 GiB may take minutes on a busy machine, so only the file's time limit applies, as long as commands continue.
  for (const id of cluster.running)
    while (((await cluster.status(id))?.snapshotIndex ?? 0) < PADDED_FROM) await load.untilMore(20);

  await cluster.start(4);
  const added = cluster.addMember(1, 4);
  await cluster.until(() => cluster.events(4).includes('snapshot-wanted'), 'the transfer to begin');
  const startMs = performance.now();
  const before = load.acknowledged.size;
  await load.untilMore(20);
  t.notMatch(cluster.events(4), 'snapshot-installed', 'commands are acknowledged during the transfer');
  await added;
  t.pass(
    `added in ${Math.round(performance.now() - startMs)} ms, beside ${load.acknowledged.size - before} commands`,
  );
  await load.stop();

  for (const id of [1, 2, 3, 4]) {
    const report = await cluster.query<{ count: number; restoredBytes: number; peakMib: number }>(
      id,
      'report',
    );
    t.equal(report.count, load.acknowledged.size);
    t.ok(report.peakMib < PEAK_MIB_MAX, `replica ${id} used at most ${Math.round(report.peakMib)} MiB`);
    if (id === 4) t.equal(report.restoredBytes, 2 ** 30 + 4);
  }
  t.strictSame(load.unexpectedErrors, []);
  t.equal(cluster.stderr, '');
});
