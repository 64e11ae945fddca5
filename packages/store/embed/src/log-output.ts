/** Routes the stderr of the replica process to a callback or a file, or discards it. Retains the last lines. */
import { closeSync, fstatSync, openSync, readSync } from 'node:fs';
import path from 'node:path';
import type { Readable } from 'node:stream';
import type { LogTarget } from './options.js';

const TAIL_LINES = 10;
const TAIL_BYTES = 4_096;

export class LogOutput {
  readonly #target: LogTarget | undefined;
  /** The log file, or null if the output is piped through this process, or has been closed. */
  #fd: number | null;
  #tail: string[] = [];

  /** @throws Error when the file cannot be opened */
  constructor(target: LogTarget | undefined) {
    this.#target = typeof target === 'string' ? path.resolve(target) : target;
    this.#fd = typeof target === 'string' ? openSync(target, 'a+', 0o600) : null;
  }

  /** The absolute path of the log file, if there is one. */
  get path(): string | null {
    return typeof this.#target === 'string' ? this.#target : null;
  }

  /** The child's stderr. The child writes to a log file directly, so its final lines reach the file too. */
  get stderr(): number | 'pipe' {
    return this.#fd ?? 'pipe';
  }

  consume(stderr: Readable): void {
    let partialLine = '';
    stderr.setEncoding('utf8').on('data', (text: string) => {
      const lines = (partialLine + text).split('\n');
      partialLine = lines.pop() ?? '';
      for (const line of lines) this.#onLine(line);
    });
    stderr.on('end', () => {
      if (partialLine !== '') this.#onLine(partialLine);
    });
  }

  /** The last lines of the log, or an empty string. */
  tail(): string {
    if (this.#fd === null) return this.#tail.join('\n');
    const { size } = fstatSync(this.#fd);
    const bytes = Buffer.alloc(Math.min(size, TAIL_BYTES));
    readSync(this.#fd, bytes, 0, bytes.length, size - bytes.length);
    return bytes.toString().trimEnd().split('\n').slice(-TAIL_LINES).join('\n');
  }

  close(): void {
    if (this.#fd !== null) closeSync(this.#fd);
    this.#fd = null;
  }

  #onLine(line: string): void {
    this.#tail = [...this.#tail, line].slice(-TAIL_LINES);
    if (typeof this.#target === 'function') this.#target(line);
  }
}
