/**
 * Verifies the checksums of the LevelDB table files that hold the keys. The check that runs at startup is repeated here
 * once a day. A disk may corrupt old data (bit rot) without LevelDB noticing. The check also runs right after a read
 * error, to find out whether the error is permanent. It runs in a separate process, with low CPU and disk load. The
 * daemon decides what to do about corruption.
 */
import type { LogEvent } from '@kvd/store-service';
import type { Random } from '@kvd/log-core';
import { StoreError } from '@kvd/storage';
import type { Clock } from '@kvd/host';

const DAY_MS = 86_400_000;

export interface TableScrubberPorts {
  /** Checks the tables. Rejects with a StoreError: 'damaged', or another kind when the check failed. */
  readonly check: (signal: AbortSignal) => Promise<void>;
  readonly clock: Clock;
  readonly random: Random;
  readonly log: (level: 'info' | 'warn', event: LogEvent, fields: Readonly<Record<string, unknown>>) => void;
  readonly onDamage: (error: StoreError) => void;
}

export class TableScrubber {
  readonly #ports: TableScrubberPorts;
  readonly #stopping = new AbortController();
  #timer: { cancel(): void };
  #isChecking = false;

  constructor(ports: TableScrubberPorts) {
    this.#ports = ports;
    this.#timer = this.#scheduleNext();
  }

  stop(): void {
    this.#timer.cancel();
    this.#stopping.abort();
  }

  /** Runs the next check now. */
  checkNow(): void {
    if (this.#isChecking || this.#stopping.signal.aborted) return;
    this.#timer.cancel();
    void this.#check();
  }

  /**
   * Schedules the next check in 18 to 30 hours. The jitter keeps replicas that started together from all reading their
   * disks at the same time.
   */
  #scheduleNext(): { cancel(): void } {
    const { clock, random } = this.#ports;
    return clock.after(DAY_MS * (0.75 + random() / 2), () => void this.#check());
  }

  async #check(): Promise<void> {
    const { check, log, onDamage } = this.#ports;
    const { signal } = this.#stopping;
    this.#isChecking = true;
    try {
      await check(signal);
      if (signal.aborted) return;
      log('info', 'tables-checked', {});
    } catch (error) {
      if (signal.aborted) return;
      if (error instanceof StoreError && error.kind === 'damaged') return onDamage(error);
      log('warn', 'tables-not-checked', { reason: String(error) });
    }
    this.#isChecking = false;
    this.#timer = this.#scheduleNext();
  }
}
