// A replica that counts the calls of all JavaScript functions in its main thread. Its parent controls it by messages.
import { Session } from 'node:inspector/promises';

// V8 counts only in functions that it compiles from now on.
const profiler = new Session();
profiler.connect();
await profiler.post('Profiler.enable');
await profiler.post('Profiler.startPreciseCoverage', { callCount: true });
const { openLog } = await import('@kvd/log-library');

let total = 0;
const machine = { apply: ({ length }) => (total += length), snapshot: () => [], restore: () => undefined };
const log = await openLog({ ...JSON.parse(process.argv[2]), machine });
const command = Buffer.alloc(100);

const calls = {
  async lead() {
    await log.submit(command, { timeoutMs: 60_000 });
    await log.transferLeadership(1, { timeoutMs: 60_000 });
  },
  /** Each round is one slot, whatever the speed of the machine. */
  async submit({ rounds, inFlight }) {
    for (let round = 0; round < rounds; round += 1) {
      const results = [];
      while (results.length < inFlight) results.push(log.submit(command));
      await results.at(-1);
    }
  },
  /** Since the last time. */
  async count() {
    const { result: scripts } = await profiler.post('Profiler.takePreciseCoverage');
    return scripts
      .flatMap(({ functions }) => functions)
      .reduce((sum, { ranges }) => sum + ranges[0].count, 0);
  },
};
async function answer([name, argument]) {
  process.send((await calls[name](argument)) ?? null);
}
process.on('message', (call) => void answer(call));
process.on('disconnect', () => process.exit());
process.send(null);
