/**
 * The active leader: pipelined phase 2, no-ops for free slots, heartbeats, and read rounds (Raft: ReadIndex). It exists only
 * while it holds the promises of a phase-1 quorum, and proposes in a slot only what those promises allow. (Paxos Made
 * Simple, 3)
 *
 * Terms: a slot is a position in the log, and `chosenThrough` is Raft's commit index. A configuration is the list of
 * members; it takes effect `alpha` slots after its own slot. An incarnation is the random id of a replica's data
 * directory. A *round* is one numbered broadcast of heartbeats; the responses confirm reads, and show which earlier
 * messages a member has received. A large promise arrives in *pages*, each requested by another prepare. A *notice*
 * tells a follower the new `chosenThrough` between heartbeats. S1, S3 and so on are the safety rules of PROTOCOL.md;
 * each follows the sentence that states it.
 */
import { compareBallots } from './ballot.js';
import { isPhase2Quorum, type Votes } from './configuration.js';
import type { PaxosContext } from './context.js';
import { HOLD_OFF_TIMEOUTS } from './election.js';
import { InvariantError, invariant } from './invariant.js';
import type { Learner } from './learner.js';
import type { Accept, Heartbeat, Message } from './messages.js';
import { ReadRounds } from './read-rounds.js';
import type { PromiseSet } from './safe-value.js';
import { sameValue } from './value.js';
import type { Ballot, Configuration, Identity, Incarnation, ReplicaId, Slot, Value } from './types.js';

interface InFlightProposal {
  readonly value: Value;
  readonly votes: Map<ReplicaId, Incarnation>;
  /** Ticks for which the accept has seemed lost to some member; see `resend()`. */
  waitedTicks: number;
  /** The last round that had begun when the accept was sent. */
  sentInRound: number;
}

const NOOP: Value = { type: 'noop' };
/**
 * The number of election timeouts after which a leader steps down if no peer can supply a value that is known to be
 * chosen.
 */
const MISSING_CHOSEN_VALUES_TIMEOUTS = 3;
/**
 * A leader steps down after this many election timeouts without a response from a quorum. The others wait one to two
 * timeouts before they elect a new leader. Stepping down earlier would turn a short stall into an election.
 */
const NO_QUORUM_TIMEOUTS = 2;
/** At most this many slots are retransmitted at once, oldest first. */
const RESEND_SLOTS = 32;

export class Leadership {
  readonly reads: ReadRounds;
  /**
   * True if the leader knows everything that may have been chosen before its ballot: the barrier is chosen, no reported
   * value is left to propose, and a quorum of the next slot's voters has promised. Without the last condition, that
   * slot may have been chosen by members that have not been asked yet. (S7)
   */
  established = false;
  /** The `chosenThrough` for which advance() has run. Null if a promise has arrived since. */
  private advancedAt: Slot | null = null;
  private nextSlot: Slot;
  readonly inFlight = new Map<Slot, InFlightProposal>();
  /**
   * The read barrier. Reads wait until this slot is chosen: the last one that had to be filled after phase 1, with a
   * reported value or a no-op. 0 until the first proposal. (S7)
   */
  private readBarrier: Slot = 0;
  /** The members that want to be notified at once of the next chosen slot, for instance because they have watches. */
  private readonly noticeSubscribers = new Set<ReplicaId>();
  /** The last slot that was announced to all members as chosen. */
  private notifiedThrough: Slot = 0;
  /** The votes that chose the latest slot. Null if none was chosen since the last tick. */
  private lastWriteQuorum: Votes | null = null;
  /** The same for the responses that confirmed the latest read. */
  private lastReadQuorum: Votes | null = null;
  private ticksSinceHeartbeat = 0;
  private ticksSinceQuorum = 0;
  /** The result of `peers()`, and the first and the last of the configurations that it was computed from. */
  private cachedPeers: {
    readonly current: Configuration | null;
    readonly latest: Configuration | undefined;
    readonly ids: readonly ReplicaId[];
  } | null = null;
  /** The members that have responded at this ballot since a quorum last did. */
  private readonly respondedMembers = new Map<ReplicaId, Incarnation>();
  /** For each member, the ticks for which a large message has been arriving from it without any response in between. */
  private readonly partialFrameTicks = new Map<ReplicaId, number>();
  /** For each member, the first slot of the last prepare sent to it, and the last round that had begun then. */
  private readonly lastPrepares = new Map<ReplicaId, { readonly fromSlot: Slot; readonly round: number }>();
  /** For each member, the last round that had begun while a large message was in flight to or from it. */
  private readonly lastBackloggedRound = new Map<ReplicaId, number>();
  /** Ticks since a promise reported chosen slots that could not be learned yet. */
  private ticksMissingChosenValues = 0;

