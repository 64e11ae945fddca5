/**
 * Keeps a time series of this replica's last hour for the console's charts: request counts, latencies and disk usage.
 * It uses a small, constant amount of memory, and is lost on restart. A "row" is one data point: the requests of one
 * 15-second interval.
 */
import type { DiskSpace } from '@kvd/host';
import type { RequestCounts } from '../metrics/request-meter.js';

/**
 * The interval that one row covers. Rows are aligned to multiples of it, so that rows of several replicas can be
 * summed.
 */
const ROW_INTERVAL_MS = 15_000;
export const ROWS_PER_HOUR = 240;
/** Disks fill slowly, so free space is sampled once an hour and kept for 14 days. */
const DISK_SAMPLE_INTERVAL_MS = 3_600_000;
const DISK_SAMPLES_MAX = 336;

/** One replica's part of the GET /v1/hour response. */
export interface HourJson {
  /** The interval that one row covers. */
  readonly spanMs: number;
  /** The upper bounds of the buckets in `times`, which has one extra bucket for requests above the last bound. */
  readonly boundsMs: readonly number[];
  readonly rows: readonly HourRow[];
  /** Null if the file system does not report it. */
  readonly disk: { readonly freeBytes: number; readonly totalBytes: number } | null;
  /** Samples of the free disk space, with their times. */
  readonly freeBytes: readonly (readonly [atMs: number, bytes: number])[];
}

export interface HourRow {
  /** The start of the interval, in ms since 1970. */
  readonly at: number;
  /** The number of writes. */
  readonly changes: number;
  readonly reads: number;
  readonly failed: number;
  /** The latency histogram of writes and reads together. */
  readonly times: readonly number[];
}

export interface HourSources {
  readonly nowMs: () => number;
  readonly requestCounts: () => RequestCounts;
  readonly disk: () => DiskSpace['disk'];
}

export class HourStats {
  readonly #sources: HourSources;
  /**
   * A ring buffer of rows. Each row holds its row number (its start time divided by ROW_INTERVAL_MS), the counts of
   * writes, reads and failures, and then the latency buckets.
   */
  readonly #rows: Float64Array;
  /** How many numbers one row takes in `#rows`. */
  readonly #rowWidth: number;
  /** A ring buffer of pairs: time in ms, free bytes. Time 0 marks an unused pair. */
  readonly #diskSamples = new Float64Array(DISK_SAMPLES_MAX * 2);
  /** The running totals when the last row was completed. A row stores the increase since then. */
  #previousCounts: RequestCounts;
  /** The row number of the interval in progress. */
  #currentRowNumber: number;

  constructor(sources: HourSources) {
    this.#sources = sources;
    this.#previousCounts = sources.requestCounts();
    this.#rowWidth = 4 + this.#previousCounts.times.length;
    this.#rows = new Float64Array(ROWS_PER_HOUR * this.#rowWidth);
    this.#currentRowNumber = Math.floor(sources.nowMs() / ROW_INTERVAL_MS);
    this.#sampleDisk(sources.nowMs());
  }

  /** Called on every tick. Returns true if a row was completed. */
  sample(): boolean {
    const nowMs = this.#sources.nowMs();
    const rowNumber = Math.floor(nowMs / ROW_INTERVAL_MS);
    if (rowNumber === this.#currentRowNumber) return false;
    this.#completeRow(this.#currentRowNumber);
    this.#currentRowNumber = rowNumber;
    this.#sampleDisk(nowMs);
    return true;
  }

  get json(): HourJson {
    const rows: HourRow[] = [];
    for (
      let rowNumber = this.#currentRowNumber - ROWS_PER_HOUR;
      rowNumber < this.#currentRowNumber;
      rowNumber += 1
    ) {
      const offset = (rowNumber % ROWS_PER_HOUR) * this.#rowWidth;
      const [storedRowNumber, changes = 0, reads = 0, failed = 0, ...times] = this.#rows.subarray(
        offset,
        offset + this.#rowWidth,
      );
      // Another row number means that this position is unused, or is left over from an earlier hour.
      if (storedRowNumber === rowNumber)
        rows.push({ at: rowNumber * ROW_INTERVAL_MS, changes, reads, failed, times });
    }
    const freeBytes: [number, number][] = [];
    for (let offset = 0; offset < this.#diskSamples.length; offset += 2)
      if (this.#diskSamples[offset] !== 0)
        freeBytes.push([this.#diskSamples[offset] ?? 0, this.#diskSamples[offset + 1] ?? 0]);
    return {
      spanMs: ROW_INTERVAL_MS,
      boundsMs: this.#previousCounts.boundsMs,
      rows,
      disk: this.#sources.disk(),
      freeBytes: freeBytes.sort(([a], [b]) => a - b),
    };
  }

  #completeRow(rowNumber: number): void {
    const totals = this.#sources.requestCounts();
    const previousTotals = this.#previousCounts;
    const times = totals.times.map((count, i) => count - (previousTotals.times[i] ?? 0));
    const fields = [
      rowNumber,
      totals.writes - previousTotals.writes,
      totals.reads - previousTotals.reads,
      totals.failed - previousTotals.failed,
      ...times,
    ];
    this.#rows.set(fields, (rowNumber % ROWS_PER_HOUR) * this.#rowWidth);
    this.#previousCounts = totals;
  }

  /** Records the first sample of each hour. */
  #sampleDisk(nowMs: number): void {
    const offset = (Math.floor(nowMs / DISK_SAMPLE_INTERVAL_MS) % DISK_SAMPLES_MAX) * 2;
    if (nowMs - (this.#diskSamples[offset] ?? 0) < DISK_SAMPLE_INTERVAL_MS) return;
    const disk = this.#sources.disk();
    if (disk !== null) this.#diskSamples.set([nowMs, disk.freeBytes], offset);
  }
}
