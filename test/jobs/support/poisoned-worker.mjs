// ENDPOINTS QUEUE…: prints "ID ATTEMPT" for each run. The job with the data "poison" kills the process before its handler
// awaits anything. Any other job never ends its first attempt, and works for a moment in later ones.
import { writeSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect } from '@kvd/client';

const [endpoints, ...queues] = process.argv.slice(2);
const kv = await connect({ endpoints, timeoutMs: 60_000 });

function handle(job) {
  writeSync(1, `${job.id} ${job.attempt}\n`);
  if (job.data === 'poison') process.kill(process.pid, 'SIGKILL');
  return job.attempt === 1 ? new Promise(() => undefined) : sleep(200, 'done');
}

for (const name of queues) kv.queue(name).work(handle, { concurrency: 10, ttlMs: 10_000, onFailed() {} });
