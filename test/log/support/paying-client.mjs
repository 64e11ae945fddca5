// `paying-client.mjs NAME OPTIONS` makes payments in the ledger, without ids, until its stdin ends. It prints the outcome of each.
import { setTimeout as sleep } from 'node:timers/promises';
import { connectLog } from 'kvd';

const IN_FLIGHT = 16;
const [name, options] = process.argv.slice(2);
await using client = await connectLog(JSON.parse(options));
let count = 0;
let isStopped = false;
process.stdin.on('end', () => (isStopped = true)).resume();

async function pay() {
  while (!isStopped) {
    const n = ++count;
    const memo = `${name}-${n}`;
    const payment = { ...(n % 3 > 0 && { from: `a${n % 5}` }), to: `a${n % 7}`, cents: 1 + (n % 40), memo };
    const outcome = await client.submit(payment).then(
      (result) => ({ result }),
      ({ code, message }) => ({ code, message }),
    );
    console.log(JSON.stringify({ memo, outcome }));
    await sleep(n % 10);
  }
}

await Promise.all(Array.from({ length: IN_FLIGHT }, pay));
