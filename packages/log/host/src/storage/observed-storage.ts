/**
 * Reports the writes, flushes and failures of a replica's two stores to the metrics. The stores are the Paxos log and
 * the state.
 */
import { performance } from 'node:perf_hooks';
import type { ReplicaListeners } from '@kvd/log-core';
import { type LogObserver, secondsSince } from './observed-log.js';

export type StorePart = 'log' | 'state';

export interface StorageObserver extends LogObserver {
  onStateFlushed(seconds: number): void;
  onFailure(part: StorePart, error: Error): void;
}

/**
 * Returns a listener that the replica calls when an operation on its state store begins. The listener returns a
 * function, which the replica calls when that operation ends.
 */
export function stateListener(
  observer: Pick<StorageObserver, 'onStateFlushed' | 'onFailure'>,
): NonNullable<ReplicaListeners['onStateWork']> {
  return (work) => {
    const startMs = performance.now();
    return (error) => {
      if (error !== null) observer.onFailure('state', error);
      else if (work === 'snapshot') observer.onStateFlushed(secondsSince(startMs));
    };
  };
}
