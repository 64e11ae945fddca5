/**
 * Orders reads and the expiry of keys.
 *
 * Rule: a linearizable read neither returns nor hides a key that is due. It waits until the log has expired or renewed
 *   that key, and then begins again. (X6 in EXPIRY.md)
 * Why safe: it returns the contents of a revision, so the clock decides only how long it waits.
 *
 * A stale read must work without any other replica, so it hides due keys by this replica's clock, even if that is unchecked.
 */
import type { Slot } from '@kvd/paxos';
import { hasOnlySystemKeys, type ScanPage, type ScanRequest } from '@kvd/store-protocol';
import type { ReplySink } from '../api.js';
import type { KvStateMachine } from '../ports.js';
import type { KvRequest } from '../requests/kv-request.js';
import { BY_REVISION, type ExpiryTime } from './expiry-time.js';
import { type LeaderClock, UNKNOWN_TIME_MS } from './leader-clock.js';

export interface ExpiryBarrierDependencies {
  readonly state: Pick<
    KvStateMachine,
    'hasExpiringKeys' | 'expiryClockMs' | 'isExpiryDecided' | 'appliedThrough'
  >;
  readonly clock: Pick<LeaderClock, 'nowMs'>;
  /** Makes the leader expire the due keys without waiting for its timer. */
  readonly expireNow: () => void;
  readonly pumpSoon: () => void;
  readonly serve: (pending: KvRequest, slot: Slot) => void;
}

/** How many of a client's latest pages are remembered. */
const STALE_PAGES_MAX = 256;

export class ExpiryBarrier {
  private waiting: KvRequest[] = [];
  /** For each client, the times of its stale scans, by the page that each will request next. */
  private readonly staleScans = new WeakMap<ReplySink, Map<string, number>>();

  constructor(private readonly deps: ExpiryBarrierDependencies) {}

  get hasWaitingReads(): boolean {
    return this.waiting.length > 0;
  }

  /** The time for a read of the current revision. */
  timeOf(pending: KvRequest): ExpiryTime {
    const dueMs = this.dueMsOf(pending);
    return pending.isStaleRead ? this.staleTime(dueMs) : { expiredMs: 0, dueMs };
  }

  /** The time for a page of a scan. All pages of a stale scan hide the keys that were due at its first. */
  timeOfPage(pending: KvRequest, request: ScanRequest): ExpiryTime {
    if (request.revision === 0) return this.timeOf(pending);
    const dueMs = this.timeOfStaleScan(pending, request);
    return dueMs === undefined ? BY_REVISION : this.staleTime(dueMs);
  }

  private timeOfStaleScan(pending: KvRequest, request: ScanRequest): number | undefined {
    if (!pending.isStaleRead) return undefined;
    if (request.revision === 0) return this.dueMsOf(pending);
    return this.staleScans.get(pending.sink)?.get(nameOfPage(request));
  }

  /** Before its first tick a replica has no time, so the read fails on any key with a TTL. */
  private staleTime(dueMs: number): ExpiryTime {
    return { expiredMs: dueMs === UNKNOWN_TIME_MS ? 0 : dueMs, dueMs };
  }

  /**
   * Whether the client may continue to read at the current revision, which then must contain no due key at all.
   * Without `range`, it may read any key.
   */
  mayBeginSnapshot(pending: KvRequest, range?: Pick<ScanRequest, 'from' | 'to'>): boolean {
    const { state } = this.deps;
    if (pending.isStaleRead || !state.hasExpiringKeys || state.isExpiryDecided(this.dueMsOf(pending)))
      return true;
    return range !== undefined && hasOnlySystemKeys({ from: latin1(range.from), to: latin1(range.to) });
  }

  /** Called with each page of a scan. */
  onPage(pending: KvRequest, request: ScanRequest, { revision, next }: ScanPage): void {
    const dueMs = this.timeOfStaleScan(pending, request);
    if (dueMs === undefined || next === null) return;
    const scans = this.staleScans.get(pending.sink) ?? new Map<string, number>();
    const rest = request.reverse ? { ...request, to: next } : { ...request, from: next };
    this.staleScans.set(pending.sink, scans.set(nameOfPage({ ...rest, revision }), dueMs));
    if (scans.size > STALE_PAGES_MAX) scans.delete(scans.keys().next().value as string);
  }

  wait(pending: KvRequest): void {
    this.waiting.push(pending);
    this.deps.expireNow();
    // The log may have decided while the read was on the disk.
    if (this.deps.state.isExpiryDecided(this.dueMsOf(pending))) this.deps.pumpSoon();
  }

  /** Serves the reads for which the log has decided. */
  pump(): void {
    if (!this.hasWaitingReads) return;
    const { state, serve } = this.deps;
    for (const pending of this.takeWaiting()) {
      if (state.isExpiryDecided(this.dueMsOf(pending))) serve(pending, state.appliedThrough);
      else this.waiting.push(pending);
    }
  }

  takeWaiting(): readonly KvRequest[] {
    return this.waiting.splice(0).filter(({ answered }) => !answered);
  }

  /**
   * A read's time never advances, so keys that keep becoming due cannot starve it. It includes the expiry clock, because
   * a command may have found a key absent without creating a revision.
   */
  private dueMsOf(pending: KvRequest): number {
    const { clock, state } = this.deps;
    pending.dueMs = Math.min(pending.dueMs, Math.max(clock.nowMs, state.expiryClockMs));
    return pending.dueMs;
  }
}

const latin1 = (key: Uint8Array): string => Buffer.from(key).toString('latin1');

function nameOfPage({ revision, from, to }: ScanRequest): string {
  return `${revision} ${from.length} ${latin1(from)}${latin1(to)}`;
}
