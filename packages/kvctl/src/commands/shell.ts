/**
 * `kvctl shell`: runs the operations of scripts, and all other commands of kvctl, as they are typed, with
 * history, completion and help. Without a terminal it reads lines from stdin, shows no prompt, and ends with
 * the exit code of the first failure.
 */
import { type KvdClient, KvdError } from '@kvd/client';
import { bytesField } from '@kvd/protocol';
import { chmodSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { createInterface, type Interface } from 'node:readline';
import { typedAmong } from '../cli/global-options.js';
import type { RunCommand } from '../cli/table.js';
import { Context, type GlobalArgs } from '../context.js';
import { makeDirectory } from '../directory.js';
import { describeError, EXIT, type ExitCode, exitCodeOf, usage } from '../errors.js';
import { parseBytes } from '../io/bytes.js';
import { openText, readLines } from '../io/input.js';
import { historyFile } from '../paths.js';
import { Executor } from '../script/executor.js';
import { OPERATIONS, OperationError, parseLine } from '../script/operations.js';
import { splitWords, WordsError } from '../script/words.js';
import { complete, NOT_HERE, OPERATION_NAMES } from './shell-completion.js';
import { status } from './status.js';

const HISTORY_LINES_MAX = 1_000;
/** Fits a transaction with every byte escaped as \u00XX. */
const LINE_BYTES_MAX = 16 * 1024 * 1024;
const OWN_COMMANDS = [
  { usage: 'COUNT [prefix]', about: 'count the keys that begin with prefix' },
  { usage: 'STATUS', about: 'show the replicas' },
  { usage: 'HELP', about: 'show this help' },
  { usage: 'lease, log, …', about: 'run any other command of kvctl, as kvctl --help lists them' },
  { usage: 'EXIT', about: 'leave (also QUIT, Ctrl-D)' },
];

export async function shell(context: Context, runCommand: RunCommand): Promise<ExitCode> {
  return context.withClient((client) => new Shell(context, client, runCommand).run());
}

class Shell {
  private readonly terminal = process.stdin.isTTY === true;
  private readonly executor: Executor;
  private isBegun = false;
  /** Aborts the line that runs. Null while the terminal waits for one. */
  private running: AbortController | null = null;
  private exitCode: ExitCode = EXIT.done;

  constructor(
    private readonly context: Context,
    private readonly client: KvdClient,
    private readonly runCommand: RunCommand,
  ) {
    const { timeoutMs, note } = context;
    this.executor = new Executor(client, { timeoutMs, note });
  }

  async run(): Promise<ExitCode> {
    if (this.terminal) {
      await this.runOnTerminal();
      return EXIT.done;
    }
    for await (const { line, bytes } of readLines(openText('-'), LINE_BYTES_MAX)) {
      const text = bytes.toString('utf8');
      // Some editors begin a file with a byte order mark.
      const typed = line === 1 ? text.replace(/^\uFEFF/, '') : text;
      if (await this.execute(typed, new AbortController())) break;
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
        complete(this.client, line, this.context.encoding).then(
          (result) => done(null, result),
          () => done(null, [[], line]),
        );
      },
    });
    lines.on('history', (history: string[]) => saveHistory(history));
    this.context.out.note('Connected. HELP lists the commands, EXIT leaves.');
    // Ctrl-C right after a line is meant for that line, even if it has not begun.
    lines.on('line', () => (this.running ??= new AbortController()));
    // Without a listener Ctrl-C would end the shell.
    lines.on('SIGINT', () => {
      if (this.running === null) this.clearLine(lines);
      else this.running.abort();
    });
    // Since Node.js 24 prompt() throws after Ctrl-D, which may be typed while a line runs.
    let isClosed = false;
    lines.once('close', () => (isClosed = true));
    lines.prompt();
    try {
      for await (const line of lines) {
        const leaves = await this.execute(line, (this.running ??= new AbortController()));
        this.running = null;
        if (leaves) return;
        if (!isClosed) lines.prompt();
      }
      await this.context.out.write('\n');
    } finally {
      lines.close();
    }
  }

  private clearLine(lines: Interface): void {
    lines.write(null, { ctrl: true, name: 'e' });
    lines.write(null, { ctrl: true, name: 'u' });
    lines.prompt();
  }

  /** Runs a line until `running` is aborted. Returns true when the shell is to end. */
  private async execute(line: string, running: AbortController): Promise<boolean> {
    const { signal } = running;
    try {
      // Bytes that are not UTF-8 have become U+FFFD here, which would make it another key (bytes.ts).
      if (line.includes('\uFFFD'))
        throw usage('the line is not UTF-8 text, or contains U+FFFD; --hex and --base64 take any bytes');
      if (isOperation(line)) {
        await this.operation(line, signal);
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
          this.note(await status(this.context, signal));
          break;
        case 'COUNT':
          await this.count(words[1] ?? '', signal);
          break;
        default:
          this.note(await this.command(words, running));
      }
    } catch (error) {
      // Only a change that may have been done needs more than this.
      if (signal.aborted && !(error instanceof KvdError && error.outcome === 'unknown')) {
        this.context.out.note('kvctl: interrupted');
        return false;
      }
      const bad = error instanceof OperationError || error instanceof WordsError;
      this.note(exitCodeOf(bad ? usage('') : error));
      this.context.out.error(bad ? usage(`${error.message} (HELP lists the commands)`) : error);
    }
    return false;
  }

  private async operation(line: string, signal: AbortSignal): Promise<void> {
    const operation = parseLine(line, this.context.encoding);
    if (operation === null) return;
    const startMs = performance.now();
    if (!this.isBegun) await this.executor.begin(signal);
    this.isBegun = true;
    const { json, text, mismatch } = await this.executor.execute(operation, signal);
    const ms = Math.round((performance.now() - startMs) * 10) / 10;
    await this.context.out.result({ ...json, ms }, text === '' ? undefined : text);
    if (mismatch !== '') this.note(EXIT.negative);
  }

  /**
   * Runs a command as if it were typed after kvctl, with the options of the shell. Ctrl-C ends the command
   * and not the shell.
   */
  private async command(words: readonly string[], running: AbortController): Promise<ExitCode> {
    const [name = '', ...rest] = words;
    const command = name.toLowerCase();
    if (NOT_HERE.includes(command)) throw usage(`kvctl shell has no command ${command}`);
    if (words.includes('-')) throw usage('the shell reads stdin itself: name a file');
    const onInterrupt = (): void => running.abort();
    const parts = { client: this.client, clientKey: this.context.clientKey, stop: running.signal };
    process.on('SIGINT', onInterrupt);
    // While a program runs, Ctrl-C must reach it as a signal, and so must everything that is typed.
    if (this.terminal) process.stdin.setRawMode(false);
    try {
      const inherited = globalWords(this.context.args, typedAmong(rest));
      return await this.runCommand([command, ...rest], (args) => new Context(args, parts), inherited);
    } finally {
      if (this.terminal) process.stdin.setRawMode(true);
      process.off('SIGINT', onInterrupt);
    }
  }

  private async count(prefix: string, signal: AbortSignal): Promise<void> {
    const bytes = parseBytes(prefix, this.context.encoding);
    const count = await this.client.count({ prefix: bytes, signal });
    await this.context.out.result({ op: 'COUNT', ...bytesField('prefix', bytes), count }, String(count));
  }

  private async help(): Promise<void> {
    const rows = [...OPERATIONS, ...OWN_COMMANDS].map((row) => `  ${row.usage.padEnd(18)}${row.about}`);
    await this.context.out.write(
      `${rows.join('\n')}\nWords are split as in a shell, with quotes. TAB completes.\n`,
    );
  }

  private note(exitCode: ExitCode): void {
    if (this.exitCode === EXIT.done) this.exitCode = exitCode;
  }
}

