// A replica of kvd/log whose clients can ask for results of any size. Its parent asks for its metrics by messages.
import { readFileSync } from 'node:fs';
import { openLog } from '@kvd/log-library';

const sized = (bytes) => (typeof bytes === 'number' ? new Uint8Array(bytes) : null);
const unsettled = [];
const { stateMib = 0, ...options } = JSON.parse(process.argv[2]);
const state = Array(stateMib).fill(new Uint8Array(2 ** 20));
const log = await openLog({
  ...options,
  machine: { apply: sized, snapshot: () => state, restore: () => undefined },
  clients: {
    check: () => true,
    queries: { sized, never: () => new Promise((resolve) => unsettled.push(resolve)) },
    entries: () => true,
    snapshot: () => true,
  },
});
/** On Linux, maxRSS begins at the size of the process that has forked this one. */
const peakKib = () =>
  process.platform === 'linux'
    ? Number(/^VmHWM:\s*(\d+)/m.exec(readFileSync('/proc/self/status', 'utf8'))[1])
    : process.resourceUsage().maxRSS;
const report = async () => ({ metrics: await log.metrics(), peakMib: peakKib() / 1024 });
process.on('message', () => void report().then((each) => process.send(each)));
process.on('disconnect', () => process.exit());
process.send(null);
