/**
 * The simulated operator of the cluster. It starts the machines that are to join, and retries membership changes until
 * they complete or cannot succeed. If the cluster does not automatically readmit replicas with a new disk, the operator
 * does so. It knows the current membership and sends the same requests as kvctl.
 *
 * A requested change may still take effect later. `possibleConfigurations` returns the configurations that could
 * result, so that no disk that one of them needs is destroyed.
 *
 * A spare is a machine that has not joined yet. An incarnation is the identity of a data directory: a replica with a
 * new disk has a new incarnation, and must be readmitted before it votes. `protocol.chain` lists the configurations
 * chosen so far, and `chain.members` are those of the latest. Faults end at `plan.faultsEndMs`.
 */
import { clusterVersionOf, type Configuration, type Member, type ReplicaId } from '@kvd/paxos';
import {
  ERRORS,
  type MemberChange,
  type MembersReport,
  type MembersRequest,
  type Response,
} from '@kvd/store-protocol';
import type { DiskBudget } from '../faults/disk-budget.js';
import { safety } from '../checkers/violation.js';
import type { LogHost } from '../host/log-host.js';
import type { PlannedMemberChange, Plan } from '../plan/plan.js';
import { type LogCluster, findTarget } from '../run/cluster.js';
import type { Random } from '../run/random.js';

/** The parts of the simulated world that the operator uses. */
interface OperatorWorld extends LogCluster {
  /** Sends a request to a machine that is up. The response may never come. */
  requestMembers(
    to: ReplicaId,
    requestId: number,
    request: MembersRequest,
    done: (response: Response) => void,
  ): void;
  /** Decides whether the cluster can survive the loss of another disk. */
  readonly budget: DiskBudget;
}

/** Within this time, every replica detects that a machine has died, because its connections are found to be dead. */
const FAILURE_DETECTION_MS = 2000;
/** The operator gives up on a change that the cluster has refused more often than this. */
const REFUSALS_MAX = 12;

interface RequestedChange {
  readonly change: MemberChange;
  readonly deadlineMs: number;
  refusals: number;
  /** The change may take effect until this time, even if the response indicated otherwise. */
  mayApplyUntilMs: number;
  /** The replica that received the last attempt, or 0 before the first. */
  lastReplica: ReplicaId;
  isFinished: boolean;
}

export class Operator {
  /** The changes that completed (`refused` is empty) or were given up after refusals (`refused` is the last error). */
  readonly finished: { readonly change: MemberChange; readonly refused: string }[] = [];
  private readonly requestedChanges: RequestedChange[] = [];
  private nextRequestId = 1;

  constructor(
    private readonly world: OperatorWorld,
    private readonly random: Random,
  ) {}

  get isIdle(): boolean {
    return this.requestedChanges.every(({ isFinished }) => isFinished);
  }

  request(planned: PlannedMemberChange): void {
    if (planned.type === 'finalize-upgrade') this.assertUpgradeIsHeld();
    const change = this.changeFor(planned);
    // No new change is requested after the faults have ended.
    if (change !== null) this.begin(change, this.world.plan.faultsEndMs);
  }

  /** A plan finalizes its upgrade once. Until then, the cluster must stay at the version that it started with. */
  private assertUpgradeIsHeld(): void {
    const { initial, all } = this.world.protocol.chain;
    const initialVersion = initial === null ? 0 : clusterVersionOf(initial);
    const raised = all.find(({ configuration }) => clusterVersionOf(configuration) > initialVersion);
    if (raised !== undefined)
      throw safety('level', `slot ${raised.slot} raised the cluster version while the upgrade was held`);
  }

  /** Periodically readmits replicas that have a new disk, for clusters that do not do so automatically. */
  readmitLost(): void {
    const { world } = this;
    for (const { replicaId } of world.protocol.chain.members) {
      const isRequested = this.requestedChanges.some(
        ({ change, isFinished }) =>
          !isFinished && change.type === 'readmit' && change.replicaId === replicaId,
      );
      if (this.hasNewIncarnation(replicaId) && !isRequested)
        this.begin({ type: 'readmit', replicaId }, Number.POSITIVE_INFINITY);
    }
    world.clock.after(world.plan.electionTimeoutMs * 2, () => this.readmitLost());
  }

  /**
   * Gives a new disk to replicas that were notified of their removal just as they were being added again. Such a
   * replica has stopped permanently, but the configuration lists it as a learner.
   */
  reinstallRemoved(): void {
    const { protocol, hosts, clock, plan } = this.world;
    for (const { replicaId, incarnation, role } of protocol.chain.members) {
      const host = hosts[replicaId - 1];
      if (host?.isRemoved !== true) continue;
      const isListedAsLearner = role === 'learner' && host.identity?.incarnation === incarnation;
      if (!isListedAsLearner) continue;
      // Its old directory cannot be opened any more, so nothing is lost with it.
      host.replaceDisk();
      host.install();
    }
    clock.after(plan.electionTimeoutMs * 2, () => this.reinstallRemoved());
  }

