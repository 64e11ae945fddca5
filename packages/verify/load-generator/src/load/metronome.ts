/**
 * A high-resolution interval timer, with which `kvctl bench` starts operations at a fixed rate (open loop). Latency is
 * measured from when an operation was due. Node.js timers have millisecond resolution, so they would add half a
 * millisecond on average, and a whole put takes only about 1 ms. Instead, a worker thread sleeps precisely and posts
 * each tick, which is cheaper than busy-waiting.
 */
import { Worker } from 'node:worker_threads';

/** Shorter periods cost more than they help. */
const PERIOD_MS_MIN = 0.25;

/**
 * Indices of two flags (0 or 1) in `state`, the memory shared with the thread. `STOPPED` tells the thread to end.
 * `TICK_IN_FLIGHT` is set while a posted tick has not been handled; the thread posts no further tick meanwhile.
 */
export const STOPPED = 0;
export const TICK_IN_FLIGHT = 1;

export interface MetronomeOptions {
  readonly state: Int32Array;
  /** The time of the first tick, on the clock of hrtimeMs(), which all threads share. */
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
      // The smallest multiple of the interval that is at least PERIOD_MS_MIN.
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
