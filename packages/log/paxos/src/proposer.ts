/**
 * The proposer: a state machine that goes from idle through a probe (Raft: pre-vote) and phase 1 to leading, and back.
 * It owns the ballot in use.
 *
 * It never uses a ballot twice: its own acceptor promises the ballot, on disk, before a prepare is sent. It never leads
 * without the complete promises of a phase-1 quorum.
 *
 * Terms: a slot is a position in the log, and `chosenThrough` is Raft's commit index. A large promise arrives in
 * *pages*, each requested by another prepare. A configuration is the list of members; until the cluster is bootstrapped
 * there is none, only `options.initialMembers`. An incarnation is the random id of a replica's data
 * directory. S3 and S5 are safety rules of PROTOCOL.md.
 */
import { compareBallots, ZERO_BALLOT } from './ballot.js';
import { isPhase1Quorum, isVoterOf } from './configuration.js';
import type { PaxosContext } from './context.js';
import { Leadership } from './leadership.js';
import type { ProbeAnswer, PromiseMessage } from './messages.js';
import { RetransmitTimer } from './retransmit-timer.js';
import { PromiseSet } from './safe-value.js';
import type { Ballot, Identity, Incarnation, ReplicaId, Slot } from './types.js';

export type ProposerState =
  | { readonly phase: 'idle' }
  | {
      readonly phase: 'probing';
      readonly attempt: number;
      readonly ballot: Ballot;
      /** The replicas that have granted the pre-vote. */
      readonly granted: Map<ReplicaId, Incarnation>;
      waitedTicks: number;
    }
  | {
      readonly phase: 'preparing';
      readonly ballot: Ballot;
      readonly fromSlot: Slot;
      readonly promises: PromiseSet;
      /** Our own promise shows that the ballot is on disk. Only then may pages be requested. */
      onDisk: boolean;
    }
  | { readonly phase: 'leading'; readonly leadership: Leadership };

export class Proposer {
  state: ProposerState = { phase: 'idle' };
  /** That of `state`, or null in any other phase. */
  leadership: Leadership | null = null;
  private highestBallotSeen: Ballot = ZERO_BALLOT;
  private attempts = 0;
  /** The retransmit timer for the prepares of this attempt, whose promises may take a long time to arrive. */
  private retransmitTimer: RetransmitTimer;

  constructor(private readonly context: PaxosContext) {
    this.retransmitTimer = new RetransmitTimer(context.options.timing.heartbeatTicks);
  }

  /**
   * May this replica campaign? It needs an acceptor to persist the ballot, and a usable key-value state to serve
   * requests from.
   */
  get eligible(): boolean {
    const { acceptor, options } = this.context;
    return acceptor !== null && this.mayLead && (options.mayServe?.() ?? true);
  }

  /**
   * May this replica lead in the next slot? Its learner role must be running, and it must be a voter (not a witness,
   * which keeps no data). Before bootstrap, it must be an initial member that is allowed to bootstrap and
   * has not heard of an existing cluster (`bootstrappedElsewhere`). (S5)
   */
  get mayLead(): boolean {
    const { learner, configurations, options, rules } = this.context;
    if (!learner) return false;
    const configuration = configurations.at(learner.chosenThrough + 1);
    if (configuration) return rules.mayLead(configuration, this.self);
    const initialMember = options.initialMembers.find((member) => member.id === this.self.replicaId);
    const mayBootstrap = options.mayBootstrap && !this.context.bootstrappedElsewhere;
    return mayBootstrap && initialMember !== undefined && initialMember.role !== 'witness';
  }

  tick(): void {
    const { election } = this.context;
    if (this.state.phase !== 'idle' && !this.mayLead) this.stepDown();
    if (this.state.phase === 'leading') {
      if (!this.state.leadership.tick()) this.abandonAndBackOff();
      return;
    }
    if (election.tick()) {
      this.abandon();
      if (this.eligible) this.startProbe();
      return;
    }
    if (this.state.phase === 'probing') this.retransmitProbe(this.state);
    if (this.state.phase === 'preparing') this.retransmitPrepare(this.state);
  }

  /**
   * Probes (Raft: pre-vote) before a ballot is used, so that a replica that was partitioned does not depose a working
   * leader.
   */
  startProbe(): void {
    this.attempts += 1;
    const ballot = this.nextBallot();
    const granted = new Map<ReplicaId, Incarnation>();
    this.state = { phase: 'probing', attempt: this.attempts, ballot, granted, waitedTicks: 0 };
    granted.set(this.self.replicaId, this.self.incarnation);
    this.context.out.sendNow(this.otherVoters(), { type: 'probe', attempt: this.attempts, ballot });
    this.prepareIfProbeGranted();
  }

