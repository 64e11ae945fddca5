/** The plan of a run with an application's machine. It has the faults of kvd's runs, closer together. */
import {
  crash,
  drawBitRot,
  FaultRandom,
  isolate,
  memberChange,
  sortedByTime,
  wipe,
} from '../plan/fault-random.js';
import { drawShape } from '../plan/generate.js';
import { drawFaults } from '../plan/generate-faults.js';
import { withMembershipChanges } from '../plan/generate-members.js';
import type { Fault, Plan, PlanShape } from '../plan/plan.js';
import { Random } from '../run/random.js';
import type { Application } from './application.js';

/** A run with several deployments has this long for each. */
export const FAULTS_END_MS = 6_000;
/** A run ends as soon as the cluster has recovered, so a generous limit costs nothing. */
const RECOVERY_MS_MAX = 90_000;
/** No run has this many bytes of commands. */
export const RETAINS_ALL_BYTES = 1_000_000;
/** The default of a replica. */
export const SESSION_IDLE_MS = 7_200_000;
const DAY_MS = 86_400_000;
const DISK_DAMAGE: readonly Fault['kind'][] = [
  'flip-bit',
  'lose-tail',
  'wipe',
  'roll-back',
  'swap-disks',
  'read-error',
];
const SIZES = [3, 3, 3, 3, 3, 3, 3, 3, 1, 2, 4, 5];

export interface ApplicationPlan extends Plan {
  /** When each initial member gets the program of the first deployment. Empty without a rolling upgrade. */
  readonly newProgramMs: readonly number[];
  /** How likely a replica is suspended after it has submitted commands. */
  readonly suspendProbability: number;
  /** It is short, so that sessions are forgotten during a suspension. */
  readonly sessionIdleMs: number;
  readonly retainBytes: number;
  /** If present, only this replica has `retainBytes`. */
  readonly retainingReplica?: number;
  /** While a replica's hash() throws, or is missing from the program of a process that starts with a disputed state. */
  readonly hashOutages?: readonly HashOutage[];
  /**
   * After this time, the replica's machine once accepts a command that it should reject: a new one, or with `isInReplay`
   * one that it has rejected before a restart. A machine with storage loses its power when it is overruled.
   */
  readonly wrongOutcome?: { readonly replica: number; readonly fromMs: number; readonly isInReplay: boolean };
  /** The only replica is stopped at this time, and its next replay gives another hash(). */
  readonly changedRuleMs?: number;
  /** What tells the initial states of the replicas apart. No disk is lost in such a run. */
  readonly initialStates?: readonly number[];
}

export interface HashOutage {
  readonly kind: 'throws' | 'absent';
  readonly replica: number;
  readonly fromMs: number;
  readonly untilMs: number;
}

export function applicationPlan(
  seed: number,
  { usesStorage = false, upgradesTo, previous = [] }: Application,
): ApplicationPlan {
  const random = new Random(seed, 'plan');
  const deployments = Math.max(1, previous.length);
  const faultsEndMs = deployments * FAULTS_END_MS;
  const hasRemovedMember = upgradesTo !== undefined && deployments === 1 && seed % 5 === 0;
  const hasContestedState = upgradesTo === undefined && seed % 10 === 9;
  const hasWrongOutcome = upgradesTo === undefined && seed % 10 === 5;
  const isInReplay = hasWrongOutcome && !usesStorage && seed % 40 === 15;
  const hasChangedRule = hasWrongOutcome && !usesStorage && seed % 40 === 35;
  const size = isInReplay || hasChangedRule ? 1 : 3;
  const shape: PlanShape = {
    ...drawShape(
      random,
      hasRemovedMember || hasContestedState || hasWrongOutcome ? size : random.pick(SIZES),
      random,
    ),
    tickMs: 75,
    heartbeatMs: 150,
    electionTimeoutMs: random.pick([450, 600]),
    alpha: random.pick([2, 2, 4, 8]),
    promiseEntries: random.pick([1024, 1024, 1, 3]),
    snapshotSlots: random.pick(upgradesTo === undefined ? [2, 4, 8, 8, 16, 10_000] : [4, 10_000]),
    faultsEndMs,
    endMs: faultsEndMs + RECOVERY_MS_MAX,
    clients: [],
    ...(seed % 4 === 0 && { failoverClockStepMs: 60_000 }),
  };
  const faultRandom = new FaultRandom(seed, 'faults', shape);
  const base = { ...shape, seed, scenario: 'application', operations: [], ...drawSettings(seed) };
  if (hasRemovedMember) return withRemovedMember(base, faultRandom);
  if (hasChangedRule) return withChangedRule(base, faultRandom);
  if (hasWrongOutcome) return withWrongOutcome(base, faultRandom, isInReplay);
  if (hasContestedState) return withContestedState(base, faultRandom);
  if (upgradesTo === undefined && seed % 10 === 7) return withBitRot(base, faultRandom);
  if (upgradesTo === undefined && seed % 10 === 3) return withMixedRetention(base, faultRandom);
  if (upgradesTo === undefined && seed % 20 === 11) return withInitialStates(base, faultRandom);
  const plan = withMembershipChanges(random, {
    ...base,
    faults: [...drawFaults(faultRandom), ...drawRestores(faultRandom), ...drawWrongStates(seed, shape)],
  });
  const newProgramMs = upgradesTo === undefined ? [] : faultRandom.ids.map(() => random.between(1500, 3000));
  const restarts = newProgramMs.map((atMs, i): Fault => ({ kind: 'stop', replica: i + 1, downMs: 1, atMs }));
  // An empty replica must not replay the commands of the old version, which a long log still has.
  if (upgradesTo !== undefined) restarts.push(wipe(faultRandom.initialMember(), 1, faultsEndMs - 1));
  // If a disk takes back a synced snapshot, these applications rightly refuse to start, and need an operator.
  const needsSyncedFiles = usesStorage || upgradesTo !== undefined;
  const faults = plan.faults.filter(
    (fault) => !(needsSyncedFiles && fault.kind === 'lose-tail' && fault.part === 'state'),
  );
  return { ...base, ...plan, newProgramMs, faults: sortedByTime([...faults, ...restarts]) };
}

