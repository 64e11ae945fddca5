/** Draws the producers and workers of workflows (workload/workflows.ts) for the plan of a simulator run. */
import { Random, times } from '../run/random.js';
import type { OperationKind, Plan, PlannedOperation } from './plan.js';

const WORKERS = 8;
const PRODUCERS = 10;

/** Draws `failoverClockStepMs`: a step that the clock makes up for soon, late, or not within the run. */
export function drawClockStepMs(seed: number): number {
  return new Random(seed, 'clock steps').pick([700, 5_000, 3_600_000]);
}

/** Workers start at even intervals, and their leases overlap, so that there nearly always is one. */
export function drawWorkflows(
  random: Random,
  { clients, faultsEndMs }: Plan,
  fuzzers: number,
): PlannedOperation[] {
  // A client with a list of replicas is a local reader, which never writes.
  const writers = clients.flatMap(({ replicas }, client) => (replicas === undefined ? client : []));
  const lastStartMs = 0.75 * faultsEndMs;
  const draw = (kind: OperationKind, atMs = random.between(0, lastStartMs)): PlannedOperation => ({
    atMs,
    client: random.pick(writers),
    kind,
    key: 0,
    span: 1,
    valueBytes: 0,
    seed: random.uint32(),
    ttlMs: Math.round(faultsEndMs / 6),
  });
  return [
    ...times(WORKERS, (i) => draw('workflow-worker', ((i + random.next()) * lastStartMs) / WORKERS)),
    ...times(PRODUCERS, () => draw('workflow-producer')),
    ...times(fuzzers, () => draw('workflow-fuzzer')),
  ];
}