  onProbeAnswer(from: Identity, answer: ProbeAnswer): void {
    this.recordBallot(answer.promised);
    if (this.state.phase !== 'probing' || answer.attempt !== this.state.attempt) return;
    if (answer.granted) {
      this.state.granted.set(from.replicaId, from.incarnation);
      this.prepareIfProbeGranted();
    } else if (compareBallots(answer.promised, this.state.ballot) >= 0) {
      // Rejected only because the ballot is too low. Each retry uses a higher one, so this terminates.
      this.startProbe();
    }
  }

  /**
   * Phase 1a, once for all slots from the first one that is not known to be chosen.
   *
   * Persists: the ballot, as the promise of our own acceptor, before the first prepare is sent. So no ballot is used
   *   twice.
   */
  startPrepare(): void {
    const { acceptor, learner, out } = this.context;
    if (!this.eligible || !acceptor || !learner) return;
    this.endLeadership();
    const ballot = this.nextBallot();
    const fromSlot = learner.chosenThrough + 1;
    const promises = new PromiseSet(fromSlot, this.context.rules);
    this.state = { phase: 'preparing', ballot, fromSlot, promises, onDisk: false };
    this.retransmitTimer = new RetransmitTimer(this.context.options.timing.heartbeatTicks);
    acceptor.onPrepare(this.self.replicaId, { type: 'prepare', ballot, fromSlot });
    out.sendAfterPersist(this.otherVoters(), { type: 'prepare', ballot, fromSlot });
  }

  /** Handles a phase 1b message. */
  onPromise(from: Identity, promise: PromiseMessage): void {
    const state = this.state;
    if (state.phase === 'idle' || state.phase === 'probing') return;
    const { ballot, promises } = state.phase === 'leading' ? state.leadership : state;
    if (compareBallots(promise.ballot, ballot) !== 0) return;
    // `nextPageFrom` is the first slot of the next page, or null if the promise is complete. The callback identifies
    // slots for which a quorum has already promised; a late promise's unchosen entries in those slots are ignored.
    const nextPageFrom = promises.add(
      from,
      promise,
      (slot) => state.phase === 'leading' && state.leadership.hasPromisesFor(slot),
    );
    this.leadership?.onPromise();
    this.context.learner?.recordPeerProgress(from.replicaId, promise.chosenThrough);
    if (state.phase === 'preparing') {
      this.context.election.resetTimer();
      if (from.replicaId !== this.self.replicaId) this.retransmitTimer.onResponse();
    }
    if (from.replicaId === this.self.replicaId && state.phase === 'preparing') state.onDisk = true;
    if (nextPageFrom !== null) this.requestPage(from.replicaId, ballot, nextPageFrom);
  }

  /** A large message is being received from a peer. It may be the promise, or a message queued ahead of it. */
  onPartialFrame(peer: ReplicaId): void {
    this.leadership?.onPartialFrame(peer);
    if (this.state.phase !== 'preparing' || this.state.promises.isComplete(peer)) return;
    this.retransmitTimer.holdOff();
    this.context.election.holdOff();
  }

  /** Makes whatever progress has become possible. Called after every input. */
  pump(): void {
    if (this.state.phase === 'preparing') this.leadIfPromised(this.state);
    // False means that another leader's value won a slot that we proposed in.
    if (this.leadership?.pump() === false) this.abandonAndBackOff();
  }

  /** Another replica uses or promised a higher ballot. Ours can get nothing more chosen. */
  onHigherBallot(ballot: Ballot): void {
    this.recordBallot(ballot);
    const ownBallot = this.ballot;
    if (ownBallot && compareBallots(ballot, ownBallot) > 0) this.abandonAndBackOff();
  }

  /** Starts a linearizable read, or refuses it if we do not lead. `token` is the caller's id for the read. */
  onRead(token: number): void {
    const leadership = this.leadership;
    if (leadership) leadership.onRead(token);
    else this.context.out.refusedReads.push(token);
  }

  /**
   * Transfers leadership to `target`, or to the most up-to-date voter if it is null. The target skips the probe,
   * because the others would reject it while they still hear from us.
   */
  transferTo(target: ReplicaId | null): void {
    const leadership = this.leadership;
    if (!leadership) return;
    const to = target ?? this.bestSuccessor();
    if (to !== null) this.context.out.sendNow([to], { type: 'take-over', ballot: leadership.ballot });
    this.abandon();
    this.context.election.onLeadershipTransferred();
  }

  /**
   * This replica is no longer a voter. It transfers leadership, so that the others do not have to wait for a timeout.
   */
  private stepDown(): void {
    if (this.leadership && this.context.learner) this.transferTo(null);
    else this.abandonAndBackOff();
  }

  /** Abandons the current campaign or leadership, and retries after a random backoff. */
  abandonAndBackOff(): void {
    this.abandon();
    this.context.election.backOff();
  }

