/**
 * A *recheck* resumes a suspended job although none of its waits has ended. It is for a handler that also awaits something other
 * than its calls: if its worker is lost, no wait may ever resume the job. No I/O.
 */
const RECHECK_MS_MIN = 10_000;
const RECHECK_MS_MAX = 86_400_000;

export class Rechecks {
  private lastEventMs = 0;

  /** A wait has begun or ended at this time of the cluster. */
  onEvent(timeMs: number): void {
    this.lastEventMs = Math.max(this.lastEventMs, timeMs);
  }

  onSuspended(dispatchedMs: number): void {
    this.lastEventMs ||= dispatchedMs;
  }

  /** The interval grows with the time for which the job has been idle. */
  delayMs(nowMs: number): number {
    return Math.min(Math.max(RECHECK_MS_MIN, 4 * this.idleMs(nowMs)), RECHECK_MS_MAX);
  }

  private idleMs(nowMs: number): number {
    return this.lastEventMs === 0 ? 0 : nowMs - this.lastEventMs;
  }
}
