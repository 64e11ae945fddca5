/** Reports the writes and failures of the Paxos log to the host. */
import { performance } from 'node:perf_hooks';
import type { Persist, RecoveredLog } from '@kvd/paxos';
import type { Done, LogStore } from '@kvd/log-core';

interface LogObserver {
  /** A write of the log begins. onWritten() or onFailure() follows. */
  onWriteStart(nowMs: number): void;
  onWritten(entries: number, bytes: number, seconds: number, nowMs: number): void;
  onFailure(error: Error): void;
}

/** Wraps the log store and passes every call through, timing the writes. */
export class ObservedLog implements LogStore {
  readonly #log: LogStore;
  readonly #observer: LogObserver;

  constructor(log: LogStore, observer: LogObserver) {
    this.#log = log;
    this.#observer = observer;
  }

  get recovered(): RecoveredLog {
    return this.#log.recovered;
  }

  get maintenance(): LogStore['maintenance'] {
    return this.#log.maintenance;
  }

  write(batch: Persist, done: Done<number>): void {
    const startMs = performance.now();
    this.#observer.onWriteStart(startMs);
    this.#log.write(batch, (error, writeNumber) => {
      const nowMs = performance.now();
      if (error === null)
        this.#observer.onWritten(batch.entries.length, valueBytes(batch), (nowMs - startMs) / 1e3, nowMs);
      else this.#observer.onFailure(error);
      done(error, writeNumber);
    });
  }

  read(...args: Parameters<LogStore['read']>): void {
    this.#log.read(...args);
  }

  reload(done: Done<RecoveredLog>): void {
    this.#log.reload((error, recovered) => {
      if (error !== null) this.#observer.onFailure(error);
      done(error, recovered);
    });
  }

  close(done: Done<void>): void {
    this.#log.close(done);
  }
}

export function secondsSince(startMs: number): number {
  return (performance.now() - startMs) / 1e3;
}

function valueBytes(batch: Persist): number {
  let bytes = 0;
  for (const { value } of batch.entries) if (value.type === 'batch') bytes += value.bytes.length;
  return bytes;
}
