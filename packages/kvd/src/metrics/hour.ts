/**
 * Remembers what this replica did in the last hour, for the charts of the console: how many requests it answered and
 * how long they took, and how full its disk was. It takes the same little memory always, and is gone at a restart.
 */
import type { Room } from '../storage/disk-room.js';
import type { Tally } from './request-meter.js';

/** Time that a row covers. Rows begin at multiples of it, so that those of several replicas can be added up. */
const SPAN_MS = 15_000;
export const ROWS = 240;
/** Disks fill slowly. Their rows cover 14 days. */
const DISK_SPAN_MS = 3_600_000;
const DISK_ROWS = 336;

/** What GET /v1/hour says of one replica. */
export interface HourJson {
  readonly spanMs: number;
  /** The upper bounds of `times`, which has one number more: the requests above the last bound. */
  readonly boundsMs: readonly number[];
  readonly rows: readonly HourRow[];
  /** Null: the file system does not say. */
  readonly disk: { readonly freeBytes: number; readonly totalBytes: number } | null;
  /** When, and how many bytes were free then. */
  readonly freeBytes: readonly (readonly [atMs: number, bytes: number])[];
}

export interface HourRow {
  readonly at: number;
  readonly changes: number;
  readonly reads: number;
  readonly failed: number;
  /** How many of both took how long. */
  readonly times: readonly number[];
}

export interface HourSources {
  readonly nowMs: () => number;
  readonly tally: () => Tally;
  readonly disk: () => Room['disk'];
}

export class Hour {
  readonly #sources: HourSources;
  /** For each row its number since 1970, changes, reads, failures, and the times. */
  readonly #rows: Float64Array;
  readonly #width: number;
  readonly #disk = new Float64Array(DISK_ROWS * 2);
  #before: Tally;
  #row: number;

  constructor(sources: HourSources) {
    this.#sources = sources;
    this.#before = sources.tally();
    this.#width = 4 + this.#before.times.length;
    this.#rows = new Float64Array(ROWS * this.#width);
    this.#row = Math.floor(sources.nowMs() / SPAN_MS);
    this.#noteDisk(sources.nowMs());
  }

  /** Called with every tick. Returns true when a row was finished. */
  look(): boolean {
    const nowMs = this.#sources.nowMs();
    const row = Math.floor(nowMs / SPAN_MS);
    if (row === this.#row) return false;
    this.#write(this.#row);
    this.#row = row;
    this.#noteDisk(nowMs);
    return true;
  }

  get json(): HourJson {
    const rows: HourRow[] = [];
    for (let row = this.#row - ROWS; row < this.#row; row += 1) {
      const at = (row % ROWS) * this.#width;
      const [number, changes = 0, reads = 0, failed = 0, ...times] = this.#rows.subarray(
        at,
        at + this.#width,
      );
      if (number === row) rows.push({ at: row * SPAN_MS, changes, reads, failed, times });
    }
    const freeBytes: [number, number][] = [];
    for (let at = 0; at < this.#disk.length; at += 2)
      if (this.#disk[at] !== 0) freeBytes.push([this.#disk[at] ?? 0, this.#disk[at + 1] ?? 0]);
    return {
      spanMs: SPAN_MS,
      boundsMs: this.#before.boundsMs,
      rows,
      disk: this.#sources.disk(),
      freeBytes: freeBytes.sort(([a], [b]) => a - b),
    };
  }

  #write(row: number): void {
    const now = this.#sources.tally();
    const before = this.#before;
    const times = now.times.map((count, i) => count - (before.times[i] ?? 0));
    const fields = [
      row,
      now.changes - before.changes,
      now.reads - before.reads,
      now.failed - before.failed,
      ...times,
    ];
    this.#rows.set(fields, (row % ROWS) * this.#width);
    this.#before = now;
  }

  /** Notes the first look of each hour. */
  #noteDisk(nowMs: number): void {
    const at = (Math.floor(nowMs / DISK_SPAN_MS) % DISK_ROWS) * 2;
    if (nowMs - (this.#disk[at] ?? 0) < DISK_SPAN_MS) return;
    const disk = this.#sources.disk();
    if (disk !== null) this.#disk.set([nowMs, disk.freeBytes], at);
  }
}
