/**
 * Extends the plan of a random simulator run (plan.ts) with erasures, with keys that expire, or with workflows.
 * Scenarios use the same building blocks.
 */
import { Random, times } from '../run/random.js';
import { sortedByTime } from './fault-random.js';
import { EXTENDED_SEEDS_FROM } from './generate-sites.js';
import { drawClockStepMs, drawWorkflows } from './generate-workflows.js';
import type { OperationKind, Plan, PlannedOperation } from './plan.js';

/**
 * Once the faults have ended, every erasure must be complete within this time, on the slowest clock. Most of it is for
 * a replica that keeps its log for the receiver of a snapshot, until it gives up on one that has crashed.
 */
const ERASURE_DEADLINE_MS = 60_000;
/** Weighted lists, in which each kind appears in proportion to its probability. */
const ERASING_KINDS = ['erase', 'erase', 'erase-stored-result', 'erase-job', 'erase-journal-entry'] as const;
const HISTORICAL_KINDS = ['get-past', 'scan-past', 'history', 'audit'] as const;
const EXPIRY_KINDS = ['put-expiring', 'put-expiring', 'get-expiring', 'update-expiring'] as const;
/** The share of the runs without erasures and expiry that have workflows. */
const WORKFLOWS_PROBABILITY = 0.5;

export function withOptionalFeature(plan: Plan): Plan {
  if (plan.seed < EXTENDED_SEEDS_FROM) return plan;
  const random = new Random(plan.seed, 'erasures and expiry');
  const feature = random.pick(['erasures', 'expiry', 'neither']);
  if (feature === 'neither') {
    const withEvents = {
      ...plan,
      clients: plan.clients.map((client) => ({ ...client, usesJobEvents: true })),
    };
    return random.chance(WORKFLOWS_PROBABILITY) ? withWorkflows(random, withEvents) : withEvents;
  }
  const added =
    feature === 'erasures'
      ? drawErasures(random, plan)
      : [...drawExpiringKeys(random, plan), ...drawRenewals(random, plan, 10)];
  return {
    ...plan,
    ...(feature === 'erasures' ? erasureSettings(plan) : { hasAgreedClock: true }),
    operations: sortedByTime([...plan.operations, ...added]),
  };
}

function withWorkflows(random: Random, plan: Plan): Plan {
  const added = drawWorkflows(random, plan, random.integer(0, 2));
  const clockStep = random.chance(0.5) && { failoverClockStepMs: drawClockStepMs(plan.seed) };
  return { ...plan, ...clockStep, operations: sortedByTime([...plan.operations, ...added]) };
}

/** The settings that every run with erasures needs. */
export function erasureSettings({ endMs, faultsEndMs, clockRates }: Plan): Partial<Plan> {
  const deadlineMs = faultsEndMs + ERASURE_DEADLINE_MS / Math.min(1, ...clockRates);
  // In slow motion, a single tick takes seconds, and the run's own deadline is the later one.
  return { hasErasures: true, endMs: Math.max(endMs, deadlineMs) };
}

/** Draws erasures, a watcher, and reads of the past. */
export function drawErasures(random: Random, plan: Plan): PlannedOperation[] {
  return [
    ...times(random.pick([2, 6, 12]), () => drawOperation(random, plan, random.pick(ERASING_KINDS))),
    ...times(10, () => drawOperation(random, plan, random.pick(HISTORICAL_KINDS))),
    drawOperation(random, plan, 'watch'),
  ];
}

/** Draws writes and reads of keys that expire, and a watcher. Requires `hasAgreedClock`. */
export function drawExpiringKeys(random: Random, plan: Plan): PlannedOperation[] {
  const operations = times(30, () => ({
    ...drawOperation(random, plan, random.pick(EXPIRY_KINDS)),
    key: random.integer(0, 3),
    ttlMs: Math.round(plan.electionTimeoutMs * random.pick([0.1, 0.7, 2, 5])),
  }));
  return [...operations, drawOperation(random, plan, 'watch')];
}

/** Draws renewals that race with the expiry of their keys. Requires `hasAgreedClock`. */
export function drawRenewals(random: Random, plan: Plan, count: number): PlannedOperation[] {
  return times(count, () => ({
    ...drawOperation(random, plan, 'renew-expiring'),
    key: random.integer(0, 7),
    ttlMs: Math.round(plan.electionTimeoutMs * random.pick([0.7, 2])),
  }));
}

/** Draws an operation, which more often than not starts close to a fault. */
export function drawOperation(random: Random, plan: Plan, kind: OperationKind): PlannedOperation {
  const { faults, faultsEndMs, electionTimeoutMs, clients, keys } = plan;
  const atMs =
    faults.length > 0 && random.chance(0.6)
      ? random.pick(faults).atMs + random.between(-2, 2) * electionTimeoutMs
      : random.between(0, faultsEndMs);
  // A client with a list of replicas is a local reader, which never writes.
  const writers = clients.flatMap(({ replicas }, client) => (replicas === undefined ? client : []));
  return {
    atMs: Math.min(Math.max(0, atMs), 0.9 * faultsEndMs),
    client: random.pick(writers),
    kind,
    key: random.integer(0, keys - 1),
    span: 1,
    valueBytes: 0,
    seed: random.uint32(),
  };
}
