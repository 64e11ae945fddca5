/**
 * The named scenarios: one for every fault that kvd must survive and every guarantee in MEMBERSHIP.md. A scenario
 * specifies the faults to inject, with times and targets drawn from the seed, and what must hold at the end in addition
 * to the invariants of every run. The cluster and the clients are generated as for any other seed.
 */
import { FaultRandom, sortedByTime } from '../plan/fault-random.js';
import { drawShape, randomPlan } from '../plan/generate.js';
import { drawOperations } from '../plan/generate-operations.js';
import type { Plan } from '../plan/plan.js';
import { Random } from '../run/random.js';
import { CLOCKS_AND_CLIENTS } from './clients.js';
import { CRASHES } from './crashes.js';
import { DISKS } from './disks.js';
import { ERASURES_AND_EXPIRY } from './erasures.js';
import { MEMBERS } from './members.js';
import { NETWORKS } from './networks.js';
import { ROLE_KILLS } from './roles.js';
import type { Scenario } from './scenario.js';
import { SITE_SCENARIOS } from './sites.js';
import { STALE_READS } from './stale-reads.js';
import { WITNESSES } from './witnesses.js';
import { WORKFLOW_SCENARIOS } from './workflows.js';

export const SCENARIOS: readonly Scenario[] = [
  ...CRASHES,
  ...DISKS,
  ...NETWORKS,
  ...CLOCKS_AND_CLIENTS,
  ...MEMBERS,
  ...WITNESSES,
  ...ROLE_KILLS,
  ...SITE_SCENARIOS,
  ...STALE_READS,
  ...ERASURES_AND_EXPIRY,
  ...WORKFLOW_SCENARIOS,
];

export function scenarioNamed(name: string): Scenario | undefined {
  return SCENARIOS.find((scenario) => scenario.name === name);
}

/**
 * Generates the plan (the cluster, faults and client operations of one simulator run) for a seed: the named scenario,
 * or a random mix if `name` is null. If `replicas` is null, the seed determines the cluster size.
 *
 * @throws Error for an unknown scenario
 */
export function planOf(seed: number, replicas: number | null, name: string | null): Plan {
  if (name === null) return randomPlan(seed, replicas);
  const scenario = scenarioNamed(name);
  if (scenario === undefined) throw new Error(`unknown scenario "${name}"`);
  const {
    replicasMin = 3,
    shape,
    dataOperationScale,
    hasOwnOperations = false,
    retime = (atMs) => atMs,
  } = scenario;
  const random = new Random(seed, `scenario ${name}`);
  const size = replicas ?? Math.max(replicasMin, random.pick([3, 3, 3, 5, 4, 2, 1, 7]));
  // Start from random settings. The scenario's `shape` overrides some, and its `retime` moves operations in time.
  const drawn = {
    seed,
    scenario: name,
    ...drawShape(random, size, new Random(seed, `limits ${name}`)),
    faults: [],
    operations: [],
  };
  const plan = { ...drawn, ...shape?.(drawn) };
  const faults = sortedByTime([scenario.faults(new FaultRandom(random.seed(), 'faults', plan), plan)].flat());
  const operations = sortedByTime([
    ...(hasOwnOperations ? [] : drawOperations(random, plan, faults, dataOperationScale)),
    ...plan.operations,
  ]);
  return {
    ...plan,
    faults,
    operations: operations.map((operation, i) => ({ ...operation, atMs: retime(operation.atMs, plan, i) })),
  };
}
