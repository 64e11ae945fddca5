/**
 * Adds membership changes to the plan of a random simulator run (plan.ts): spare machines that may join, changes that
 * the simulated administrator requests, and additional disk losses. Two in five seeds get them. The initial members
 * have ids 1 to `replicas`, and the spares follow.
 */
import { type Random, times } from '../run/random.js';
import { sortedByTime } from './fault-random.js';
import type { Fault, FaultAction, PlannedMemberChange, Plan, FaultTarget } from './plan.js';

const MEMBERSHIP_PROBABILITY = 0.4;
const REPLICAS_MAX = 9;
/**
 * A weighted list: a change that is listed three times is three times as likely. `readmit` takes back a replica that
 * lost its disk, and matters only if the leader does not do that automatically. `accept-quorum` sets the size of the
 * Paxos phase-2 quorum.
 */
const CHANGE_TYPES = [
  'add',
  'add',
  'add',
  'replace',
  'replace',
  'remove',
  'remove',
  'remove',
  'demote',
  'promote',
  'accept-quorum',
  'move-leader',
  'readmit',
] as const;

export function withMembershipChanges(random: Random, basePlan: Plan): Plan {
  if (!random.chance(MEMBERSHIP_PROBABILITY)) return basePlan;
  const plan = withMachines(random, basePlan);
  const { faults, replicas, spares } = plan;
  // Redirect some faults to a spare machine.
  const redirectedFaults = faults.map((fault) =>
    random.chance(0.25) && 'replica' in fault && fault.replica !== 'leader' && spares > 0
      ? { ...fault, replica: replicas + random.integer(1, spares) }
      : fault,
  );
  return {
    ...plan,
    faults: sortedByTime([
      ...redirectedFaults,
      ...times(random.integer(1, 4), () => drawEpisode(random, plan)).flat(),
    ]),
  };
}

/** Adds spare machines, witnesses (members that vote but store no keys), and a phase-2 quorum size (0: a majority). */
function withMachines(random: Random, basePlan: Plan): Plan {
  const { replicas } = basePlan;
  const spares = Math.min(REPLICAS_MAX - replicas, replicas <= 3 ? random.pick([1, 2, 2, 3]) : 1);
  // The witnesses alone must not form a quorum.
  const witnessesMax = Math.floor((replicas - 1) / 2);
  const witnesses =
    witnessesMax > 0 && random.chance(0.3) ? times(random.integer(1, witnessesMax), (i) => replicas - i) : [];
  if (spares > 1 && random.chance(0.25)) witnesses.push(replicas + spares);
  return {
    ...basePlan,
    spares,
    witnesses,
    acceptQuorum: witnesses.length === 0 && random.chance(0.2) ? random.integer(1, replicas) : 0,
    readmit: random.chance(0.15) ? 'manual' : 'auto',
    clockRates: [...basePlan.clockRates, ...times(spares, () => 1)],
    // A membership change takes effect after alpha slots, so keep alpha small.
    alpha: Math.min(basePlan.alpha, 32),
  };
}

/**
 * Generates one to three membership events in quick succession. Half of these episodes start near an existing fault.
 * All happen well before `faultsEndMs`.
 */
function drawEpisode(random: Random, plan: Plan): Fault[] {
  const { electionTimeoutMs, faultsEndMs, faults } = plan;
  const beginMs =
    faults.length > 0 && random.chance(0.5)
      ? random.pick(faults).atMs
      : random.between(1500, faultsEndMs - 4000);
  return times(random.pick([1, 1, 2, 3]), () => ({
    ...drawChange(random, plan),
    atMs: Math.min(Math.max(beginMs + random.between(-1, 6) * electionTimeoutMs, 500), faultsEndMs - 2000),
  }));
}

function drawChange(random: Random, { electionTimeoutMs, replicas, spares }: Plan): FaultAction {
  const drawAnyId = (): number => random.integer(1, replicas + spares);
  const drawMember = (): FaultTarget => (random.chance(0.3) ? 'leader' : drawAnyId());
  const drawSpare = (): number => replicas + random.integer(1, Math.max(1, spares));
  const drawRequest = (type: (typeof CHANGE_TYPES)[number], joiner: number): PlannedMemberChange => {
    if (type === 'add') return { type, replica: joiner, promote: random.chance(0.8) };
    if (type === 'replace') return { type, replica: joiner, replaces: drawMember() };
    if (type === 'accept-quorum') return { type, size: random.pick([0, 0, 1, 2, 3, 4]) };
    return { type, replica: drawMember() };
  };
  const roll = random.next();
  if (roll < 0.3)
    return {
      kind: 'wipe',
      downMs: random.chance(0.5) ? 1 : electionTimeoutMs * random.between(0.3, 4),
      replica: drawMember(),
    };
  // `join` starts a spare machine. `return` restarts a removed replica on its old data directory.
  if (roll < 0.36) return { kind: 'join', replica: drawSpare() };
  if (roll < 0.42) return { kind: 'return', replica: drawAnyId() };
  return { kind: 'members', change: drawRequest(random.pick(CHANGE_TYPES), drawSpare()) };
}
