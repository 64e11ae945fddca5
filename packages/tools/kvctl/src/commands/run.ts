/**
 * `kvctl run` executes a script: a text file with one statement per line, such as PUT, GET or WATCH. An EXPECT
 * statement asserts a result. The script can be repeated, and run by several concurrent workers that share one
 * connection. This file also registers `kvctl shell` (shell.ts), which executes such statements as they are typed.
 */
import type { KvdClient } from '@kvd/client';
import type { JsonFields } from '@kvd/store-protocol';
import { WRITE_OPTIONS, KEY_READ_OPTIONS } from '../cli/define/globals.js';
import { flag, integerOr, text } from '../cli/option-kinds.js';
import { type Args, command, type CommandRows } from '../cli/command-table.js';
import type { Context } from '../context.js';
import { CliError, describeError, EXIT, type ExitCode, exitCodeOf } from '../errors.js';
import { type Encoding, plural } from '../io/bytes.js';
import { nameOf, readText } from '../io/input.js';
import {
  OPERATIONS,
  ScriptExecutor,
  leadingFieldsOf,
  operationText,
  elapsedMs,
} from '../script/operations.js';
import { exitCodeOfSignal } from '../stop.js';
import { parseScript, ScriptError, type ScriptLine } from '../script/parse-script.js';

const SCRIPT_BYTES_MAX = 64 * 1024 * 1024;

const COUNT_DEFAULT = 1;
const COUNT_MIN = 1;
const COUNT_MAX = 1_000_000;
const countOption = (help: string) => integerOr(help, COUNT_DEFAULT, COUNT_MIN, COUNT_MAX);

const runOptions = {
  file: text('the script; - reads it from stdin'),
  repeat: countOption('run it this many times in each worker [1]'),
  concurrency: countOption('run it in this many workers at the same time [1]'),
  'keep-going': flag('continue after a failure'),
};

export const SCRIPT_COMMANDS: CommandRows = {
  'run <file>': command({
    summary: 'run a script of operations',
    globalOptions: [...KEY_READ_OPTIONS, ...WRITE_OPTIONS],
    options: runOptions,
    epilogue:
      'The syntax of the whole script is checked first. Without --keep-going, the script stops at the first' +
      ' failure. kvctl exits with the code of that failure. Quoting works as in a shell, except that JSON keeps its own quotes. SCAN ' +
      'lists up to 10,000 entries.\n\n' +
      'Operations:\n' +
      [...OPERATIONS]
        .map(([name, { syntax, summary }]) => `  ${name} ${syntax}\n      ${summary}`)
        .join('\n'),
    run: async (context, args) => {
      const script = await load(args.file, context.encoding);
      return context.withClient((client) => {
        // If the output pipe is closed mid-script, kvctl exits at once with process.exitCode (io/output.ts). Preset it,
        // so that an unfinished script does not look like a success.
        process.exitCode = EXIT.unknown;
        return runScript(context, client, script, args).finally(() => (process.exitCode = undefined));
      });
    },
  }),

  shell: command({
    summary: 'start an interactive shell',
    globalOptions: [...KEY_READ_OPTIONS, ...WRITE_OPTIONS],
    epilogue:
      'Without a terminal it reads commands from stdin. HELP lists them.' +
      ' They are the operations of kvctl run, COUNT, and the other commands. The Tab key completes keys. ' +
      'What you type is saved in the file that KVCTL_HISTORY names, by default ' +
      '~/.local/state/kvd/kvctl_history.',
    run: (context, _, { shell }) => shell(context),
  }),
};

async function load(file: string, encoding: Encoding): Promise<ScriptLine[]> {
  const text = await readText(file, SCRIPT_BYTES_MAX);
  try {
    return parseScript(text, encoding);
  } catch (error) {
    if (error instanceof ScriptError)
      throw new CliError(EXIT.usage, 'KVCTL_SCRIPT', `${nameOf(file)}: ${error.message}`);
    throw error;
  }
}

/** Reports every operation, and a summary. Returns the exit code of the first failure. */
async function runScript(
  context: Context,
  client: KvdClient,
  script: readonly ScriptLine[],
  { repeat, concurrency, keepGoing }: Args<typeof runOptions>,
): Promise<ExitCode> {
  const { out, stop } = context;
  // Stops all workers at the first failure, unless --keep-going is set. `stop` is an interruption by the user.
  const failure = new AbortController();
  const signal = stop ? AbortSignal.any([stop, failure.signal]) : failure.signal;
  // The totals of all workers. EXPECT statements count as expectations, and all others as operations.
  let operations = 0;
  let expectations = 0;
  let failed = 0;
  let exitCode: ExitCode = EXIT.done;

  function fail(code: ExitCode): void {
    failed++;
    // EXIT.done is 0, so this keeps the code of the first failure.
    exitCode ||= code;
    if (!keepGoing) failure.abort();
  }

  /** Executes and prints one statement. `runFields` are added to its JSON output. */
  async function runStatement(
    executor: ScriptExecutor,
    { line, operation }: ScriptLine,
    runFields: JsonFields,
  ): Promise<void> {
    const startMs = performance.now();
    const printResult = (json: JsonFields, result: string): Promise<void> =>
      out.result(
        { line, ...runFields, ...json, ms: elapsedMs(startMs) },
        `${line}: ${operationText(operation)}${result && ` -> ${result}`}`,
      );
    if (operation.op === 'EXPECT') expectations++;
    else operations++;
    try {
      const outcome = await executor.execute(operation, signal);
      await printResult(outcome.json, outcome.text);
      // `mismatch` describes how an EXPECT or a compare-and-swap (CAS) failed.
      if (outcome.mismatch === '') return;
      // negative() prints a "no" answer, and returns its exit code.
      fail(out.negative('KVD_CONDITION_FALSE', `line ${line}: ${outcome.mismatch}`));
    } catch (error) {
      // The user interrupted the run, or another worker failed and has reported its own error.
      if (signal.aborted) return;
      const { code } = describeError(error);
      await printResult({ ...leadingFieldsOf(operation), error: code }, code);
      out.error(error, `line ${line}: `);
      fail(exitCodeOf(error));
    }
  }

  async function runWorker(worker: number): Promise<void> {
    const executor = new ScriptExecutor(client, context);
    // Record the starting revision now, so that a later WATCH also sees the changes made by the lines before it.
    if (script.some(({ operation }) => operation.op === 'WATCH')) await executor.begin(signal);
    for (let round = 1; round <= repeat; round++) {
      const runFields = concurrency > 1 || repeat > 1 ? { worker, round } : {};
      for (const line of script) {
        if (signal.aborted) return;
        await runStatement(executor, line, runFields);
      }
    }
  }

  const startMs = performance.now();
  await Promise.all(Array.from({ length: concurrency }, (_, index) => runWorker(index + 1)));
  const ms = elapsedMs(startMs);
  const perSecond = ms > 0 ? Math.round((operations / ms) * 1000) : 0;
  await out.result(
    { summary: { operations, failed, expectations, ms, perSecond } },
    `${plural(operations, 'operation')}, ${failed} failed, ${plural(expectations, 'expectation')}, ${ms} ms`,
  );
  if (!stop?.aborted) return exitCode;
  out.log('kvctl: interrupted');
  return exitCodeOfSignal('SIGINT');
}
