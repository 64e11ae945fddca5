/**
 * Generates the faults and the network conditions of a random plan. Faults are grouped into episodes, because two
 * simultaneous faults find more bugs than two that are an hour apart.
 */
import { type Random, times } from '../run/random.js';
import { crash, cutOff, type FaultRandom, inOrder } from './fault-random.js';
import type { Fault, FaultAction, Target, NetworkConditions } from './plan.js';

/**
 * A weighted list: each kind appears in proportion to its probability. The other kinds occur only in scenarios, or
 * concern membership (generate-members.ts).
 */
const FAULT_KINDS = [
  'crash',
  'crash',
  'crash',
  'crash-all',
  'stop',
  'partition',
  'partition',
  'partition',
  'flap',
  'slow-disk',
  'stuck-disk',
  'write-error',
  'read-error',
  'flip-bit',
  'lose-tail',
  'wipe',
  'pause',
  'pause',
  'clock-jump',
  'kill-role',
  'campaign',
  'storm',
] as const;

export function drawFaults(dice: FaultRandom): Fault[] {
  if (dice.chance(0.03)) return [];
  const { calmMs, electionTimeoutMs } = dice.plan;
  const kinds = dice.sample(FAULT_KINDS, dice.pick([1, 2, 3, 5, FAULT_KINDS.length]));
  const episodes = times(dice.pick([1, 3, 5, 8]), () => {
    const beginMs = dice.between(200, calmMs - 500);
    if (dice.chance(0.25))
      return dice
        .pick(RECIPES)(dice, beginMs)
        .filter(({ atMs }) => atMs < calmMs);
    return times(dice.pick([1, 1, 2, 3, 4]), () => {
      const atMs = beginMs + dice.exponential(electionTimeoutMs / 3);
      return atMs < calmMs ? [{ ...drawFault(dice, dice.pick(kinds)), atMs }] : [];
    }).flat();
  });
  return inOrder(episodes.flat());
}

export function drawNetworkConditions(random: Random): NetworkConditions {
  const bad = random.chance(0.5);
  return {
    loss: bad ? random.pick([0, 0.01, 0.05, 0.15]) : 0,
    duplication: bad ? random.pick([0, 0.02, 0.2]) : 0,
    reordering: bad ? random.pick([0, 0.05, 0.3]) : 0,
    delayMs: random.pick([0.2, 1, 5]),
    jitterMs: random.pick([0.2, 2, 20]),
  };
}

function drawFault(dice: FaultRandom, kind: (typeof FAULT_KINDS)[number]): FaultAction {
  const { replicas, electionTimeoutMs } = dice.plan;
  const drawMs = (): number => electionTimeoutMs * dice.pick([0.1, 0.7, 1.5, 4]) * dice.between(0.6, 1.5);

  // Networks
  if (kind === 'partition' || kind === 'flap' || kind === 'storm') {
    const forMs = drawMs();
    if (kind === 'storm')
      return { kind, weather: { ...drawNetworkConditions(dice), loss: dice.pick([0.1, 0.4]) }, forMs };
    if (kind === 'flap')
      return {
        kind,
        replica: dice.anybody(),
        periodMs: electionTimeoutMs * dice.pick([0.1, 0.5, 1.5]),
        forMs: forMs * 2,
      };
    const alone = dice.chance(0.6);
    const size = dice.integer(1, Math.max(1, Math.floor(replicas / 2)));
    const side = alone ? [dice.anybody()] : dice.sample(dice.ids, size);
    return { kind, side, oneWay: dice.chance(0.35), noticed: dice.chance(0.5), forMs };
  }

  // Processes
  const replica = dice.anybody();
  const drawDownMs = (): number => (dice.chance(0.3) ? 1 : drawMs());
  switch (kind) {
    case 'pause':
      return { kind, replica, forMs: drawMs() };
    case 'clock-jump':
      return { kind, replica, byMs: dice.pick([-3_600_000, 3_600_000, 86_400_000]) };
    case 'crash':
      return {
        kind,
        replica,
        downMs: drawDownMs(),
        fuse: dice.chance(0.7) ? dice.fuse(12) : null,
        writes: dice.writes(),
        sideLags: dice.chance(0.3),
      };
    case 'crash-all':
      return { kind, downMs: drawDownMs(), writes: dice.loss() };
    case 'stop':
      return { kind, replica, downMs: drawDownMs() };
    case 'kill-role':
      return { kind, replica, downMs: drawDownMs(), role: dice.role() };
    case 'campaign':
      // Without this draw, existing seeds would produce different plans.
      drawDownMs();
      return { kind, replica };
    default:
  }

  // Disks
  const forMs = drawMs();
  const downMs = dice.chance(0.3) ? 1 : forMs;
  const part = dice.part();
  switch (kind) {
    case 'slow-disk':
      return { kind, replica, factor: dice.pick([10, 50, 300]), forMs };
    case 'stuck-disk':
      return { kind, replica, forMs };
    case 'write-error':
      return {
        kind,
        replica,
        part,
        error: dice.pick(['no-space', 'io']),
        extent: dice.pick(['once', 'always']),
        forMs,
      };
    case 'read-error':
      return { kind, replica, part, forMs };
    case 'flip-bit':
      return {
        kind,
        replica,
        part: dice.pick(['log', 'log', 'state', 'state', 'side', 'identity']),
        where: dice.next(),
        live: dice.chance(0.3),
        downMs,
      };
    case 'lose-tail':
      return { kind, replica, part, batches: dice.integer(1, 20), downMs };
    case 'wipe':
      return { kind, replica, downMs };
  }
}

