/**
 * Shows the progress of a drill on stderr. On a terminal it is one updating line, with the injected faults above it.
 * Otherwise it is one line per fault, plus a periodic line about the clients.
 */
import { stderr } from 'node:process';
import { stripVTControlCharacters } from 'node:util';
import { formatSeconds } from '@kvd/load-generator';
import type { LoadGenerator } from '../load/load.js';
import type { DrillSettings, Injection } from './result.js';

/** How often the clients' progress is printed when stderr is not a terminal. */
const PLAIN_EVERY_MS = 2_000;

export class LiveProgress {
  private lastSample = { ms: 0, successes: 0 };
  /** True while the updating line is on the terminal. */
  private drawn = false;

  constructor(private readonly setting: DrillSettings) {}

  /** Reports what the drill is doing before or after the load runs. */
  phase(what: string): void {
    this.print(`${this.setting.name}: ${what}`);
  }

  injected({ atMs, what }: Injection): void {
    this.print(`${this.setting.name}  +${formatSeconds(atMs)}  ${what}`, true);
  }

  /** Shows the throughput and the outcomes so far. Call it several times a second. */
  progress(load: LoadGenerator, nowMs: number): void {
    if (!stderr.isTTY && nowMs - this.lastSample.ms < PLAIN_EVERY_MS) return;
    const { ok, fail, unknown } = load.counts;
    const perSecond = ((ok - this.lastSample.successes) * 1000) / Math.max(1, nowMs - this.lastSample.ms);
    this.lastSample = { ms: nowMs, successes: ok };
    const { name, durationMs } = this.setting;
    const text =
      `${name}  ${formatSeconds(nowMs)} of ${formatSeconds(durationMs)}  ${Math.round(perSecond)} per second  ` +
      `${ok} acknowledged, ${fail} refused, ${unknown} unknown`;
    this.print(text);
  }

  /** Clears the line. Only the faults stay on the terminal. */
  clear(): void {
    if (this.drawn) stderr.write('\r\u001b[K');
    this.drawn = false;
  }

  /** A permanent line stays on the screen. Any other line is overwritten by the next one. */
  private print(text: string, isPermanent = !stderr.isTTY): void {
    this.clear();
    if (isPermanent) {
      stderr.write(`${text}\n`);
      return;
    }
    // A wrapped line could not be cleared.
    stderr.write(stripVTControlCharacters(text).slice(0, (stderr.columns || 80) - 1));
    this.drawn = true;
  }
}
