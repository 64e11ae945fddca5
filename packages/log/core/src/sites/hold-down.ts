/**
 * The hold-down time: how long a voter must have been healthy before leadership returns to its site. It doubles when
 * a site loses leadership again and again, so a flapping site cannot make leadership flap (route flap damping).
 */

/** The default for a site that has not failed repeatedly. */
export const LEADER_HOLD_DOWN_MS = 5_000;
/** The hold-down time doubles at most this often. */
const DOUBLINGS_MAX = 6;
/** A site's failures are forgotten when it has had none for this many initial hold-down times. */
const FORGET_AFTER_HOLD_DOWNS = 2 * 2 ** DOUBLINGS_MAX;

export class HoldDown {
  private readonly failures = new Map<string, { readonly count: number; readonly atMs: number }>();

  constructor(private readonly initialMs: number) {}

  /** Records that the site has lost leadership to a worse one, or has failed to take it over. */
  recordFailure(site: string, nowMs: number): void {
    this.failures.set(site, { count: this.failureCount(site, nowMs) + 1, atMs: nowMs });
  }

  /** A single failure is not flapping, and does not lengthen the time. */
  durationMs(site: string, nowMs: number): number {
    const doublings = Math.max(0, this.failureCount(site, nowMs) - 1);
    return this.initialMs * 2 ** Math.min(doublings, DOUBLINGS_MAX);
  }

  reset(): void {
    this.failures.clear();
  }

  private failureCount(site: string, nowMs: number): number {
    const failures = this.failures.get(site);
    if (failures === undefined) return 0;
    return nowMs - failures.atMs > FORGET_AFTER_HOLD_DOWNS * this.initialMs ? 0 : failures.count;
  }
}