  constructor(
    private readonly context: PaxosContext,
    /** The leadership ends before this role is killed. */
    private readonly learner: Learner,
    readonly ballot: Ballot,
    /** The result of phase 1: who has promised, and which accepted values they reported. */
    readonly promises: PromiseSet,
  ) {
    this.reads = new ReadRounds(context.options.readRoundsMax);
    this.nextSlot = this.learner.chosenThrough + 1;
    invariant(
      this.learner.chosenThrough >= promises.chosenThrough,
      'S3',
      'leading before all chosen values are learned',
    );
    promises.forgetThrough(this.learner.chosenThrough);
    context.election.lead(ballot);
    this.beginRound();
  }

  /** May a client's value be proposed now? Not before everything that phase 1 found is proposed. */
  get canPropose(): boolean {
    return (
      this.readBarrier > 0 &&
      this.promises.lastReported < this.nextSlot &&
      this.promises.chosenThrough < this.nextSlot &&
      this.nextSlot <= this.learner.chosenThrough + this.context.options.inFlightSlots &&
      this.mayProposeIn(this.nextSlot)
    );
  }

  get proposedThrough(): Slot {
    return this.nextSlot - 1;
  }

  /** The last slot that is taken: by our proposals, by a value that phase 1 reported, or by a chosen value. */
  get claimedThrough(): Slot {
    return Math.max(this.proposedThrough, this.promises.lastReported, this.promises.chosenThrough);
  }

  propose(value: Value): Slot {
    invariant(this.canPropose, 'S3', 'proposed before the values that phase 1 found');
    const slot = this.nextSlot;
    this.proposeIn(slot, value);
    return slot;
  }

  /**
   * Handles a phase 2b message.
   *
   * Rule: a value is chosen in a slot when a phase-2 quorum of that slot's configuration accepted it at one ballot.
   *   Votes are distinguished by replica and incarnation. (S5)
   */
  onAccepted(from: Identity, ballot: Ballot, slots: readonly Slot[]): void {
    if (compareBallots(ballot, this.ballot) !== 0) return;
    this.recordResponse(from);
    for (const slot of slots) {
      const proposal = this.inFlight.get(slot);
      if (!proposal) continue;
      proposal.votes.set(from.replicaId, from.incarnation);
      const configuration = this.configurationFor(slot, proposal.value);
      if (configuration && isPhase2Quorum(configuration, proposal.votes)) {
        this.learner.learn(slot, proposal.value, this.ballot);
        this.inFlight.delete(slot);
        this.lastWriteQuorum = proposal.votes;
      }
    }
  }

  /**
   * True if the message to this member may be delayed briefly, so that it is sent and handled together with later ones
   * (thrifty replication). An accept may be delayed if the latest slot was chosen without the member's vote, and a
   * heartbeat if the latest read was confirmed without it. Nothing is delayed for a member that waits for notices.
   *
   * Why safe: Paxos allows any message to be delayed. If a member of the last quorum stalls, the delayed messages still
   *   arrive, and the responses to them form the next quorum. A faster member regains its place when a delay ends
   *   just after a proposal. Each tick forgets the quorums, so an isolated write or read is never delayed.
   */
  mayDelay(to: ReplicaId, type: Message['type']): boolean {
    if (this.noticeSubscribers.has(to)) return false;
    if (type === 'accept') return this.lastWriteQuorum?.has(to) === false;
    return type === 'heartbeat' && this.lastReadQuorum?.has(to) === false;
  }

