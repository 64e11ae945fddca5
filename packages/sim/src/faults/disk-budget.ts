/**
 * Decides whether a disk may be lost now without losing anything for good. It counts the disks of all
 * machines and is exactly as tight as the promise: every configuration that is in force, or may come into
 * force, survives the loss of as many disks as it says. A disk that was lost counts until its replica has
 * been admitted again and that change is done (MEMBERSHIP.md).
 */
import type { Configuration, Member } from '@kvd/paxos';
import { quorumsOf, votingMembers } from '../judges/configurations.js';
import type { Host } from '../machine/host.js';
import type { Cluster } from '../run/cluster.js';

/** What the budget needs of the world. */
interface BudgetedWorld extends Cluster {
  /** Says which configurations may soon follow the latest one. */
  readonly operator: { prospects(latest: Configuration): Configuration[] };
}

export class DiskBudget {
  /** When a disk was lost last. */
  lastLossMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly world: BudgetedWorld) {}

  /** Spends the disk of this machine, if it may be wiped or damaged. Otherwise returns false. */
  spend(host: Host): boolean {
    if (!this.allows(host)) return false;
    this.lastLossMs = this.world.clock.nowMs;
    return true;
  }

  /** True when the disk of this machine may be wiped or damaged. */
  allows(host: Host): boolean {
    const { votes, isHopeless } = this.world;
    if (!this.isFounded(host)) return false;
    if (isHopeless) return true;
    const isLostThen = (member: Member): boolean =>
      !this.holds(member) || member.incarnation === host.identity?.incarnation;
    const done = votes.members
      .undone((member) => this.holds(member))
      .map(({ configuration }) => configuration);
    return [...done, ...this.prospects()].every(
      (configuration) =>
        votingMembers(configuration).filter(isLostThen).length <= quorumsOf(configuration).disks,
    );
  }

  /**
   * True when the disk of this incarnation exists and is whole. A twin has its disk for a while only, so it
   * does not count.
   */
  holds({ replicaId, incarnation }: Member): boolean {
    return this.world.hosts.some(
      (host) => host.id === replicaId && host.identity?.incarnation === incarnation && !host.isDiskLost,
    );
  }

  /**
   * True when another founder knows that the cluster exists. Blank founders would found a new cluster.
   * Without such a founder the machine has to be started as one that joins, as an operator would do
   * (docs/MEMBERS.md).
   */
  isRemembered(host: Host): boolean {
    const { votes, founders } = this.world;
    return founders.some(
      ({ number, identity, isDiskLost, isRemoved }) =>
        number !== host.number &&
        !isDiskLost &&
        !isRemoved &&
        identity !== null &&
        votes.knowsFounding(identity),
    );
  }

  /** Configurations that may replace the latest one before anybody can object. */
  private prospects(): Configuration[] {
    const { votes, operator, machines } = this.world;
    const { latest } = votes.chain;
    if (latest === null) return [];
    const proposed = [...votes.configurationsProposed(), ...machines.flatMap(configurationsInFlight)].filter(
      (configuration) => configuration.replaces === latest.slot,
    );
    return [...proposed, ...operator.prospects(latest.configuration)].flatMap((configuration) => [
      configuration,
      ...withWishes(configuration),
    ]);
  }

  /**
   * True when the founding survives the loss of this disk. The founding needs all founders, and no write is
   * acknowledged before it (S11). So every other founder must have it on disk. Memory does not count: a power
   * cut may come at the same time.
   */
  private isFounded(host: Host): boolean {
    const { votes, founders } = this.world;
    if (!votes.founded) return false;
    if (votes.chain.all.length > 1) return true;
    if (founders.some(({ identity }) => identity === null)) return false;
    return founders.every(
      (other) =>
        other === host ||
        other.isDiskLost ||
        (other.identity !== null && votes.knowsFounding(other.identity)),
    );
  }
}

/** Configurations that this leader has proposed and that are not chosen yet. */
function configurationsInFlight({ replica }: Host): Configuration[] {
  const flights = replica?.node['proposer']?.leadership?.['inFlight'].values() ?? [];
  return [...flights].flatMap(({ value }) => (value.type === 'configuration' ? [value.configuration] : []));
}

/** The configurations that follow when a learner that is to be promoted becomes a member. */
function withWishes(configuration: Configuration): Configuration[] {
  return configuration.members
    .filter(({ promoteTo }) => promoteTo !== undefined)
    .map((learner) => ({
      ...configuration,
      members: configuration.members
        .filter(({ replicaId }) => replicaId !== learner.replicaId && replicaId !== learner.replaces)
        .concat({ ...learner, role: learner.promoteTo ?? 'voter' }),
    }));
}
