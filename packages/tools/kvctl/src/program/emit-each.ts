/**
 * Handles each item of a stream as it arrives: prints a line, or runs the user's program, as in `kvctl watch KEY --
 * CMD`. An item is a watch event, or an entry of a journal (an append-only log that clients write).
 */
import type { JsonFields } from '@kvd/store-protocol';
import { isUtf8 } from 'node:buffer';
import type { Context } from '../context.js';
import { EXIT, type ExitCode } from '../errors.js';
import { runProgram } from './program.js';
import type { StopHandler } from '../stop.js';

/** Longer values might not fit into the environment of a process. */
const ENV_VALUE_BYTES_MAX = 64 * 1024;

/** How an event or an entry is printed, or given to a program. */
interface ItemOutput {
  readonly json: JsonFields;
  readonly text: string;
  /** The position in the stream, for the message if the program fails. */
  readonly position: string;
  /**
   * The program's environment variables. Long values are left out. The JSON on the program's stdin always has
   * everything.
   */
  readonly env: () => Record<string, string>;
}

interface EachItemOptions {
  /** The command line to run for each item. If empty, items are printed instead. */
  readonly program: readonly string[];
  /** Stop after this many items. */
  readonly limit: number | undefined;
  /** Continue after a program has failed. */
  readonly keepGoing?: boolean;
}

/** Returns the exit code of the first program that failed, or 128 plus the number of the signal that stopped kvctl. */
export async function emitEach<T>(
  { out }: Context,
  { program: argv, limit, keepGoing }: EachItemOptions,
  stop: StopHandler,
  items: AsyncIterable<T>,
  describe: (item: T) => ItemOutput,
): Promise<ExitCode> {
  let count = 0;
  let exitCode: ExitCode = EXIT.done;
  for await (const item of items) {
    // Items that arrived before the signal may still be buffered.
    if (stop.receivedSignal !== null) break;
    const output = describe(item);
    if (argv.length === 0) await out.result(output.json, output.text);
    else {
      const programExitCode = await runProgram({
        argv,
        env: output.env(),
        input: `${JSON.stringify(output.json)}\n`,
        stop,
        out,
      });
      exitCode ||= programExitCode;
      if (programExitCode !== 0) {
        out.log(`kvctl: ${argv[0]} exited with ${programExitCode} at ${output.position}`);
        if (!keepGoing) break;
      }
    }
    if (++count === limit) return exitCode;
  }
  return stop.receivedSignal === null ? exitCode : stop.exitCode;
}

/** Returns NAME for text, NAME_BASE64 for binary data, and no variable for a value that is too long. */
export function envVariable(name: string, bytes: Uint8Array): Record<string, string> {
  if (bytes.length > ENV_VALUE_BYTES_MAX) return {};
  if (isUtf8(bytes) && !bytes.includes(0)) return { [name]: Buffer.from(bytes).toString('utf8') };
  return { [`${name}_BASE64`]: Buffer.from(bytes).toString('base64') };
}
