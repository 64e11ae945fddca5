/** Backups, restores and recoveries are streamed, so their size is limited by the disk, not by memory. */
import { execFileSync } from 'node:child_process';
import { statSync } from 'node:fs';
import path from 'node:path';
import t from 'tap';
import { ExampleCluster, installProject } from './support/example-cluster.js';
import { ExampleLoad } from './support/example-load.js';

const project = installProject(t);
/** As in large-machine.mjs. */
const PADDED_FROM = 300;
const PEAK_MIB_MAX = 350;

/** Evaluates a call of `log`, which is kvd/log, in a process of its own. */
function measure(call: string): { index: number; peakMib: number; ms: number } {
  const program = `const log = require('kvd/log');
    ${call}.then(({ index }) => console.log(JSON.stringify(
      { index, peakMib: Math.round(process.resourceUsage().maxRSS / 1024), ms: Math.round(performance.now()) })));`;
  return JSON.parse(execFileSync(process.execPath, ['-e', program], { cwd: project, encoding: 'utf8' }));
}

t.test(
  'a backup of 1 GiB runs beside commands, and is restored and recovered, in bounded memory',
  async (t) => {
    const program = path.join(project, 'large-machine.mjs');
    const cluster = await ExampleCluster.start(t, program, [
      '--electionTimeoutMs=2000',
      '--snapshotSlots=1000000',
    ]);
    const load = new ExampleLoad(cluster, (name) => name, 2);
    await load.untilMore(PADDED_FROM);
    const leader = await cluster.untilVoting();
    const reportAt = (id: number) =>
      cluster.query<{ count: number; restoredBytes: number; peakMib: number }>(id, 'report');
    /** Returns the number of commands that were acknowledged meanwhile. */
    async function beside(what: string, work: () => Promise<unknown>): Promise<number> {
      const startMs = performance.now();
      const before = load.acknowledged.size;
      await work();
      const seconds = (performance.now() - startMs) / 1e3;
      const commands = load.acknowledged.size - before;
      const { peakMib } = await reportAt(leader);
      t.ok(peakMib < PEAK_MIB_MAX, what);
      console.error(
        `${what}: ${seconds.toFixed(1)} s, ${Math.round(commands / seconds)} commands/s, ${Math.round(peakMib)} MiB`,
      );
      return commands;
    }
    await beside('before', () => load.untilMore(200));
    const acknowledged = load.acknowledged.size;
    const file = path.join(project, 'large.backup');
    t.ok(
      (await beside('backup', () => cluster.kvctl(leader, 'snapshot', 'save', file))) > 20,
      'commands go on',
    );
    t.ok(statSync(file).size > 2 ** 30);
    await load.stop();
    await cluster.kill(1, 2, 3);

    cluster.wipe(1);
    const data = JSON.stringify(`${program}.1`);
    const restored = measure(`log.restoreLog({ from: fs.createReadStream('large.backup'), data: ${data} })`);
    const recovered = measure(`log.recoverLog({ data: ${data} })`);
    for (const [what, { index, peakMib, ms }] of Object.entries({ restored, recovered })) {
      t.ok(index >= acknowledged && peakMib < PEAK_MIB_MAX, what);
      console.error(`${what}: ${ms} ms, ${peakMib} MiB`);
    }
    await cluster.startWith(1, `--listen=${cluster.addressOf(1)}`);
    t.match(await reportAt(1), { count: restored.index, restoredBytes: 2 ** 30 + 4 });
    t.strictSame(load.unexpectedErrors, []);
    t.equal(cluster.stderr, '');
  },
);
