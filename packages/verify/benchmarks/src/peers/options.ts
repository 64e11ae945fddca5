/**
 * The settings of the `peers` benchmark, which compares kvd with other systems. `systems` and `parts` are what remains
 * after the flags --only and --without have been applied.
 */
import type { SystemName } from '../harness/system.js';

/** The parts of the benchmark, with their descriptions for --help. */
export const PARTS = {
  put: 'puts',
  sequential: 'one put at a time, on a new cluster and after a warm-up, from Node.js and from C',
  append: 'appends to one ordered log',
  job: 'jobs that are added and completed, with kvd also on one replica',
  get: 'linearizable gets',
  stale: 'stale gets',
  values: 'puts and gets of 1 KB and 10 KB',
  replicas: 'puts with 3, 5 and 9 members',
  processor: 'CPU time per operation, and while idle',
  kill: 'failover time after the leader is killed',
  size: 'throughput, memory and restart time with many keys',
  neutral: 'puts and gets from load generators written in C',
} as const;

export type Part = keyof typeof PARTS;

export interface PeersOptions {
  readonly rounds: number;
  readonly seconds: number;
  /** In seconds. */
  readonly warmUp: number;
  /** How many times the `kill` part kills each system's leader. */
  readonly kills: number;
  /** The number of keys in the `size` part. */
  readonly keys: number;
  /** The number of puts in the cold phase of the `sequential` part. */
  readonly coldPuts: number;
  readonly systems: readonly SystemName[];
  readonly parts: readonly Part[];
}
