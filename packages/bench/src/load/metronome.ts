/**
 * A high-resolution interval timer. Node.js timers have millisecond resolution, which would add half a millisecond to
 * every open-loop latency, when a put takes about one. A thread that sleeps precisely is cheaper than busy-waiting.
 */
import { Worker } from 'node:worker_threads';

/** Shorter periods cost more than they help. */
const PERIOD_MS_MIN = 0.25;

/** Indices into the memory that is shared with the thread. */
export const STOPPED = 0;
export const TICK_IN_FLIGHT = 1;

export interface MetronomeOptions {
  readonly state: Int32Array;
  /** On the clock of hrtimeMs(), which all threads share. */
  readonly firstMs: number;
  readonly periodMs: number;
}

export class Metronome {
  private readonly state = new Int32Array(new SharedArrayBuffer(8));
  private readonly thread: Worker;

  /** Ticks at `beginMs` (performance.now()) and then every `intervalMs`. Very short intervals are coalesced. */
  constructor(beginMs: number, intervalMs: number, onTick: () => void) {
    const options: MetronomeOptions = {
      state: this.state,
      firstMs: beginMs - performance.now() + hrtimeMs(),
      periodMs: intervalMs * Math.max(1, Math.ceil(PERIOD_MS_MIN / intervalMs)),
    };
    this.thread = new Worker(new URL('./metronome-thread.js', import.meta.url), { workerData: options });
    this.thread.on('message', () => {
      Atomics.store(this.state, TICK_IN_FLIGHT, 0);
      onTick();
    });
  }

  async stop(): Promise<void> {
    Atomics.store(this.state, STOPPED, 1);
    Atomics.notify(this.state, STOPPED);
    await this.thread.terminate();
  }
}

export function hrtimeMs(): number {
  return Number(process.hrtime.bigint()) / 1e6;
}