  /**
   * Handles a heartbeat response: the member has promised no higher ballot. The response also shows that it receives
   * the leader's messages. `wantsNotice` subscribes the member to notices.
   */
  onHeartbeatAnswer(from: Identity, ballot: Ballot, round: number, wantsNotice = false): void {
    if (compareBallots(ballot, this.ballot) !== 0) return;
    this.recordResponse(from);
    if (wantsNotice) this.noticeSubscribers.add(from.replicaId);
    else this.noticeSubscribers.delete(from.replicaId);
    this.reads.onResponse(from, round);
  }

  /**
   * A large message is being received from a member. Its responses are queued behind that message, so the member counts
   * as responsive, for up to HOLD_OFF_TIMEOUTS election timeouts.
   */
  onPartialFrame(peer: ReplicaId): void {
    this.lastBackloggedRound.set(peer, this.reads.round);
    const incarnation = this.promises.votes().get(peer);
    const ticks = (this.partialFrameTicks.get(peer) ?? 0) + 1;
    if (incarnation === undefined || ticks > this.context.options.timing.electionTicks * HOLD_OFF_TIMEOUTS)
      return;
    this.partialFrameTicks.set(peer, ticks);
    this.respondedMembers.set(peer, incarnation);
  }

  /** The member may return as a new process, which asks for notices again if it wants them. */
  onDisconnected(peer: ReplicaId): void {
    this.noticeSubscribers.delete(peer);
  }

  /** Queues a linearizable read. `token` is the caller's id for it. */
  onRead(token: number): void {
    if (this.reads.add(token, this.learner.chosenThrough, this.established)) this.beginRound();
  }

  /** A page of a late promise has been added to `promises`. */
  onPromise(): void {
    this.advancedAt = null;
  }

  /**
   * Makes the progress that an input has made possible. Returns false if a slot was chosen with a value other than ours,
   * and therefore at a higher ballot. This leader must then send nothing more.
   *
   * Why it matters: a follower that accepted our value at our ballot would conclude from our chosenThrough that our
   *   value was chosen. (S4)
   */
  pump(): boolean {
    if (this.advancedAt !== this.learner.chosenThrough) {
      if (!this.dropChosenInFlight()) return false;
      this.advance();
    }
    if (!this.reads.isIdle) this.confirmReads();
    return true;
  }

  /** Removes chosen slots from the in-flight set. Returns false if one of them was chosen with a value other than ours. */
  private dropChosenInFlight(): boolean {
    for (const [slot, proposal] of this.inFlight) {
      if (slot > this.learner.chosenThrough) break;
      this.inFlight.delete(slot);
      const chosen = this.context.out.chosen.find((entry) => entry.slot === slot);
      if (!chosen || !sameValue(chosen.value, proposal.value)) return false;
    }
    return true;
  }

  /** Does and derives all that depends only on the promises and the chosen slots. */
  private advance(): void {
    const { promises, context } = this;
    const { chosenThrough } = this.learner;
    this.advancedAt = chosenThrough;
    this.proposeRecoveredValues();
    const configuration = context.configurations.at(chosenThrough + 1);
    if (configuration !== null) this.reads.setConfiguration(configuration);
    this.established =
      context.rules.isPastBarrier(chosenThrough, this.readBarrier) &&
      promises.chosenThrough <= chosenThrough &&
      promises.lastReported < this.nextSlot &&
      configuration !== null &&
      promises.isQuorumOf(configuration);
  }

