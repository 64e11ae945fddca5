// A replica beside a large heap, which counts its garbage collections and its system calls. Its parent controls it by messages.
import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { GCProfiler } from 'node:v8';
import { openLog } from '@kvd/log-library';

const heap = new Map();
for (let n = 0; n < 2_000_000; n++) heap.set(`account-${n}`, { cents: n, name: `n${n}` });

const machine = { apply: () => heap.size, snapshot: () => [], restore: () => undefined };
const log = await openLog({ ...JSON.parse(process.argv[2]), machine, clients: { check: () => true } });
const profiler = new GCProfiler();
/** Linux counts write(), pwrite() and writev(), to files and sockets alike. */
const writeCalls = () =>
  Number(/syscw: (\d+)/.exec(readFileSync(`/proc/self/task/${process.pid}/io`, 'utf8'))[1]);
let writesBefore = 0;

const calls = {
  async lead() {
    await log.submit(0, { timeoutMs: 60_000 });
    await log.transferLeadership(1, { timeoutMs: 60_000 });
  },
  async submit({ commands, inFlight, bytes }) {
    const command = randomBytes(bytes);
    let left = commands;
    const caller = async () => {
      while (left-- > 0) await log.submit(command, { timeoutMs: 60_000 });
    };
    await Promise.all(Array.from({ length: inFlight }, caller));
  },
  begin() {
    profiler.start();
    writesBefore = writeCalls();
  },
  end() {
    const full = profiler.stop().statistics.filter(({ gcType }) => gcType === 'MarkSweepCompact');
    return { fullCollections: full.length, writes: writeCalls() - writesBefore };
  },
};
async function answer([name, argument]) {
  process.send((await calls[name](argument)) ?? null);
}
process.on('message', (call) => void answer(call));
process.on('disconnect', () => process.exit());
process.send(null);