  /** Abandons the current campaign or leadership. */
  abandon(): void {
    this.endLeadership();
    this.state = { phase: 'idle' };
    this.context.out.dropProposer();
  }

  get ballot(): Ballot | null {
    switch (this.state.phase) {
      case 'idle':
      case 'probing':
        return null;
      case 'preparing':
        return this.state.ballot;
      case 'leading':
        return this.state.leadership.ballot;
    }
  }

  private recordBallot(ballot: Ballot): void {
    if (compareBallots(ballot, this.highestBallotSeen) > 0) this.highestBallotSeen = ballot;
  }

  /** The probe may have been lost, or have arrived while its receiver still had a leader. */
  private retransmitProbe(state: Extract<ProposerState, { phase: 'probing' }>): void {
    state.waitedTicks += 1;
    if (state.waitedTicks % this.context.options.timing.heartbeatTicks !== 0) return;
    const { attempt, ballot, granted } = state;
    const missing = this.otherVoters().filter((id) => !granted.has(id));
    this.context.out.sendNow(missing, { type: 'probe', attempt, ballot });
  }

  private prepareIfProbeGranted(): void {
    if (this.state.phase === 'probing' && this.isPhase1Quorum(this.state.granted)) this.startPrepare();
  }

  private leadIfPromised(state: Extract<ProposerState, { phase: 'preparing' }>): void {
    const { learner } = this.context;
    if (!learner || !this.isPhase1Quorum(state.promises.votes())) return;
    // Slots that others know to be chosen are learned before anything is proposed. (S3)
    if (learner.chosenThrough < state.promises.chosenThrough) {
      learner.fetchMore();
      return;
    }
    this.leadership = new Leadership(this.context, learner, state.ballot, state.promises);
    this.state = { phase: 'leading', leadership: this.leadership };
  }

  private retransmitPrepare(state: Extract<ProposerState, { phase: 'preparing' }>): void {
    if (!state.onDisk || !this.retransmitTimer.tick()) return;
    for (const id of this.otherVoters()) {
      if (!state.promises.isComplete(id)) this.requestPage(id, state.ballot, state.promises.nextPageFrom(id));
    }
  }

  private requestPage(id: ReplicaId, ballot: Ballot, fromSlot: Slot): void {
    const { acceptor, out } = this.context;
    if (id !== this.self.replicaId) out.sendNow([id], { type: 'prepare', ballot, fromSlot });
    else acceptor?.onPrepare(id, { type: 'prepare', ballot, fromSlot });
  }

  /**
   * To bootstrap the cluster, every initial member must respond, because the initial configuration lists their
   * incarnations.
   */
  private isPhase1Quorum(votes: ReadonlyMap<ReplicaId, Incarnation>): boolean {
    const { configurations, learner, options } = this.context;
    const configuration = configurations.at((learner?.chosenThrough ?? 0) + 1);
    if (configuration) return isPhase1Quorum(configuration, votes);
    return (
      options.initialMembers.length > 0 && options.initialMembers.every((member) => votes.has(member.id))
    );
  }

  /** A ballot above all that we have promised or seen, and above those of the commands that we have applied. */
  private nextBallot(): Ballot {
    const promised = this.context.acceptor?.promised ?? ZERO_BALLOT;
    const highest = compareBallots(promised, this.highestBallotSeen) > 0 ? promised : this.highestBallotSeen;
    const counter = Math.max(highest.counter, this.context.options.appliedCounter?.() ?? 0);
    return this.context.rules.nextBallot({ ...highest, counter }, this.self);
  }

  private bestSuccessor(): ReplicaId | null {
    const { configurations, learner } = this.context;
    const configuration = configurations.at((learner?.chosenThrough ?? 0) + 1);
    let best: ReplicaId | null = null;
    for (const member of configuration?.members ?? []) {
      if (member.role !== 'voter' || member.replicaId === this.self.replicaId) continue;
      const memberChosenThrough = learner?.peerChosenThrough(member.replicaId) ?? 0;
      if (best === null || memberChosenThrough > (learner?.peerChosenThrough(best) ?? 0))
        best = member.replicaId;
    }
    return best;
  }

  private endLeadership(): void {
    const leadership = this.leadership;
    this.leadership = null;
    if (leadership) this.context.out.refusedReads.push(...leadership.reads.takeAll());
  }

  private otherVoters(): ReplicaId[] {
    const { configurations, learner, options } = this.context;
    const configuration = configurations.at((learner?.chosenThrough ?? 0) + 1);
    const ids = configuration
      ? configuration.members
          .filter((member) => isVoterOf(configuration, member))
          .map((member) => member.replicaId)
      : options.initialMembers.map((member) => member.id);
    return ids.filter((id) => id !== this.self.replicaId);
  }

  private get self(): Identity {
    return this.context.options.identity;
  }
}
