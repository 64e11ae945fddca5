/**
 * Clock skew correction for live tracing (step-order.ts): finds by how much the replicas' clocks must be shifted so
 * that no step precedes its cause. A clock is shifted only if it must be wrong, and then as little as possible.
 *
 * A step is a traced event on one replica. For example, if replica 2 accepts a value 3 ms before replica 1 proposed it,
 * by their own clocks, then 3 ms are added to all times of replica 2.
 */

/** When something happened, by the clock of its replica. */
export interface StepTimestamp {
  readonly replica: number;
  readonly atMs: number;
}

/** Times have three decimal places. */
const TOLERANCE_MS = 0.0005;

export class ClockShifts {
  /** The offset added to each replica's clock. It only grows, until a clock is found to have been reset. */
  #shifts = new Map<number, number>();
  /** For each pair of replicas, the shortest observed delay from the first to the second, by their clocks. */
  readonly #shortestDelays = new Map<number, Map<number, number>>();

  shiftOf(replica: number): number {
    return this.#shifts.get(replica) ?? 0;
  }

  /** Records that the effect came after the cause. */
  observe(cause: StepTimestamp, effect: StepTimestamp): void {
    const { replica: from } = cause;
    const { replica: to } = effect;
    const ms = effect.atMs - cause.atMs;
    if (from === to || ms >= (this.#shortestDelays.get(from)?.get(to) ?? Number.POSITIVE_INFINITY)) return;
    this.#recordDelay(from, to, ms);
    if (this.#adjustShifts()) return;
    // No shifts fit all observations, so a clock has been reset in the meantime. Earlier observations are no longer
    // valid.
    this.#shortestDelays.clear();
    this.#shifts = new Map();
    this.#recordDelay(from, to, ms);
    this.#adjustShifts();
  }

  #recordDelay(from: number, to: number, ms: number): void {
    this.#shortestDelays.set(from, (this.#shortestDelays.get(from) ?? new Map<number, number>()).set(to, ms));
  }

  /**
   * Shifts clocks forward until no message has a negative delay (Bellman-Ford relaxation). Returns false, and shifts
   * nothing, if the observed delays contradict each other.
   */
  #adjustShifts(): boolean {
    const shifts = new Map(this.#shifts);
    const replicas = new Set([...this.#shortestDelays].flatMap(([from, delays]) => [from, ...delays.keys()]));
    for (let round = 0; round <= replicas.size; round += 1) {
      let isDone = true;
      for (const [from, delays] of this.#shortestDelays)
        for (const [to, ms] of delays) {
          const minShiftMs = (shifts.get(from) ?? 0) - ms;
          if (minShiftMs <= (shifts.get(to) ?? 0) + TOLERANCE_MS) continue;
          shifts.set(to, minShiftMs);
          isDone = false;
        }
      if (!isDone) continue;
      this.#shifts = shifts;
      return true;
    }
    return false;
  }
}
