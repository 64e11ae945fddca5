/**
 * The clock by which a proof of freshness ages (safety rule S13 of PROTOCOL.md). It may run fast, which only makes a few
 * reads linearizable, but it must not run slow.
 *
 * So it adds every forward step of the wall clock to the steady clock. Such a step can be the only sign of a suspend
 * that is too short for the uptime to show, or of a virtual machine that was paused.
 */

/** The wall clock counts whole ms, so its distance from the steady clock varies by up to one. */
const STEP_MS_MIN = 2;

export function createStalenessClock(steadyMs: () => number, wallMs: () => number): () => number {
  let lastOffsetMs = Number.POSITIVE_INFINITY;
  let steppedMs = 0;
  return () => {
    const nowMs = steadyMs();
    const offsetMs = wallMs() - nowMs;
    if (offsetMs - lastOffsetMs >= STEP_MS_MIN) steppedMs += offsetMs - lastOffsetMs;
    lastOffsetMs = offsetMs;
    return nowMs + steppedMs;
  };
}
