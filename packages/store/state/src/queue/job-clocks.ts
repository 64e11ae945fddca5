/**
 * The logical clock of each job of one queue, which stamps the job's signals and waits (WORKFLOWS.md, "The order of waits").
 * These events need times, because they race with deadlines. But their order must be that of the log.
 *
 * Rule J11: an event gets the time of its batch, or that of the job's latest event if that is later.
 * Why safe: the times then never decrease along the log, and events of the same time are ordered by their positions.
 * Persists: nothing. The clock is derived from the job's keys, so a wrong time affects no other job.
 */
import { compareText } from '../kv/compare-text.js';
import { SortedSet } from './sorted-set.js';
import { type JobItem, TIME_DIGITS_MAX } from './wait-records.js';

/** A signal, or the beginning or end of a wait. */
export interface TimedEvent extends JobItem {
  readonly timeMs: number;
  /** Set for a signal. */
  readonly number?: number;
}

export class JobClocks {
  private readonly events = new SortedSet<TimedEvent>(
    (a, b) =>
      compareText(a.id, b.id) ||
      a.timeMs - b.timeMs ||
      compareText(a.name, b.name) ||
      (a.number ?? -1) - (b.number ?? -1),
  );

  read(id: string, wallMs: number): number {
    const latest = this.events.lastWhile((each) => each.id <= id);
    return latest?.id === id ? Math.max(wallMs, latest.timeMs) : wallMs;
  }

  add(event: TimedEvent): void {
    // A client can store a time that would not fit in a signal's record.
    if (event.timeMs < 10 ** TIME_DIGITS_MAX) this.events.add(event);
  }

  delete(event: TimedEvent): void {
    this.events.delete(event);
  }
}