  /** True if the replica is a member and runs with a different disk (incarnation) than the configuration lists. */
  private hasNewIncarnation(id: ReplicaId): boolean {
    const { protocol, hosts } = this.world;
    const host = hosts[id - 1];
    const member = protocol.chain.members.find(({ replicaId }) => replicaId === id);
    return member !== undefined && host?.isUp === true && host.identity?.incarnation !== member.incarnation;
  }

  /**
   * Starts a spare, or restarts a removed replica with a new disk. Returns null if the cluster cannot afford to lose
   * the removed replica's old disk now.
   */
  start(host: LogHost): LogHost | null {
    if (host.isInstalled && !host.isRemoved) return host;
    if (host.isRemoved) {
      if (!this.world.budget.allows(host)) return null;
      host.replaceDisk();
    }
    host.install();
    return host;
  }

  /** The configurations that may soon follow `latest`: after each pending change alone, and after all of them. */
  possibleConfigurations(latest: Configuration): Configuration[] {
    const { nowMs } = this.world.clock;
    const pendingChanges = this.requestedChanges.filter(
      ({ isFinished, mayApplyUntilMs }) => !isFinished || mayApplyUntilMs > nowMs,
    );
    const afterEachChange = pendingChanges.map(({ change }) => this.configurationAfter(latest, change));
    return [
      ...afterEachChange,
      pendingChanges.reduce((before, { change }) => this.configurationAfter(before, change), latest),
    ];
  }

  private begin(change: MemberChange, latestDeadlineMs: number): void {
    const { clock, plan, eventLog } = this.world;
    eventLog.trace('operator', () => `requests ${JSON.stringify(change)}`);
    const deadlineMs = Math.min(latestDeadlineMs, clock.nowMs + plan.electionTimeoutMs * 40);
    const requested = {
      change,
      deadlineMs,
      refusals: 0,
      mayApplyUntilMs: 0,
      lastReplica: 0,
      isFinished: false,
    };
    this.requestedChanges.push(requested);
    this.attempt(requested);
  }

  /** Sends the change to some replica, or tries again later, unless the change is overdue or no longer needed. */
  private attempt(requested: RequestedChange): void {
    const { world, random } = this;
    const { clock, plan } = world;
    if (requested.isFinished) return;
    const { change } = requested;
    const haveFaultsEnded = clock.nowMs > plan.faultsEndMs;
    const isObsolete =
      haveFaultsEnded && change.type === 'readmit' && !this.hasNewIncarnation(change.replicaId);
    if (clock.nowMs > requested.deadlineMs || isObsolete) {
      requested.isFinished = true;
      return;
    }
    const retry = (): void => {
      clock.after(plan.electionTimeoutMs * random.between(0.3, 1.5), () => this.attempt(requested));
    };
    const host = this.pickReceiver(requested.lastReplica);
    // A careful operator checks first, and does not remove a voter right after a disk was lost.
    if (!host.isUp || clock.nowMs < world.budget.lastLossMs + FAILURE_DETECTION_MS) return retry();
    this.send(requested, host, retry);
  }

  /** Picks a random machine, but never the same twice in a row: a joining replica may have no leader for long. */
  private pickReceiver(lastReplica: ReplicaId): LogHost {
    const { hosts } = this.world;
    const host = this.random.pick(hosts);
    if (host.id !== lastReplica) return host;
    // Ids start at 1, so the machine at index `host.id` is the next one.
    return hosts[host.id % hosts.length] ?? host;
  }

  /** Sends the change to `host`, and calls `onTimeout` if no response arrives. */
  private send(requested: RequestedChange, host: LogHost, onTimeout: () => void): void {
    const { clock, plan } = this.world;
    const { change } = requested;
    requested.lastReplica = host.id;
    const timeoutMs = plan.electionTimeoutMs * 4;
    // `plan: true` would be a dry run.
    const request = { type: 'members', timeoutMs, change, plan: false, force: false } as const;
    const requestId = this.nextRequestId++;
    // A generous bound, because the request may wait in a stalled process long after its timeout.
    requested.mayApplyUntilMs = clock.nowMs + timeoutMs * 4 + FAILURE_DETECTION_MS + longestStallMs(plan) * 2;
    let isWaiting = true;
    this.world.requestMembers(host.id, requestId, request, (response) => {
      if (isWaiting && !requested.isFinished) this.onResponse(requested, response);
      isWaiting = false;
    });
    clock.after(timeoutMs * 1.5, () => {
      if (isWaiting) onTimeout();
      isWaiting = false;
    });
  }

