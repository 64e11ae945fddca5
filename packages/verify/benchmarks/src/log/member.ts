/**
 * One member of a `kvd/log` cluster that counts commands: `member.js ID PEERS CONTROL_PORT`, with its data in the
 * working directory. It generates the load itself, when it is asked to over HTTP.
 */
import { randomBytes } from 'node:crypto';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import { openLog } from '@kvd/log-library';
import { liveBytes } from '../harness/live-bytes.js';
import type { LoadResult } from './counter-cluster.js';

const [id, peers = '', controlPort] = process.argv.slice(2);

let total = 0;
const log = await openLog({
  id: Number(id),
  peers,
  data: 'data',
  machine: {
    apply: (_command: Uint8Array) => (total += 1),
    snapshot: () => [Buffer.from(`${total}`)],
    async restore(chunks) {
      total = Number(await text(chunks));
    },
  },
});

async function load(inFlight: number, bytes: number, seconds: number): Promise<LoadResult> {
  const latencies: number[] = [];
  const startMs = performance.now();
  const submitUntilDeadline = async (): Promise<void> => {
    const command = randomBytes(bytes);
    for (let nowMs = performance.now(); nowMs < startMs + 1_000 * seconds; ) {
      const sentMs = nowMs;
      await log.submit(command);
      nowMs = performance.now();
      latencies.push(nowMs - sentMs);
    }
  };
  await Promise.all(Array.from({ length: inFlight }, submitUntilDeadline));
  return {
    commands: latencies.length,
    seconds: (performance.now() - startMs) / 1_000,
    p99Ms: Float64Array.from(latencies).sort()[Math.floor(0.99 * latencies.length)] ?? Number.NaN,
  };
}

async function respond({ pathname, searchParams }: URL): Promise<unknown> {
  if (pathname === '/leads') return log.isLeader;
  if (pathname === '/memory') return { live: liveBytes(), resident: process.memoryUsage.rss() };
  const number = (name: string): number => Number(searchParams.get(name));
  return load(number('inFlight'), number('bytes'), number('seconds'));
}

createServer((request, response) => {
  void respond(new URL(request.url ?? '', 'http://localhost')).then((value) =>
    response.end(JSON.stringify(value)),
  );
}).listen(Number(controlPort), '127.0.0.1');
