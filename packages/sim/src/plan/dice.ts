/** What faults are made of, for random plans and scenarios alike: draws that know the cluster, and common faults. */
import { Random, times } from '../run/random.js';
import type { Fault, Fuse, MemberAsk, Shape, Target, WritesAtCrash } from './plan.js';

/** Random numbers for the faults of one plan. */
export class Dice extends Random {
  constructor(
    seed: number,
    stream: string,
    readonly plan: Shape,
  ) {
    super(seed, stream);
  }

  /** The numbers of the founders. */
  get ids(): number[] {
    return times(this.plan.replicas, (i) => i + 1);
  }

  /** The number of the first spare machine. */
  get spare(): number {
    return this.plan.replicas + 1;
  }

  founder(): number {
    return this.integer(1, this.plan.replicas);
  }

  /** The leader, or any founder. */
  anybody(): Target {
    return this.chance(0.5) ? 'leader' : this.founder();
  }

  /** A time of `low` to `high` election timeouts, in ms. That is where interesting things happen. */
  elections(low: number, high: number): number {
    return this.plan.electionTimeoutMs * this.between(low, high);
  }

  part(): 'log' | 'state' {
    return this.pick(['log', 'state']);
  }

  role(): 'acceptor' | 'learner' | 'proposer' {
    return this.pick(['acceptor', 'learner', 'proposer']);
  }

  writes(): WritesAtCrash {
    return this.pick(['lost', 'some', 'all']);
  }

  /** As writes(), but something is lost. */
  loss(): 'lost' | 'some' {
    return this.pick(['lost', 'some']);
  }

  fuse(countMax: number, of: readonly Fuse['what'][] = ['send', 'write']): Fuse {
    return { what: this.pick(of), count: this.integer(1, countMax) };
  }
}

export function crash(
  replica: Target,
  downMs: number,
  writes: WritesAtCrash,
  fuse: Fuse | null,
  atMs: number,
): Fault {
  return { kind: 'crash', replica, downMs, writes, sideLags: false, fuse, atMs };
}

export function wipe(replica: Target, downMs: number, atMs: number): Fault {
  return { kind: 'wipe', replica, downMs, atMs };
}

/** Cuts a replica off from all others, in both directions. Unless that is `noticed`, its connections stay silent. */
export function cutOff(replica: Target, forMs: number, atMs: number, noticed = true): Fault {
  return { kind: 'partition', side: [replica], oneWay: false, noticed, forMs, atMs };
}

export function ask(atMs: number, what: MemberAsk): Fault {
  return { kind: 'members', ask: what, atMs };
}

/** Sorts faults or operations by their times. */
export function inOrder<T extends { readonly atMs: number }>(list: readonly T[]): T[] {
  return list.toSorted((a, b) => a.atMs - b.atMs);
}
