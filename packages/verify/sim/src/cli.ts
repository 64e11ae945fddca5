/** The entry point that bin/kvd-sim runs, and the only place that sets the exit status. */
import { main } from './command/main.js';
import { simulate } from './run/world.js';

process.stdout.on('error', (error: NodeJS.ErrnoException) => {
  if (error.code !== 'EPIPE') throw error;
  // The reader has closed the pipe, as `head` does. Exit with the status of the violations found so far.
  process.exit();
});
process.exitCode = await main(process.argv.slice(2), simulate, (status) => {
  process.exitCode = status;
});
