/**
 * The entry point of a replica in a test cluster with a manual clock (`kvd/test`). It takes the options of `kvd`, and
 * the time from its parent process.
 *
 * Rule: only this program gives a daemon a manual clock, and its data is always ephemeral.
 * Why: a clock that jumps ahead expires keys and starts jobs for good, so nothing may enable it on real data.
 */
import { once } from 'node:events';
import type { ManualClockRequest } from '@kvd/store-protocol';
import { EXIT } from '../process/exit-codes.js';
import { runProgram } from '../process/run-program.js';
import { ManualClock } from './manual-clock.js';

if (process.send === undefined) {
  process.stderr.write('kvd: this program is started only by startCluster({ manualClock: true })\n');
  process.exit(EXIT.badUsage);
}

const clock = new ManualClock((response) => {
  // A send fails only if the parent has exited, and then this process stops too.
  process.send?.(response, undefined, undefined, () => undefined);
});
process.on('message', (request: ManualClockRequest) => clock.onRequest(request));
await once(process, 'message');
await runProgram([...process.argv.slice(2), '--ephemeral'], clock);
