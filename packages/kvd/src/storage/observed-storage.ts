/**
 * Reports the writes, flushes and failures of a replica's two stores to the metrics. The stores are the Paxos log and
 * the state (the key-value data).
 */
import { performance } from 'node:perf_hooks';
import type { Persist, RecoveredLog } from '@kvd/paxos';
import type { Done, LogStore, ReplicaListeners } from '@kvd/log';

export type StorePart = 'log' | 'state';

export interface StorageObserver {
  /** A write of the log begins. onLogWritten() or onFailure() follows. */
  onLogWriteStart(): void;
  onLogWritten(entries: number, bytes: number, seconds: number): void;
  onStateFlushed(seconds: number): void;
  onFailure(part: StorePart, error: Error): void;
}

/** Wraps the log store and passes every call through, timing the writes. */
export class ObservedLog implements LogStore {
  readonly #log: LogStore;
  readonly #observer: StorageObserver;

  constructor(log: LogStore, observer: StorageObserver) {
    this.#log = log;
    this.#observer = observer;
  }

  get recovered(): RecoveredLog {
    return this.#log.recovered;
  }

  write(batch: Persist, done: Done<number>): void {
    const startMs = performance.now();
    this.#observer.onLogWriteStart();
    this.#log.write(batch, (error, marker) => {
      if (error === null)
        this.#observer.onLogWritten(batch.entries.length, valueBytes(batch), secondsSince(startMs));
      else this.#observer.onFailure('log', error);
      done(error, marker);
    });
  }

  read(...args: Parameters<LogStore['read']>): void {
    this.#log.read(...args);
  }

  reload(done: Done<RecoveredLog>): void {
    this.#log.reload((error, recovered) => {
      if (error !== null) this.#observer.onFailure('log', error);
      done(error, recovered);
    });
  }

  close(done: Done<void>): void {
    this.#log.close(done);
  }
}

/**
 * Returns a listener that the replica calls when an operation on its state store begins. The listener returns a
 * function, which the replica calls when that operation ends.
 */
export function stateListener(observer: StorageObserver): NonNullable<ReplicaListeners['onStateWork']> {
  return (work) => {
    const startMs = performance.now();
    return (error) => {
      if (error !== null) observer.onFailure('state', error);
      else if (work === 'flush') observer.onStateFlushed(secondsSince(startMs));
    };
  };
}

function secondsSince(startMs: number): number {
  return (performance.now() - startMs) / 1e3;
}

function valueBytes(batch: Persist): number {
  let bytes = 0;
  for (const { value } of batch.entries) if (value.type === 'batch') bytes += value.bytes.length;
  return bytes;
}
