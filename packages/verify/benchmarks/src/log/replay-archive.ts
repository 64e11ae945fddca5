/** `replay-archive.js DIRECTORY INDEX` replays an archive without that command, and prints what that took as JSON. */
import { replayLog } from '@kvd/log-library';
import { Counter } from './counter.js';

const [archive, skipped] = process.argv.slice(2);
const machine = new Counter();
await replayLog({ archive, machine, skip: [Number(skipped)] });
console.log(
  JSON.stringify({
    commands: machine.total,
    seconds: process.uptime(),
    peakKib: process.resourceUsage().maxRSS,
  }),
);
