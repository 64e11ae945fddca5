/**
 * Writes all output of kvctl, as JSON lines or as text: results to stdout, everything else to stderr. If the reader
 * closes the pipe (EPIPE), kvctl exits silently. On any other write error, such as a full disk, it exits with a
 * message.
 *
 * Users' text can be in any result or message, so characters that a terminal interprets are escaped here, and commands
 * need not think of it. That includes pipes, which often end in a terminal, as with `| head`.
 */
import { once } from 'node:events';
import { writeSync } from 'node:fs';
import { type ErrorCode, JsonText, KvdError } from '@kvd/client';
import { rejectionFieldsOf } from '@kvd/protocol/machine';
import { describeError, EXIT, type ExitCode } from '../errors.js';
import { asTyped } from '../paths.js';
import { escaped, escapedJson } from './bytes.js';

export type OutputFormat = 'text' | 'json';

export class Output {
  constructor(
    readonly format: OutputFormat,
    private readonly stdout: NodeJS.WriteStream = process.stdout,
    private readonly stderr: NodeJS.WriteStream = process.stderr,
  ) {}

  /** The width of the terminal, or 80. */
  get columns(): number {
    return this.stdout.columns || 80;
  }

  get isTerminal(): boolean {
    return this.stdout.isTTY;
  }

  /** Writes one result to stdout: `json` with --output json, otherwise `text` (nothing if that is undefined). */
  async result(json: unknown, text?: string): Promise<void> {
    if (this.format === 'json') await this.json(json);
    else if (text !== undefined) await this.write(`${text}\n`);
  }

  /** Writes a line of JSON to stdout, whatever the format is. */
  json(json: unknown): Promise<void> {
    const line = json instanceof JsonText ? inOneLine(json) : JSON.stringify(json);
    return this.writeUnescaped(`${escapedJson(line)}\n`);
  }

  /** Writes text to stdout. */
  write(text: string): Promise<void> {
    return this.writeUnescaped(this.escape(text));
  }

  /**
   * Writes to stdout unchanged: for exact bytes that the user has asked for, and for kvctl's own colors. Waits while
   * the reader lags behind (backpressure).
   */
  async writeUnescaped(data: string | Uint8Array): Promise<void> {
    if (!this.stdout.write(data)) await once(this.stdout, 'drain');
  }

  /** Writes a line to stderr. In text output, suggested kvctl commands get the path that the user ran kvctl by. */
  log(text: string): void {
    this.stderr.write(`${this.escape(this.format === 'json' ? text : asTyped(text))}\n`);
  }

  /**
   * Reports that the answer is no, such as "no such key", on stderr. Returns exit code 1, for the command to return.
   */
  negative(code: ErrorCode, message: string): ExitCode {
    this.log(this.format === 'json' ? JSON.stringify({ code, message }) : `kvctl: ${message}`);
    return EXIT.negative;
  }

  /** Writes a hint to stderr, unless the output is JSON for a program. */
  hint(text: string): void {
    if (this.format === 'text') this.log(text);
  }

  /** Prints an error. `prefix` precedes the message, such as 'line 3: '. */
  error(error: unknown, prefix = ''): void {
    const { code, message: detail } = describeError(error);
    const message = `${prefix}${detail}`;
    const { outcome, operationId: id } = error instanceof KvdError ? error : ({} as Partial<KvdError>);
    if (this.format === 'json') {
      const fields = error instanceof KvdError && rejectionFieldsOf(error);
      return this.log(JSON.stringify({ code, message, ...fields, outcome, operation: id }));
    }
    this.log(code === 'KVCTL_USAGE' ? `kvctl: ${message}` : `kvctl: ${prefix}${code}: ${detail}`);
    if (id !== undefined) this.log(`kvctl: to find out whether it was applied: kvctl outcome ${id}`);
  }

  private escape(text: string): string {
    return this.format === 'json' ? escapedJson(text) : escaped(text);
  }
}

/** Puts JSON on one line. This is safe because in JSON, line breaks occur only between tokens. */
export function inOneLine({ text }: JsonText): string {
  return text.replace(/[\r\n]+/g, ' ');
}

const STDERR_FD = 2;

/**
 * Makes the process exit when stdout or stderr cannot be written: silently on a broken pipe, otherwise with a message
 * and `failureCode`. The default, EXIT.unknown, is for commands that write. A put whose result cannot be printed may
 * have been applied, so its exit code must not say that it was refused.
 */
export function exitOnBrokenPipe(failureCode: ExitCode = EXIT.unknown): void {
  const streams = { stdout: process.stdout, stderr: process.stderr };
  for (const [name, stream] of Object.entries(streams)) {
    stream.on('error', (error: NodeJS.ErrnoException) => {
      // A command that must not appear successful when cut short, such as `kvctl run`, sets exitCode while it runs.
      if (error.code === 'EPIPE') process.exit(process.exitCode ?? EXIT.done);
      writeStderrSync(`kvctl: cannot write to ${name}: ${error.code ?? error.message}\n`);
      process.exit(failureCode);
    });
  }
}

/** Writes synchronously, because the process is about to exit. */
function writeStderrSync(text: string): void {
  try {
    writeSync(STDERR_FD, text);
  } catch {
    // Stderr cannot be written either.
  }
}
