// ENDPOINTS TTL_MS QUEUE…: works on the queues, prints the id of each job that starts, and is killed by the job "bad".
import { writeSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect } from '@kvd/client';

const [endpoints, ttlMs, ...queues] = process.argv.slice(2);
const kv = await connect({ endpoints });

async function handle(job) {
  writeSync(1, `${job.id}\n`);
  await sleep(job.data);
  if (job.id === 'bad') process.kill(process.pid, 'SIGKILL');
}

for (const name of queues)
  kv.queue(name).work(handle, { concurrency: 10, ttlMs: Number(ttlMs), onFailed() {} });
