/** `kvd/log` under the loads of a service that follows the guide (BENCHMARKS.md, "The loads of a service"). */
import { defineBenchmark, integerOption, numberOption } from '../benchmark.js';
import { describeMachine, formatMachine } from '../harness/machine.js';
import { Sandbox } from '../harness/sandbox.js';
import { formatSpread, markdownTable } from '../harness/table.js';
import { bankMember, runLoad, startCounter } from './counter-cluster.js';

const LOAD = { inFlight: 64, bytes: 0 };
const KINDS = {
  json: 'a small object',
  ids: 'the same with a UUID as its id',
  follower: 'the same at a follower',
  sqlite: 'ids at the leader, on SQLite, with a transaction for each command',
  batched: 'the same with aroundApply',
};

export const benchmark = defineBenchmark({
  options: {
    rounds: integerOption('rounds, each with new clusters', 3),
    seconds: numberOption('the duration of each rate, and of its warm-up', 3, 0.1),
  },

  async run({ rounds, seconds }, sandbox) {
    console.log(`${formatMachine(describeMachine(sandbox.root))}\n`);
    const loads = Object.entries(KINDS).map(([kind, name]) => ({ kind, name, rates: [] as number[] }));
    for (let round = 1; round <= rounds; round += 1)
      for (const { kind, rates } of loads) rates.push(await measure(kind, seconds));
    const rows = loads.map(({ name, rates }) => [name, formatSpread(rates)]);
    console.log(markdownTable([`${LOAD.inFlight} in flight`, 'commands per second'], rows));
  },
});

async function measure(kind: string, seconds: number): Promise<number> {
  const sandbox = new Sandbox();
  try {
    const leader = await startCounter(bankMember(kind), sandbox);
    const follower = leader.members.find(({ url }) => url !== leader.url) ?? leader;
    const caller = kind === 'follower' ? follower : leader;
    await runLoad(caller, LOAD, seconds);
    const result = await runLoad(caller, LOAD, seconds);
    return result.commands / result.seconds;
  } finally {
    await sandbox.close();
  }
}
