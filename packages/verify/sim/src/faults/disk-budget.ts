/**
 * Decides whether the simulator may destroy a machine's disk now, without causing data loss that kvd does not promise
 * to survive. The fault injector asks before it wipes or damages a disk.
 *
 * Each configuration (set of members) tolerates the loss of a certain number of its voting members' disks. A loss is
 * allowed only if that limit holds for every configuration that is in force or may come into force.
 *
 * An incarnation identifies one data directory, so a replica that loses its disk returns as a new incarnation. The lost
 * disk counts against the budget until the replica has been readmitted, which means that a completed membership change
 * lists the new incarnation (MEMBERSHIP.md).
 *
 * `world.protocol` is the invariant checker that sees every disk write. Its `chain` lists the chosen configurations.
 * `initialHosts` are the machines of the initial members.
 */
import type { Configuration, Member } from '@kvd/paxos';
import { quorumsOf, votingMembers } from '../checkers/configurations.js';
import type { LogHost } from '../host/log-host.js';
import type { LogCluster } from '../run/cluster.js';

/** The parts of the simulated world that the budget uses. */
interface BudgetedWorld extends LogCluster {
  /** The simulated administrator. Returns the configurations that its membership requests may soon produce. */
  readonly operator: { possibleConfigurations(latest: Configuration): Configuration[] };
}

export class DiskBudget {
  /** The time of the most recent disk loss. */
  lastLossMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly world: BudgetedWorld) {}

  /** Like allows(), but also records the time of the loss if it is allowed. */
  tryCharge(host: LogHost): boolean {
    if (!this.allows(host)) return false;
    this.lastLossMs = this.world.clock.nowMs;
    return true;
  }

  /** True when the disk of this machine may be wiped or damaged. */
  allows(host: LogHost): boolean {
    const { protocol, isUnrecoverable } = this.world;
    if (!this.survivesBootstrapLoss(host)) return false;
    // Some scenarios deliberately lose more disks than the membership tolerates.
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
   * True if this member's disk exists and is intact. A fault can start a second, temporary machine with the same
   * replica id. Such a machine is not in `hosts`, so its disk does not count.
   */
  isIntact({ replicaId, incarnation }: Member): boolean {
    return this.world.hosts.some(
      (host) => host.id === replicaId && host.identity?.incarnation === incarnation && !host.isDiskLost,
    );
  }

  /**
   * True if an initial member other than `host` has a record that the cluster exists. If none has, initial members with
   * empty disks would bootstrap a new cluster. The caller must then start `host` in join mode, as an operator would
   * (docs/guide/OPERATIONS.md).
   */
  isClusterKnownElsewhere(host: LogHost): boolean {
    const { protocol, initialHosts } = this.world;
    return initialHosts.some(
      ({ number, identity, isDiskLost, isRemoved }) =>
        number !== host.number &&
        !isDiskLost &&
        !isRemoved &&
        identity !== null &&
        protocol.knowsBootstrap(identity),
    );
  }

  /**
   * The configurations that may still become the next one, whatever the simulator does now: those already proposed,
   * those that the operator's requests may produce, and those that follow from promoting their learners.
   */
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
   * True if the initial configuration survives the loss of this disk. Bootstrapping requires all initial members, and
   * no write is acknowledged before it completes (safety rule S11 of PROTOCOL.md: a slot's voters are known before
   * anything is proposed in it). So every other initial member must have the configuration on disk. Having it in memory
   * is not enough, because a power failure may occur at the same time.
   */
  private survivesBootstrapLoss(host: LogHost): boolean {
    const { protocol, initialHosts } = this.world;
    if (!protocol.isBootstrapped) return false;
    // A second configuration has been chosen, so bootstrapping is complete.
    if (protocol.chain.all.length > 1) return true;
    if (initialHosts.some(({ identity }) => identity === null)) return false;
    return initialHosts.every(
      (other) =>
        other === host ||
        other.isDiskLost ||
        (other.identity !== null && protocol.knowsBootstrap(other.identity)),
    );
  }
}

/** Configurations that this leader has proposed and that are not chosen yet. */
function configurationsInFlight({ log }: LogHost): Configuration[] {
  const proposals = log?.internals.node.context.proposer?.leadership?.inFlight.values() ?? [];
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
