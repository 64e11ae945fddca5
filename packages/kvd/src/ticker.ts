/**
 * Gives the replica a tick every tickMs. While the replica is quiet, two ticks come together, half as often,
 * because every wake-up of an idle process costs processor time.
 */
import type { ReplicaApi } from '@kvd/replica';

/** Is called at every firing with the time that was meant to pass since the last one. */
interface TickMeter {
  look(dueMs: number): void;
}

export class Ticker {
  readonly #tickMs: number;
  readonly #replica: Pick<ReplicaApi, 'tick' | 'isQuiet'>;
  readonly #meters: readonly TickMeter[];
  readonly #agreedMs: () => number;
  #timer: NodeJS.Timeout | null = null;

  constructor(
    tickMs: number,
    replica: Pick<ReplicaApi, 'tick' | 'isQuiet'>,
    meters: readonly TickMeter[],
    agreedMs: () => number = Date.now,
  ) {
    this.#agreedMs = agreedMs;
    this.#tickMs = tickMs;
    this.#replica = replica;
    this.#meters = meters;
  }

  start(): void {
    const isQuiet = this.#replica.isQuiet;
    const dueMs = (isQuiet ? 2 : 1) * this.#tickMs;
    // Ticks that were missed while the process stalled are not made up for.
    this.#timer = setTimeout(() => {
      for (const meter of this.#meters) meter.look(dueMs);
      // A request may have come since the last tick. It must not see two at once.
      const ticks = isQuiet && this.#replica.isQuiet ? 2 : 1;
      this.start();
      for (let i = 0; i < ticks; i += 1) this.#replica.tick(Date.now(), this.#agreedMs());
    }, dueMs);
  }

  stop(): void {
    if (this.#timer !== null) clearTimeout(this.#timer);
  }
}
