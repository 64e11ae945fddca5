// A program with a schedule and jobs in steps: node drilled-worker.mjs ENDPOINTS. It prints the result of each step.
// The line `cut` on its stdin silences all its connections, and `mend` ends that.
import { randomUUID } from 'node:crypto';
import { subscribe } from 'node:diagnostics_channel';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect, op } from '@kvd/client';

const sockets = new Set();
let isCut = false;
const silence = (socket) => socket.pause().cork();
subscribe('net.client.socket', ({ socket }) => {
  sockets.add(socket.once('close', () => sockets.delete(socket)));
  if (isCut) silence(socket);
});

const kv = await connect({ endpoints: process.argv[2], connectTimeoutMs: 60_000, timeoutMs: 30_000 });
const queue = kv.queue('drill');
await queue.schedule(
  'clock',
  { everyMs: 3_000 },
  {},
  { priority: 9, attempts: 1_000, backoffMs: 0, keepMs: 3_600_000 },
);
const worker = queue.work(
  async (job) => {
    for (const name of ['first', 'second']) {
      const result = await job.step(name, () => sleep(job.data.takesMs ?? 0, randomUUID()));
      console.log(`${job.id}/${name} ${result}`);
      if (job.data.stumbles && job.attempt === 1) throw new Error('stumbled');
    }
    await job.finish(op.add(`done/${job.id}`, 1));
  },
  { concurrency: 16, ttlMs: 2_000 },
);
worker.signal.addEventListener('abort', () => {
  console.error(worker.signal.reason);
  process.exit(1);
});
for await (const line of createInterface({ input: process.stdin })) {
  isCut = line === 'cut';
  for (const socket of sockets)
    if (isCut) silence(socket);
    else socket.resume().uncork();
}
await worker.close();
await kv.close();
