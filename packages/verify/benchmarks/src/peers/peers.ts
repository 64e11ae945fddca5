/**
 * The `peers` benchmark: compares kvd with etcd, ZooKeeper, NATS and Redis on this machine. ("Peers" means comparable
 * systems, not replicas.) The benchmark consists of parts, such as `put` (throughput) or `kill` (failover time), which
 * --only and --without select by name. Each part starts its own clusters and records its results in a shared
 * `Comparison`, from which the report is printed. The method is described in BENCHMARKS.md.
 */
import { messageOf } from '@kvd/store-protocol';
import { choiceOption, defineBenchmark, integerOption, listOption, numberOption } from '../benchmark.js';
import { kvd } from '../harness/kvd-system.js';
import { describeMachine, formatMachine, loadAverage } from '../harness/machine.js';
import type { System } from '../harness/system.js';
import { installThirdParty } from '../harness/third-party.js';
import { Comparison } from './comparison.js';
import { type Part, PARTS } from './options.js';
import { measureWithCClients } from './parts/c-clients.js';
import { measureClusterSizes } from './parts/cluster-size.js';
import { measureCpuTime } from './parts/cpu-time.js';
import { measureFailover } from './parts/failover.js';
import { measureManyKeys } from './parts/many-keys.js';
import { measureSequentialPuts } from './parts/sequential-puts.js';
import { measureThroughput } from './parts/throughput.js';
import { formatReport, type PeersReport } from './report.js';
import { etcd } from './systems/etcd.js';
import { nats } from './systems/nats.js';
import { redis } from './systems/redis.js';
import { zookeeper } from './systems/zookeeper.js';

const SYSTEMS = [kvd, etcd, zookeeper, nats, redis];
const SYSTEM_NAMES = SYSTEMS.map(({ name }) => name);
const PART_NAMES = Object.keys(PARTS) as Part[];

export const benchmark = defineBenchmark({
  options: {
    rounds: integerOption('rounds, interleaved across the systems', 5),
    seconds: numberOption('seconds per measurement', 3, 0.1),
    warmUp: numberOption('seconds of warm-up before a measurement', 3, 0),
    kills: integerOption("how often the part `kill` kills each system's leader", 10),
    keys: integerOption('number of keys in the part `size`', 1_000_000, 20_000),
    coldPuts: integerOption('number of puts in the cold phase of the part `sequential`', 1_000),
    only: listOption('measure only these systems or parts, as in put,get,etcd', [
      ...SYSTEM_NAMES,
      ...PART_NAMES,
    ]),
    without: listOption('skip these systems or parts', [...SYSTEM_NAMES, ...PART_NAMES]),
    output: { ...choiceOption('text or json', ['text', 'json']), short: 'o' },
  },
  notes: [
    `Systems: ${SYSTEM_NAMES.join(', ')}. Those that are not installed are skipped.`,
    'kvd is always measured, unless --without names it.',
    '',
    'Parts:',
    ...Object.entries(PARTS).map(([name, description]) => `  ${name.padEnd(12)}${description}`),
  ].join('\n'),

  async run({ only, without, output, ...numbers }, sandbox) {
    // --only mixes names of systems and of parts. If it contains none of `names`, all of `names` are selected.
    const select = <Name extends string>(names: readonly Name[]): Name[] => {
      const named = names.filter((name) => only.includes(name));
      return (named.length > 0 ? named : names).filter((name) => !without.includes(name));
    };
    const options = { ...numbers, systems: select(SYSTEM_NAMES), parts: select(PART_NAMES) };
    if (!options.systems.includes('kvd') && !without.includes('kvd')) options.systems.unshift('kvd');

    const machine = describeMachine(sandbox.root);
    console.error(formatMachine(machine));
    const comparison = new Comparison(options, sandbox);
    comparison.systems = await availableSystems(comparison);
    const systems = await Promise.all(
      comparison.systems.map(async (system) => {
        const { name, client, synced, size } = system;
        return { name, version: await system.version(sandbox), client, synced, members: size };
      }),
    );

    // Runs whichever of the parts put, append, job, get, stale and values are selected.
    await measureThroughput(comparison);
    if (options.parts.includes('sequential')) await measureSequentialPuts(comparison);
    if (options.parts.includes('neutral')) await measureWithCClients(comparison);
    if (options.parts.includes('replicas')) await measureClusterSizes(comparison);
    if (options.parts.includes('processor')) await measureCpuTime(comparison);
    if (options.parts.includes('kill')) await measureFailover(comparison);
    if (options.parts.includes('size')) await measureManyKeys(comparison);

    const { skipped, failures, results } = comparison;
    const report: PeersReport = {
      options,
      machine: { ...machine, loadAfter: loadAverage() },
      systems,
      skipped,
      tables: results.tables(),
      failures,
    };
    console.log(output === 'json' ? JSON.stringify(report) : formatReport(report));
    if (failures.length > 0) throw new Error('some measurements failed; see the report');
    if (systems.length === 0) throw new Error('none of the selected systems is installed');
  },
});

/** Returns the selected systems whose servers are installed, and installs their client libraries if they are needed. */
async function availableSystems(comparison: Comparison): Promise<System[]> {
  const { options, sandbox } = comparison;
  const installed: System[] = [];
  for (const system of SYSTEMS.filter(({ name }) => options.systems.includes(name))) {
    const missing = system.missingPrograms();
    if (missing.length > 0) comparison.skip(system.name, missing.join(', '));
    else installed.push(system);
  }
  const others = installed.filter((system) => system !== kvd);
  // kvd needs no third-party client library. Nor does the `neutral` part, whose load generators are C programs.
  if (others.length === 0 || options.parts.every((part) => part === 'neutral')) return installed;
  try {
    await installThirdParty(sandbox);
    return installed;
  } catch (error) {
    // A closed sandbox means that the run was interrupted.
    if (sandbox.isClosed) throw error;
    for (const { name } of others) comparison.skip(name, `cannot install its client: ${messageOf(error)}`);
    return installed.filter((system) => system === kvd);
  }
}
