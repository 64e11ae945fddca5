/** The entry point of kvctl: runs the command and exits with its exit code. Never prints a stack trace. */
import { isReadOnlyCommand } from './cli/operands.js';
import { runCli } from './cli/run-cli.js';
import { EXIT, type ExitCode, exitCodeOf } from './errors.js';
import { exitOnBrokenPipe, Output } from './io/output.js';

async function main(argv: readonly string[]): Promise<ExitCode> {
  try {
    return await runCli(argv);
  } catch (error) {
    // Option parsing itself may have failed, so look for --output by hand.
    const kvctlArgs = argv.includes('--') ? argv.slice(0, argv.indexOf('--')) : argv;
    const json = kvctlArgs.some(
      (word, index) =>
        /^(-o|--output)=?json$/.test(word) ||
        (/^(-o|--output)$/.test(word) && kvctlArgs[index + 1] === 'json'),
    );
    new Output(json ? 'json' : 'text').error(error);
    return exitCodeOf(error);
  }
}

/** Exits on an internal error. The operation in progress may have been applied, so the outcome is unknown. */
function exitOnInternalError(error: unknown): void {
  new Output('text').error(error);
  process.exit(EXIT.unknown);
}

const words = process.argv.slice(2);
/** `kvctl help put` is `kvctl put --help`. */
const argv = words[0] === 'help' ? [...words.slice(1), '--help'] : words;
// The exit code if the output cannot be written. A command that writes may have taken effect, so it is `unknown`.
exitOnBrokenPipe(isReadOnlyCommand(argv) ? EXIT.refused : EXIT.unknown);
process.on('uncaughtException', exitOnInternalError).on('unhandledRejection', exitOnInternalError);
process.exitCode = await main(argv);
