/**
 * `kvctl shell`: an interactive shell (REPL) with line history, completion and help. A line is a script statement such
 * as `PUT a 1` (an "operation", as in `kvctl run`), a built-in such as HELP or COUNT, or a kvctl subcommand such as
 * `lease list`.
 *
 * Without a terminal the shell reads lines from stdin, shows no prompt, and exits with the code of the first failure.
 */
import { type KvdClient, KvdError } from '@kvd/client';
import { bytesField } from '@kvd/store-protocol';
import { chmodSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { completeLine, NOT_IN_SHELL, OPERATION_NAMES } from '../cli/completion.js';
import { GLOBAL_OPTIONS, VALUE_OPTIONS } from '../cli/define/globals.js';
import type { RunCommand } from '../cli/command-table.js';
import { globalOptionsIn } from '../cli/usage-errors.js';
import { Context, type GlobalArgs } from '../context.js';
import { describeError, EXIT, type ExitCode, exitCodeOf, usage } from '../errors.js';
import { makeDirectory } from '../io/files.js';
import { readLines } from '../io/input.js';
import { historyFile } from '../paths.js';
import { ScriptExecutor, OperationError, OPERATIONS, parseLine, elapsedMs } from '../script/operations.js';
import { splitWords, WordsError } from '../script/words.js';
import { status } from './status.js';

const HISTORY_LINES_MAX = 1_000;
/** Large enough for the largest transaction, even if its JSON escapes every byte as \u00XX. */
const LINE_BYTES_MAX = 16 * 1024 * 1024;
const HELP = {
  ...Object.fromEntries([...OPERATIONS].map(([name, { syntax, summary }]) => [`${name} ${syntax}`, summary])),
  'COUNT [prefix]': 'count the keys that begin with prefix',
  STATUS: 'show the replicas',
  HELP: 'show this help',
  'lease, log, …': 'run any other command of kvctl, as kvctl --help lists them',
  EXIT: 'exit the shell (also QUIT, Ctrl-D)',
};

export async function shell(context: Context, runCommand: RunCommand): Promise<ExitCode> {
  return context.withClient((client) => new Shell(context, client, runCommand).run());
}

class Shell {
  private readonly terminal = process.stdin.isTTY === true;
  private readonly executor: ScriptExecutor;

  /** Aborts the running line. Null while the terminal waits for input. */
  private running: AbortController | null = null;
  private exitCode: ExitCode = EXIT.done;

  constructor(
    private readonly context: Context,
    private readonly client: KvdClient,
    private readonly runCommand: RunCommand,
  ) {
    this.executor = new ScriptExecutor(client, context);
  }

  async run(): Promise<ExitCode> {
    if (this.terminal) {
      await this.runOnTerminal();
      return EXIT.done;
    }
    for await (const { text } of readLines('-', LINE_BYTES_MAX)) {
      if (await this.execute(text, new AbortController())) break;
    }
    // Input after EXIT is ignored, and must not keep the process alive.
    process.stdin.destroy();
    return this.exitCode;
  }

  private async runOnTerminal(): Promise<void> {
    const lines = createInterface({
      input: process.stdin,
      output: process.stdout,
      terminal: true,
      prompt: 'kvd> ',
      historySize: HISTORY_LINES_MAX,
      history: readHistory(),
      removeHistoryDuplicates: true,
      completer: (line: string, done: (error: null, result: [string[], string]) => void) => {
        completeLine(this.client, line, this.context.encoding).then(
          (result) => done(null, result),
          () => done(null, [[], line]),
        );
      },
    });
    lines.on('history', (history: string[]) => saveHistory(history));
    this.context.out.log('Connected. HELP lists the commands, EXIT quits.');
    // Create the controller as soon as a line is entered, so that Ctrl-C can abort the line before it starts running.
    lines.on('line', () => (this.running ??= new AbortController()));
    // Without a listener Ctrl-C would end the shell.
    lines.on('SIGINT', () => {
      if (this.running !== null) return this.running.abort();
      // No line is running, so clear the input by simulating Ctrl-E (go to the end) and Ctrl-U (delete to the start).
      for (const name of ['e', 'u']) lines.write(null, { ctrl: true, name });
      lines.prompt();
    });
    // prompt() throws after Ctrl-D, which may be typed while a line runs.
    let isClosed = false;
    lines.once('close', () => (isClosed = true));
    lines.prompt();
    try {
      for await (const line of lines) {
        const shouldExit = await this.execute(line, (this.running ??= new AbortController()));
        this.running = null;
        if (shouldExit) return;
        if (!isClosed) lines.prompt();
      }
      await this.context.out.write('\n');
    } finally {
      lines.close();
    }
  }

  /** Runs a line until `running` is aborted. Returns true if the shell should exit. */
  private async execute(line: string, running: AbortController): Promise<boolean> {
    const { signal } = running;
    try {
      // Invalid UTF-8 has been replaced by U+FFFD at this point, which would address a different key (bytes.ts).
      if (line.includes('\uFFFD'))
        throw usage('the line is not UTF-8 text, or contains U+FFFD; use --hex or --base64 for binary data');
      if (isOperation(line)) {
        await this.runOperation(line, signal);
        return false;
      }
      const words = splitWords(line);
      switch (words[0]?.toUpperCase()) {
        case undefined:
          break;
        case 'EXIT':
        case 'QUIT':
          return true;
        case 'HELP':
          await this.help();
          break;
        case 'STATUS':
          this.recordExitCode(await status(this.context, signal));
          break;
        case 'COUNT':
          await this.count(words[1] ?? '', signal);
          break;
        default:
          this.recordExitCode(await this.runSubcommand(words, running));
      }
    } catch (error) {
      // After Ctrl-C, just say "interrupted", unless a write may have been applied: that error is printed in full.
      if (signal.aborted && !(error instanceof KvdError && error.outcome === 'unknown')) {
        this.context.out.log('kvctl: interrupted');
        return false;
      }
      const isSyntaxError = error instanceof OperationError || error instanceof WordsError;
      const reported = isSyntaxError ? usage(`${error.message} (HELP lists the commands)`) : error;
      this.recordExitCode(exitCodeOf(reported));
      this.context.out.error(reported);
    }
    return false;
  }

  private async runOperation(line: string, signal: AbortSignal): Promise<void> {
    const operation = parseLine(line, this.context.encoding);
    if (operation === null) return;
    const startMs = performance.now();
    // The first call records the starting revision, so that a later WATCH sees all changes since then.
    await this.executor.begin(signal);
    const { json, text, mismatch } = await this.executor.execute(operation, signal);
    await this.context.out.result({ ...json, ms: elapsedMs(startMs) }, text || undefined);
    // `mismatch` describes how an EXPECT or a compare-and-swap (CAS) failed.
    if (mismatch !== '') this.recordExitCode(EXIT.negative);
  }

  /**
   * Runs a command as if it were typed after kvctl, with the options of the shell. Ctrl-C ends the command
   * and not the shell.
   */
  private async runSubcommand(words: readonly string[], running: AbortController): Promise<ExitCode> {
    const [name = '', ...rest] = words;
    const command = name.toLowerCase();
    if (NOT_IN_SHELL.includes(command)) throw usage(`${command} is not available in kvctl shell`);
    if (words.includes('-')) throw usage('the shell reads stdin itself: specify a file');
    const onInterrupt = (): void => running.abort();
    const session = { client: this.client, clientKey: this.context.clientKey, stop: running.signal };
    process.on('SIGINT', onInterrupt);
    // Leave raw mode while the subcommand runs. The terminal then turns Ctrl-C into SIGINT, and a child process, such
    // as that of `lock`, gets normal keyboard input.
    if (this.terminal) process.stdin.setRawMode(false);
    try {
      const inherited = globalArguments(this.context.args, globalOptionsIn(rest));
      return await this.runCommand([command, ...rest], (args) => new Context(args, session), inherited);
    } finally {
      if (this.terminal) process.stdin.setRawMode(true);
      process.off('SIGINT', onInterrupt);
    }
  }

  private async count(prefix: string, signal: AbortSignal): Promise<void> {
    const bytes = this.context.bytes(prefix);
    const count = await this.client.count({ prefix: bytes, signal });
    await this.context.out.result({ op: 'COUNT', ...bytesField('prefix', bytes), count }, String(count));
  }

  private async help(): Promise<void> {
    const rows = Object.entries(HELP).map(([words, about]) => `  ${words.padEnd(18)}${about}`);
    await this.context.out.write(
      `${rows.join('\n')}\nWords are split as in a shell, with quotes. TAB completes.\n`,
    );
  }

  /** Keeps the first exit code that is not 0. */
  private recordExitCode(exitCode: ExitCode): void {
    this.exitCode ||= exitCode;
  }
}

/**
 * True if the line is a script statement or a # comment. Some names are both a statement and a kvctl subcommand. The
 * line is then the subcommand if it has an option (`put a 1 --ttl 5`), is `txn` without inline JSON, or is `get` with
 * several keys.
 */
function isOperation(line: string): boolean {
  const [, name = '', rest = ''] = /^\s*(\S+)\s*(.*)$/s.exec(line) ?? [];
  if (name.startsWith('#')) return true;
  if (name.toUpperCase() === 'TXN') return /^['"]?\{/.test(rest);
  if (name.toUpperCase() === 'GET' && splitWords(rest).length > 1) return false;
  // The regular expression finds a long option, or one of -o, -e and -h.
  return OPERATION_NAMES.includes(name.toUpperCase()) && !/(^|\s)(--[a-z][a-z-]*|-[oeh])(\s|=|$)/.test(rest);
}

/**
 * Converts the global options that the shell was started with into arguments for a subcommand. `typed` names the global
 * options on the subcommand's own line. If --hex or --base64 is among them, the shell's encoding is left out.
 * The same goes for --consistency and --max-staleness.
 */
function globalArguments(args: GlobalArgs, typed: readonly string[]): string[] {
  const hasOwnEncoding = typed.includes('hex') || typed.includes('base64');
  const consistencyOptions = ['consistency', 'max-staleness'];
  const hasOwnConsistency = consistencyOptions.some((name) => typed.includes(name));
  return [...(hasOwnEncoding ? [...VALUE_OPTIONS, 'insecure'] : GLOBAL_OPTIONS), 'output'].flatMap((name) => {
    if (hasOwnConsistency && consistencyOptions.includes(name)) return [];
    const value = Reflect.get(args, name) as string | number | boolean | undefined;
    return value === undefined ? [] : `--${name}=${value}`;
  });
}

/** Reads the history, newest first, as readline expects. Returns an empty list if it cannot be read. */
function readHistory(): string[] {
  try {
    return readFileSync(historyFile(), 'utf8').split('\n').filter(Boolean).reverse();
  } catch {
    return [];
  }
}

/**
 * Saves the history. Only its owner may read it, because it may contain secrets. A failure must not end the
 * shell.
 */
function saveHistory(history: readonly string[]): void {
  const file = historyFile();
  try {
    makeDirectory(path.dirname(file));
    writeFileSync(file, `${history.slice(0, HISTORY_LINES_MAX).reverse().join('\n')}\n`, { mode: 0o600 });
    chmodSync(file, 0o600);
  } catch (error) {
    process.emitWarning(`the history cannot be saved: ${describeError(error).message}`);
  }
}
