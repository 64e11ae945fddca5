/**
 * Leadership transfer (`move-leader`). The leader steps down and asks its successor to campaign. That can fail: the
 * message may be lost, or the successor may stall until another replica has won an election.
 *
 * Rule: the request is answered only when this replica has heard from the next leader. If that is the wrong replica,
 *   the request is forwarded to it, and it transfers leadership in turn.
 * Why it terminates: each failure leaves the cluster without a leader for an election timeout. So a replica refuses to
 *   transfer to a successor for which it has just failed twice.
 */
import type { ReplicaId } from '@kvd/paxos';
import type { MembersReport } from '@kvd/protocol';
import type { PendingRequest } from '../requests/pending-request.js';
import type { MembershipDependencies } from './dependencies.js';

const FAILURES_MAX = 2;
/** Failures are forgotten after this many election timeouts without another one. */
const FORGET_AFTER_ELECTIONS = 25;

export interface LeadershipTransferRequest {
  readonly pending: PendingRequest;
  readonly successor: ReplicaId;
  /** False if the request names no replica, so that any other leader satisfies it. */
  readonly hasExplicitTarget: boolean;
  /** The members as the leader knew them. Once it has stepped down, they no longer report to it. */
  readonly report: MembersReport;
}

interface Failures {
  readonly count: number;
  readonly forgetAtTick: number;
}

export class LeadershipTransfer {
  private inProgress: LeadershipTransferRequest | null = null;
  private readonly failures = new Map<ReplicaId, Failures>();
  private ticks = 0;

  constructor(private readonly deps: MembershipDependencies) {}

  /** Why leadership may not be transferred to `successor` now, or '' if it may. */
  whyRefused(successor: ReplicaId): string {
    const count = this.failures.get(successor)?.count ?? 0;
    if (count < FAILURES_MAX) return '';
    return `replica ${successor} was asked ${count} times to take over leadership, and did not: see its log, and try again later`;
  }

  begin(request: LeadershipTransferRequest): void {
    this.inProgress = request;
    // The outcome is unknown until there is a next leader.
    request.pending.mayHaveEffect = true;
    this.deps.node.step({ type: 'transfer', to: request.successor });
  }

  /** Finishes the transfer in progress once a next leader is known. `node.leader` is 0 until then. */
  tick(): void {
    const { node, identity } = this.deps;
    this.ticks += 1;
    for (const [id, { forgetAtTick }] of this.failures)
      if (id === node.leader || this.ticks >= forgetAtTick) this.failures.delete(id);
    const request = this.inProgress;
    const isSelf = node.leader === identity.replicaId;
    // If this replica was reelected, wait until it is established: it knows all that earlier ballots chose.
    if (request === null || node.leader === 0 || (isSelf && !node.isEstablished)) return;
    this.inProgress = null;
    const isFulfilled = request.hasExplicitTarget ? node.leader === request.successor : !isSelf;
    if (isFulfilled) this.succeed(request, node.leader);
    else this.retry(request, node.leader);
  }

  private succeed({ pending, report }: LeadershipTransferRequest, leader: ReplicaId): void {
    const members = report.members.map((member) => ({ ...member, leader: member.id === leader }));
    const [preferredSite] = report.preferredSites ?? [];
    const leaderPinned =
      preferredSite !== undefined && members.find(({ id }) => id === leader)?.site !== preferredSite;
    const note = leaderPinned
      ? '; it stays there until it fails, or until the leader preference is set again'
      : '';
    const message = `leadership was transferred to replica ${leader}${note}`;
    pending.reply({ type: 'members', report: { ...report, leader, members, message, leaderPinned } });
  }

  private retry({ pending, successor }: LeadershipTransferRequest, leader: ReplicaId): void {
    const { deps } = this;
    const count = (this.failures.get(successor)?.count ?? 0) + 1;
    const forgetAtTick = this.ticks + FORGET_AFTER_ELECTIONS * deps.toTicks(deps.options.electionTimeoutMs);
    this.failures.set(successor, { count, forgetAtTick });
    deps.tracer.event('warn', 'leader-hand-over-failed', { to: successor, leader });
    pending.mayHaveEffect = false;
    pending.waitReason = `replica ${successor} did not take over leadership`;
    deps.retryRequest(pending, pending.waitReason);
  }
}
