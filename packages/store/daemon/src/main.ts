/** The entry point of the `kvd` process. */
import { runProgram } from './process/run-program.js';

await runProgram(process.argv.slice(2));
