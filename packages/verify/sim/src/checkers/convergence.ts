/**
 * The simulator's check that the membership has settled by the end of a run. It derives the members from the chosen
 * configurations, and reports whether all automatic changes have finished: replicas that lost their disk are readmitted
 * with their new data directory (incarnation), learners are promoted, removed replicas have stopped, and a quorum knows
 * the last membership change.
 */
import type { Configuration } from '@kvd/paxos';
import type { LogHost } from '../host/log-host.js';
import { quorumsOf } from './configurations.js';
import type { LogCluster } from '../run/cluster.js';

/** The parts of the simulated world that the convergence check uses. */
interface ConvergenceWorld<Host extends LogHost> extends LogCluster<Host> {
  /** The simulated administrator, who requests membership changes. */
  readonly operator: { readonly isIdle: boolean };
}

export class ConvergenceCheck<Host extends LogHost> {
  constructor(private readonly world: ConvergenceWorld<Host>) {}

  /** The machines of the members in the latest configuration. */
  get members(): Host[] {
    const { protocol, hosts } = this.world;
    return hosts.filter(({ id }) => protocol.chain.members.some(({ replicaId }) => replicaId === id));
  }

  /** The members that have a state machine, that is, all but the witnesses. */
  get dataMembers(): Host[] {
    return this.members.filter(({ isWitness }) => !isWitness);
  }

  /** Describes the first automatic change that is still outstanding, or is empty if the membership has converged. */
  get pendingChange(): string {
    const { protocol, hosts, operator } = this.world;
    const { latest } = protocol.chain;
    if (latest === null) return 'the cluster is not bootstrapped';
    const { slot, configuration } = latest;
    for (const { replicaId, incarnation, promoteTo, replaces } of configuration.members) {
      const who = `replica ${replicaId}`;
      const host = hosts[replicaId - 1];
      if (host?.isUp !== true) return `${who} is not up`;
      if (host.identity?.incarnation !== incarnation) return `${who} lost its disk and was not readmitted`;
      if (promoteTo === undefined) continue;
      // The member is a learner that awaits promotion. Build the configuration that would result, without the member
      // that it `replaces`.
      const members = configuration.members.filter((other) => other.replicaId !== replaces);
      const promoted = members.map((other) =>
        other.replicaId === replicaId ? { ...other, role: promoteTo } : other,
      );
      if (hasValidQuorums({ ...configuration, members: promoted }))
        return `${who} was not promoted to ${promoteTo}`;
    }
    for (const host of hosts) {
      const isMember = configuration.members.some(({ replicaId }) => replicaId === host.id);
      // A replica that was added and removed again while it was receiving a snapshot never learns that it was a member.
      const wasMember =
        host.identity !== null && protocol.directories.recordOf(host.identity).hasAppliedOwnMembership;
      if (!isMember && host.isUp && wasMember && this.isConnectedToMember(host))
        return `replica ${host.id} was removed and has not stopped`;
    }
    if (!protocol.members.isKnownToQuorum(latest))
      return `the membership change in slot ${slot} is not complete`;
    return operator.isIdle ? '' : 'the operator is waiting for a response';
  }

  /**
   * True if some member is connected to this machine. A removed replica without such a connection cannot be told of its
   * removal, for instance if all the members that it knows have left too.
   */
  private isConnectedToMember({ identity }: LogHost): boolean {
    return this.members.some(
      ({ log }) => identity !== null && log?.internals.neighbors.find(identity) !== undefined,
    );
  }
}

/**
 * True if there are enough voters for an accept quorum, and no quorum can consist only of witnesses, which store no
 * data. If a promotion would make this false, the learner rightly stays a learner.
 */
function hasValidQuorums(configuration: Configuration): boolean {
  const { accept, prepare, voters } = quorumsOf(configuration);
  const witnesses = configuration.members.filter(({ role }) => role === 'witness').length;
  return accept <= voters && witnesses < accept && witnesses < prepare;
}
