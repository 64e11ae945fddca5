/** Limits the time that the background scrub (integrity check) of the state takes away from writes. */
import type { KvState } from '@kvd/state';

/** The scrub is throttled for this long after a slot is applied. */
const BUSY_MS = 1_000;
const PAUSE_MS_MAX = 200;

/** Throttles the scrub while clients are writing, so that it runs a quarter of the time. */
export function scrubThrottle(state: Pick<KvState, 'appliedThrough'>): (resume: () => void) => void {
  let [slot, startMs, busyUntilMs] = [state.appliedThrough, performance.now(), 0];
  return (resume) => {
    const nowMs = performance.now();
    if (state.appliedThrough !== slot) [slot, busyUntilMs] = [state.appliedThrough, nowMs + BUSY_MS];
    const begin = (): void => {
      startMs = performance.now();
      resume();
    };
    if (nowMs >= busyUntilMs) begin();
    else setTimeout(begin, Math.min(PAUSE_MS_MAX, 3 * (nowMs - startMs)));
  };
}
