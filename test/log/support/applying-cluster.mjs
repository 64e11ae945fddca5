// Runs three replicas with commands 1, -2, 3, -4, …, of which the negative ones are rejected. Replica 2 kills the process inside apply().
import { openLog, Rejection } from '@kvd/log-library';

const [root, lastIndex, ...addresses] = process.argv.slice(2);
const peers = Object.fromEntries(addresses.map((address, at) => [at + 1, address]));

function open(id) {
  const apply = (amount, { index }) => {
    if (id === 2 && index === Number(lastIndex)) process.kill(process.pid, 'SIGKILL');
    if (amount < 0) throw new Rejection('negative');
  };
  return openLog({ id, peers, data: `${root}/${id}`, machine: { apply, snapshot: () => [], restore() {} } });
}

const logs = await Promise.all([1, 2, 3].map(open));
const timeoutMs = 60_000;
for (const log of logs) await log.read(() => undefined, { timeoutMs });
// Without replica 3, no command is chosen before replica 2 has it on disk.
await logs[2].close();
await logs[0].transferLeadership(1, { timeoutMs });
for (let index = 1; index <= Number(lastIndex); index += 1)
  await logs[0].submit(index % 2 === 0 ? -index : index, { timeoutMs }).catch(() => undefined);
await logs[1].read(() => undefined, { timeoutMs });