/**
 * True for an operation of scripts. With an option it is the kvctl command of that name, and so are `txn`
 * without JSON and `get` of several keys.
 */
function isOperation(line: string): boolean {
  const [, name = '', rest = ''] = /^\s*(\S+)\s*(.*)$/s.exec(line) ?? [];
  if (name.startsWith('#')) return true;
  if (name.toUpperCase() === 'TXN') return /^['"]?\{/.test(rest);
  if (name.toUpperCase() === 'GET' && splitWords(rest).length > 1) return false;
  return OPERATION_NAMES.includes(name.toUpperCase()) && !/(^|\s)(--[a-z][a-z-]*|-[oeh])(\s|=|$)/.test(rest);
}

/**
 * The options of the shell, as words before a command. If the command has --hex or --base64 itself, those of
 * the shell are left out.
 */
function globalWords(args: GlobalArgs, typed: readonly string[]): string[] {
  const { endpoints, output, timeout, consistency, principal, reason, hex, base64 } = args;
  const tls = { 'tls-ca': args.tlsCa, 'tls-cert': args.tlsCert, 'tls-key': args.tlsKey };
  const given = { endpoints, ...tls, output, timeout, consistency, principal, reason };
  const words = Object.entries(given).flatMap(([name, value]) =>
    value === undefined ? [] : [`--${name}=${value}`],
  );
  if (typed.includes('hex') || typed.includes('base64')) return words;
  return [...words, ...(hex ? ['--hex'] : []), ...(base64 ? ['--base64'] : [])];
}

/** Reads the history, newest first, as readline wants it. It is empty when it cannot be read. */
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
