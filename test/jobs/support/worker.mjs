// A worker of a queue, as a process: node worker.mjs ENDPOINTS QUEUE TTL_MS. It ends when its stdin is closed.
import { setTimeout as sleep } from 'node:timers/promises';
import { connect, op } from '@kvd/client';

const [endpoints = '', name = '', ttlMs] = process.argv.slice(2);
const kv = await connect({ endpoints: endpoints.split(',') });
const worker = kv.queue(name).work(
  async (job) => {
    await sleep(job.data.takesMs);
    // Lost answers and lost jobs reject, and the worker goes on.
    await job.finish(op.add(`done/${job.id}`, 1));
  },
  { concurrency: 4, ttlMs: Number(ttlMs) },
);
worker.signal.addEventListener('abort', () => {
  console.error(worker.signal.reason);
  process.exit(1);
});
process.stdout.write('works\n');
for await (const _ of process.stdin);
await worker.close();
await kv.close();