  private confirmReads(): void {
    const { reads, context } = this;
    // The voters of the next configuration must also promise and respond. No read is confirmed without them.
    const configuration = context.configurations.at(this.learner.chosenThrough + 1);
    if (!configuration) return;
    if (this.established && reads.release(this.learner.chosenThrough)) this.beginRound();
    const confirmed = this.promises.isQuorumOf(configuration) ? reads.takeConfirmed(configuration) : [];
    if (confirmed.length > 0) this.lastReadQuorum = reads.votesFor(reads.confirmed);
    if (reads.wantsRound) this.beginRound();
    context.out.confirmedReads.push(...confirmed);
  }

  /** Returns false if no phase-2 quorum has responded for a long time. The leader must then step down. */
  tick(): boolean {
    const { isBacklogged, timing } = this.context.options;
    this.lastWriteQuorum = null;
    this.lastReadQuorum = null;
    for (const id of this.peers()) if (isBacklogged?.(id)) this.lastBackloggedRound.set(id, this.reads.round);
    this.ticksSinceQuorum = this.hasQuorumResponded() ? 0 : this.ticksSinceQuorum + 1;
    this.ticksSinceHeartbeat += 1;
    if (this.ticksSinceQuorum > timing.electionTicks * NO_QUORUM_TIMEOUTS) return false;
    // A promise may have reported chosen slots whose values we cannot fetch, because that member is gone. Then step
    // down: only a new phase 1 can determine those values.
    this.ticksMissingChosenValues =
      this.promises.chosenThrough > this.learner.chosenThrough ? this.ticksMissingChosenValues + 1 : 0;
    if (this.ticksMissingChosenValues > timing.electionTicks * MISSING_CHOSEN_VALUES_TIMEOUTS) return false;
    this.context.election.lead(this.ballot);
    if (this.ticksSinceHeartbeat >= timing.heartbeatTicks) {
      this.beginRound();
      this.requestMissingPromises();
    }
    this.resend();
    return true;
  }

  private recordResponse({ replicaId, incarnation }: Identity): void {
    this.respondedMembers.set(replicaId, incarnation);
    this.partialFrameTicks.delete(replicaId);
  }

  /** True if a phase-2 quorum has responded since the last time one did. */
  private hasQuorumResponded(): boolean {
    const configuration = this.context.configurations.at(this.learner.chosenThrough + 1);
    if (!configuration || !isPhase2Quorum(configuration, this.respondedMembers)) return false;
    this.respondedMembers.clear();
    return true;
  }

  /**
   * Proposes what phase 1 found, slot by slot, and a no-op in every free slot. If it found nothing, one no-op is proposed, so
   * that a slot of our own ballot is in flight (S3, S7). No-ops also fill the slots up to the one where the latest
   * configuration takes effect (S11).
   */
  private proposeRecoveredValues(): void {
    for (;;) {
      this.nextSlot = Math.max(this.nextSlot, this.learner.chosenThrough + 1);
      const slot = this.nextSlot;
      // A late promise reported more chosen slots. They must be learned, not proposed in.
      if (slot <= this.promises.chosenThrough) return;
      const lastSlotToFill = Math.max(this.promises.lastReported, this.latestConfigurationStart - 1);
      if (slot > lastSlotToFill && this.readBarrier > 0) return;
      if (!this.mayProposeIn(slot)) return;
      const reportedEntry = this.promises.mustPropose(slot);
      this.readBarrier = slot;
      this.proposeIn(slot, reportedEntry?.value ?? (slot === 1 ? this.initialConfigurationValue() : NOOP));
    }
  }

  /**
   * A slot's configuration is known once all slots through slot - alpha are known to be chosen, and a quorum of that
   * configuration's members must have promised (S11). Slot 1 has no configuration, so there phase 1 waited for every
   * initial member.
   */
  private mayProposeIn(slot: Slot): boolean {
    const { configurations } = this.context;
    if (slot === 1) return !configurations.isBootstrapped;
    if (!configurations.isBootstrapped || slot > this.learner.chosenThrough + configurations.alpha)
      return false;
    const configuration = configurations.at(slot);
    return configuration !== null && this.promises.isQuorumOf(configuration);
  }

