/**
 * The configurations that were chosen, and which one governs a slot (S11). The judges work this out from what
 * is on the disks. This code must never ask the code under test.
 */
import type { Configuration, ConfigurationAt, Identity, Incarnation, Member, Slot } from '@kvd/paxos';

export class ConfigurationChain {
  /** Every slot up to this one is chosen. */
  chosenThrough: Slot = 0;
  private readonly list: ConfigurationAt[] = [];

  get founding(): Configuration | null {
    return this.list[0]?.configuration ?? null;
  }

  get latest(): ConfigurationAt | null {
    return this.list.at(-1) ?? null;
  }

  /** The members that the latest configuration names. */
  get members(): readonly Member[] {
    return this.latest?.configuration.members ?? [];
  }

  get all(): readonly ConfigurationAt[] {
    return this.list;
  }

  get alpha(): number {
    return this.founding?.alpha ?? 1;
  }

  /**
   * The next slot was chosen. Returns true when it holds a configuration that counts, which is one that names
   * its predecessor.
   */
  choose(slot: Slot, configuration: Configuration | undefined): boolean {
    this.chosenThrough = slot;
    if (configuration === undefined || configuration.replaces !== (this.latest?.slot ?? 0)) return false;
    this.list.push({ slot, configuration });
    return true;
  }

  /**
   * The last configuration chosen at least alpha slots below, or else the founding one. Null when nobody can
   * know it yet.
   */
  governing(slot: Slot): Configuration | null {
    if (slot > this.chosenThrough + this.alpha) return null;
    return this.list[this.indexFor(slot)]?.configuration ?? null;
  }

  /** True when any chosen configuration named this incarnation. */
  everNamed(identity: Identity | null): boolean {
    return this.list.some(({ configuration }) =>
      configuration.members.some(({ incarnation }) => incarnation === identity?.incarnation),
    );
  }

  /** The configuration that governs the slot, and those chosen after it through slot `known`. */
  from(slot: Slot, known: Slot = this.chosenThrough): readonly ConfigurationAt[] {
    return this.list.slice(this.indexFor(slot)).filter((entry) => entry.slot <= known);
  }

  private indexFor(slot: Slot): number {
    let index = this.list.length - 1;
    while (index > 0 && (this.list[index] as ConfigurationAt).slot > slot - this.alpha) index -= 1;
    return Math.max(0, index);
  }
}

/** The members whose votes count. */
export function votingMembers({ members }: Configuration): Member[] {
  return members.filter(({ role }) => role !== 'learner');
}

export function dataVoters({ members }: Configuration): Member[] {
  return members.filter(({ role }) => role === 'voter');
}

export function hasWitness({ members }: Configuration): boolean {
  return members.some(({ role }) => role === 'witness');
}

export interface QuorumSizes {
  readonly voters: number;
  readonly accept: number;
  readonly prepare: number;
  /** Number of disks that may be gone at once without loss of data and without stopping the cluster. */
  readonly disks: number;
}

export function quorumsOf(configuration: Configuration): QuorumSizes {
  const voters = votingMembers(configuration).length;
  const majority = Math.floor(voters / 2) + 1;
  const accept = configuration.acceptQuorum || majority;
  const prepare = configuration.acceptQuorum === 0 ? majority : voters - accept + 1;
  return { voters, accept, prepare, disks: Math.min(accept - 1, voters - Math.max(accept, prepare)) };
}

/** True when an accept quorum is among the voters. Voters are counted by incarnation. */
export function isAcceptedBy(configuration: Configuration, voters: ReadonlySet<Incarnation>): boolean {
  let votes = 0;
  for (const { incarnation } of votingMembers(configuration)) if (voters.has(incarnation)) votes += 1;
  return votes >= quorumsOf(configuration).accept;
}