/**
 * Generates a group of related faults, starting at `atMs`. They create, with the right timing, a situation that a
 * protocol rule exists to handle and that independent random faults produce too rarely.
 */
export type FaultRecipe = (dice: FaultRandom, atMs: number) => Fault[];

/** A leader is paused and resumes while partitioned, still considering itself the leader. (S7) */
export const pausedLeader: FaultRecipe = (dice, atMs) => {
  const forMs = dice.elections(1.5, 4);
  return [
    cutOff('leader', forMs + dice.elections(0.3, 2), atMs, false),
    { kind: 'pause', replica: 'leader', forMs, atMs: atMs + 1 },
  ];
};

/**
 * A partitioned leader keeps proposing, but only it accepts the proposals. Its successor dies while few replicas have
 * its proposals. (S3)
 */
const twoLeaders: FaultRecipe = (dice, atMs) => {
  const forMs = dice.elections(1.5, 3.5);
  return [
    cutOff('leader', forMs, atMs, false),
    crash('leader', dice.elections(1, 6), dice.loss(), dice.fuse(20), atMs + forMs * dice.between(0.9, 1)),
  ];
};

/** A leader dies between sending accepts to one replica and to another. Soon after, the next leader dies too. (S3) */
export const partialBroadcast: FaultRecipe = (dice, atMs) => {
  const dies = (laterMs: number): Fault =>
    crash(
      'leader',
      dice.elections(0.2, 5),
      dice.loss(),
      { what: 'send', count: dice.integer(1, 9) },
      atMs + laterMs,
    );
  return [dies(0), dies(dice.elections(1.2, 3))];
};

/** Replicas restart repeatedly, too quickly for their peers to notice. */
export const rapidRestarts: FaultRecipe = (dice, atMs) =>
  times(dice.integer(2, 5), (i) => ({
    kind: 'crash',
    replica: dice.founder(),
    downMs: 1,
    writes: dice.loss(),
    sideLags: dice.chance(0.3),
    fuse: null,
    atMs: atMs + i * dice.plan.electionTimeoutMs * dice.between(0.1, 0.5),
  }));

/** A replica that is far behind comes back while others restart. (S9, S10) */
export const lateFollower: FaultRecipe = (dice, atMs) => {
  const replica = dice.founder();
  const forMs = dice.elections(4, 10);
  const dies = (victim: Target): Fault => {
    const diesMs = atMs + forMs + dice.elections(0, 1);
    const downMs = dice.pick([1, dice.plan.electionTimeoutMs]);
    return crash(
      victim,
      downMs,
      dice.loss(),
      dice.chance(0.5) ? { what: 'write', count: dice.integer(1, 6) } : null,
      diesMs,
    );
  };
  return [cutOff(replica, forMs, atMs, dice.chance(0.5)), dies(replica), dies('leader')];
};

const RECIPES = [pausedLeader, twoLeaders, partialBroadcast, rapidRestarts, lateFollower];
