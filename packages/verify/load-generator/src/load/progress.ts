/** Shows a progress bar for each phase of a benchmark run. Shows nothing if stderr is not a terminal. */
import { SingleBar } from 'cli-progress';
import { formatNumber } from '../format.js';

const UPDATE_MS = 200;

/** One phase of a run, and its progress. */
export interface ProgressPhase {
  readonly name: string;
  readonly total: number;
  readonly done: () => number;
  /** The counter from which the rate is computed. Defaults to `done`. */
  readonly operations?: () => number;
  readonly failures?: () => number;
}

export class Progress {
  private bar: SingleBar | null = null;
  private timer: NodeJS.Timeout | undefined;

  constructor(private readonly stderr: NodeJS.WriteStream = process.stderr) {}

  begin({ name, total, done, operations = done, failures }: ProgressPhase): void {
    this.end();
    if (!this.stderr.isTTY) return;
    const bar = new SingleBar({
      stream: this.stderr,
      format: `{name} [{bar}] {percentage}% {rate} per second{errors}`,
      clearOnComplete: true,
      hideCursor: true,
    });
    bar.start(total, 0, { name, rate: 0, errors: '' });
    let before = { operations: operations(), ms: performance.now() };
    this.timer = setInterval(() => {
      const now = { operations: operations(), ms: performance.now() };
      const rate = Math.round(((now.operations - before.operations) * 1000) / (now.ms - before.ms));
      before = now;
      const errors = failures?.() ? `, ${formatNumber(failures())} errors` : '';
      bar.update(Math.min(total, done()), { rate: formatNumber(rate), errors });
    }, UPDATE_MS);
    this.bar = bar;
  }

  end(): void {
    clearInterval(this.timer);
    this.bar?.stop();
    this.bar = null;
  }
}
