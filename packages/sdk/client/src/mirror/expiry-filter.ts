/**
 * Hides the entries of a mirror whose expiry time has passed. The cluster deletes such keys, but a mirror learns of the
 * deletion late, and not at all while it is disconnected.
 *
 * Rule: no entry is hidden before the cluster's clock has reached its expiry time.
 * Why it holds: this machine's wall clock is not trusted. The cluster reports its time before the response arrives, and
 *   the monotonic clock counts from the arrival, so the estimate lags. It is renewed to limit drift. A manual
 *   clock, in a test cluster, cannot be estimated, so only the cluster's deletions remove entries then.
 */
import type { Entry } from '../entry.js';
import type { ClockReading } from '../reads.js';
import { ElapsedClock } from './elapsed-clock.js';

const REFRESH_MS = 60_000;
const RETRY_DELAY_MS = 250;

export class ExpiryFilter {
  /** The cluster's clock minus the monotonic clock. Null until it is known, and for a manual clock. */
  private offsetMs: number | null = null;
  /** How many entries of the mirror have an expiry time. */
  private expiringCount = 0;
  /** The monotonic time from which the cluster's time is read again. */
  private nextRefreshMs = 0;
  private pendingRefresh: Promise<void> | null = null;
  /** A virtual machine may not count a pause as uptime, so the cluster is asked again after any jump. */
  private readonly clock = new ElapsedClock(() => {
    this.nextRefreshMs = 0;
    void this.refresh();
  });

  /** @param readClock asks the cluster for its wall-clock time */
  constructor(private readonly readClock: () => Promise<ClockReading>) {}

  /** True if any entry of the mirror has an expiry time. */
  get isActive(): boolean {
    return this.expiringCount > 0;
  }

  /** Must be called for every change of the mirror. */
  onChange(before: Entry | undefined, entry: Entry | undefined): void {
    if (before?.expiresMs !== undefined) this.expiringCount -= 1;
    if (entry?.expiresMs !== undefined) this.expiringCount += 1;
  }

  /** Reads the cluster's time if it is needed and not recent. Never rejects: the earlier estimate remains in use. */
  async refresh(): Promise<void> {
    if (!this.isActive || this.clock.nowMs() < this.nextRefreshMs) return;
    this.pendingRefresh ??= this.readOffset().finally(() => {
      this.pendingRefresh = null;
    });
    await this.pendingRefresh;
  }

  /** Returns a test for whether an entry is visible. It uses one time for all entries. */
  visibleNow(): (entry: Entry) => boolean {
    const nowMs = this.offsetMs === null ? 0 : this.offsetMs + this.clock.nowMs();
    return ({ expiresMs }) => expiresMs === undefined || expiresMs > nowMs;
  }

  private async readOffset(): Promise<void> {
    try {
      const { nowMs, isManual } = await this.readClock();
      this.offsetMs = isManual ? null : nowMs - this.clock.nowMs();
      this.nextRefreshMs = this.clock.nowMs() + REFRESH_MS;
    } catch {
      this.nextRefreshMs = this.clock.nowMs() + RETRY_DELAY_MS;
    }
  }
}
