/**
 * Configurations and quorums: which members vote on a slot, and how many votes are enough. Votes are counted here and
 * nowhere else. They must come from distinct members of the slot's configuration, identified by replica *and*
 * incarnation (S5). A replica that lost its disk, and its promises with it, does not count until a configuration lists
 * its new incarnation.
 */
import { invariant } from './invariant.js';
import type {
  Configuration,
  ConfigurationAt,
  Identity,
  Incarnation,
  Member,
  ReplicaId,
  Slot,
} from './types.js';

/** The replicas that voted, each with the incarnation that cast the vote. */
export type Votes = ReadonlyMap<ReplicaId, Incarnation>;

export function votersOf(configuration: Configuration): Member[] {
  return configuration.members.filter((member) => member.role !== 'learner');
}

export function clusterVersionOf(configuration: Configuration | null | undefined): number {
  return configuration?.level ?? 0;
}

/** The member with this replica id and incarnation, if the configuration lists it. */
export function memberOf(configuration: Configuration, identity: Identity): Member | undefined {
  return configuration.members.find(
    (member) => member.replicaId === identity.replicaId && member.incarnation === identity.incarnation,
  );
}

export function isVoterOf(configuration: Configuration, identity: Identity): boolean {
  const member = memberOf(configuration, identity);
  return member !== undefined && member.role !== 'learner';
}

/** More than half: 2 of 2, 2 of 3, 3 of 4, 3 of 5. */
export function majorityOf(count: number): number {
  return Math.floor(count / 2) + 1;
}

export function phase2Size(configuration: Configuration): number {
  return configuration.acceptQuorum || majorityOf(votersOf(configuration).length);
}

/**
 * Every phase-1 quorum intersects every phase-2 quorum, because their sizes add up to more than the number of voters.
 */
export function phase1Size(configuration: Configuration): number {
  const voters = votersOf(configuration).length;
  if (configuration.acceptQuorum === 0) return majorityOf(voters);
  return voters - configuration.acceptQuorum + 1;
}

export function countVotes(configuration: Configuration, votes: Votes): number {
  let count = 0;
  for (const member of configuration.members) {
    if (member.role !== 'learner' && votes.get(member.replicaId) === member.incarnation) count += 1;
  }
  return count;
}

export function isPhase1Quorum(configuration: Configuration, votes: Votes): boolean {
  return countVotes(configuration, votes) >= phase1Size(configuration);
}

export function isPhase2Quorum(configuration: Configuration, votes: Votes): boolean {
  return countVotes(configuration, votes) >= phase2Size(configuration);
}

/** Drops the configurations that slot `through` + 1 and later ones no longer need. (S9) */
export function trimConfigurations(list: readonly ConfigurationAt[], through: Slot): ConfigurationAt[] {
  const alpha = list[0]?.configuration.alpha ?? 0;
  let first = 0;
  while (first + 1 < list.length && (list[first + 1] as ConfigurationAt).slot <= through + 1 - alpha)
    first += 1;
  return list.slice(first);
}

/**
 * The configurations chosen so far, and which slots each governs (S11). A configuration takes effect a fixed number of
 * slots, alpha, after it is chosen. So slot s is governed by the last one chosen at or below s - alpha, and slots 2 to
 * alpha by the founding (initial) one.
 *
 * Everything through s - alpha is known before anything is proposed or accepted in s. So proposer and
 * acceptors agree about who votes on s.
 */
export class ConfigurationHistory {
  private list: ConfigurationAt[];

  constructor(recovered: readonly ConfigurationAt[]) {
    this.list = [...recovered];
  }

  get all(): readonly ConfigurationAt[] {
    return this.list;
  }

  /** False until the founding configuration is known. */
  get founded(): boolean {
    return this.list.length > 0;
  }

  get alpha(): number {
    return this.list[0]?.configuration.alpha ?? 1;
  }

  get latest(): ConfigurationAt | undefined {
    return this.list.at(-1);
  }

  /** The configuration that governs `slot`, or null before the cluster is founded. */
  at(slot: Slot): Configuration | null {
    if (this.list.length === 0) return null;
    const decidedBy = Math.max(1, slot - this.alpha);
    for (let i = this.list.length - 1; i >= 0; i--) {
      const entry = this.list[i] as ConfigurationAt;
      if (entry.slot <= decidedBy) return entry.configuration;
    }
    // A snapshot contains only the configurations that are still needed. The oldest of them governs here.
    return (this.list[0] as ConfigurationAt).configuration;
  }

  /**
   * Adds the configuration chosen in `slot`; slots must ascend. Returns whether it takes effect. It does not if another
   * configuration was chosen after the one that it replaces. (S11)
   */
  add(slot: Slot, configuration: Configuration): boolean {
    const latest = this.latest;
    invariant(
      !latest || slot > latest.slot,
      'S11',
      `configuration of slot ${slot} after that of ${latest?.slot}`,
    );
    if (configuration.replaces !== (latest?.slot ?? 0)) return false;
    this.list.push({ slot, configuration });
    return true;
  }

  trim(through: Slot): void {
    this.list = trimConfigurations(this.list, through);
  }

  /**
   * Restores configurations that were dropped for a log truncation that never reached the disk. The slots that are
   * still in the log need them (S9). They are restored only if none is missing between them and the oldest known one.
   */
  restore(onDisk: readonly ConfigurationAt[]): void {
    const [oldest] = this.list;
    const older = onDisk.filter(({ slot }) => slot < (oldest?.slot ?? 0));
    if (older.at(-1)?.slot === oldest?.configuration.replaces) this.list.unshift(...older);
  }

  /** Adopts the configurations of an installed snapshot. Later configurations are kept. */
  replace(list: readonly ConfigurationAt[], through: Slot): void {
    this.list = [...list, ...this.list.filter((entry) => entry.slot > through)];
  }

  /** The configuration that governs `slot`, and those chosen after it. */
  from(slot: Slot): Configuration[] {
    const current = this.at(slot);
    const first = this.list.findIndex(({ configuration }) => configuration === current);
    return first < 0 ? [] : this.list.slice(first).map(({ configuration }) => configuration);
  }

  /**
   * The ids of all members, including learners, of the configurations that govern `slot` or later slots, in ascending
   * order.
   */
  replicasFrom(slot: Slot): ReplicaId[] {
    const ids = new Set<ReplicaId>();
    for (const { members } of this.from(slot)) for (const { replicaId } of members) ids.add(replicaId);
    return [...ids].sort((a, b) => a - b);
  }

  /** Is this identity a voter in a configuration that governs `slot` or later ones? */
  isVoterFrom(slot: Slot, identity: Identity): boolean {
    return this.from(slot).some((configuration) => isVoterOf(configuration, identity));
  }

  /** True if any known configuration lists this incarnation. */
  lists(identity: Identity): boolean {
    return this.list.some(({ configuration }) => memberOf(configuration, identity) !== undefined);
  }
}
