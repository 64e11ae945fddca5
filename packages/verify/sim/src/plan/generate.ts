/**
 * Generates the plan of a simulator run from a seed: the cluster's size, timing and network conditions, the faults, and
 * the client operations. plan.ts describes each field. Each seed draws its own mix, so faults occur both alone and in
 * combination.
 *
 * `new Random(seed, name)` is an independent random stream. A new draw in one stream leaves the others unchanged, so
 * known seeds keep reproducing the same runs.
 */
import { Random, times } from '../run/random.js';
import { FaultRandom, sortedByTime } from './fault-random.js';
import { withOptionalFeature } from './generate-erasures.js';
import { drawFaults, drawNetworkConditions } from './generate-faults.js';
import { withMembershipChanges } from './generate-members.js';
import { drawOperations, drawLongRunningClients } from './generate-operations.js';
import { withSitesAndBounds } from './generate-sites.js';
import type { Fault, Plan, PlanShape } from './plan.js';

/**
 * The time at which faults stop. Together with the grace period that follows, this makes every run last at least thirty
 * virtual seconds (World).
 */
const FAULTS_END_MS = 24_000;
/** Cluster sizes, as a weighted list: each appears in proportion to its probability. */
const SIZES = [3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 5, 5, 5, 4, 2, 3, 5, 4, 1, 7, 6, 3, 9, 3, 8, 3, 3];
/** One in this many runs is in slow motion: hours of cluster time pass, so sessions and idempotency keys expire. */
const SLOW_MOTION_EVERY = 24;
export const SLOW_MOTION_FACTORS = [60, 240] as const;
/** One run in this many has tenants: clients whose auth tokens have storage quotas. */
const TENANTS_EVERY = 5;
/** One run in this many has fuzzers (`odd-writer`), which write malformed values to kvd's reserved keys. */
const FUZZERS_EVERY = 9;

/** If `replicas` is null, the seed determines the cluster size. */
export function randomPlan(seed: number, replicas: number | null): Plan {
  const random = new Random(seed, 'plan');
  const shape = drawShape(random, replicas ?? random.pick(SIZES), new Random(seed, 'limits'));
  const faults = drawFaults(new FaultRandom(random.seed(), 'faults', shape));
  const drawn = withMembershipChanges(new Random(seed, 'members'), {
    seed,
    scenario: 'random',
    ...shape,
    faults,
    operations: [],
  });
  const plan = { ...drawn, operations: drawOperations(random, drawn, drawn.faults) };
  const extended = withSitesAndBounds(
    seed % SLOW_MOTION_EVERY === SLOW_MOTION_EVERY - 1
      ? inSlowMotion(plan, random.pick(SLOW_MOTION_FACTORS))
      : withFuzzers(withTenants(plan)),
  );
  return withOptionalFeature(extended);
}

function withFuzzers(plan: Plan): Plan {
  if (plan.seed % FUZZERS_EVERY !== 0) return plan;
  const writers = drawLongRunningClients('odd-writer', new Random(plan.seed, 'odd writers'), plan, 2);
  return { ...plan, operations: sortedByTime([...plan.operations, ...writers]) };
}

/** Adds one to three tenants to some runs, and enables authentication for them. */
function withTenants(plan: Plan): Plan {
  if (plan.seed % TENANTS_EVERY !== 0) return plan;
  const random = new Random(plan.seed, 'tenants');
  const tenants = drawLongRunningClients('tenant', random, plan, random.integer(1, 3));
  return { ...plan, authEnabled: true, operations: sortedByTime([...plan.operations, ...tenants]) };
}

/**
 * Draws the cluster, its timing and its clients. `limits` is a separate random stream for some options, so that drawing
 * them does not change the rest of a seed's plan.
 */
