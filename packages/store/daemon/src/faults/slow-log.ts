/**
 * Wraps the store of the Paxos log and adds latency to its writes, to show how a cluster behaves with a slow disk.
 * Records reach the real disk immediately, but the completion callback is delayed. Until then the replica must not send
 * messages that depend on the records (safety rule S1 of PROTOCOL.md: persist before sending).
 */
import type { Persist, RecoveredLog } from '@kvd/paxos';
import type { Done, LogStore } from '@kvd/log-core';
import type { Clock } from '@kvd/host';

export class SlowLog implements LogStore {
  readonly #log: LogStore;
  readonly #clock: Clock;
  #delayMs = 0;
  /** Completes the write that is being delayed. There is at most one. */
  #release: (() => void) | null = null;

  constructor(log: LogStore, clock: Clock) {
    this.#log = log;
    this.#clock = clock;
  }

  get recovered(): RecoveredLog {
    return this.#log.recovered;
  }

  get delayMs(): number {
    return this.#delayMs;
  }

  /** 0 means no added latency. Setting it completes the delayed write immediately. */
  set delayMs(delayMs: number) {
    this.#delayMs = delayMs;
    this.#release?.();
  }

  write(batch: Persist, done: Done<number>): void {
    this.#log.write(batch, (error, writeNumber) => {
      if (this.#delayMs === 0) return done(error, writeNumber);
      const release = (): void => {
        timer.cancel();
        this.#release = null;
        done(error, writeNumber);
      };
      const timer = this.#clock.after(this.#delayMs, release);
      this.#release = release;
    });
  }

  get maintenance(): LogStore['maintenance'] {
    return this.#log.maintenance;
  }

  read(...args: Parameters<LogStore['read']>): void {
    this.#log.read(...args);
  }

  reload(done: Done<RecoveredLog>): void {
    this.#log.reload(done);
  }

  close(done: Done<void>): void {
    this.delayMs = 0;
    this.#log.close(done);
  }
}
