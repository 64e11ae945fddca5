/** The memory and disk space of a `kvd/log` leader while it applies millions of commands to a state of constant size. */
import { readdirSync, statSync } from 'node:fs';
import path from 'node:path';
import { defineBenchmark, integerOption } from '../benchmark.js';
import { fetchJson } from '../harness/probes.js';
import { formatNumber, markdownTable } from '../harness/table.js';
import { KVD_LOG, runLoad, startCounter } from './counter-cluster.js';

const SAMPLES = 10;
const MIB = 1024 * 1024;

export const benchmark = defineBenchmark({
  options: { commands: integerOption('commands of 100 B', 10_000_000) },

  async run({ commands }, sandbox) {
    const leader = await startCounter(KVD_LOG, sandbox);
    const rows: string[][] = [];
    for (let applied = 0; applied < commands;) {
      const target = applied + commands / SAMPLES;
      while (applied < target)
        applied += (await runLoad(leader, { inFlight: 1024, bytes: 100 }, 0.25)).commands;
      const { live, resident } = await fetchJson<{ live: number; resident: number }>(`${leader.url}/memory`);
      rows.push([applied, live / MIB, resident / MIB, bytesIn(leader.directory) / MIB].map(formatNumber));
    }
    console.log(markdownTable(['commands', 'live MiB', 'resident MiB', 'disk MiB'], rows));
  },
});

function bytesIn(directory: string): number {
  const names = readdirSync(directory, { recursive: true, encoding: 'utf8' });
  return names.reduce(
    (sum, name) => sum + (statSync(path.join(directory, name), { throwIfNoEntry: false })?.size ?? 0),
    0,
  );
}
