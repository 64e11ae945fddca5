// Runs three replicas of the given library, and is killed as soon as the last of its commands is acknowledged.
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';

const [library, root, commands, snapshotSlots, ...addresses] = process.argv.slice(2);
const { openLog } = await import(library);
const peers = Object.fromEntries(addresses.map((address, at) => [at + 1, address]));

function open(id) {
  let total = 0;
  const machine = {
    apply: (amount) => (total += amount),
    snapshot: () => [Buffer.from(String(total))],
    restore: async (chunks) => void (total = Number(await text(chunks))),
  };
  return openLog({
    id,
    peers,
    data: `${root}/${id}`,
    machine,
    alpha: 8,
    snapshotSlots: Number(snapshotSlots),
  });
}

const logs = await Promise.all([1, 2, 3].map(open));
const timeoutMs = 60_000;
for (let i = 1; i < Number(commands); i++) await logs[i % 3].submit(1, { id: `c${i}`, timeoutMs });
if (Number(snapshotSlots) < Number(commands))
  while ((await logs[1].status()).snapshotIndex === 0) await sleep(10);
// With replica 3 gone, the last command needs the vote of replica 2, which has no time to record that it was chosen.
await logs[2].close();
await logs[0].transferLeadership(1);
await logs[0].submit(1, { id: 'last', timeoutMs });
process.kill(process.pid, 'SIGKILL');
