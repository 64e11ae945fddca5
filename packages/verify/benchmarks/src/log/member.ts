/**
 * One member of a `kvd/log` cluster that counts commands: `member.js ID PEERS CONTROL_PORT`, with its data in the
 * working directory. It generates the load itself, when it is asked to over HTTP.
 */
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import { openLog } from '@kvd/log-library';
import { liveBytes } from '../harness/live-bytes.js';

const COMMAND = 'x'.repeat(100);
const [id, peers = '', controlPort] = process.argv.slice(2);

let total = 0;
const log = await openLog({
  id: Number(id),
  peers,
  data: 'data',
  machine: {
    apply: (_command: string) => (total += 1),
    snapshot: () => [Buffer.from(`${total}`)],
    async restore(chunks) {
      total = Number(await text(chunks));
    },
  },
});

/** Returns how many commands were applied. */
async function load(inFlight: number, seconds: number): Promise<number> {
  const before = total;
  const deadlineMs = performance.now() + 1_000 * seconds;
  const submitUntilDeadline = async (): Promise<void> => {
    while (performance.now() < deadlineMs) await log.submit(COMMAND);
  };
  await Promise.all(Array.from({ length: inFlight }, submitUntilDeadline));
  return total - before;
}

async function respond({ pathname, searchParams }: URL): Promise<unknown> {
  if (pathname === '/leads') return log.isLeader;
  if (pathname === '/memory') return { live: liveBytes(), resident: process.memoryUsage.rss() };
  return load(Number(searchParams.get('inFlight')), Number(searchParams.get('seconds')));
}

createServer((request, response) => {
  void respond(new URL(request.url ?? '', 'http://localhost')).then((value) =>
    response.end(JSON.stringify(value)),
  );
}).listen(Number(controlPort), '127.0.0.1');