function drawSettings(
  seed: number,
): Pick<ApplicationPlan, 'suspendProbability' | 'sessionIdleMs' | 'retainBytes' | 'scrubIntervalMs'> {
  const random = new Random(seed, 'settings');
  return {
    suspendProbability: random.pick([0, 0, 0.2]),
    sessionIdleMs: random.pick([300, 600, SESSION_IDLE_MS]),
    retainBytes: random.pick([0, 0, 300, RETAINS_ALL_BYTES]),
    scrubIntervalMs: random.pick([1000, DAY_MS]),
  };
}

/** Sometimes one clock is a day ahead, from the start or for a while, or one machine's state is corrupted. */
function drawWrongStates(seed: number, shape: PlanShape): Fault[] {
  const random = new FaultRandom(seed, 'wrong states', shape);
  const replica = random.initialMember();
  const atMs = random.pick([0, random.between(1000, 3000)]);
  const ahead: Fault = { kind: 'clock-jump', replica, byMs: DAY_MS, atMs };
  const corrected: Fault = { ...ahead, byMs: -DAY_MS, atMs: atMs + random.between(1000, 2500) };
  const corrupted: Fault = {
    kind: 'diverge',
    replica: random.anyReplica(),
    atMs: random.between(1000, FAULTS_END_MS),
  };
  return [...random.pick([[], [], [ahead], [ahead, corrected]]), ...(random.chance(0.3) ? [corrupted] : [])];
}

/** The replicas keep all commands, whose slots are damaged on every disk. Nothing else happens to the disks' contents. */
function withBitRot(
  base: Omit<ApplicationPlan, 'faults' | 'newProgramMs'>,
  random: FaultRandom,
): ApplicationPlan {
  const others = drawFaults(random).filter(({ kind }) => !DISK_DAMAGE.includes(kind));
  return {
    ...base,
    snapshotSlots: random.pick([2, 4, 8, 10_000]),
    retainBytes: RETAINS_ALL_BYTES,
    scrubIntervalMs: random.pick([500, 5000]),
    newProgramMs: [],
    faultsEndMs: 2 * FAULTS_END_MS,
    faults: sortedByTime([...others, ...drawRestores(random), ...drawBitRot(random, 2 * FAULTS_END_MS)]),
  };
}

/** Only one replica keeps all commands. It falls behind the logs of the others, twice, and so needs their snapshots. */
function withMixedRetention(
  base: Omit<ApplicationPlan, 'faults' | 'newProgramMs'>,
  random: FaultRandom,
): ApplicationPlan {
  const retainingReplica = random.initialMember();
  const others = drawFaults(random).filter(({ kind }) => !DISK_DAMAGE.includes(kind));
  const absences = [
    isolate(retainingReplica, random.between(1000, 1500), random.between(1500, 2500)),
    crash(retainingReplica, random.between(500, 1500), random.writes(), null, random.between(3500, 4500)),
  ];
  return {
    ...base,
    snapshotSlots: random.pick([2, 4, 8]),
    retainBytes: RETAINS_ALL_BYTES,
    retainingReplica,
    newProgramMs: [],
    faults: sortedByTime([...others, ...absences]),
  };
}

