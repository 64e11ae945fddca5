/**
 * A *recheck* resumes a suspended job although none of its waits has ended. It is for a handler that also awaits something other
 * than its calls: if its worker is lost, no wait may ever resume the job. No I/O.
 */
const RECHECK_MS_MIN = 10_000;
const RECHECK_MS_MAX = 86_400_000;

/** The interval grows with the time for which the job has been idle. */
export function recheckDelayMs(idleMs: number): number {
  return Math.min(Math.max(RECHECK_MS_MIN, 4 * idleMs), RECHECK_MS_MAX);
}
