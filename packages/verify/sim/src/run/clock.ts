/**
 * The virtual clock of the discrete-event simulation: a priority queue of events, ordered by time and then by insertion
 * order. Nothing sleeps, so a second of virtual time costs only the time needed to run its events.
 */

/** The wall-clock time at the start of a run, in ms since 1970. */
const WALL_CLOCK_START_MS = 1_700_000_000_000;

/** What a wall clock that is `offsetMs` ahead shows at this virtual time, in ms since 1970. */
export function wallClockMsAt(virtualMs: number, offsetMs = 0): number {
  return Math.round(WALL_CLOCK_START_MS + virtualMs + offsetMs);
}

interface ScheduledEvent {
  readonly atMs: number;
  readonly order: number;
  readonly run: () => void;
}

export class VirtualClock {
  nowMs = 0;
  private readonly heap: ScheduledEvent[] = [];
  private count = 0;

  after(delayMs: number, run: () => void): void {
    this.at(this.nowMs + delayMs, run);
  }

  at(atMs: number, run: () => void): void {
    this.push({ atMs: Math.max(atMs, this.nowMs), order: this.count++, run });
  }

  /**
   * Advances time to the next event that is due by `throughMs`, and runs it. If there is none, advances time to
   * `throughMs` and returns false.
   */
  step(throughMs: number): boolean {
    const first = this.heap[0];
    if (first === undefined || first.atMs > throughMs) {
      this.nowMs = throughMs;
      return false;
    }
    this.pop();
    this.nowMs = first.atMs;
    first.run();
    return true;
  }

  /** The number of events scheduled so far, including those that have run. */
  get events(): number {
    return this.count;
  }

  private push(event: ScheduledEvent): void {
    const { heap } = this;
    let at = heap.length;
    heap.push(event);
    while (at > 0) {
      const parent = (at - 1) >> 1;
      const other = heap[parent] as ScheduledEvent;
      if (isBefore(other, event)) break;
      heap[at] = other;
      at = parent;
    }
    heap[at] = event;
  }

  private pop(): void {
    const { heap } = this;
    const last = heap.pop() as ScheduledEvent;
    const length = heap.length;
    if (length === 0) return;
    let at = 0;
    for (;;) {
      let child = 2 * at + 1;
      if (child >= length) break;
      if (child + 1 < length && isBefore(heap[child + 1] as ScheduledEvent, heap[child] as ScheduledEvent))
        child += 1;
      const other = heap[child] as ScheduledEvent;
      if (isBefore(last, other)) break;
      heap[at] = other;
      at = child;
    }
    heap[at] = last;
  }
}

function isBefore(a: ScheduledEvent, b: ScheduledEvent): boolean {
  return a.atMs !== b.atMs ? a.atMs < b.atMs : a.order < b.order;
}
