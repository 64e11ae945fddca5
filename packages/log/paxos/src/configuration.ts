/**
 * Configurations and quorums: which members vote on a slot (a log position), and how many votes are enough. A
 * configuration is the list of members, stored as a value in the log. Votes are counted here and nowhere else.
 *
 * A vote counts only if the slot's configuration lists both the voter's replica id and its incarnation, the random id
 * of its data directory (safety rule S5 in PROTOCOL.md). So a replica that lost its disk, and its promises with it,
 * does not count until a configuration lists its new incarnation.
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

/** Includes witnesses, which vote but keep no copy of the data. */
export function votersOf(configuration: Configuration): Member[] {
  return configuration.members.filter((member) => member.role !== 'learner');
}

/** The same as `votersOf(configuration).length`, without building the list. */
function countVoters(configuration: Configuration): number {
  let count = 0;
  for (const { role } of configuration.members) if (role !== 'learner') count += 1;
  return count;
}

/** `level` is the stored name of the cluster version, which says what features all members support. */
export function clusterVersionOf(configuration: Configuration | null | undefined): number {
  return configuration?.level ?? 0;
}

/** The member with this replica id and incarnation, if the configuration lists it. */
export function memberOf(configuration: Configuration, identity: Identity): Member | undefined {
  for (const member of configuration.members)
    if (member.replicaId === identity.replicaId && member.incarnation === identity.incarnation) return member;
  return undefined;
}

export function isVoterOf(configuration: Configuration, identity: Identity): boolean {
  const member = memberOf(configuration, identity);
  return member !== undefined && member.role !== 'learner';
}

/** More than half: 2 of 2, 2 of 3, 3 of 4, 3 of 5. */
export function majorityOf(count: number): number {
  return Math.floor(count / 2) + 1;
}

/** An `acceptQuorum` of 0 means a majority. Any other number is an explicit size, as in Flexible Paxos. */
export function phase2Size(configuration: Configuration): number {
  return configuration.acceptQuorum || majorityOf(countVoters(configuration));
}

/**
 * Every phase-1 quorum intersects every phase-2 quorum, because their sizes add up to more than the number of voters.
 */
export function phase1Size(configuration: Configuration): number {
  const voters = countVoters(configuration);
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

/**
 * For log truncation (S9): drops the configurations that govern only slots up to `through`. A configuration governs
 * from `alpha` slots after its own slot until the next one takes effect.
 */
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
 * alpha by the initial configuration, which is chosen in slot 1.
 *
 * Everything through s - alpha is known before anything is proposed or accepted in s. So proposer and
 * acceptors agree about who votes on s.
 */
export class ConfigurationSequence {
  all: readonly ConfigurationAt[] = [];
  latest: ConfigurationAt | undefined;
  /** False until this replica knows the initial configuration, that is, knows that the cluster is bootstrapped. */
  isBootstrapped = false;
  alpha = 1;

  constructor(recovered: readonly ConfigurationAt[]) {
    this.set([...recovered]);
  }

  private set(list: readonly ConfigurationAt[]): void {
    this.all = list;
    this.latest = list.at(-1);
    this.isBootstrapped = list.length > 0;
    this.alpha = list[0]?.configuration.alpha ?? 1;
  }

  /** The configuration that governs `slot`, or null before the cluster is bootstrapped. */
  at(slot: Slot): Configuration | null {
    if (this.all.length === 0) return null;
    const decidedBy = Math.max(1, slot - this.alpha);
    for (let i = this.all.length - 1; i >= 0; i--) {
      const entry = this.all[i] as ConfigurationAt;
      if (entry.slot <= decidedBy) return entry.configuration;
    }
    // A snapshot contains only the configurations that are still needed. The oldest of them governs here.
    return (this.all[0] as ConfigurationAt).configuration;
  }

  /**
   * Adds the configuration chosen in `slot`; slots must ascend. Returns whether it takes effect. This works like a
   * compare-and-swap: the configuration is ignored unless its `replaces` is the slot of the latest configuration. (S11)
   */
  add(slot: Slot, configuration: Configuration): boolean {
    const latest = this.latest;
    invariant(
      !latest || slot > latest.slot,
      'S11',
      `configuration of slot ${slot} after that of ${latest?.slot}`,
    );
    if (configuration.replaces !== (latest?.slot ?? 0)) return false;
    this.set([...this.all, { slot, configuration }]);
    return true;
  }

  trim(through: Slot): void {
    this.set(trimConfigurations(this.all, through));
  }

  /**
   * Undoes `trim()` when the log truncation that it prepared never reached the disk, by restoring the dropped
   * configurations from `onDisk`. The slots that are still in the log need them (S9). They are restored only if none is
   * missing between them and the oldest known one.
   */
  restore(onDisk: readonly ConfigurationAt[]): void {
    const [oldest] = this.all;
    const older = onDisk.filter(({ slot }) => slot < (oldest?.slot ?? 0));
    if (older.at(-1)?.slot === oldest?.configuration.replaces) this.set([...older, ...this.all]);
  }

  /** Adopts the configurations of a snapshot taken at slot `through`. Those chosen after that slot are kept. */
  replace(list: readonly ConfigurationAt[], through: Slot): void {
    this.set([...list, ...this.all.filter((entry) => entry.slot > through)]);
  }

  /** The configuration that governs `slot`, and those chosen after it. */
  from(slot: Slot): Configuration[] {
    const current = this.at(slot);
    const first = this.all.findIndex(({ configuration }) => configuration === current);
    return first < 0 ? [] : this.all.slice(first).map(({ configuration }) => configuration);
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
    const current = this.at(slot);
    for (let i = this.all.length - 1; i >= 0; i--) {
      const { configuration } = this.all[i] as ConfigurationAt;
      if (isVoterOf(configuration, identity)) return true;
      if (configuration === current) break;
    }
    return false;
  }

  /** True if any known configuration lists this incarnation. */
  listsMember(identity: Identity): boolean {
    return this.all.some(({ configuration }) => memberOf(configuration, identity) !== undefined);
  }
}