  private onResponse(requested: RequestedChange, response: Response): void {
    const { world, random } = this;
    const { change } = requested;
    if (response.type === 'members') {
      requested.isFinished = true;
      this.checkReport(response.report);
      this.finished.push({ change, refused: '' });
      return;
    }
    if (response.type !== 'error')
      throw safety('answers', `a membership request got the unexpected response ${response.type}`);
    const isRefusal = response.code === 'KVD_MEMBERS_REFUSED';
    if (!isRefusal && !ERRORS[response.code].retry)
      throw safety(
        'answers',
        `${JSON.stringify(change)} got the unexpected error ${response.code}: ${response.message}`,
      );
    if (isRefusal) requested.refusals += 1;
    if (requested.refusals > REFUSALS_MAX) {
      requested.isFinished = true;
      this.finished.push({ change, refused: response.message });
      return;
    }
    world.clock.after(world.plan.electionTimeoutMs * random.between(0.5, 2), () => this.attempt(requested));
  }

  /**
   * Compares a membership report with the chosen configuration, and verifies that a change reported as complete really
   * is.
   */
  private checkReport({ slot, done, members }: MembersReport): void {
    const { chain, members: membershipChecker } = this.world.protocol;
    const entry = chain.all.find((one) => one.slot === slot);
    const reported = members.map(({ id, role, incarnation }) => `${id} ${role} ${incarnation}`).join(', ');
    const expected = entry?.configuration.members
      .map(({ replicaId, role, incarnation }) => `${replicaId} ${role} ${incarnation}`)
      .join(', ');
    if (entry === undefined || reported !== expected)
      throw safety(
        'answers',
        `as of slot ${slot} the members are ${expected}, but a report says ${reported}`,
      );
    if (done && !membershipChecker.isKnownToQuorum(entry))
      throw safety(
        'done',
        `a report says that the change of slot ${slot} is done, but no prepare quorum has it on disk`,
      );
  }

  /** Adapts a planned change to the current membership. Returns null if it needs a machine and none can join. */
  private changeFor(planned: PlannedMemberChange): MemberChange | null {
    if (!('replica' in planned)) return planned;
    if (planned.type === 'add') {
      const host = this.pickJoiner(planned.replica);
      // `replaces` is the id of the member to remove, or 0 for none.
      return host && { type: 'add', replicaId: host.id, promote: planned.promote, replaces: 0 };
    }
    if (planned.type === 'replace') {
      const host = this.pickJoiner(planned.replica);
      const { id: replaces } = findTarget(this.world, planned.replaces);
      return host && { type: 'add', replicaId: host.id, promote: true, replaces };
    }
    const { id } = findTarget(this.world, planned.replica);
    if (planned.type === 'promote') return { type: 'promote', replicaId: this.pickLearner(id) };
    return { type: planned.type, replicaId: id };
  }

  /** Picks a machine that is not a member, and starts it if necessary. Returns null if none can join now. */
  private pickJoiner(preferred: ReplicaId): LogHost | null {
    const { world } = this;
    const { chain } = world.protocol;
    const candidates = world.hosts.filter((host) => {
      if (chain.members.some(({ replicaId }) => replicaId === host.id)) return false;
      // A removed replica that has not yet learned of its removal may still be needed.
      return !host.isInstalled || host.isRemoved || !chain.everIncluded(host.identity);
    });
    const host = candidates.find(({ id }) => id === preferred) ?? candidates[0];
    return host === undefined ? null : this.start(host);
  }

  private pickLearner(preferred: ReplicaId): ReplicaId {
    const learners = this.world.protocol.chain.members.filter(({ role }) => role === 'learner');
    const chosen = learners.find(({ replicaId }) => replicaId === preferred) ?? learners[0];
    return chosen?.replicaId ?? preferred;
  }

  /** Predicts the effect of a change on quorums. A demoted member no longer votes, so it counts as removed. */
  private configurationAfter(configuration: Configuration, change: MemberChange): Configuration {
    const { members } = configuration;
    const without = (...ids: ReplicaId[]): Member[] =>
      members.filter(({ replicaId }) => !ids.includes(replicaId));
    switch (change.type) {
      case 'remove':
      case 'demote':
        return { ...configuration, members: without(change.replicaId) };
      case 'accept-quorum':
        return { ...configuration, acceptQuorum: change.size };
      case 'add':
      case 'promote': {
        const { replicaId } = change;
        const role = this.world.plan.witnesses.includes(replicaId) ? 'witness' : 'voter';
        const incarnation = this.world.hosts[replicaId - 1]?.identity?.incarnation ?? '';
        const replacedId = change.type === 'add' ? change.replaces : 0;
        return {
          ...configuration,
          members: [...without(replicaId, replacedId), { replicaId, incarnation, address: '', role }],
        };
      }
      case 'readmit':
      case 'move-leader':
      case 'prefer-leader':
      case 'finalize-upgrade':
        return configuration;
    }
  }
}

/** The longest time for which a fault may stall a process. */
function longestStallMs({ faults }: Plan): number {
  return Math.max(0, ...faults.map((fault) => ('forMs' in fault ? fault.forMs : 0)));
}