  /** Has a phase-1 quorum of the slot's configuration reported what it accepted there? */
  hasPromisesFor(slot: Slot): boolean {
    return slot > 1 && this.mayProposeIn(slot);
  }

  /** The first slot that the latest configuration governs; 0 if that is the initial configuration. */
  private get latestConfigurationStart(): Slot {
    const { latest, alpha } = this.context.configurations;
    return latest && latest.configuration.replaces > 0 ? latest.slot + alpha : 0;
  }

  private proposeIn(slot: Slot, value: Value): void {
    if (slot <= this.learner.chosenThrough || slot <= this.promises.chosenThrough)
      throw new InvariantError('S3', `slot ${slot} is chosen`);
    if (this.inFlight.has(slot)) throw new InvariantError('S4', `a second value for slot ${slot}`);
    this.nextSlot = slot + 1;
    this.promises.forgetThrough(slot);
    this.inFlight.set(slot, { value, votes: new Map(), waitedTicks: 0, sentInRound: this.reads.round });
    this.sendAccept(this.peers(), true, slot, value);
    this.notifiedThrough = this.learner.chosenThrough;
  }

  /** Our own vote counts like any other: when its response arrives, after the write. (S1) */
  private sendAccept(peers: readonly ReplicaId[], isForSelfToo: boolean, slot: Slot, value: Value): void {
    const { acceptor, options, out } = this.context;
    const { chosenThrough } = this.learner;
    const accept: Accept = { type: 'accept', ballot: this.ballot, slot, value, chosenThrough };
    out.sendNow(peers, accept);
    if (isForSelfToo) acceptor?.onAccept(options.identity.replicaId, accept, true);
  }

  get hasPendingNotice(): boolean {
    return this.noticeSubscribers.size > 0 && this.notifiedThrough < this.learner.chosenThrough;
  }

  /** Sends chosenThrough to the waiting members. The others learn it from the next message. */
  sendChosenNotice(): void {
    if (!this.hasPendingNotice) return;
    const { ballot } = this;
    const { chosenThrough } = this.learner;
    this.notifiedThrough = chosenThrough;
    const to = this.peers().filter((id) => this.noticeSubscribers.has(id));
    this.context.out.sendNow(to, { type: 'notice', ballot, chosenThrough });
  }

  /** Broadcasts the next heartbeat. Our own acceptor responds to it like any other. */
  beginRound(): void {
    const { acceptor, out, verdict } = this.context;
    this.ticksSinceHeartbeat = 0;
    const round = this.reads.begin();
    const heartbeat: Heartbeat = {
      type: 'heartbeat',
      ballot: this.ballot,
      round,
      chosenThrough: this.learner.chosenThrough,
      digest: verdict,
    };
    out.sendNow(this.peers(), heartbeat);
    this.notifiedThrough = this.learner.chosenThrough;
    if (acceptor?.hasNoHigherPromise(heartbeat)) this.onHeartbeatAnswer(this.self, this.ballot, round);
  }

  /**
   * Requests promises from members that have given none, because they were unreachable or belong to a later
   * configuration (S11). The prepare is retransmitted under the same conditions as an accept (see `resend()`), because
   * a promise may be large. When a page arrives, the proposer requests the next one immediately.
   */
  private requestMissingPromises(): void {
    const { round } = this.reads;
    for (const id of this.peers()) {
      if (this.hasPromised(id)) continue;
      const fromSlot = this.promises.nextPageFrom(id);
      const lastPrepare = this.lastPrepares.get(id);
      if (lastPrepare?.fromSlot === fromSlot && !this.hasReceived(id, lastPrepare.round)) continue;
      this.lastPrepares.set(id, { fromSlot, round });
      // A page has arrived since the last prepare, so the proposer has already requested the next one.
      if (lastPrepare && lastPrepare.fromSlot !== fromSlot) continue;
      this.context.out.sendNow([id], { type: 'prepare', ballot: this.ballot, fromSlot });
    }
  }

