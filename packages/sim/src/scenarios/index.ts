/**
 * Scenarios: every fault that kvd has to survive and every promise of MEMBERSHIP.md, by name. A scenario
 * says which faults it injects, at times and on victims drawn from the seed, and what must be true at the end
 * besides what every run is judged by. The cluster and the clients are drawn as for any seed.
 */
import { Dice, inOrder } from '../plan/dice.js';
import { drawShape, randomPlan } from '../plan/generate.js';
import { drawOperations } from '../plan/generate-operations.js';
import type { Plan } from '../plan/plan.js';
import { Random } from '../run/random.js';
import { CLOCKS_AND_CLIENTS } from './clients.js';
import { CRASHES } from './crashes.js';
import { DISKS } from './disks.js';
import { MEMBERS } from './members.js';
import { NETWORKS } from './networks.js';
import { ROLE_KILLS } from './roles.js';
import type { Scenario } from './scenario.js';
import { WITNESSES } from './witnesses.js';

export const SCENARIOS: readonly Scenario[] = [
  ...CRASHES,
  ...DISKS,
  ...NETWORKS,
  ...CLOCKS_AND_CLIENTS,
  ...MEMBERS,
  ...WITNESSES,
  ...ROLE_KILLS,
];

export function scenarioNamed(name: string): Scenario | undefined {
  return SCENARIOS.find((scenario) => scenario.name === name);
}

/**
 * Makes the plan that a seed stands for: a scenario, or a random mixture if `name` is null. With `replicas` null, the
 * seed decides. @throws Error for an unknown scenario
 */
export function planOf(seed: number, replicas: number | null, name: string | null): Plan {
  if (name === null) return randomPlan(seed, replicas);
  const scenario = scenarioNamed(name);
  if (scenario === undefined) throw new Error(`there is no scenario ${name}`);
  const { replicasMin = 3, shape, data, moves = (atMs) => atMs } = scenario;
  const random = new Random(seed, `scenario ${name}`);
  const size = replicas ?? Math.max(replicasMin, random.pick([3, 3, 3, 5, 4, 2, 1, 7]));
  const drawn = {
    seed,
    scenario: name,
    ...drawShape(random, size, new Random(seed, `limits ${name}`)),
    faults: [],
    operations: [],
  };
  const plan = { ...drawn, ...shape?.(drawn) };
  const faults = inOrder([scenario.faults(new Dice(random.seed(), 'faults', plan), plan)].flat());
  const operations = inOrder([...drawOperations(random, plan, faults, data), ...plan.operations]);
  return {
    ...plan,
    faults,
    operations: operations.map((operation, i) => ({ ...operation, atMs: moves(operation.atMs, plan, i) })),
  };
}
