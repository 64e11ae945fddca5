// A worker that sends emails. One address is missing: its job fails, and is retried once the address is stored.
import { connect, op } from '@kvd/client';

const kv = await connect({ endpoints: process.argv[2] ?? '127.0.0.1:15000' });
const mails = kv.queue('mails');
// `keepMs: 0` frees each id when its job completes, so that you can run this program again.
for (const name of ['ann', 'bob'])
  await mails.add({ name }, { id: `welcome-${name}`, attempts: 2, backoffMs: 10, keepMs: 0 });
await kv.put('address/ann', 'ann@example.com');
await kv.delete('address/bob');

const sent = await kv.mirror({ prefix: 'sent/welcome-' });
const changes = sent.changes();
async function send(job) {
  const address = await kv.get(`address/${job.data.name}`);
  if (address === undefined) throw new Error(`${job.data.name} has no address`);
  // Send the email here. Completing the job and recording the delivery are one transaction.
  await job.finish(op.put(`sent/${job.id}`, address.value));
}
let worker;
await new Promise((onFailed) => (worker = mails.work(send, { onFailed })));
for await (const { id, attempts, error } of mails.failed())
  console.log(`${id} failed ${attempts} times: ${error.split('\n', 1)[0]}`);
await kv.put('address/bob', 'bob@example.com');
await mails.retry('welcome-bob');

while (!sent.get('sent/welcome-ann') || !sent.get('sent/welcome-bob')) await changes.next();
for (const entry of sent.entries()) console.log(`${entry.key}: ${entry.text()}`);
await worker.close();
await kv.delete({ prefix: 'sent/welcome-' });
await kv.close();
