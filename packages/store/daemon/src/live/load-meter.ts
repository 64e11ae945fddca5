/** Measures the resource usage of this process, for the web console. Measurements are taken only on demand. */
import { performance } from 'node:perf_hooks';
import { freeBytes, DirectorySize } from '@kvd/host';

export interface Load {
  /** The fraction of one core used since the last reading. */
  readonly cpu: number;
  readonly residentBytes: number;
  readonly diskFreeBytes: number;
  /** The size of the files in the data directory. */
  readonly dataBytes: number;
  readonly requestsPerSecond: number;
  /**
   * The mean duration of recent log writes, or the elapsed time of the current write if that is already longer. 0 if
   * there was no recent write.
   */
  readonly syncMs: number;
}

/** Writes older than this are not counted. */
const RECENT_MS = 10_000;

export class LoadMeter {
  readonly #directory: string;
  readonly #requests: () => number;
  readonly #size: DirectorySize;
  #readAtMs = performance.now();
  /** The CPU time used as of the last reading. */
  #cpu = process.cpuUsage();
  #requestsBefore = 0;
  #writeStartMs: number | null = null;
  /** The number of log writes completed since the last reading. `#writingMs` is their total duration. */
  #writes = 0;
  #writingMs = 0;
  /** The mean duration from the last reading that saw any write. `#syncAtMs` is the time of that reading. */
  #syncMs = 0;
  #syncAtMs = 0;

  /** @param requests returns the number of requests answered so far */
  constructor(directory: string, requests: () => number) {
    this.#directory = directory;
    this.#requests = requests;
    this.#size = new DirectorySize(directory);
  }

  /** Called when a synced write of the Paxos log begins. */
  onWriteStart(): void {
    this.#writeStartMs = performance.now();
  }

  onWriteEnd(): void {
    if (this.#writeStartMs === null) return;
    this.#writes += 1;
    this.#writingMs += performance.now() - this.#writeStartMs;
    this.#writeStartMs = null;
  }

  /** Returns the current load. Rates cover the time since the previous call. */
  read(): Load {
    const nowMs = performance.now();
    const seconds = Math.max(0.001, (nowMs - this.#readAtMs) / 1000);
    const cpu = process.cpuUsage(this.#cpu);
    const requests = this.#requests();
    const load: Load = {
      cpu: round((cpu.user + cpu.system) / 1e6 / seconds, 4),
      residentBytes: process.memoryUsage.rss(),
      diskFreeBytes: freeBytes(this.#directory),
      dataBytes: this.#size.read(nowMs),
      requestsPerSecond: round((requests - this.#requestsBefore) / seconds, 1),
      syncMs: round(this.#readSync(nowMs), 3),
    };
    this.#readAtMs = nowMs;
    this.#cpu = process.cpuUsage();
    this.#requestsBefore = requests;
    return load;
  }

  #readSync(nowMs: number): number {
    if (this.#writes > 0) {
      this.#syncMs = this.#writingMs / this.#writes;
      this.#syncAtMs = nowMs;
    } else if (nowMs - this.#syncAtMs > RECENT_MS) this.#syncMs = 0;
    this.#writes = 0;
    this.#writingMs = 0;
    return Math.max(this.#syncMs, this.#writeStartMs === null ? 0 : nowMs - this.#writeStartMs);
  }
}

function round(value: number, digits: number): number {
  return Math.round(value * 10 ** digits) / 10 ** digits;
}
