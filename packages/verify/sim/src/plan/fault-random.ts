/**
 * Building blocks for generating the faults of a simulator run: random draws that know the cluster's size and timing,
 * and constructors for common faults.
 *
 * A plan (plan.ts) describes one run, and is either random or written by hand as a scenario. Machines 1 to
 * `plan.replicas` are the initial members; spare machines have higher numbers and may join later. In a
 * fault, `atMs` is when it happens, `forMs` how long it lasts, and `downMs` how long the process stays down.
 */
import { Random, times } from '../run/random.js';
import type {
  Fault,
  CrashTrigger,
  PlannedMemberChange,
  PlanShape,
  FaultTarget,
  WritesAtCrash,
} from './plan.js';

/** The random number generator for one plan's faults. */
export class FaultRandom extends Random {
  constructor(
    seed: number,
    stream: string,
    readonly plan: PlanShape,
  ) {
    super(seed, stream);
  }

  /** The ids of the initial members. */
  get ids(): number[] {
    return times(this.plan.replicas, (i) => i + 1);
  }

  /** The number of the first spare machine. */
  get spare(): number {
    return this.plan.replicas + 1;
  }

  initialMember(): number {
    return this.integer(1, this.plan.replicas);
  }

  /** The leader, or a random initial member. */
  anyReplica(): FaultTarget {
    return this.chance(0.5) ? 'leader' : this.initialMember();
  }

  /** A duration of `low` to `high` election timeouts, in ms: the time scale on which interesting things happen. */
  electionTimeouts(low: number, high: number): number {
    return this.plan.electionTimeoutMs * this.between(low, high);
  }

  /** The store that a disk fault hits: the Paxos log, or the state machine's data. */
  part(): 'log' | 'state' {
    return this.pick(['log', 'state']);
  }

  role(): 'acceptor' | 'learner' | 'proposer' {
    return this.pick(['acceptor', 'learner', 'proposer']);
  }

  /** How many of the writes in flight reach the disk in a crash: none (`lost`), some or all. */
  writes(): WritesAtCrash {
    return this.pick(['lost', 'some', 'all']);
  }

  /** Like writes(), but never `all`. */
  lossyWrites(): 'lost' | 'some' {
    return this.pick(['lost', 'some']);
  }

  /** Draws a trigger that delays a crash until the process's Nth send or disk write, with N at most `countMax`. */
  crashTrigger(countMax: number, kinds: readonly CrashTrigger['ioKind'][] = ['send', 'write']): CrashTrigger {
    return { ioKind: this.pick(kinds), count: this.integer(1, countMax) };
  }
}

/**
 * A process crash: immediate if `trigger` is null, otherwise when it fires. The ack file (the record of the last
 * acknowledged log write) survives unchanged.
 */
export function crash(
  replica: FaultTarget,
  downMs: number,
  writes: WritesAtCrash,
  trigger: CrashTrigger | null,
  atMs: number,
): Fault {
  return { kind: 'crash', replica, downMs, writes, revertsAckFile: false, trigger, atMs };
}

export function wipe(replica: FaultTarget, downMs: number, atMs: number): Fault {
  return { kind: 'wipe', replica, downMs, atMs };
}

/**
 * Partitions a replica from all others, in both directions. If `isDetected` is false, its connections go silent instead
 * of breaking.
 */
export function isolate(replica: FaultTarget, forMs: number, atMs: number, isDetected = true): Fault {
  return { kind: 'partition', isolated: [replica], oneWay: false, isDetected, forMs, atMs };
}

export function memberChange(atMs: number, change: PlannedMemberChange): Fault {
  return { kind: 'members', change, atMs };
}

/** Sorts faults or operations by their times. */
export function sortedByTime<T extends { readonly atMs: number }>(list: readonly T[]): T[] {
  return list.toSorted((a, b) => a.atMs - b.atMs);
}

/** Damages the history several times, and half of them during a power failure. Some runs spare no copy. */
export function drawBitRot(random: FaultRandom, faultsEndMs: number): Fault[] {
  const sparesOneCopy = random.chance(0.75);
  return [0.4, 0.55, 0.7, 0.85].flatMap((fraction): Fault[] => {
    const atMs = faultsEndMs * random.between(fraction, fraction + 0.1);
    const rot: Fault = { kind: 'bit-rot', sparesOneCopy, atMs };
    const outage: Fault = { kind: 'crash-all', downMs: 100, writes: 'some', atMs: atMs - 1 };
    const absence = crash(
      random.initialMember(),
      random.between(500, 4000),
      'some',
      null,
      atMs + random.between(0, 200),
    );
    return [rot, ...(random.chance(0.5) ? [outage] : []), ...(random.chance(0.3) ? [absence] : [])];
  });
}
