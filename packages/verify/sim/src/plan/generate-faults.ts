/**
 * Generates the faults and the network conditions of a random simulator run. Faults come in bursts (episodes), because
 * two simultaneous faults find more bugs than two that are an hour apart. An episode is either a few independent faults
 * or a recipe: a hand-written combination, at the end of this file. No fault starts after `plan.faultsEndMs`.
 *
 * plan.ts describes each kind of fault and its fields. S3, S7 and so on are the safety rules of PROTOCOL.md.
 */
import { type Random, times } from '../run/random.js';
import { crash, isolate, type FaultRandom, sortedByTime } from './fault-random.js';
import type { Fault, FaultAction, FaultTarget, NetworkConditions } from './plan.js';

/**
 * A weighted list: a kind that is listed three times is three times as likely. Kinds that are not listed occur only in
 * hand-written scenarios, or concern membership (generate-members.ts).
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

type FaultKind = (typeof FAULT_KINDS)[number];
type NetworkFaultKind = 'partition' | 'flap' | 'storm';
type ProcessFaultKind = 'pause' | 'clock-jump' | 'crash' | 'crash-all' | 'stop' | 'kill-role' | 'campaign';
type DiskFaultKind = Exclude<FaultKind, NetworkFaultKind | ProcessFaultKind>;

/** The downtime of a process that restarts at once. */
const IMMEDIATE_RESTART_MS = 1;
/** For `isolate()`: the partition is not detected, because connections go silent instead of breaking. */
const UNDETECTED = false;

export function drawFaults(random: FaultRandom): Fault[] {
  if (random.chance(0.03)) return [];
  // Each run uses a random subset of the kinds, so that some runs concentrate on a few of them.
  const kinds = random.sample(FAULT_KINDS, random.pick([1, 2, 3, 5, FAULT_KINDS.length]));
  const episodes = times(random.pick([1, 3, 5, 8]), () => drawEpisode(random, kinds));
  return sortedByTime(episodes.flat());
}

/** Draws either a recipe, or one to four independent faults of these kinds that follow each other closely. */
function drawEpisode(random: FaultRandom, kinds: readonly FaultKind[]): Fault[] {
  const { faultsEndMs, electionTimeoutMs } = random.plan;
  const beginMs = random.between(200, faultsEndMs - 500);
  if (random.chance(0.25)) {
    const recipe = random.pick(RECIPES);
    return recipe(random, beginMs).filter(({ atMs }) => atMs < faultsEndMs);
  }
  return times(random.pick([1, 1, 2, 3, 4]), () => {
    const atMs = beginMs + random.exponential(electionTimeoutMs / 3);
    return atMs < faultsEndMs ? [{ ...drawFault(random, random.pick(kinds)), atMs }] : [];
  }).flat();
}

export function drawNetworkConditions(random: Random): NetworkConditions {
  const isUnreliable = random.chance(0.5);
  return {
    loss: isUnreliable ? random.pick([0, 0.01, 0.05, 0.15]) : 0,
    duplication: isUnreliable ? random.pick([0, 0.02, 0.2]) : 0,
    reordering: isUnreliable ? random.pick([0, 0.05, 0.3]) : 0,
    delayMs: random.pick([0.2, 1, 5]),
    jitterMs: random.pick([0.2, 2, 20]),
  };
}

function drawFault(random: FaultRandom, kind: FaultKind): FaultAction {
  switch (kind) {
    case 'partition':
    case 'flap':
    case 'storm':
      return drawNetworkFault(random, kind);
    case 'pause':
    case 'clock-jump':
    case 'crash':
    case 'crash-all':
    case 'stop':
    case 'kill-role':
    case 'campaign':
      return drawProcessFault(random, kind);
    default:
      return drawDiskFault(random, kind);
  }
}

/** Draws how long a fault lasts: from a small fraction of an election timeout to several of them. */
function drawDurationMs(random: FaultRandom): number {
  return random.plan.electionTimeoutMs * random.pick([0.1, 0.7, 1.5, 4]) * random.between(0.6, 1.5);
}

function drawNetworkFault(random: FaultRandom, kind: NetworkFaultKind): FaultAction {
  const { replicas, electionTimeoutMs } = random.plan;
  const forMs = drawDurationMs(random);
  // A storm temporarily replaces the network conditions with worse ones.
  if (kind === 'storm')
    return { kind, conditions: { ...drawNetworkConditions(random), loss: random.pick([0.1, 0.4]) }, forMs };
  if (kind === 'flap')
    return {
      kind,
      replica: random.anyReplica(),
      periodMs: electionTimeoutMs * random.pick([0.1, 0.5, 1.5]),
      forMs: forMs * 2,
    };
  const isSingle = random.chance(0.6);
  const size = random.integer(1, Math.max(1, Math.floor(replicas / 2)));
  const isolated = isSingle ? [random.anyReplica()] : random.sample(random.ids, size);
  return { kind, isolated, oneWay: random.chance(0.35), isDetected: random.chance(0.5), forMs };
}

