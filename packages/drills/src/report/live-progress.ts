/**
 * Shows the progress of a drill on stderr. On a terminal it is one updating line, with the injected faults above it.
 * Otherwise it is one line per fault, plus a periodic line about the clients.
 */
import { stderr } from 'node:process';
import { stripVTControlCharacters } from 'node:util';
import { seconds } from '@kvd/bench';
import type { Load } from '../load/load.js';
import type { DrillSetting, Injection } from './result.js';

const PLAIN_EVERY_MS = 2_000;

export class LiveProgress {
  private lastSeen = { ms: 0, successes: 0 };
  private drawn = false;

  constructor(private readonly setting: DrillSetting) {}

  /** Reports the current phase of the drill, apart from the load. */
  phase(what: string): void {
    this.line(`${this.setting.name}: ${what}`);
  }

  injected({ atMs, what }: Injection): void {
    this.line(`${this.setting.name}  +${seconds(atMs)}  ${what}`, true);
  }

  /** Call it several times a second. */
  progress(load: Load, nowMs: number): void {
    if (!stderr.isTTY && nowMs - this.lastSeen.ms < PLAIN_EVERY_MS) return;
    const { ok, fail, unknown } = load.counts;
    const perSecond = ((ok - this.lastSeen.successes) * 1000) / Math.max(1, nowMs - this.lastSeen.ms);
    this.lastSeen = { ms: nowMs, successes: ok };
    const { name, durationMs } = this.setting;
    const text =
      `${name}  ${seconds(nowMs)} of ${seconds(durationMs)}  ${Math.round(perSecond)} per second  ` +
      `${ok} acknowledged, ${fail} refused, ${unknown} unknown`;
    this.line(text);
  }

  /** Clears the line. Only the faults stay on the terminal. */
  clear(): void {
    if (this.drawn) stderr.write('\r\u001b[K');
    this.drawn = false;
  }

  private line(text: string, stays = !stderr.isTTY): void {
    this.clear();
    if (stays) {
      stderr.write(`${text}\n`);
      return;
    }
    // A wrapped line could not be cleared.
    stderr.write(stripVTControlCharacters(text).slice(0, (stderr.columns || 80) - 1));
    this.drawn = true;
  }
}
