/** Decides when a schedule follows a clock that was set back (rule J13). */

/** A schedule waits out a smaller step of the clock, so that no time is run twice because of it. */
const REWIND_MS_MIN = 60_000;

export function isPlannedAhead(plannedMs: number, wallMs: number): boolean {
  return plannedMs > wallMs + REWIND_MS_MIN;
}
