/**
 * Computes the data for the console's charts from `GET /v1/hour`, in which each replica reports its last hour as rows,
 * one for each fixed interval. The rows of all replicas are added up into request rates and latency percentiles. This
 * file also forecasts when a disk will be full. No I/O.
 */
import type { Incident } from './incidents.js';

export interface ReplicaMetrics {
  readonly id: number;
  /** The length of the interval that each row covers. */
  readonly spanMs: number;
  /** The upper bounds of the latency histogram's buckets. */
  readonly boundsMs: readonly number[];
  readonly rows: readonly {
    readonly at: number;
    /** The number of writes. */
    readonly changes: number;
    readonly reads: number;
    readonly failed: number;
    /** The latency histogram: the number of requests in each bucket. */
    readonly times: readonly number[];
  }[];
  readonly disk: { readonly freeBytes: number; readonly totalBytes: number } | null;
  /** Past samples of the free disk space, for the forecast. */
  readonly freeBytes: readonly (readonly [atMs: number, bytes: number])[];
  readonly problems: readonly Incident[];
}

/** A time series. A sample is null if there is no data or there were no requests. */
export type TimeSeries = readonly (number | null)[];

/** Parallel arrays: sample times (`at`), writes (`changes`), reads and failures per second, and latencies in ms. */
export interface RequestSeries {
  readonly at: readonly number[];
  readonly changes: TimeSeries;
  readonly reads: TimeSeries;
  readonly failed: TimeSeries;
  readonly p50: TimeSeries;
  readonly p99: TimeSeries;
}

const HOUR_MS = 3_600_000;
/** The minimum time span of a chart, even if the replicas have not been running that long. */
const SHOWN_MIN_MS = 120_000;

/**
 * Adds up the rows of all replicas by time. `lostRows` are rows that replicas lost by crashing or restarting, from the
 * copies that their peers kept.
 */
export function requestSeriesOf(
  replicas: readonly ReplicaMetrics[],
  lostRows: ReplicaMetrics['rows'] = [],
): RequestSeries {
  const [first] = replicas;
  const newestMs = Math.max(...replicas.map(({ rows }) => rows.at(-1)?.at ?? 0));
  if (first === undefined || newestMs === 0)
    return { at: [], changes: [], reads: [], failed: [], p50: [], p99: [] };
  const { spanMs, boundsMs } = first;
  const byTime = new Map<number, ReplicaMetrics['rows'][number][]>();
  for (const row of [...lostRows, ...replicas.flatMap(({ rows }) => rows)])
    byTime.set(row.at, [...(byTime.get(row.at) ?? []), row]);
  const oldestMs = Math.min(...byTime.keys());
  // The number of samples: enough to cover all rows, but at least SHOWN_MIN_MS and at most an hour.
  const sampleCount = Math.min(HOUR_MS, Math.max(SHOWN_MIN_MS, newestMs - oldestMs + spanMs)) / spanMs;
  const sampleTimes = Array.from(
    { length: sampleCount },
    (_, i) => newestMs - (sampleCount - 1 - i) * spanMs,
  );
  const rowsByInterval = sampleTimes.map((time) => byTime.get(time) ?? []);
  const rate = (field: 'changes' | 'reads' | 'failed'): TimeSeries =>
    rowsByInterval.map((intervalRows) =>
      intervalRows.length === 0 ? null : (sum(intervalRows.map((row) => row[field] ?? 0)) * 1_000) / spanMs,
    );
  // The combined histogram of each interval. The extra element is the bucket for latencies above the last bound.
  const histograms = rowsByInterval.map((intervalRows) =>
    [...boundsMs, 0].map((_, i) => sum(intervalRows.map((row) => row.times[i] ?? 0))),
  );
  return {
    at: sampleTimes,
    changes: rate('changes'),
    reads: rate('reads'),
    failed: rate('failed'),
    p50: histograms.map((counts) => percentile(counts, boundsMs, 0.5)),
    p99: histograms.map((counts) => percentile(counts, boundsMs, 0.99)),
  };
}

/**
 * Estimates a latency percentile from histogram buckets: the time within which this fraction of the requests completed.
 * Returns null if there were no requests.
 */
export function percentile(
  counts: readonly number[],
  boundsMs: readonly number[],
  fraction: number,
): number | null {
  let remainingCount = sum(counts) * fraction;
  if (remainingCount === 0) return null;
  for (const [i, count] of counts.entries()) {
    // Interpolates within the bucket. The last bucket has no upper bound, so it yields its lower bound.
    const [lowerMs = 0, upperMs = lowerMs] = [boundsMs[i - 1], boundsMs[i]];
    if (remainingCount <= count) return lowerMs + ((upperMs - lowerMs) * remainingCount) / count;
    remainingCount -= count;
  }
  return boundsMs.at(-1) ?? null;
}

/** With fewer samples, one new file on the disk would look like steady growth. */
const TREND_SAMPLES_MIN = 6;
const YEAR_MS = 365 * 86_400_000;

/**
 * Forecasts when a disk will be full at the current trend. Returns null if that is more than a year away, or if there
 * are too few samples. The trend is the median of the slopes between all pairs of samples (the Theil-Sen estimator), so
 * one large file does not create a trend.
 */
export function forecastDiskFullAt(
  { freeBytes, disk }: Pick<ReplicaMetrics, 'freeBytes' | 'disk'>,
  nowMs: number,
): number | null {
  if (disk === null || freeBytes.length < TREND_SAMPLES_MIN) return null;
  const slopes = freeBytes
    .flatMap(([at, bytes], i) =>
      freeBytes.slice(i + 1).map(([laterAt, laterBytes]) => (laterBytes - bytes) / (laterAt - at)),
    )
    .sort((a, b) => a - b);
  const medianSlope = slopes[slopes.length >> 1] ?? 0;
  const untilFullMs = medianSlope < 0 ? -disk.freeBytes / medianSlope : Number.POSITIVE_INFINITY;
  return untilFullMs < YEAR_MS ? nowMs + untilFullMs : null;
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, value) => total + value, 0);
}
