/** Measures what it costs a replica to start with a large job queue, whose index it rebuilds from the keys on disk. */
import { defineBenchmark, integerOption } from '../benchmark.js';
import { withKvd } from '../harness/kvd-cluster.js';
import { describeMachine, formatMachine } from '../harness/machine.js';
import { formatNumber, markdownTable } from '../harness/table.js';

const ADDS_IN_FLIGHT = 2_000;
const TEXT = 'x'.repeat(100);

export const benchmark = defineBenchmark({
  options: { jobs: integerOption('number of waiting jobs', 500_000) },

  async run({ jobs }, sandbox) {
    console.log(`${formatMachine(describeMachine(sandbox.root))}\n`);
    const rows: string[][] = [];
    await withKvd(sandbox, async (client, cluster) => {
      const queue = client.queue('bench');
      for (let added = 0; added < jobs; added += ADDS_IN_FLIGHT) {
        const length = Math.min(ADDS_IN_FLIGHT, jobs - added);
        await Promise.all(Array.from({ length }, (_, i) => queue.add({ number: added + i, text: TEXT })));
      }
      for (const member of cluster.members) {
        const restartMs = await cluster.restart(member);
        const results = [restartMs, cluster.cpuUs(member) / 1_000, cluster.memoryMiB(member)];
        rows.push([String(member.id), ...results.map(formatNumber)]);
      }
    });
    console.log(markdownTable(['replica', 'ms until ready', 'ms of CPU time', 'resident MiB'], rows));
  },
});
