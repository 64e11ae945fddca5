/** Reports the progress of a multi-seed run: as a progress bar on a terminal, otherwise as periodic lines. */

const BAR_WIDTH = 30;
const TERMINAL_EVERY_MS = 100;
const LINE_EVERY_MS = 10_000;

export interface ProgressOutput {
  readonly isTTY?: boolean;
  write(text: string): unknown;
}

export class SeedProgress {
  private done = 0;
  private safetyViolations = 0;
  private livenessViolations = 0;
  private readonly startedMs = performance.now();
  private shownMs = performance.now();

  constructor(
    private readonly count: number,
    private readonly output: ProgressOutput,
  ) {}

  add(violation: 'safety' | 'liveness' | null): void {
    this.done += 1;
    if (violation === 'safety') this.safetyViolations += 1;
    if (violation === 'liveness') this.livenessViolations += 1;
    const nowMs = performance.now();
    if (nowMs - this.shownMs < (this.output.isTTY ? TERMINAL_EVERY_MS : LINE_EVERY_MS)) return;
    this.shownMs = nowMs;
    this.output.write(this.output.isTTY ? `\r${this.bar()} ${this.text()}` : `${this.text()}\n`);
  }

  /** Removes the bar before something else is written. */
  clear(): void {
    if (this.output.isTTY) this.output.write('\r\u001b[K');
  }

  end(): void {
    this.clear();
    this.output.write(`${this.text()}\n`);
  }

  private bar(): string {
    const full = Math.floor((BAR_WIDTH * this.done) / this.count);
    return `[${'#'.repeat(full)}${'.'.repeat(BAR_WIDTH - full)}]`;
  }

  private text(): string {
    const seconds = (performance.now() - this.startedMs) / 1000;
    const rate = this.done / Math.max(seconds, 0.001);
    return `${this.done} of ${this.count} seeds, ${rate.toFixed(1)} per second, ${this.safetyViolations} safety violations, ${this.livenessViolations} liveness violations`;
  }
}
