/** The entry point that bin/kvd-sim runs, and the only place that sets the exit status. */
import { main } from './command/main.js';

process.stdout.on('error', () => process.exit(0));
process.exitCode = await main(process.argv.slice(2));
