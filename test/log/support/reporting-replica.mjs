// `reporting-replica.mjs OPTIONS` is a replica with slow queries. It prints `ready`, and then a line for each run of one.
import { writeSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { openLog } from '@kvd/log-library';

function blocking(ms) {
  writeSync(1, 'run\n');
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
  return ms;
}

function waiting(ms) {
  writeSync(1, 'run\n');
  return sleep(ms, ms);
}

const log = await openLog({
  ...JSON.parse(process.argv[2]),
  machine: {
    apply: () => null,
    snapshot: () => [],
    restore: async (chunks) => void (await Array.fromAsync(chunks)),
  },
  clients: { check: () => true, queries: { blocking, waiting } },
});
await log.read(() => undefined, { timeoutMs: 60_000 });
writeSync(1, 'ready\n');
