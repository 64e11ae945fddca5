/**
 * Writes all output of kvctl: results to stdout, everything else to stderr, as JSON lines or as text. When
 * nobody reads the output any more (EPIPE), kvctl ends without a message. When it cannot be written, as on a
 * full disk, kvctl ends with one.
 */
import { once } from 'node:events';
import { writeSync } from 'node:fs';
import { type ErrorCode, JsonText, KvdError } from '@kvd/client';
import { describeError, EXIT, type ExitCode } from '../errors.js';
import { asTyped } from '../paths.js';

export type Format = 'text' | 'json';

export class Output {
  constructor(
    readonly format: Format,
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

  /** Writes one result: `json` as a line, or `text` unless it is undefined. */
  async result(json: unknown, text?: string): Promise<void> {
    const line = json instanceof JsonText ? inOneLine(json) : JSON.stringify(json);
    if (this.format === 'json') await this.write(`${line}\n`);
    else if (text !== undefined) await this.write(`${text}\n`);
  }

  /** Writes to stdout unchanged. Waits while the reader is behind. */
  async write(data: string | Uint8Array): Promise<void> {
    if (!this.stdout.write(data)) await once(this.stdout, 'drain');
  }

  /** Writes a line for people to stderr. */
  note(text: string): void {
    this.stderr.write(`${this.format === 'json' ? text : asTyped(text)}\n`);
  }

  /** Writes a negative answer, as "no such key", to stderr. */
  negative(code: ErrorCode, message: string): ExitCode {
    this.note(this.format === 'json' ? JSON.stringify({ code, message }) : `kvctl: ${message}`);
    return EXIT.negative;
  }

  /** Writes advice to stderr, unless a program reads the output. */
  advise(text: string): void {
    if (this.format === 'text') this.note(text);
  }

  /** Writes why kvctl fails. `where` begins the message, as in 'line 3: '. */
  error(error: unknown, where = ''): void {
    const { code, message: what } = describeError(error);
    const message = `${where}${what}`;
    const { outcome, operationId: id } = error instanceof KvdError ? error : ({} as Partial<KvdError>);
    if (this.format === 'json') return this.note(JSON.stringify({ code, message, outcome, operation: id }));
    this.note(code === 'KVCTL_USAGE' ? `kvctl: ${message}` : `kvctl: ${where}${code}: ${what}`);
    if (id !== undefined) this.note(`kvctl: find out whether it was done: kvctl outcome ${id}`);
  }
}

/** In JSON, line ends are only between values. */
export function inOneLine({ text }: JsonText): string {
  return text.replace(/[\r\n]+/g, ' ');
}

const STDERR_FD = 2;

/**
 * Ends the process when its output cannot be written: without a message when nobody reads it any more, else
 * with `untold`. That is an unknown outcome unless the command only reads: a put whose result cannot be
 * printed is neither refused nor 'key absent'.
 */
export function endOnBrokenPipe(untold: ExitCode = EXIT.unknown): void {
  const streams = { stdout: process.stdout, stderr: process.stderr };
  for (const [name, stream] of Object.entries(streams)) {
    stream.on('error', (error: NodeJS.ErrnoException) => {
      // A command sets an exit code while it is unfinished.
      if (error.code === 'EPIPE') process.exit(process.exitCode ?? EXIT.done);
      sayAtOnce(`kvctl: cannot write to ${name}: ${error.code ?? error.message}\n`);
      process.exit(untold);
    });
  }
}

/** Writes synchronously, because the process ends next. */
function sayAtOnce(text: string): void {
  try {
    writeSync(STDERR_FD, text);
  } catch {
    // Stderr cannot be written either.
  }
}