  /** True if the incarnation listed in the latest configuration has promised. */
  private hasPromised(id: ReplicaId): boolean {
    const incarnation = this.promises.votes().get(id);
    if (incarnation === undefined) return false;
    const members = this.context.configurations.latest?.configuration.members ?? [];
    const listed = members.find((member) => member.replicaId === id);
    return !listed || listed.incarnation === incarnation;
  }

  /**
   * True if the member has received everything that was sent to it up to `round`: it responded to a later heartbeat,
   * and no large message has been in flight since (heartbeats overtake large messages).
   */
  private hasReceived(id: ReplicaId, round: number): boolean {
    return this.reads.lastRoundOf(id) > Math.max(round, this.lastBackloggedRound.get(id) ?? 0);
  }

  /**
   * Retransmits accepts that were lost. An accept counts as lost if a member has responded to a later heartbeat, and
   * has still not voted two heartbeat intervals later, enough time for a write. For any other member the accept is
   * still in flight. Retransmitting it would only delay later messages, until a slow network link carries nothing else.
   */
  private resend(): void {
    const resendTicks = this.context.options.timing.heartbeatTicks * 2;
    const members = [this.self.replicaId, ...this.peers()];
    let dueSlots = 0;
    for (const [slot, proposal] of this.inFlight) {
      const missingVoters = members.filter(
        (id) => !proposal.votes.has(id) && this.hasReceived(id, proposal.sentInRound),
      );
      proposal.waitedTicks = missingVoters.length === 0 ? 0 : proposal.waitedTicks + 1;
      if (proposal.waitedTicks < resendTicks) continue;
      if (++dueSlots > RESEND_SLOTS) break;
      proposal.waitedTicks = 0;
      proposal.sentInRound = this.reads.round;
      const peers = missingVoters.filter((id) => id !== this.self.replicaId);
      this.sendAccept(peers, peers.length < missingVoters.length, slot, proposal.value);
    }
  }

  /** The value of slot 1, which bootstraps the cluster: the initial members, with the incarnations that promised. */
  private initialConfigurationValue(): Value {
    const {
      initialMembers,
      newClusterId,
      alpha,
      acceptQuorum = 0,
      initialClusterVersion,
    } = this.context.options;
    const votes = this.promises.votes();
    const members = initialMembers.map(({ id, address, role = 'voter' }) => {
      const incarnation = votes.get(id);
      invariant(incarnation !== undefined, 'S11', `founding without a promise of replica ${id}`);
      return { replicaId: id, incarnation, role, address };
    });
    // `level` is the stored name of the cluster version.
    const level = initialClusterVersion?.() ?? 0;
    const configuration: Configuration = {
      clusterId: newClusterId,
      alpha,
      replaces: 0,
      members,
      acceptQuorum,
      ...(level > 0 && { level }),
    };
    return { type: 'configuration', configuration };
  }

  /** The configuration whose votes count in `slot`. In slot 1, that is the proposed initial configuration itself. */
  private configurationFor(slot: Slot, value: Value): Configuration | null {
    if (slot > 1) return this.context.rules.countedBy(this.context.configurations, slot);
    return value.type === 'configuration' ? value.configuration : null;
  }

  /** The other members of the configurations that govern the next slot or later ones. */
  private peers(): readonly ReplicaId[] {
    const { configurations, options } = this.context;
    const current = configurations.at(this.learner.chosenThrough + 1);
    const latest = configurations.latest?.configuration;
    if (this.cachedPeers?.current === current && this.cachedPeers.latest === latest)
      return this.cachedPeers.ids;
    const memberIds = configurations.isBootstrapped
      ? configurations.replicasFrom(this.learner.chosenThrough + 1)
      : options.initialMembers.map((member) => member.id);
    const ids = memberIds.filter((id) => id !== this.self.replicaId);
    this.cachedPeers = { current, latest, ids };
    return ids;
  }

  private get self(): Identity {
    return this.context.options.identity;
  }
}
