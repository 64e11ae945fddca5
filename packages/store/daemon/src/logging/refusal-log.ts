/** Limits the rate of log lines about refused requests. */
import { clearTimeout, setTimeout } from '@kvd/socket';
import type { Fields } from './fields.js';

/** One client's current rate-limit interval. */
interface Interval {
  /** The deduplication keys of the lines written in this interval. */
  readonly logged: Set<string>;
  suppressed: number;
  /** The fields of the last suppressed line. */
  last: Fields;
  readonly timer: NodeJS.Timeout;
}

/** Clients beyond this number share one allowance of lines, the bucket ''. */
const CLIENTS_MAX = 1_024;

/**
 * Logs refused client requests. Each client gets a few lines per interval, without duplicates. If some were suppressed,
 * another line at the end of the interval gives their number.
 */
export class RefusalLog {
  readonly #log: (fields: Fields) => void;
  readonly #intervalMs: number;
  readonly #intervals = new Map<string, Interval>();

  constructor(log: (fields: Fields) => void, intervalMs = 1_000) {
    this.#log = log;
    this.#intervalMs = intervalMs;
  }

  /** Logs a refusal, unless `client` has had `linesMax` lines, or a line with the same `key`, in this interval. */
  record(client: string, linesMax: number, key: string, fields: Fields): void {
    const bucket = this.#intervals.has(client) || this.#intervals.size < CLIENTS_MAX ? client : '';
    const interval = this.#intervals.get(bucket);
    if (interval === undefined) {
      this.#begin(bucket, key, fields, 0);
    } else if (interval.logged.size < linesMax && !interval.logged.has(key)) {
      interval.logged.add(key);
      this.#log({ ...fields, suppressed: 0 });
    } else {
      interval.suppressed += 1;
      interval.last = fields;
    }
  }

  close(): void {
    for (const { timer } of this.#intervals.values()) clearTimeout(timer);
    this.#intervals.clear();
  }

  #begin(bucket: string, key: string, fields: Fields, suppressed: number): void {
    const timer = setTimeout(() => this.#end(bucket), this.#intervalMs);
    timer.unref();
    this.#intervals.set(bucket, { logged: new Set([key]), suppressed: 0, last: fields, timer });
    this.#log({ ...fields, suppressed });
  }

  #end(bucket: string): void {
    const interval = this.#intervals.get(bucket);
    this.#intervals.delete(bucket);
    // Log the last suppressed line now, with the count of the other suppressed lines. That starts a new interval.
    if (interval !== undefined && interval.suppressed > 0)
      this.#begin(bucket, '', interval.last, interval.suppressed - 1);
  }
}