/** The state of one replica is corrupted while replica 3 is down. That returns when only a snapshot lets it catch up. */
function withContestedState(
  base: Omit<ApplicationPlan, 'faults' | 'newProgramMs'>,
  random: FaultRandom,
): ApplicationPlan {
  const downMs = FAULTS_END_MS - 2000;
  const faults: Fault[] = [
    random.chance(0.3) ? wipe(3, downMs, 1500) : crash(3, downMs, 'all', null, 1500),
    { kind: 'diverge', replica: random.pick([1, 2]), atMs: random.between(2000, 4000) },
    crash(random.initialMember(), 1, random.writes(), null, FAULTS_END_MS + random.between(0, 2000)),
  ];
  const faultsEndMs = FAULTS_END_MS + 2000;
  const snapshotSlots = random.pick([2, 8]);
  const hashOutages = random.chance(0.5) ? drawHashOutages(random) : [];
  const restarts = hashOutages.flatMap(({ kind, replica, fromMs, untilMs }) =>
    (kind === 'absent' ? [fromMs, untilMs] : [fromMs]).map((atMs) => crash(replica, 1, 'all', null, atMs)),
  );
  return {
    ...base,
    snapshotSlots,
    faultsEndMs,
    newProgramMs: [],
    hashOutages,
    faults: sortedByTime([...faults, ...restarts]),
  };
}

/** One machine gives a wrong outcome. In a cluster, the replica that has to decide may be cut off at that moment. */
function withWrongOutcome(
  base: Omit<ApplicationPlan, 'faults' | 'newProgramMs'>,
  random: FaultRandom,
  isInReplay: boolean,
): ApplicationPlan {
  const fromMs = random.between(2000, 4000);
  const replica = random.initialMember();
  const absence = isolate((replica % 3) + 1, random.between(1000, 2500), fromMs - random.between(0, 500));
  const restart: Fault = { kind: 'stop', replica, downMs: 1, atMs: fromMs };
  const clusterFaults = random.chance(0.5) ? [absence] : [];
  return {
    ...base,
    snapshotSlots: isInReplay || clusterFaults.length > 0 ? 10_000 : random.pick([4, 16, 10_000]),
    retainBytes: RETAINS_ALL_BYTES,
    sessionIdleMs: SESSION_IDLE_MS,
    suspendProbability: 0,
    newProgramMs: [],
    wrongOutcome: { replica, fromMs, isInReplay },
    faults: isInReplay ? [restart] : clusterFaults,
  };
}

function withInitialStates(
  base: Omit<ApplicationPlan, 'faults' | 'newProgramMs'>,
  random: FaultRandom,
): ApplicationPlan {
  const others = drawFaults(random).filter(({ kind }) => !DISK_DAMAGE.includes(kind));
  const early = crash(
    random.initialMember(),
    random.between(1, 1500),
    random.writes(),
    null,
    random.between(500, 2000),
  );
  const initialStates = random.ids.map(() => random.integer(0, 2));
  return { ...base, newProgramMs: [], initialStates, faults: sortedByTime([...others, early]) };
}

function withChangedRule(
  base: Omit<ApplicationPlan, 'faults' | 'newProgramMs'>,
  random: FaultRandom,
): ApplicationPlan {
  const changedRuleMs = random.between(2000, 4000);
  const faults: Fault[] = [{ kind: 'stop', replica: 1, downMs: 1, atMs: changedRuleMs }];
  return { ...base, snapshotSlots: 10_000, suspendProbability: 0, newProgramMs: [], changedRuleMs, faults };
}

function drawHashOutages(random: FaultRandom): HashOutage[] {
  return random.sample(random.ids, random.integer(1, 3)).map((replica) => ({
    kind: random.pick(['throws', 'absent'] as const),
    replica,
    fromMs: random.between(3000, 5500),
    untilMs: random.between(6500, FAULTS_END_MS + 1900),
  }));
}

/**
 * Replica 3 is replaced while it is down, and misses the upgrade. After an outage it returns with its old directory and
 * program, and for a while is the only peer of replica 2, which has a new disk.
 */
function withRemovedMember(
  base: Omit<ApplicationPlan, 'faults' | 'newProgramMs'>,
  random: FaultRandom,
): ApplicationPlan {
  const outageMs = FAULTS_END_MS + 2000;
  const faultsEndMs = outageMs + 2000;
  const newProgramMs = [random.between(3000, 3500), random.between(3500, 4000), Number.POSITIVE_INFINITY];
  const faults: Fault[] = [
    crash(3, outageMs - 1500, 'all', null, 1500),
    memberChange(1600, { type: 'replace', replica: 4, replaces: 3 }),
    ...[1, 2].map(
      (replica): Fault => ({ kind: 'stop', replica, downMs: 1, atMs: newProgramMs[replica - 1] ?? 0 }),
    ),
    wipe(2, 200, outageMs - 100),
    ...[1, 4].map((replica) => crash(replica, 2000, 'all', null, outageMs - 50)),
  ];
  return {
    ...base,
    spares: 1,
    clockRates: [...base.clockRates, 1],
    snapshotSlots: 10_000,
    suspendProbability: 0,
    faultsEndMs,
    newProgramMs,
    faults: sortedByTime(faults),
  };
}

/** One replica falls behind and is restored while it runs. Another is restored at a start. */
function drawRestores(random: FaultRandom): Fault[] {
  return [
    isolate(random.initialMember(), random.between(1000, 2000), random.between(1500, 4000)),
    crash(random.initialMember(), 1, random.writes(), null, random.between(2000, FAULTS_END_MS)),
  ];
}
