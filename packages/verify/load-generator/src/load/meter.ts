/**
 * Collects the latencies and throughput of a `kvctl bench` run, for each kind of operation (put, get, …). Only the
 * measurement window counts: the time from the end of the warm-up to the end of the run.
 *
 * Throughput counts the operations that succeeded within the window. Latency is recorded for every operation that
 * started, or was due to start, within the window, so that a slow operation at the end is included. Latencies go into
 * histograms with three significant figures (HdrHistogram, which is part of Node.js).
 */
import { KvdError } from '@kvd/client';
import { createHistogram, type RecordableHistogram } from 'node:perf_hooks';
import { OPERATION_KINDS, type OperationKind } from './workloads.js';

const MICROSECONDS_MAX = 3_600_000_000;
const SIGNIFICANT_DIGITS = 3;

/** The figures of one kind of operation, or of all. Latencies are in ms, and null when nothing succeeded. */
export interface OperationStats {
  /** Operations per second. */
  readonly throughput: number;
  /** The number of latency samples. */
  readonly count: number;
  readonly min: number | null;
  readonly mean: number | null;
  readonly p50: number | null;
  readonly p90: number | null;
  readonly p99: number | null;
  readonly 'p99.9': number | null;
  readonly max: number | null;
  /** The number of operations that did not find the key. */
  readonly absent: number;
  /** The number of failures by error code. */
  readonly errors: Readonly<Record<string, number>>;
}

/** The measurements of one kind of operation. */
class Series {
  readonly latencies = newHistogram();
  readonly errors = new Map<string, number>();
  completedInWindow = 0;
  absent = 0;
}

export class Meter {
  /** Operations finished so far, successful or not, inside or outside the window. For the progress bar. */
  completed = 0;
  failures = 0;
  private readonly series = new Map<OperationKind, Series>();
  /** The start and the end of the window. Infinity until they are known. */
  private openedMs = Number.POSITIVE_INFINITY;
  private closedMs = Number.POSITIVE_INFINITY;

  /** Opens the window from `startMs` until `endMs`, or until close(). */
  open(startMs: number, endMs = Number.POSITIVE_INFINITY): void {
    this.openedMs = startMs;
    this.closedMs = endMs;
  }

  /** Ends the window at `nowMs`, unless it has already ended. Closing it before its start leaves it empty. */
  close(nowMs: number): void {
    this.closedMs = Math.max(this.openedMs, Math.min(this.closedMs, nowMs));
  }

  /** How long the window was open. */
  get measuredMs(): number {
    return Number.isFinite(this.openedMs) ? this.closedMs - this.openedMs : 0;
  }

  /** The kinds that occurred, in the order of `OPERATION_KINDS`. */
  get kinds(): OperationKind[] {
    return OPERATION_KINDS.filter((kind) => this.series.has(kind));
  }

  /** `found` is false if the operation ran without an error but its key did not exist. */
  recordSuccess(kind: OperationKind, startMs: number, endMs: number, found = true): void {
    this.completed++;
    if (endMs < this.openedMs) return;
    const series = this.seriesOf(kind);
    if (endMs <= this.closedMs) series.completedInWindow++;
    if (!this.isInWindow(startMs)) return;
    series.latencies.record(toMicroseconds(endMs - startMs));
    if (!found) series.absent++;
  }

  recordFailure(kind: OperationKind, startMs: number, error: unknown): void {
    // Requests fail only with KvdError. Any other error is a bug in kvctl, and must not be counted as a failed request.
    if (!(error instanceof KvdError)) throw error;
    this.completed++;
    this.failures++;
    if (!this.isInWindow(startMs)) return;
    const { errors } = this.seriesOf(kind);
    errors.set(error.code, (errors.get(error.code) ?? 0) + 1);
  }

  /** Returns the figures of these kinds together. */
  stats(kinds: readonly OperationKind[] = this.kinds): OperationStats {
    const latencies = newHistogram();
    const errors: Record<string, number> = {};
    let completedInWindow = 0;
    let absent = 0;
    for (const kind of kinds) {
      const series = this.series.get(kind);
      if (series === undefined) continue;
      latencies.add(series.latencies);
      completedInWindow += series.completedInWindow;
      absent += series.absent;
      for (const [code, count] of series.errors) errors[code] = (errors[code] ?? 0) + count;
    }
    const { measuredMs } = this;
    const throughput = measuredMs > 0 ? round((completedInWindow * 1000) / measuredMs, 1) : 0;
    return { throughput, ...summaryOf(latencies), absent, errors };
  }

  private isInWindow(startMs: number): boolean {
    return startMs >= this.openedMs && startMs < this.closedMs;
  }

  private seriesOf(kind: OperationKind): Series {
    let series = this.series.get(kind);
    if (series === undefined) {
      series = new Series();
      this.series.set(kind, series);
    }
    return series;
  }
}

function newHistogram(): RecordableHistogram {
  return createHistogram({ lowest: 1, highest: MICROSECONDS_MAX, figures: SIGNIFICANT_DIGITS });
}

function toMicroseconds(ms: number): number {
  return Math.min(MICROSECONDS_MAX, Math.max(1, Math.round(ms * 1000)));
}

function summaryOf(latencies: RecordableHistogram): Omit<OperationStats, 'throughput' | 'absent' | 'errors'> {
  const { count } = latencies;
  const ms = (microseconds: number): number | null => (count === 0 ? null : round(microseconds / 1000, 3));
  return {
    count,
    min: ms(latencies.min),
    mean: ms(latencies.mean),
    p50: ms(latencies.percentile(50)),
    p90: ms(latencies.percentile(90)),
    p99: ms(latencies.percentile(99)),
    'p99.9': ms(latencies.percentile(99.9)),
    max: ms(latencies.max),
  };
}

function round(value: number, decimals: number): number {
  return Number(value.toFixed(decimals));
}
