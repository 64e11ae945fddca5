/** Measures a replica's memory and start time while HTTP writes with idempotency keys accumulate. */
import { randomUUID } from 'node:crypto';
import { Agent, request } from 'node:http';
import { defineBenchmark, integerOption } from '../benchmark.js';
import { withKvd } from '../harness/kvd-cluster.js';
import { describeMachine, formatMachine } from '../harness/machine.js';
import { formatNumber, markdownTable } from '../harness/table.js';

const IN_FLIGHT = 256;
const HEADER = ['idempotency keys', 'puts/s', 'leader MiB', 'follower start ms', 'follower MiB after start'];

export const benchmark = defineBenchmark({
  options: {
    keys: integerOption('number of idempotency keys', 3_600_000),
    steps: integerOption('number of measurements after the first', 4),
  },
  notes: 'Memory excludes mapped files. The run fails if it takes so long that the first key expires.',

  async run({ keys, steps }, sandbox) {
    console.log(`${formatMachine(describeMachine(sandbox.root))}\n`);
    const rows: string[][] = [];
    await withKvd(sandbox, async (_client, cluster) => {
      const leader = await cluster.leader();
      const follower = cluster.members.find((member) => member !== leader) ?? leader;
      const url = `http://${cluster.endpoints[cluster.members.indexOf(leader)]}/v1/kv/order`;
      const firstResponse = await put(url, 'first');
      let stored = 0;
      for (let step = 0; step <= steps; step += 1) {
        const count = Math.round((keys * step) / steps) - stored;
        const perSecond = await putMany(url, count);
        stored += count;
        const leaderMiB = cluster.memoryMiB(leader, 'RssAnon');
        const startMs = await cluster.restart(follower);
        const row = [stored, perSecond, leaderMiB, startMs, cluster.memoryMiB(follower, 'RssAnon')];
        rows.push(row.map(formatNumber));
        console.error(`${formatNumber(stored)} keys are stored`);
      }
      console.log(markdownTable(HEADER, rows));
      if ((await put(url, 'first')) !== firstResponse) throw new Error('the first key is no longer stored');
    });
  },
});

/** Resolves with the puts per second. */
async function putMany(url: string, count: number): Promise<number> {
  const agent = new Agent({ keepAlive: true });
  const startedMs = performance.now();
  let next = 0;
  const putRemaining = async (): Promise<void> => {
    while (next++ < count) await put(url, randomUUID(), agent);
  };
  await Promise.all(Array.from({ length: IN_FLIGHT }, putRemaining)).finally(() => agent.destroy());
  return (1000 * count) / (performance.now() - startedMs);
}

function put(url: string, idempotencyKey: string, agent: Agent | false = false): Promise<string> {
  const headers = { 'Idempotency-Key': idempotencyKey, 'Kvd-Timeout-Ms': 60_000 };
  return new Promise((resolve, reject) => {
    const sent = request(url, { agent, method: 'PUT', headers }, (response) => {
      let body = '';
      response.on('data', (chunk) => {
        body += chunk;
      });
      response.on('error', reject);
      response.on('end', () => (response.statusCode === 200 ? resolve(body) : reject(new Error(body))));
    });
    sent.on('error', reject).end('paid');
  });
}
