/**
 * Measures how slow this replica is, as a single number of milliseconds that covers the latency of synced log writes
 * and event loop stalls. The replica reports it to the leader, and a slow leader transfers leadership to a faster
 * replica. The leader decides what is too slow.
 */
import { performance } from 'node:perf_hooks';
import { SLOW_WRITE_MS } from '@kvd/log-core';

/**
 * The time constant of the exponential moving average: a measurement of this age has about a third of the weight of a
 * new one.
 */
const DECAY_MS = 2_000;
/** How long a stall of the event loop is remembered. */
const STALL_WINDOW_MS = 1_000;
/** Timers always fire a little late. A delay below this is not a stall. */
const STALL_MIN_MS = 1;
const REPORT_MS = 200;

/**
 * Computes the slowness from times that its caller measures.
 *
 * Stalls are not measured with perf_hooks.monitorEventLoopDelay, which must be reset to forget old stalls, and misses a
 * stall that begins between the reset and its next sample.
 */
export class Slowness {
  #averageMs = 0;
  /** When the average was last updated. */
  #averagedAtMs: number;
  /** The start time of the write in flight, or null. */
  #writeStartMs: number | null = null;
  #sampledAtMs: number;
  #stalls: { readonly atMs: number; readonly ms: number }[] = [];

  constructor(nowMs: number) {
    this.#averagedAtMs = nowMs;
    this.#sampledAtMs = nowMs;
  }

  get isDiskSlow(): boolean {
    return this.#averageMs >= SLOW_WRITE_MS;
  }

  onWriteStart(nowMs: number): void {
    this.#writeStartMs = nowMs;
  }

  /**
   * Adds the write's latency to the moving average. Each write is weighted by the time since the previous one, so that
   * a burst of writes counts only in proportion to its duration.
   */
  onWriteEnd(nowMs: number): void {
    if (this.#writeStartMs === null) return;
    const latencyMs = nowMs - this.#writeStartMs;
    const decay = Math.exp(-(nowMs - this.#averagedAtMs) / DECAY_MS);
    this.#averageMs = decay * this.#averageMs + (1 - decay) * latencyMs;
    this.#averagedAtMs = nowMs;
    this.#writeStartMs = null;
  }

  /** Detects stalls. The call was due `intervalMs` after the previous one; any further delay is an event loop stall. */
  sample(nowMs: number, intervalMs: number): void {
    const ms = nowMs - this.#sampledAtMs - intervalMs;
    this.#sampledAtMs = nowMs;
    const [oldest] = this.#stalls;
    if (oldest !== undefined && nowMs - oldest.atMs >= STALL_WINDOW_MS)
      this.#stalls = this.#stalls.filter(({ atMs }) => nowMs - atMs < STALL_WINDOW_MS);
    if (ms >= STALL_MIN_MS) this.#stalls.push({ atMs: nowMs, ms });
  }

  /**
   * Returns the largest of three durations: the average write latency; the age of the write in flight, because a hung
   * disk completes none; and the longest recent stall.
   *
   * Without new writes the average decays, unless the disk is slow: only a faster write shows that it has recovered.
   * An idle replica makes such writes (disk-prober.ts).
   */
  read(nowMs: number): number {
    const decay = this.isDiskSlow ? 1 : Math.exp(-(nowMs - this.#averagedAtMs) / DECAY_MS);
    const averageMs = decay * this.#averageMs;
    const inFlightMs = this.#writeStartMs === null ? 0 : nowMs - this.#writeStartMs;
    return Math.max(averageMs, inFlightMs, ...this.#stalls.map(({ ms }) => ms));
  }
}

/**
 * Calls `report` with the slowness several times a second. The replica's periodic timer (tick) calls sample(), because
 * a separate timer would wake up an idle process more often.
 */
export class SlownessMeter {
  readonly #slowness = new Slowness(performance.now());
  readonly #report: (slowMs: number) => void;
  #sinceReportMs = 0;

  constructor(report: (slowMs: number) => void) {
    this.#report = report;
  }

  /** Samples the slowness. The call was due `intervalMs` after the previous one. */
  sample(intervalMs: number): void {
    const nowMs = performance.now();
    this.#slowness.sample(nowMs, intervalMs);
    this.#sinceReportMs += intervalMs;
    if (this.#sinceReportMs < REPORT_MS) return;
    this.#sinceReportMs = 0;
    this.#report(Math.round(this.#slowness.read(nowMs)));
  }

  onWriteStart(nowMs: number): void {
    this.#slowness.onWriteStart(nowMs);
  }

  onWriteEnd(nowMs: number): void {
    this.#slowness.onWriteEnd(nowMs);
    // The leader must not learn that this write is stored before it learns how slow it was.
    if (this.#slowness.isDiskSlow) this.#report(Math.round(this.#slowness.read(nowMs)));
  }
}
