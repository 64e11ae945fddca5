/** `npm run bench -- sites`: measures clusters that span three sites, on a simulated network (BENCHMARKS.md). */
import { defineBenchmark, integerOption, listOption, numberOption } from '../benchmark.js';
import { describeMachine, formatMachine } from '../harness/machine.js';
import { type Deployment, withDeployment } from './deployment.js';
import { LAYOUTS } from './layouts.js';
import { latencyTable, measureLatency } from './parts/latency.js';
import { measureLeaderCrashes } from './parts/leader-crashes.js';
import { measureSiteLoss } from './parts/site-loss.js';
import { measureStaleReads } from './parts/stale-reads.js';

const PARTS = ['latency', 'stale-reads', 'leader-crashes', 'site-loss'];

export const benchmark = defineBenchmark({
  options: {
    only: listOption(`run only these parts: ${PARTS.join(', ')}`, PARTS),
    layouts: listOption(
      `measure latency only in these layouts: ${Object.keys(LAYOUTS).join(', ')}`,
      Object.keys(LAYOUTS),
    ),
    samples: integerOption('latency samples of each operation at each site', 21),
    seconds: numberOption('duration of each load of stale reads, and of the loss of the site', 5, 0.1),
    kills: integerOption('how often the leader is killed', 12),
  },
  notes: 'All parts but latency use the layout three-sites, which is 2 + 2 + 1.',

  async run({ only, layouts, samples, seconds, kills }, sandbox) {
    const print = (text: string): void => console.log(`${text}\n`);
    print(formatMachine(describeMachine(sandbox.root)));

    if (isSelected(only, 'latency')) {
      const rows: string[][] = [];
      for (const [name, layout] of Object.entries(LAYOUTS)) {
        if (!isSelected(layouts, name)) continue;
        console.error(`latency: ${layout.title}`);
        rows.push(
          ...(await withDeployment(sandbox, layout, (deployment) => measureLatency(deployment, samples))),
        );
      }
      print(latencyTable(rows));
    }

    // The crashes come last, so that any flap damping that they cause cannot affect another part.
    const parts = Object.entries<(deployment: Deployment) => Promise<string>>({
      'stale-reads': (deployment) => measureStaleReads(deployment, seconds * 1000),
      'site-loss': (deployment) => measureSiteLoss(deployment, seconds * 1000),
      'leader-crashes': (deployment) => measureLeaderCrashes(deployment, kills),
    }).filter(([name]) => isSelected(only, name));
    if (parts.length === 0) return;
    await withDeployment(sandbox, LAYOUTS['three-sites'], async (deployment) => {
      for (const [name, measure] of parts) {
        console.error(name);
        print(await measure(deployment));
      }
    });
  },
});

/** An empty selection means all. */
function isSelected(selection: readonly string[], name: string): boolean {
  return selection.length === 0 || selection.includes(name);
}
