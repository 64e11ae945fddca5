/** The plan of a run with an application's machine. It has the faults of kvd's runs, closer together. */
import { crash, FaultRandom, isolate, sortedByTime, wipe } from '../plan/fault-random.js';
import { drawShape } from '../plan/generate.js';
import { drawFaults } from '../plan/generate-faults.js';
import { withMembershipChanges } from '../plan/generate-members.js';
import type { Fault, Plan, PlanShape } from '../plan/plan.js';
import { Random } from '../run/random.js';
import type { Application } from './application.js';

const FAULTS_END_MS = 6_000;
/** A run ends as soon as the cluster has recovered, so a generous limit costs nothing. */
const RECOVERY_MS_MAX = 90_000;
const SIZES = [3, 3, 3, 3, 3, 3, 3, 3, 1, 2, 4, 5];

export interface ApplicationPlan extends Plan {
  /** When each initial member gets the new program. Empty without a rolling upgrade. */
  readonly newProgramMs: readonly number[];
}

export function applicationPlan(
  seed: number,
  { usesStorage = false, upgradesTo }: Application,
): ApplicationPlan {
  const random = new Random(seed, 'plan');
  const shape: PlanShape = {
    ...drawShape(random, random.pick(SIZES), random),
    tickMs: 75,
    heartbeatMs: 150,
    electionTimeoutMs: random.pick([450, 600]),
    alpha: random.pick([2, 2, 4, 8]),
    promiseEntries: random.pick([1024, 1024, 1, 3]),
    snapshotSlots: random.pick(upgradesTo === undefined ? [2, 4, 8, 8, 16, 10_000] : [4, 10_000]),
    faultsEndMs: FAULTS_END_MS,
    endMs: FAULTS_END_MS + RECOVERY_MS_MAX,
    clients: [],
    ...(seed % 4 === 0 && { failoverClockStepMs: 60_000 }),
  };
  const faultRandom = new FaultRandom(seed, 'faults', shape);
  const plan = withMembershipChanges(random, {
    ...shape,
    seed,
    scenario: 'application',
    faults: [...drawFaults(faultRandom), ...drawRestores(faultRandom)],
    operations: [],
  });
  const newProgramMs = upgradesTo === undefined ? [] : faultRandom.ids.map(() => random.between(1500, 3000));
  const restarts = newProgramMs.map((atMs, i): Fault => ({ kind: 'stop', replica: i + 1, downMs: 1, atMs }));
  // An empty replica must not replay the commands of the old version, which a long log still has.
  if (upgradesTo !== undefined) restarts.push(wipe(faultRandom.initialMember(), 1, FAULTS_END_MS - 1));
  // If a disk takes back a synced snapshot, these applications rightly refuse to start, and need an operator.
  const needsSyncedFiles = usesStorage || upgradesTo !== undefined;
  const faults = plan.faults.filter(
    (fault) => !(needsSyncedFiles && fault.kind === 'lose-tail' && fault.part === 'state'),
  );
  return { ...plan, newProgramMs, faults: sortedByTime([...faults, ...restarts]) };
}

/** One replica falls behind and is restored while it runs. Another is restored at a start. */
function drawRestores(random: FaultRandom): Fault[] {
  return [
    isolate(random.initialMember(), random.between(1000, 2000), random.between(1500, 4000)),
    crash(random.initialMember(), 1, random.writes(), null, random.between(2000, FAULTS_END_MS)),
  ];
}
