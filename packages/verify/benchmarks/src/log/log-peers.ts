/** A replicated counter on `kvd/log`, the floor, hashicorp/raft and Dragonboat, in alternating rounds (BENCHMARKS.md, "The replicated log"). */
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { defineBenchmark, integerOption, numberOption } from '../benchmark.js';
import { describeMachine, formatMachine, formatSyncTime } from '../harness/machine.js';
import { missingFromPath } from '../harness/programs.js';
import { type CommandLine, Sandbox } from '../harness/sandbox.js';
import { formatNumber, formatSpread, markdownTable } from '../harness/table.js';
import { FLOOR, KVD_LOG, type Load, runLoad, startCounter } from './counter-cluster.js';

const LOADS: readonly (Load & { readonly name: string })[] = [
  { name: '100 B, 1 in flight', inFlight: 1, bytes: 100 },
  { name: '64 in flight', inFlight: 64, bytes: 100 },
  { name: '1,024 in flight', inFlight: 1024, bytes: 100 },
  { name: '2 KiB, 64 in flight', inFlight: 64, bytes: 2 * 1024 },
  { name: '16 KiB, 64 in flight', inFlight: 64, bytes: 16 * 1024 },
];
const COLUMNS = [...LOADS.map(({ name }) => name), 'p99 in ms: 100 B, 64 in flight'];
const LATENCY_LOAD = 1;
/** With the first argument of their program. */
const PEERS = {
  'hashicorp/raft with BoltDB': 'bolt',
  'hashicorp/raft with raft-wal': 'wal',
  Dragonboat: 'dragonboat',
};
const PEERS_SOURCE = fileURLToPath(new URL('../../third-party/logs', import.meta.url));
const BUILD_TIMEOUT_MS = 600_000;

export const benchmark = defineBenchmark({
  options: {
    rounds: integerOption('rounds, each with new clusters', 3),
    seconds: numberOption('the duration of each rate, and of its warm-up', 3, 0.1),
    objects: integerOption(
      'small objects on the heap of each process, except those of the floor',
      2_000_000,
      0,
    ),
  },

  async run({ rounds, seconds, objects }, sandbox) {
    const env = { HEAP_OBJECTS: String(objects) };
    console.log(`${formatMachine(describeMachine(sandbox.root))}\n${formatSyncTime(sandbox.root)}\n`);
    const systems = [
      { name: 'kvd/log', program: KVD_LOG, rates: [] as number[][] },
      { name: 'the floor', program: FLOOR, rates: [] },
    ];
    const [problem] = missingFromPath('go', 'golang-go');
    if (problem === undefined) {
      const command = await buildPeers(sandbox);
      for (const [name, system] of Object.entries(PEERS))
        systems.push({ name, program: { command, args: [system] }, rates: [] });
    } else console.log(`hashicorp/raft and Dragonboat are skipped: ${problem}\n`);
    for (let round = 1; round <= rounds; round += 1)
      for (const { name, program, rates } of systems) {
        rates.push(await measure({ ...program, env }, seconds));
        console.error(`round ${round}, ${name}: ${rates.at(-1)?.map(formatNumber).join('  ')}`);
      }
    const rows = systems.map(({ name, rates }) => [
      name,
      ...COLUMNS.map((_, column) => formatSpread(rates.map((row) => row[column] ?? Number.NaN))),
    ]);
    console.log(markdownTable(['commands per second', ...COLUMNS], rows));
  },
});

async function buildPeers(sandbox: Sandbox): Promise<string> {
  const command = path.join(sandbox.root, 'member');
  await sandbox.run('go', ['build', '-C', PEERS_SOURCE, '-buildvcs=false', '-o', command], BUILD_TIMEOUT_MS);
  return command;
}

async function measure(program: CommandLine, seconds: number): Promise<number[]> {
  const sandbox = new Sandbox();
  try {
    const leader = await startCounter(program, sandbox);
    // Large commands get no warm-up, because the work that they leave behind would slow the other loads down.
    for (const load of LOADS.slice(0, -2).reverse()) await runLoad(leader, load, seconds);
    const results = [];
    for (const load of LOADS) results.push(await runLoad(leader, load, seconds));
    return [
      ...results.map((result) => result.commands / result.seconds),
      results[LATENCY_LOAD]?.p99Ms ?? Number.NaN,
    ];
  } finally {
    await sandbox.close();
  }
}
