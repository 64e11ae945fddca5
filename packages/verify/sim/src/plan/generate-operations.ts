/**
 * Generates the client operations of a random simulator run. Most of them are timed to overlap with faults, which stop
 * at `faultsEndMs`.
 *
 * There are two groups: basic reads and writes, and "data" operations, which exercise the rest of the data model
 * (transactions, locks, leases, history and watches). `OperationKind` in plan.ts describes each kind.
 */
import { type Random, times } from '../run/random.js';
import { sortedByTime } from './fault-random.js';
import type { Fault, PlannedOperation, OperationKind, PlanShape } from './plan.js';

/** Builds a weighted list, in which each kind appears as many times as its weight. */
function weighted(weights: Partial<Record<OperationKind, number>>): OperationKind[] {
  return Object.entries(weights).flatMap(([kind, weight]) => Array(weight).fill(kind));
}

const BASIC_KINDS = weighted({ put: 6, get: 6, delete: 1, scan: 1, 'delete-range': 1, 'keyed-put': 1 });
const DATA_KINDS = weighted({
  txn: 5,
  transfer: 5,
  add: 3,
  'fenced-add': 3,
  hold: 3,
  'get-past': 2,
  'scan-past': 2,
  'bank-past': 2,
  history: 2,
  compact: 1,
  'set-retention': 1,
  leases: 1,
  watch: 1,
});
/** The number of data operations for each unit of drawOperations()'s `amount`. */
const OPERATIONS_PER_SCALE = 8;
const TTL_MS_MIN = 150;

/** `amount` scales the number of data operations; 0 means none. Default: chosen at random. */
export function drawOperations(
  random: Random,
  shape: PlanShape,
  faults: readonly Fault[],
  amount?: number,
): PlannedOperation[] {
  return sortedByTime([
    ...drawBasic(random.fork('operations'), shape, faults),
    ...drawData(random.fork('data'), shape, faults, amount ?? random.pick([0, 0, 1, 1, 2])),
  ]);
}

function drawBasic(
  random: Random,
  { keys, clients, electionTimeoutMs, faultsEndMs }: PlanShape,
  faults: readonly Fault[],
): PlannedOperation[] {
  return times(random.pick([60, 120, 160]), () => {
    const key = random.integer(0, keys - 1);
    const atMs =
      faults.length > 0 && random.chance(0.6)
        ? random.pick(faults).atMs + random.between(-0.5, 4) * electionTimeoutMs
        : random.between(0, faultsEndMs * 1.1);
    return {
      atMs: Math.max(0, atMs),
      client: random.integer(0, clients.length - 1),
      kind: random.pick(BASIC_KINDS),
      key,
      // The number of keys in the range, for scans and range deletes.
      span: random.integer(1, Math.max(1, keys - key)),
      valueBytes: random.chance(0.05) ? random.integer(100, 5000) : 0,
    };
  });
}

function drawData(
  random: Random,
  { keys, clients, electionTimeoutMs, faultsEndMs }: PlanShape,
  faults: readonly Fault[],
  amount: number,
): PlannedOperation[] {
  const drawOperation = (kind: OperationKind): PlannedOperation => {
    const key = random.integer(0, keys - 1);
    const atMs =
      faults.length > 0 && random.chance(0.6)
        ? random.pick(faults).atMs + random.between(-1, 3) * electionTimeoutMs
        : random.between(0, faultsEndMs);
    return {
      // `hold` keeps a lock for a while, and its lease must expire before the run ends, so it starts earlier.
      atMs: Math.min(Math.max(0, atMs), faultsEndMs * (kind === 'hold' ? 0.8 : 1)),
      client: random.integer(0, clients.length - 1),
      kind,
      // Locks, transactions and counters use only four key indices, so that they contend.
      key: kind === 'hold' || kind === 'txn' || kind === 'add' ? random.integer(0, 3) : key,
      span: 1,
      valueBytes: 0,
      seed: random.uint32(),
      ttlMs: Math.max(TTL_MS_MIN, Math.round(electionTimeoutMs * random.pick([0.7, 1.5, 3, 6]))),
    };
  };
  if (amount === 0) return [];
  return [
    { ...drawOperation('watch'), atMs: random.between(0, faultsEndMs / 4) },
    ...times(amount * OPERATIONS_PER_SCALE, () => drawOperation(random.pick(DATA_KINDS))),
  ];
}

/**
 * Generates `count` long-running clients that start while faults are being injected. A `tenant` is a client whose auth
 * token has a storage quota, and requires a plan with `authEnabled`. An `odd-writer` is a fuzzer that writes malformed
 * values.
 */
export function drawLongRunningClients(
  kind: 'tenant' | 'odd-writer',
  random: Random,
  { clients, faultsEndMs, electionTimeoutMs }: PlanShape,
  count: number,
): PlannedOperation[] {
  return times(
    count,
    (): PlannedOperation => ({
      atMs: random.between(0, faultsEndMs * 0.7),
      client: random.integer(0, clients.length - 1),
      kind,
      key: 0,
      span: 1,
      valueBytes: 0,
      seed: random.uint32(),
      ttlMs: electionTimeoutMs * 4,
    }),
  );
}
