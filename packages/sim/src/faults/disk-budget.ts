/**
 * The fault budget for disk loss: decides whether a disk can be destroyed now without permanent data loss. It considers
 * the disks of all machines and is exactly as strict as kvd's guarantee: every configuration that is or may come into
 * force survives the loss of its stated number of disks. A lost disk counts against the budget until its replica has
 * been readmitted and that membership change is complete (MEMBERSHIP.md).
 *
 * A configuration is a set of members. An incarnation identifies one data directory, so a replica that loses its disk
 * returns as a new incarnation.
 */
import type { Configuration, Member } from '@kvd/paxos';
import { quorumsOf, votingMembers } from '../checkers/configurations.js';
import type { Host } from '../machine/host.js';
import type { SimCluster } from '../run/cluster.js';

/** The parts of the simulated world that the budget uses. */
interface BudgetedWorld extends SimCluster {
  /** Returns the configurations that may soon follow the latest one. */
  readonly operator: { possibleConfigurations(latest: Configuration): Configuration[] };
}

export class DiskBudget {
  /** The time of the most recent disk loss. */
  lastLossMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly world: BudgetedWorld) {}

  /** Charges this machine's disk to the budget if it may be wiped or damaged. Otherwise returns false. */
  tryCharge(host: Host): boolean {
    if (!this.allows(host)) return false;
    this.lastLossMs = this.world.clock.nowMs;
    return true;
  }

  /** True when the disk of this machine may be wiped or damaged. */
  allows(host: Host): boolean {
    const { protocol, isUnrecoverable } = this.world;
    if (!this.survivesBootstrapLoss(host)) return false;
    if (isUnrecoverable) return true;
    const wouldBeLost = (member: Member): boolean =>
      !this.isIntact(member) || member.incarnation === host.identity?.incarnation;
    const constraining = protocol.members
      .constrainingConfigurations((member) => this.isIntact(member))
      .map(({ configuration }) => configuration);
    return [...constraining, ...this.possibleConfigurations()].every(
      (configuration) =>
        votingMembers(configuration).filter(wouldBeLost).length <=
        quorumsOf(configuration).tolerableDiskLosses,
    );
  }

  /**
   * True if this incarnation's disk exists and is intact. The disk of a duplicate incarnation exists only temporarily,
   * so it does not count.
   */
  isIntact({ replicaId, incarnation }: Member): boolean {
    return this.world.hosts.some(
      (host) => host.id === replicaId && host.identity?.incarnation === incarnation && !host.isDiskLost,
    );
  }

  /**
   * True if another founding member has a record that the cluster exists. Founding members with empty disks would
   * bootstrap a new cluster, so without such a member the machine must be started in join mode, as an operator would
   * start it (docs/MEMBERS.md).
   */
  isClusterKnownElsewhere(host: Host): boolean {
    const { protocol, foundingHosts } = this.world;
    return foundingHosts.some(
      ({ number, identity, isDiskLost, isRemoved }) =>
        number !== host.number &&
        !isDiskLost &&
        !isRemoved &&
        identity !== null &&
        protocol.knowsBootstrap(identity),
    );
  }

  /** The configurations that may replace the latest one before it can be prevented. */
  private possibleConfigurations(): Configuration[] {
    const { protocol, operator, machines } = this.world;
    const { latest } = protocol.chain;
    if (latest === null) return [];
    const proposed = [
      ...protocol.configurationsProposed(),
      ...machines.flatMap(configurationsInFlight),
    ].filter((configuration) => configuration.replaces === latest.slot);
    return [...proposed, ...operator.possibleConfigurations(latest.configuration)].flatMap(
      (configuration) => [configuration, ...withPendingPromotions(configuration)],
    );
  }

  /**
   * True if the founding configuration survives the loss of this disk. Bootstrapping requires all founding members, and
   * no write is acknowledged before it completes (S11), so every other founding member must have the configuration on
   * disk. Having it in memory is not enough, because a power failure may occur at the same time.
   */
  private survivesBootstrapLoss(host: Host): boolean {
    const { protocol, foundingHosts } = this.world;
    if (!protocol.isBootstrapped) return false;
    if (protocol.chain.all.length > 1) return true;
    if (foundingHosts.some(({ identity }) => identity === null)) return false;
    return foundingHosts.every(
      (other) =>
        other === host ||
        other.isDiskLost ||
        (other.identity !== null && protocol.knowsBootstrap(other.identity)),
    );
  }
}

/** Configurations that this leader has proposed and that are not chosen yet. */
function configurationsInFlight({ replica }: Host): Configuration[] {
  const proposals = replica?.node.proposer?.leadership?.inFlight.values() ?? [];
  return [...proposals].flatMap(({ value }) => (value.type === 'configuration' ? [value.configuration] : []));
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
