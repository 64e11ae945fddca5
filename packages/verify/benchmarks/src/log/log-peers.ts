/** A replicated counter on `kvd/log` and on hashicorp/raft, in alternating rounds (BENCHMARKS.md, "The replicated log"). */
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { defineBenchmark, integerOption, numberOption } from '../benchmark.js';
import { describeMachine, formatMachine } from '../harness/machine.js';
import { missingFromPath } from '../harness/programs.js';
import { type CommandLine, Sandbox } from '../harness/sandbox.js';
import { median } from '../harness/statistics.js';
import { formatNumber, markdownTable } from '../harness/table.js';
import { KVD_LOG, runLoad, startCounter } from './counter-cluster.js';

const IN_FLIGHT = [1, 64, 1024];
const RAFT_SOURCE = fileURLToPath(new URL('../../third-party/raft', import.meta.url));
const BUILD_TIMEOUT_MS = 600_000;

export const benchmark = defineBenchmark({
  options: {
    rounds: integerOption('rounds, each with new clusters', 3),
    seconds: numberOption('the duration of each rate, and of its warm-up', 3, 0.1),
  },

  async run({ rounds, seconds }, sandbox) {
    console.log(`${formatMachine(describeMachine(sandbox.root))}\n`);
    const systems = [{ name: 'kvd/log', program: KVD_LOG, rates: [] as number[][] }];
    const [problem] = missingFromPath('go', 'golang-go');
    if (problem === undefined)
      systems.push({ name: 'hashicorp/raft', program: await buildRaft(sandbox), rates: [] });
    else console.log(`hashicorp/raft is skipped: ${problem}\n`);
    for (let round = 1; round <= rounds; round += 1)
      for (const { name, program, rates } of systems) {
        rates.push(await measure(program, seconds));
        console.error(`round ${round}, ${name}: ${rates.at(-1)?.map(formatNumber).join('  ')}`);
      }
    const rows = systems.map(({ name, rates }) => [
      name,
      ...IN_FLIGHT.map((_, column) => formatNumber(median(rates.map((row) => row[column] ?? Number.NaN)))),
    ]);
    console.log(
      markdownTable(['commands per second with … in flight', ...IN_FLIGHT.map(formatNumber)], rows),
    );
  },
});

async function buildRaft(sandbox: Sandbox): Promise<CommandLine> {
  const command = path.join(sandbox.root, 'raft-member');
  await sandbox.run('go', ['build', '-C', RAFT_SOURCE, '-buildvcs=false', '-o', command], BUILD_TIMEOUT_MS);
  return { command, args: [] };
}

async function measure(program: CommandLine, seconds: number): Promise<number[]> {
  const sandbox = new Sandbox();
  try {
    const leader = await startCounter(program, sandbox);
    for (const inFlight of IN_FLIGHT.toReversed()) await runLoad(leader, inFlight, seconds);
    const rates: number[] = [];
    for (const inFlight of IN_FLIGHT) {
      const startMs = performance.now();
      const commands = await runLoad(leader, inFlight, seconds);
      rates.push((1_000 * commands) / (performance.now() - startMs));
    }
    return rates;
  } finally {
    await sandbox.close();
  }
}