function drawProcessFault(random: FaultRandom, kind: ProcessFaultKind): FaultAction {
  const replica = random.anyReplica();
  const drawDownMs = (): number => (random.chance(0.3) ? IMMEDIATE_RESTART_MS : drawDurationMs(random));
  switch (kind) {
    case 'pause':
      return { kind, replica, forMs: drawDurationMs(random) };
    case 'clock-jump':
      return { kind, replica, byMs: random.pick([-3_600_000, 3_600_000, 86_400_000]) };
    case 'crash':
      return {
        kind,
        replica,
        downMs: drawDownMs(),
        // Usually delay the crash until one of the next 12 sends or disk writes, so that it interrupts an event.
        trigger: random.chance(0.7) ? random.crashTrigger(12) : null,
        writes: random.writes(),
        // The ack file, which records the last acknowledged log write, reverts to an older version.
        revertsAckFile: random.chance(0.3),
      };
    case 'crash-all':
      return { kind, downMs: drawDownMs(), writes: random.lossyWrites() };
    case 'stop':
      return { kind, replica, downMs: drawDownMs() };
    case 'kill-role':
      return { kind, replica, downMs: drawDownMs(), role: random.role() };
    case 'campaign':
      // The result is unused, but removing this draw would change the plans of existing seeds.
      drawDownMs();
      return { kind, replica };
  }
}

function drawDiskFault(random: FaultRandom, kind: DiskFaultKind): FaultAction {
  const replica = random.anyReplica();
  const forMs = drawDurationMs(random);
  const downMs = random.chance(0.3) ? IMMEDIATE_RESTART_MS : forMs;
  // The Paxos log, or the state machine's database.
  const part = random.part();
  switch (kind) {
    case 'slow-disk':
      return { kind, replica, factor: random.pick([10, 50, 300]), forMs };
    case 'stuck-disk':
      return { kind, replica, forMs };
    case 'write-error':
      return {
        kind,
        replica,
        part,
        error: random.pick(['no-space', 'io']),
        extent: random.pick(['once', 'always']),
        forMs,
      };
    case 'read-error':
      return { kind, replica, part, forMs };
    case 'flip-bit':
      return {
        kind,
        replica,
        part: random.pick(['log', 'log', 'state', 'state', 'side', 'identity']),
        position: random.next(),
        keepsRunning: random.chance(0.3),
        downMs,
      };
    case 'lose-tail':
      return { kind, replica, part, batches: random.integer(1, 20), downMs };
    case 'wipe':
      return { kind, replica, downMs };
  }
}

/**
 * Generates a group of related faults, starting at `atMs`. They create, with the right timing, a situation that a
 * protocol rule exists to handle and that independent random faults produce too rarely.
 */
export type FaultRecipe = (random: FaultRandom, atMs: number) => Fault[];

/**
 * A leader is paused and resumes while partitioned, still considering itself the leader. Tests S7: a quorum confirms
 * every linearizable read.
 */
export const pausedLeader: FaultRecipe = (random, atMs) => {
  const forMs = random.electionTimeouts(1.5, 4);
  return [
    isolate('leader', forMs + random.electionTimeouts(0.3, 2), atMs, UNDETECTED),
    { kind: 'pause', replica: 'leader', forMs, atMs: atMs + 1 },
  ];
};

/**
 * A partitioned leader keeps proposing values that no other replica accepts. Its successor then dies while few replicas
 * have accepted the successor's proposals. Tests S3: a leader proposes only safe values.
 */
const twoLeaders: FaultRecipe = (random, atMs) => {
  const forMs = random.electionTimeouts(1.5, 3.5);
  const downMs = random.electionTimeouts(1, 6);
  const survivingWrites = random.lossyWrites();
  // The successor crashes at one of its next 20 sends or disk writes, shortly before the partition heals.
  const trigger = random.crashTrigger(20);
  const crashMs = atMs + forMs * random.between(0.9, 1);
  return [
    isolate('leader', forMs, atMs, UNDETECTED),
    crash('leader', downMs, survivingWrites, trigger, crashMs),
  ];
};

/** A leader dies between sending accepts to one replica and to another. Soon after, the next leader dies too. (S3) */
export const partialBroadcast: FaultRecipe = (random, atMs) => {
  const leaderCrashAt = (crashMs: number): Fault => {
    const downMs = random.electionTimeouts(0.2, 5);
    const survivingWrites = random.lossyWrites();
    const trigger = { ioKind: 'send', count: random.integer(1, 9) } as const;
    return crash('leader', downMs, survivingWrites, trigger, crashMs);
  };
  return [leaderCrashAt(atMs), leaderCrashAt(atMs + random.electionTimeouts(1.2, 3))];
};

/** Replicas restart repeatedly, too quickly for their peers to notice. */
export const rapidRestarts: FaultRecipe = (random, atMs) =>
  times(random.integer(2, 5), (i) => ({
    kind: 'crash',
    replica: random.initialMember(),
    downMs: IMMEDIATE_RESTART_MS,
    writes: random.lossyWrites(),
    revertsAckFile: random.chance(0.3),
    trigger: null,
    atMs: atMs + i * random.plan.electionTimeoutMs * random.between(0.1, 0.5),
  }));

/**
 * A replica that is far behind comes back, and then it and the leader crash. Tests S9 (the log is truncated only behind
 * the durable state) and S10 (a snapshot replaces the state atomically).
 */
export const laggingFollowerReturns: FaultRecipe = (random, atMs) => {
  const replica = random.initialMember();
  const forMs = random.electionTimeouts(4, 10);
  const crashOf = (target: FaultTarget): Fault => {
    const crashMs = atMs + forMs + random.electionTimeouts(0, 1);
    const downMs = random.pick([IMMEDIATE_RESTART_MS, random.plan.electionTimeoutMs]);
    const survivingWrites = random.lossyWrites();
    const trigger = random.chance(0.5) ? ({ ioKind: 'write', count: random.integer(1, 6) } as const) : null;
    return crash(target, downMs, survivingWrites, trigger, crashMs);
  };
  const isDetected = random.chance(0.5);
  return [isolate(replica, forMs, atMs, isDetected), crashOf(replica), crashOf('leader')];
};

const RECIPES = [pausedLeader, twoLeaders, partialBroadcast, rapidRestarts, laggingFollowerReturns];
