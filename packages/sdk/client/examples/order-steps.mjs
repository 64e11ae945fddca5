// An order in five durable steps. Its worker is killed in each step, and the next worker resumes from there.
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import { connect } from '@kvd/client';

const STEPS = ['reserve', 'charge', 'pack', 'ship', 'mail'];
const [endpoints = '127.0.0.1:15000', role, diesIn] = process.argv.slice(2);
const kv = await connect({ endpoints });
const orders = kv.queue('orders-in-steps');

if (role === 'worker') orders.work(fulfil, { ttlMs: 1_000 });
else {
  // An attempt whose worker dies counts toward the limit.
  const { id } = await orders.add({ item: 'lamp' }, { attempts: 100 });
  const start = (...args) => fork(fileURLToPath(import.meta.url), [endpoints, 'worker', ...args]);
  for (const step of STEPS) {
    await once(start(step), 'exit');
    console.log(`a worker was killed in ${step}`);
  }
  const last = start();
  console.log((await orders.result(id)).join(', '));
  last.kill();
  await kv.close();
}

async function fulfil(job) {
  const receipts = [];
  for (const step of STEPS) receipts.push(await job.step(step, () => callService(step, `${job.id}/${step}`)));
  return receipts;
}

/** Simulates an external service. A step may run again, so the service uses `key` as an idempotency key. */
async function callService(step, key) {
  await kv.put(`services/${key}`, 'done');
  if (step === diesIn) process.kill(process.pid, 'SIGKILL');
  return `${step} done`;
}
