/**
 * Ticks the replica every tickMs, which drives its heartbeats and timeouts. While the replica is idle, ticks are
 * delivered in pairs at half the rate, because every wakeup of an idle process costs CPU time.
 */
import { clearTimeout, setTimeout } from '@kvd/socket';

/**
 * A monitor, such as that of event loop lag. It is called each time the timer fires, with the scheduled interval since
 * the previous time.
 */
export interface TickMeter {
  sample(intervalMs: number): void;
}

export interface Ticked {
  readonly isIdle: boolean;
  tick(wallMs: number): void;
}

export class Ticker {
  readonly #tickMs: number;
  readonly #replica: Ticked;
  readonly #meters: readonly TickMeter[];
  #timer: NodeJS.Timeout | null = null;

  constructor(tickMs: number, replica: Ticked, meters: readonly TickMeter[]) {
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
      for (let i = 0; i < ticks; i += 1) this.#replica.tick(Date.now());
    }, intervalMs);
  }

  stop(): void {
    if (this.#timer !== null) clearTimeout(this.#timer);
  }
}
