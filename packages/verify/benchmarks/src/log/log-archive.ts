/**
 * What `kvctl archive run` costs a `kvd/log` cluster, and the memory for writing and replaying a large archive (Linux only).
 * The archiver shares the cores with the replicas, so the replicas' CPU time per command says more than the rate.
 */
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { defineBenchmark, integerOption, numberOption } from '../benchmark.js';
import { describeMachine, formatMachine } from '../harness/machine.js';
import { fetchJson, fetchText } from '../harness/probes.js';
import { Sandbox } from '../harness/sandbox.js';
import { median } from '../harness/statistics.js';
import { formatNumber, markdownTable } from '../harness/table.js';
import { waitFor } from '../harness/wait.js';
import { type CounterLeader, KVD_LOG, type Load, runLoad, startCounter } from './counter-cluster.js';

const KVCTL = fileURLToPath(new URL('../../../../../bin/kvctl', import.meta.url));
const REPLAY = fileURLToPath(new URL('./replay-archive.js', import.meta.url));
const KIB = 1024;
const MIB = 1024 * KIB;
const TIMEOUT_MS = 600_000;

const LOADS: readonly (Load & { readonly name: string })[] = [
  { name: '100 B, 1 in flight', inFlight: 1, bytes: 100 },
  { name: '100 B, 64 in flight', inFlight: 64, bytes: 100 },
  { name: '100 B, 1,024 in flight', inFlight: 1024, bytes: 100 },
  { name: '16 KiB, 64 in flight', inFlight: 64, bytes: 16 * KIB },
];
const FILLING_LOAD: Load = { inFlight: 256, bytes: 4 * KIB };

export const benchmark = defineBenchmark({
  options: {
    rounds: integerOption('rounds, each with new clusters; 0 measures only the memory', 3, 0),
    seconds: numberOption('the duration of each rate, and of its warm-up', 2, 0.1),
    mib: integerOption('the size of the large archive; 0 measures only the cost', 1024, 0),
  },

  async run({ rounds, seconds, mib }, sandbox) {
    console.log(`${formatMachine(describeMachine(sandbox.root))}\n`);
    if (rounds > 0) await compareCosts(rounds, seconds);
    if (mib > 0) await measureMemory(mib, sandbox);
  },
});

interface Cost {
  readonly rate: number;
  /** The CPU time per command of all replicas, and of the busiest one. */
  readonly totalUs: number;
  readonly busiestUs: number;
}

async function compareCosts(rounds: number, seconds: number): Promise<void> {
  const [without, archived]: [Cost[][], Cost[][]] = [[], []];
  for (let round = 1; round <= rounds; round += 1) {
    without.push(await measureCosts(false, seconds));
    archived.push(await measureCosts(true, seconds));
    console.error(`round ${round} of ${rounds} is done`);
  }
  const rows = LOADS.map(({ name }, at) => [
    name,
    ...(['totalUs', 'busiestUs', 'rate'] as const).map((field) =>
      [without, archived]
        .map((all) => formatNumber(median(all.map((costs) => costs[at]?.[field] ?? Number.NaN))))
        .join(' → '),
    ),
  ]);
  const columns = [
    'without → with an archiver',
    'µs per command, all replicas',
    'the busiest replica',
    'commands per second',
  ];
  console.log(`${markdownTable(columns, rows)}\n`);
}

async function measureCosts(isArchived: boolean, seconds: number): Promise<Cost[]> {
  const sandbox = new Sandbox();
  try {
    const leader = await startCounter(KVD_LOG, sandbox);
    const archiver = isArchived ? await startArchiver(leader, sandbox) : null;
    const readCpuUs = () => Promise.all(leader.members.map(({ url }) => fetchJson<number>(`${url}/cpu`)));
    let index = 0;
    // The replicas' work for a command ends only when the archiver has it.
    const run = async (load: Load) => {
      const result = await runLoad(leader, load, seconds);
      await archiver?.until((index += result.commands));
      return result;
    };
    for (const load of LOADS.slice(0, -1).reverse()) await run(load);
    const costs: Cost[] = [];
    for (const load of LOADS) {
      const before = await readCpuUs();
      const { commands, seconds: elapsed } = await run(load);
      const usedUs = (await readCpuUs()).map((us, at) => (us - (before[at] ?? 0)) / commands);
      costs.push({
        rate: commands / elapsed,
        totalUs: usedUs.reduce((sum, us) => sum + us),
        busiestUs: Math.max(...usedUs),
      });
    }
    return costs;
  } finally {
    await sandbox.close();
  }
}

async function measureMemory(mib: number, sandbox: Sandbox): Promise<void> {
  const leader = await startCounter(KVD_LOG, sandbox);
  const archiver = await startArchiver(leader, sandbox);
  const rows: string[][] = [];
  let commands = 0;
  for (const share of [0.25, 0.5, 1]) {
    while (commands * FILLING_LOAD.bytes < share * mib * MIB)
      commands += (await runLoad(leader, FILLING_LOAD, 0.25)).commands;
    await archiver.until(commands);
    // Skipping the first command makes the replay begin with the oldest base backup.
    const replay = JSON.parse(
      await sandbox.run(process.execPath, [REPLAY, archiver.directory, 1], TIMEOUT_MS),
    ) as Readonly<Record<'commands' | 'seconds' | 'peakKib', number>>;
    if (replay.commands !== commands - 1)
      throw new Error(`the replay has ${replay.commands} of ${commands} commands`);
    rows.push(
      [
        (commands * FILLING_LOAD.bytes) / MIB,
        archiver.peakKib() / KIB,
        replay.peakKib / KIB,
        replay.seconds,
      ].map(formatNumber),
    );
  }
  console.log(
    markdownTable(
      ['MiB of commands', 'peak MiB of the archiver', 'peak MiB of a replay', 'seconds of a replay'],
      rows,
    ),
  );
}

/** Resolves when the archive has its first base backup. */
async function startArchiver({ members }: CounterLeader, sandbox: Sandbox) {
  const home = sandbox.makeDirectory('archiver');
  const directory = `${home}/archive`;
  const port = await sandbox.freePort();
  const endpoints = members.map(({ address }) => address).join();
  const args = [KVCTL, '-e', endpoints, 'archive', 'run', directory, '--metrics', String(port)];
  const { pid } = sandbox.spawnServer({ command: process.execPath, args }, home);
  const metric = async (name: string): Promise<number> =>
    Number(
      new RegExp(`^kvd_archive_${name} (.*)`, 'm').exec(
        await fetchText(`http://127.0.0.1:${port}/metrics`),
      )?.[1],
    );
  await waitFor('a base backup', async () => (await metric('base_timestamp_seconds')) > 0);
  return {
    directory,
    until: (index: number) =>
      waitFor(`index ${index} in the archive`, async () => (await metric('revision')) >= index, {
        intervalMs: 100,
        timeoutMs: TIMEOUT_MS,
      }),
    peakKib: (): number => Number(/^VmHWM:\s*(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]),
  };
}
