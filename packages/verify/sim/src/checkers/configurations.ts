/**
 * The simulator's own record of the chosen configurations, and of which one governs each log slot (supplies its
 * voters). The invariant checkers derive it from the contents of the disks. This code must never consult the code under
 * test.
 *
 * A configuration is a set of members with their roles. It is stored in the log, and takes effect `alpha` slots after
 * the slot in which it is chosen, so a slot's voters are known in advance (safety rule S11 of PROTOCOL.md). A witness
 * is a member that votes but stores no data. An incarnation is the identity of a member's data directory.
 */
import type { Configuration, ConfigurationAt, Identity, Incarnation, Member, Slot } from '@kvd/paxos';

export class ConfigurationChain {
  /** Every slot up to this one is chosen. */
  chosenThrough: Slot = 0;
  private readonly list: ConfigurationAt[] = [];

  /** The configuration with which the cluster was bootstrapped. */
  get initial(): Configuration | null {
    return this.list[0]?.configuration ?? null;
  }

  get latest(): ConfigurationAt | null {
    return this.list.at(-1) ?? null;
  }

  /** The members of the latest configuration. */
  get members(): readonly Member[] {
    return this.latest?.configuration.members ?? [];
  }

  get all(): readonly ConfigurationAt[] {
    return this.list;
  }

  get alpha(): number {
    return this.initial?.alpha ?? 1;
  }

  /**
   * Records that the next slot was chosen. `configuration` is undefined if the slot holds another kind of value.
   * Returns true if it holds a valid configuration: one whose `replaces` is the slot of the latest configuration.
   */
  recordChosen(slot: Slot, configuration: Configuration | undefined): boolean {
    this.chosenThrough = slot;
    if (configuration === undefined || configuration.replaces !== (this.latest?.slot ?? 0)) return false;
    this.list.push({ slot, configuration });
    return true;
  }

  /**
   * The last configuration chosen at least alpha slots earlier, or else the initial configuration. Returns null if that
   * cannot be determined yet.
   */
  governing(slot: Slot): Configuration | null {
    if (slot > this.chosenThrough + this.alpha) return null;
    return this.list[this.indexFor(slot)]?.configuration ?? null;
  }

  /** True if any chosen configuration included this incarnation. */
  everIncluded(identity: Identity | null): boolean {
    return this.list.some(({ configuration }) =>
      configuration.members.some(({ incarnation }) => incarnation === identity?.incarnation),
    );
  }

  /** The configuration that governs the slot, and those chosen after it through slot `known`. */
  governingFrom(slot: Slot, known: Slot = this.chosenThrough): readonly ConfigurationAt[] {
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

/** The voters that store data, that is, all but the witnesses. */
export function dataVoters({ members }: Configuration): Member[] {
  return members.filter(({ role }) => role === 'voter');
}

export function hasWitness({ members }: Configuration): boolean {
  return members.some(({ role }) => role === 'witness');
}

export interface QuorumSizes {
  readonly voters: number;
  /** The quorum sizes of Paxos phase 2 (`accept`) and phase 1 (`prepare`). */
  readonly accept: number;
  readonly prepare: number;
  /** The number of disks that can be lost at once without losing data or availability. */
  readonly tolerableDiskLosses: number;
}

export function quorumsOf(configuration: Configuration): QuorumSizes {
  const voters = votingMembers(configuration).length;
  const majority = Math.floor(voters / 2) + 1;
  // An `acceptQuorum` of 0 means majorities. Otherwise phase 1 needs enough voters to overlap every accept quorum.
  const accept = configuration.acceptQuorum || majority;
  const prepare = configuration.acceptQuorum === 0 ? majority : voters - accept + 1;
  return {
    voters,
    accept,
    prepare,
    tolerableDiskLosses: Math.min(accept - 1, voters - Math.max(accept, prepare)),
  };
}

/** True if `voters` includes an accept quorum. Voters are counted by incarnation. */
export function isAcceptedBy(configuration: Configuration, voters: ReadonlySet<Incarnation>): boolean {
  let votes = 0;
  for (const { incarnation } of votingMembers(configuration)) if (voters.has(incarnation)) votes += 1;
  return votes >= quorumsOf(configuration).accept;
}