export function drawShape(random: Random, replicas: number, limits: Random): PlanShape {
  const tickMs = random.pick([20, 30, 50, 50]);
  const heartbeatMs = tickMs * random.integer(3, 5);
  const electionTimeoutMs = heartbeatMs * random.integer(3, 6);
  const drifting = random.chance(0.35);
  // A membership change takes effect `alpha` slots after it is chosen, so the last alpha slots stay in the log. In a
  // short run, a lagging replica therefore needs a snapshot only if alpha is small.
  const alpha = random.pick([2, 2, 2, 8, 8, 32, 256]);
  return {
    replicas,
    spares: 0,
    witnesses: [],
    acceptQuorum: 0,
    readmit: 'auto',
    tickMs,
    heartbeatMs,
    electionTimeoutMs,
    alpha,
    inFlightSlots: random.pick([1, 2, 8, 8]),
    batchCommands: random.pick([1, 1, 2, 4096]),
    snapshotSlots: random.pick([1, 4, 16, 10_000]),
    clockRates: times(replicas, () => (drifting ? random.between(0.6, 1.5) : 1)),
    networkConditions: drawNetworkConditions(random),
    syncMs: random.pick([0.5, 2, 8]),
    readMs: 0.3,
    keys: random.pick([1, 3, 8]),
    faultsEndMs: FAULTS_END_MS,
    graceMs: 4000 + 5 * electionTimeoutMs,
    endMs: FAULTS_END_MS + 14_000 + 20 * electionTimeoutMs,
    clients: times(random.integer(2, 4), () => ({
      session: random.chance(0.75),
      concurrency: random.pick([1, 1, 2, 4]),
      attemptMs: Math.round(electionTimeoutMs * random.pick([0.6, 1.5, 4])),
      deadlineMs: electionTimeoutMs * random.pick([4, 12]),
      backoffMs: 40,
      hedging: random.chance(0.3) ? 0.2 : 0,
      responseDelayMs: random.chance(0.1) ? random.between(30, 150) : 0,
      stickiness: random.pick([0.2, 0.9]),
    })),
    ...drawLimits(limits, alpha),
  };
}

/** These limits are often much lower than in production, so that short runs with small values reach them. */
function drawLimits(
  limits: Random,
  alpha: number,
): Pick<PlanShape, 'promiseEntries' | 'lateFrames' | 'hasSeparateWriteQueues'> {
  // `promiseEntries` is the page size of a Paxos promise. A membership change fills alpha slots, so the page size is
  // at least alpha / 8: a candidate that had to fetch many more pages would time out and never be elected.
  const promiseEntries = Math.max(limits.pick([1024, 1024, 1024, 1, 2, 3, 8]), Math.ceil(alpha / 8));
  // One number is skipped, so that the seeds which are recorded with a bug keep their plans.
  limits.next();
  return { promiseEntries, lateFrames: limits.chance(0.25), hasSeparateWriteQueues: limits.chance(0.25) };
}

/**
 * Makes timers, faults and operations take `factor` times as long. Disk latency and the network's base delay stay the
 * same; network jitter is scaled by a quarter of the factor.
 */
export function inSlowMotion(plan: Plan, factor: number): Plan {
  const slow = (ms: number): number => Math.round(ms * factor);
  return {
    ...plan,
    tickMs: slow(plan.tickMs),
    heartbeatMs: slow(plan.heartbeatMs),
    electionTimeoutMs: slow(plan.electionTimeoutMs),
    faultsEndMs: slow(plan.faultsEndMs),
    graceMs: slow(plan.graceMs),
    endMs: slow(plan.endMs),
    networkConditions: { ...plan.networkConditions, jitterMs: slow(plan.networkConditions.jitterMs) / 4 },
    clients: plan.clients.map((client) => ({
      ...client,
      attemptMs: slow(client.attemptMs),
      deadlineMs: slow(client.deadlineMs),
      backoffMs: slow(client.backoffMs),
    })),
    faults: plan.faults.map((fault) => slowFault(fault, slow)),
    operations: plan.operations.map((operation) => ({
      ...operation,
      atMs: slow(operation.atMs),
      ...(operation.ttlMs !== undefined && { ttlMs: slow(operation.ttlMs) }),
    })),
  };
}

function slowFault(fault: Fault, slow: (ms: number) => number): Fault {
  const slowed = { ...fault, atMs: slow(fault.atMs) };
  if ('forMs' in slowed) return { ...slowed, forMs: slow(slowed.forMs) };
  if ('downMs' in slowed) return { ...slowed, downMs: slow(slowed.downMs) };
  return slowed;
}
