// Reports the progress of a test run: as a status line on a terminal, otherwise as a counter after each file's result.
import { stdout } from 'node:process';

export class Progress {
  #startedAt = performance.now();
  #running = new Set();
  /** A search runs some files several times. */
  #ended = new Set();
  #files;

  constructor(files) {
    this.#files = files;
  }

  begin(file) {
    this.#running.add(file);
    this.#show();
  }

  done(file, report) {
    this.#running.delete(file);
    this.#ended.add(file);
    this.#clear();
    const counter = `  [${this.#ended.size} of ${this.#files}]`;
    console.log(stdout.isTTY ? report : report.replace(/^(ok  |FAIL|stop)  .*/m, `$&${counter}`));
    this.#show();
  }

  end() {
    this.#clear();
  }

  #show() {
    if (!stdout.isTTY) return;
    const seconds = Math.round((performance.now() - this.#startedAt) / 1000);
    const time = `${Math.floor(seconds / 60)}:${String(seconds % 60).padStart(2, '0')}`;
    const line = `${this.#ended.size} of ${this.#files} files, ${time}, now ${[...this.#running].join(', ')}`;
    this.#clear();
    stdout.write(line.slice(0, stdout.columns - 1));
  }

  #clear() {
    if (stdout.isTTY) stdout.write('\r\x1B[K');
  }
}
