/**
 * The fault budget for disk loss: decides whether a disk can be destroyed now without permanent data loss. It considers
 * the disks of all machines and is exactly as strict as kvd's guarantee: every configuration that is or may come into
 * force survives the loss of its stated number of disks. A lost disk counts against the budget until its replica has
 * been readmitted and that membership change is complete (MEMBERSHIP.md).
 */
import type { Configuration, Member } from '@kvd/paxos';
import { quorumsOf, votingMembers } from '../checkers/configurations.js';
import type { Host } from '../machine/host.js';
import type { Cluster } from '../run/cluster.js';

/** The parts of the simulated world that the budget uses. */
interface BudgetedWorld extends Cluster {
  /** Returns the configurations that may soon follow the latest one. */
  readonly operator: { prospects(latest: Configuration): Configuration[] };
}

export class DiskBudget {
  /** The time of the most recent disk loss. */
  lastLossMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly world: BudgetedWorld) {}

  /** Charges this machine's disk to the budget if it may be wiped or damaged. Otherwise returns false. */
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
   * True if this incarnation's disk exists and is intact. The disk of a duplicate incarnation exists only temporarily,
   * so it does not count.
   */
  holds({ replicaId, incarnation }: Member): boolean {
    return this.world.hosts.some(
      (host) => host.id === replicaId && host.identity?.incarnation === incarnation && !host.isDiskLost,
    );
  }

  /**
   * True if another founding member has a record that the cluster exists. Founding members with empty disks would
   * bootstrap a new cluster, so without such a member the machine must be started in join mode, as an operator would
   * start it (docs/MEMBERS.md).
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

  /** The configurations that may replace the latest one before it can be prevented. */
  private prospects(): Configuration[] {
    const { votes, operator, machines } = this.world;
    const { latest } = votes.chain;
    if (latest === null) return [];
    const proposed = [...votes.configurationsProposed(), ...machines.flatMap(configurationsInFlight)].filter(
      (configuration) => configuration.replaces === latest.slot,
    );
    return [...proposed, ...operator.prospects(latest.configuration)].flatMap((configuration) => [
      configuration,
      ...withPendingPromotions(configuration),
    ]);
  }

  /**
   * True if the founding configuration survives the loss of this disk. Bootstrapping requires all founding members, and
   * no write is acknowledged before it completes (S11), so every other founding member must have the configuration on
   * disk. Having it in memory is not enough, because a power failure may occur at the same time.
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
  const flights = replica?.node.proposer?.leadership?.inFlight.values() ?? [];
  return [...flights].flatMap(({ value }) => (value.type === 'configuration' ? [value.configuration] : []));
}

/** The configurations that result from promoting each learner that has a pending promotion. */
function withPendingPromotions(configuration: Configuration): Configuration[] {
  return configuration.members
    .filter(({ promoteTo }) => promoteTo !== undefined)
    .map((learner) => ({
      ...configuration,
      members: configuration.members
        .filter(({ replicaId }) => replicaId !== learner.replicaId && replicaId !== learner.replaces)
        .concat({ ...learner, role: learner.promoteTo ?? 'voter' }),
    }));
}
