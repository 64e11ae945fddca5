/**
 * Keeps a time series of this replica's last hour for the console's charts: request counts, latencies and disk usage.
 * It uses a small, constant amount of memory, and is lost on restart.
 */
import type { DiskSpace } from '../storage/disk-space.js';
import type { RequestCounts } from '../metrics/request-meter.js';

/**
 * The interval that one row covers. Rows are aligned to multiples of it, so that rows of several replicas can be
 * summed.
 */
const SPAN_MS = 15_000;
export const ROWS_PER_HOUR = 240;
/** Disks fill slowly, so free space is sampled once an hour and kept for 14 days. */
const DISK_SPAN_MS = 3_600_000;
const DISK_ROWS = 336;

/** One replica's part of the GET /v1/hour response. */
export interface HourJson {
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
   * A ring buffer of rows. Each row holds its row number (its start time divided by SPAN_MS), the counts of writes,
   * reads and failures, and then the latency buckets.
   */
  readonly #rows: Float64Array;
  /** How many numbers one row takes in `#rows`. */
  readonly #width: number;
  /** A ring buffer of pairs: time in ms, free bytes. Time 0 marks an unused pair. */
  readonly #disk = new Float64Array(DISK_ROWS * 2);
  /** The running totals when the last row was completed. A row stores the increase since then. */
  #previousCounts: RequestCounts;
  /** The row number of the interval in progress. */
  #currentRow: number;

  constructor(sources: HourSources) {
    this.#sources = sources;
    this.#previousCounts = sources.requestCounts();
    this.#width = 4 + this.#previousCounts.times.length;
    this.#rows = new Float64Array(ROWS_PER_HOUR * this.#width);
    this.#currentRow = Math.floor(sources.nowMs() / SPAN_MS);
    this.#sampleDisk(sources.nowMs());
  }

  /** Called on every tick. Returns true if a row was completed. */
  sample(): boolean {
    const nowMs = this.#sources.nowMs();
    const row = Math.floor(nowMs / SPAN_MS);
    if (row === this.#currentRow) return false;
    this.#write(this.#currentRow);
    this.#currentRow = row;
    this.#sampleDisk(nowMs);
    return true;
  }

  get json(): HourJson {
    const rows: HourRow[] = [];
    for (let row = this.#currentRow - ROWS_PER_HOUR; row < this.#currentRow; row += 1) {
      const at = (row % ROWS_PER_HOUR) * this.#width;
      const [number, changes = 0, reads = 0, failed = 0, ...times] = this.#rows.subarray(
        at,
        at + this.#width,
      );
      // Another row number means that this position is unused, or is left over from an earlier hour.
      if (number === row) rows.push({ at: row * SPAN_MS, changes, reads, failed, times });
    }
    const freeBytes: [number, number][] = [];
    for (let at = 0; at < this.#disk.length; at += 2)
      if (this.#disk[at] !== 0) freeBytes.push([this.#disk[at] ?? 0, this.#disk[at + 1] ?? 0]);
    return {
      spanMs: SPAN_MS,
      boundsMs: this.#previousCounts.boundsMs,
      rows,
      disk: this.#sources.disk(),
      freeBytes: freeBytes.sort(([a], [b]) => a - b),
    };
  }

  #write(row: number): void {
    const now = this.#sources.requestCounts();
    const before = this.#previousCounts;
    const times = now.times.map((count, i) => count - (before.times[i] ?? 0));
    const fields = [
      row,
      now.writes - before.writes,
      now.reads - before.reads,
      now.failed - before.failed,
      ...times,
    ];
    this.#rows.set(fields, (row % ROWS_PER_HOUR) * this.#width);
    this.#previousCounts = now;
  }

  /** Records the first sample of each hour. */
  #sampleDisk(nowMs: number): void {
    const at = (Math.floor(nowMs / DISK_SPAN_MS) % DISK_ROWS) * 2;
    if (nowMs - (this.#disk[at] ?? 0) < DISK_SPAN_MS) return;
    const disk = this.#sources.disk();
    if (disk !== null) this.#disk.set([nowMs, disk.freeBytes], at);
  }
}
