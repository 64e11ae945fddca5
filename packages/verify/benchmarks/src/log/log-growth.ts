/** The memory and disk space of a `kvd/log` leader while it applies millions of commands to a state of constant size. */
import { readdirSync, statSync } from 'node:fs';
import path from 'node:path';
import { defineBenchmark, integerOption, listOption } from '../benchmark.js';
import { fetchJson } from '../harness/probes.js';
import { Sandbox } from '../harness/sandbox.js';
import { formatNumber, markdownTable } from '../harness/table.js';
import { bankMember, type CounterLeader, KVD_LOG, runLoad, startCounter } from './counter-cluster.js';

const SAMPLES = 10;
const MIB = 1024 * 1024;

const LOADS = { accepted: KVD_LOG, 'half-rejected': bankMember('rejections') };

export const benchmark = defineBenchmark({
  options: {
    commands: integerOption('commands of about 100 B', 10_000_000),
    loads: listOption('measure only these loads', Object.keys(LOADS)),
  },

  async run({ commands, loads }) {
    for (const [name, member] of Object.entries(LOADS)) {
      if (loads.length > 0 && !loads.includes(name)) continue;
      const sandbox = new Sandbox();
      try {
        const rows = await sample(await startCounter(member, sandbox), commands);
        console.log(
          `${markdownTable([`commands, ${name}`, 'live MiB', 'resident MiB', 'disk MiB'], rows)}\n`,
        );
      } finally {
        await sandbox.close();
      }
    }
  },
});

async function sample(leader: CounterLeader, commands: number): Promise<string[][]> {
  const rows: string[][] = [];
  for (let applied = 0; applied < commands;) {
    const target = applied + commands / SAMPLES;
    while (applied < target)
      applied += (await runLoad(leader, { inFlight: 1024, bytes: 100 }, 0.25)).commands;
    const { live, resident } = await fetchJson<{ live: number; resident: number }>(`${leader.url}/memory`);
    rows.push([applied, live / MIB, resident / MIB, bytesIn(leader.directory) / MIB].map(formatNumber));
  }
  return rows;
}

function bytesIn(directory: string): number {
  const names = readdirSync(directory, { recursive: true, encoding: 'utf8' });
  return names.reduce(
    (sum, name) => sum + (statSync(path.join(directory, name), { throwIfNoEntry: false })?.size ?? 0),
    0,
  );
}
