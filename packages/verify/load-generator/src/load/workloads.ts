/**
 * The workloads and settings of `kvctl bench`. A workload defines the share of each operation, and how keys are chosen.
 * `ycsb-a` to `ycsb-f` are the core workloads of YCSB (Cooper et al., Benchmarking Cloud Serving Systems with YCSB,
 * SoCC 2010, table 2, and its parameter files).
 */
import type { Distribution } from './keys.js';

/**
 * An `event` is a watch event delivered to a watcher. All other kinds are operations that a client runs.
 * `put` overwrites an existing key, `insert` puts a new key, and `append` adds a record to a journal (kvd's append-only
 * list of records).
 */
export const OPERATION_KINDS = [
  'put',
  'get',
  'append',
  'txn',
  'insert',
  'scan',
  'read-modify-write',
  'event',
] as const;
export type OperationKind = (typeof OPERATION_KINDS)[number];
export type ClientOperationKind = Exclude<OperationKind, 'event'>;

export interface Workload {
  readonly name: WorkloadName;
  readonly description: string;
  /** The share of each operation. They add up to 1. */
  readonly mix: Readonly<Partial<Record<ClientOperationKind, number>>>;
  readonly distribution: Distribution;
  /** The default of --value-size. */
  readonly valueBytes: number;
}

const VALUE_BYTES = 100;
/** A record of YCSB has ten fields of 100 B. kvd has no fields, so an update writes the whole record. */
const RECORD_BYTES = 1_000;

const simple = { distribution: 'uniform', valueBytes: VALUE_BYTES } as const;
const ycsb = { distribution: 'zipfian', valueBytes: RECORD_BYTES } as const;

const WORKLOADS = {
  put: { description: 'puts', mix: { put: 1 }, ...simple },
  get: { description: 'gets', mix: { get: 1 }, ...simple },
  mixed: {
    description: 'puts and gets; --reads sets the share of gets',
    mix: { put: 0.5, get: 0.5 },
    ...simple,
  },
  append: { description: 'appends to one journal', mix: { append: 1 }, ...simple },
  txn: { description: 'transactions that compare two keys and put both', mix: { txn: 1 }, ...simple },
  watch: {
    description: 'the time from the start of a put until a watcher has its event',
    mix: { put: 1 },
    ...simple,
  },
  'ycsb-a': { description: 'update heavy: 50 % gets, 50 % puts', mix: { get: 0.5, put: 0.5 }, ...ycsb },
  'ycsb-b': { description: 'read mostly: 95 % gets, 5 % puts', mix: { get: 0.95, put: 0.05 }, ...ycsb },
  'ycsb-c': { description: 'read only', mix: { get: 1 }, ...ycsb },
  'ycsb-d': {
    description: 'read latest: 95 % gets, mostly of new keys, 5 % inserts',
    mix: { get: 0.95, insert: 0.05 },
    ...ycsb,
    distribution: 'latest',
  },
  'ycsb-e': {
    description: 'short ranges: 95 % scans of 1 to 100 entries, 5 % inserts',
    mix: { scan: 0.95, insert: 0.05 },
    ...ycsb,
  },
  'ycsb-f': {
    description: 'read-modify-write: 50 % gets, 50 % get and put of a key',
    mix: { get: 0.5, 'read-modify-write': 0.5 },
    ...ycsb,
  },
} as const;

export type WorkloadName = keyof typeof WORKLOADS;
export const WORKLOAD_NAMES = Object.keys(WORKLOADS) as readonly WorkloadName[];

/** `reads` is the share of gets, from 0 to 1, for the `mixed` workload. Undefined keeps the workload's own mix. */
export function workloadOf(name: WorkloadName, reads: number | undefined): Workload {
  const workload = { name, ...WORKLOADS[name] };
  return reads === undefined ? workload : { ...workload, mix: { get: reads, put: 1 - reads } };
}

/** Returns a function that picks a kind of operation at random, each with the probability that `mix` gives it. */
export function operationChooser(mix: Workload['mix'], random: () => number): () => ClientOperationKind {
  const kinds = OPERATION_KINDS.filter(
    (kind): kind is ClientOperationKind => kind !== 'event' && (mix[kind] ?? 0) > 0,
  );
  const [firstKind, ...others] = kinds;
  if (firstKind === undefined) throw new Error('the workload has no operations');
  if (others.length === 0) return () => firstKind;
  return () => {
    let remaining = random();
    for (const kind of others) {
      remaining -= mix[kind] ?? 0;
      if (remaining < 0) return kind;
    }
    return firstKind;
  };
}

/** The configuration of a benchmark run. */
export interface BenchSettings {
  readonly workload: Workload;
  /** The rate of an open loop, in operations per second. Null: a closed loop. */
  readonly rate: number | null;
  readonly connections: number;
  /** The number of concurrent operations, across all connections. */
  readonly inFlight: number;
  /** The number of keys that are written before the measurement. */
  readonly keys: number;
  readonly valueBytes: number;
  readonly warmUpMs: number;
  /** How long to measure. Infinity: only `count` ends the run. */
  readonly durationMs: number;
  /** How many operations to measure. Infinity: only `durationMs` ends the run. */
  readonly count: number;
  readonly seed: number;
  /** 0 for workloads without watchers. */
  readonly watchers: number;
  /** Whether to leave the run's keys in the cluster afterward. */
  readonly keep: boolean;
}
