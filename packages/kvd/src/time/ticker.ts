/**
 * Ticks the replica every tickMs, which drives its heartbeats and timeouts. While the replica is idle, ticks are
 * delivered in pairs at half the rate, because every wakeup of an idle process costs CPU time.
 */
import type { HostClock, ReplicaApi } from '@kvd/replica';

/**
 * A monitor, such as that of event loop lag. It is called each time the timer fires, with the scheduled interval since
 * the previous time.
 */
interface TickMeter {
  sample(intervalMs: number): void;
}

export class Ticker {
  readonly #tickMs: number;
  readonly #replica: Pick<ReplicaApi, 'tick' | 'isIdle'>;
  readonly #meters: readonly TickMeter[];
  /** The wall-clock time, corrected to agree with the other replicas' clocks (agreed-clock.ts). */
  readonly #agreedMs: () => number;
  readonly #clock: HostClock | undefined;
  #timer: NodeJS.Timeout | null = null;

  constructor(
    tickMs: number,
    replica: Pick<ReplicaApi, 'tick' | 'isIdle'>,
    meters: readonly TickMeter[],
    agreedMs: () => number = Date.now,
    clock?: HostClock,
  ) {
    this.#clock = clock;
    this.#agreedMs = agreedMs;
    this.#tickMs = tickMs;
    this.#replica = replica;
    this.#meters = meters;
  }

  start(): void {
    const wasIdle = this.#replica.isIdle;
    const intervalMs = (wasIdle ? 2 : 1) * this.#tickMs;
    // Ticks missed while the process was stalled are not made up.
    this.#timer = setTimeout(() => {
      for (const meter of this.#meters) meter.sample(intervalMs);
      // If a request has arrived since the last tick, deliver only one tick. Two would age the request too fast.
      const ticks = wasIdle && this.#replica.isIdle ? 2 : 1;
      this.start();
      for (let i = 0; i < ticks; i += 1) this.#replica.tick(Date.now(), this.#agreedMs(), this.#clock);
    }, intervalMs);
  }

  stop(): void {
    if (this.#timer !== null) clearTimeout(this.#timer);
  }
}
