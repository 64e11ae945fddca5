/** Limits the rate of the log lines that connections write. */
import { performance } from '@kvd/socket';

const KEYS_MAX = 256;

/** Keeps repeated lines from filling the log, for instance when a refused peer keeps redialing. */
export class LogLimiter {
  private readonly lastMs = new Map<string, { atMs: number; suppressed: number }>();

  constructor(private readonly intervalMs: number) {}

  /**
   * Returns null if a line with this key is to be suppressed, and otherwise how many were suppressed since the last
   * one.
   */
  admit(key: string): number | null {
    const nowMs = performance.now();
    const last = this.lastMs.get(key);
    if (last !== undefined && nowMs - last.atMs < this.intervalMs) {
      last.suppressed += 1;
      return null;
    }
    if (last === undefined && this.lastMs.size === KEYS_MAX) this.lastMs.clear();
    this.lastMs.set(key, { atMs: nowMs, suppressed: 0 });
    return last?.suppressed ?? 0;
  }
}
