/**
 * Dispatches incoming Paxos messages to this replica's acceptor, learner and proposer. Any of these roles is null while
 * it is down, after a log failure or in chaos testing.
 *
 * Two checks enforce safety rule S5 of PROTOCOL.md, that votes belong to an incarnation (one data directory of a
 * replica). First, every message carries its sender's *write number*, the number of its last synced write. If the write
 * number has gone down, the sender's directory may have been rolled back to an older copy, and its votes are ignored.
 * Second, a prepare or probe (Raft: pre-vote) is answered only if both sender and receiver are voters.
 *
 * `chosenThrough` is Raft's commit index. `configurations` holds the member lists.
 */
import { compareBallots } from './ballot.js';
import { chosenThroughOf, type PaxosContext } from './context.js';
import type { Proposer } from './proposer.js';
import { RollbackDetector } from './rollback-detector.js';
import type { Accept, EagerAnswer, Heartbeat, HeartbeatAnswer, Message, Notice, Probe } from './messages.js';
import type { Ballot, Identity, WriteNumber, ReplicaId, Slot } from './types.js';

export interface NodeContext extends PaxosContext {
  /** Null while the role is killed by chaos testing. */
  proposer: Proposer | null;
}

export class MessageHandler {
  /**
   * True if a peer has seen a higher write number (the number of our last synced write) than we now have, so our data
   * directory was rolled back. From then on the node sends nothing. (S5)
   */
  rolledBack = false;
  /** A peer that has truncated the slots that we requested, so that a snapshot must be fetched from it. */
  snapshotFrom: ReplicaId | null = null;
  private readonly rollbackDetector = new RollbackDetector();

  constructor(private readonly context: NodeContext) {}

  /**
   * `senderWriteNumber` came with the message. `ownWriteNumber` is needed only to check a claim that we were rolled
   * back.
   */
  onMessage(
    from: Identity,
    senderWriteNumber: WriteNumber,
    message: Message,
    ownWriteNumber: WriteNumber,
  ): void {
    if (from.replicaId !== this.self.replicaId && !this.checkWriteNumber(from, senderWriteNumber, message))
      return;
    const { acceptor, learner } = this.context;
    switch (message.type) {
      case 'probe':
        return this.onProbe(from, message);
      case 'probe-answer':
        return this.context.proposer?.onProbeAnswer(from, message);
      case 'prepare':
        if (this.rejectIfNonVoter(from) || !acceptor) return;
        acceptor.onPrepare(from.replicaId, message);
        this.context.proposer?.onHigherBallot(acceptor.promised);
        if (compareBallots(message.ballot, acceptor.promised) === 0)
          this.context.election.onCandidateMessage(message.ballot);
        return;
      case 'promise':
        return this.context.proposer?.onPromise(from, message);
      case 'accept':
        return this.onAccept(from, message);
      case 'accepted':
        return this.context.proposer?.leadership?.onAccepted(from, message.ballot, message.slots);
      case 'nack':
        return this.context.proposer?.onHigherBallot(message.promised);
      case 'heartbeat':
        return this.onHeartbeat(from, message);
      // An `eager-answer` is a heartbeat response that also asks to be notified at once of newly chosen slots.
      case 'heartbeat-answer':
      case 'eager-answer':
        learner?.recordPeerProgress(from.replicaId, message.chosenThrough);
        return this.context.proposer?.leadership?.onHeartbeatAnswer(
          from,
          message.ballot,
          message.round,
          message.type === 'eager-answer',
        );
      // The leader announces newly chosen slots between two heartbeats.
      case 'notice':
        return this.onNotice(from, message);
      // A peer asks for chosen values. The node's host reads them from the log, and responds with `chosen`.
      case 'fetch':
        this.context.out.fetches.push({
          to: from.replicaId,
          fromSlot: message.fromSlot,
          throughSlot: message.throughSlot,
        });
        return;
      case 'chosen':
        return learner?.onFetchResponse(from.replicaId, message.entries, message.chosenThrough);
      // The sender has truncated its log through `cutThrough`. We need a snapshot if that is beyond our position.
      case 'cut':
        if (message.cutThrough <= this.chosenThrough) return;
        if (learner?.fallBackToSnapshotSender(from.replicaId)) return;
        this.snapshotFrom = from.replicaId;
        return learner?.onTruncated(from.replicaId);
      // Leadership transfer (Raft: TimeoutNow).
      case 'take-over':
        if (acceptor && compareBallots(message.ballot, acceptor.promised) >= 0)
          this.context.proposer?.startPrepare();
        return;
      case 'rolled-back':
        // `heard` is the highest write number that the peer has seen from us. Ignore it while the acceptor is down: a
        // failed log is being reread, and its last write may be known to others but not yet counted in
        // `ownWriteNumber`.
        if (acceptor && message.incarnation === this.self.incarnation && message.heard > ownWriteNumber)
          this.onRollbackDetected();
        return;
    }
  }

  /**
   * Records the sender's write number. Returns false if the message must be ignored, because it relies on the sender's
   * disk and the write number is lower than one seen before. The sender is then notified. `message` is null for a
   * message that is not for the Paxos core. (S5)
   */
  checkWriteNumber(from: Identity, writeNumber: WriteNumber, message: Message | null): boolean {
    const higherWriteNumber = this.rollbackDetector.higherThan(from.incarnation, writeNumber, message);
    if (higherWriteNumber === null) return true;
    this.context.out.sendNow([from.replicaId], {
      type: 'rolled-back',
      heard: higherWriteNumber,
      incarnation: from.incarnation,
    });
    return false;
  }

  private onRollbackDetected(): void {
    this.rolledBack = true;
    this.context.proposer?.abandon();
    this.context.out.dropMessages();
  }

  private onProbe(from: Identity, probe: Probe): void {
    const { acceptor, election, out } = this.context;
    if (this.rejectIfNonVoter(from) || !acceptor) return;
    const granted =
      compareBallots(probe.ballot, acceptor.promised) > 0 && election.grantsProbe(from.replicaId);
    const { attempt } = probe;
    out.sendNow([from.replicaId], { type: 'probe-answer', attempt, granted, promised: acceptor.promised });
  }

  private onAccept(from: Identity, accept: Accept): void {
    const { acceptor, learner } = this.context;
    if (acceptor && !acceptor.mayAccept(accept.ballot)) {
      return acceptor.nack(from.replicaId, accept.ballot);
    }
    this.followLeader(accept.ballot);
    // The learner goes first: the acceptor takes only slots at most alpha (the delay of a membership change, in slots)
    // beyond `chosenThrough`. (S11)
    learner?.onLeaderChosenThrough(from.replicaId, accept.ballot, accept.chosenThrough);
    acceptor?.onAccept(from.replicaId, accept, this.mayVote());
  }

  /** A leader is active at or above the ballot that we promised. Our own proposer abandons what it was doing. */
  private followLeader(ballot: Ballot): void {
    this.context.proposer?.onHigherBallot(ballot);
    if (this.context.proposer?.state.phase === 'probing') this.context.proposer.abandon();
    this.context.election.onLeaderMessage(ballot);
  }

  /**
   * Called while a large message from `peer` is being received. On a slow network link, such a message blocks all
   * others for longer than any timeout. Meanwhile its sender is not considered silent.
   */
  onPartialFrame(peer: ReplicaId): void {
    const { acceptor, digest, election, learner, out } = this.context;
    learner?.onPartialFrame(peer);
    this.context.proposer?.onPartialFrame(peer);
    const ballot = election.leaderBallot;
    if (!ballot || ballot.replicaId !== peer) return;
    election.holdOff();
    if (!acceptor || compareBallots(acceptor.promised, ballot) > 0 || !this.mayVote()) return;
    // The leader's heartbeats are queued behind the message. With `round: 0`, this response acknowledges none of them,
    // but shows the leader that its data is being received.
    const { chosenThrough } = this;
    out.sendNow([peer], { type: this.heartbeatResponseType, ballot, round: 0, chosenThrough, digest });
  }

  private onHeartbeat(from: Identity, heartbeat: Heartbeat): void {
    const { acceptor, learner, out, digest } = this.context;
    const { ballot, round } = heartbeat;
    if (acceptor && !acceptor.hasNoHigherPromise(heartbeat)) return acceptor.nack(from.replicaId, ballot);
    this.followLeader(ballot);
    learner?.onLeaderChosenThrough(from.replicaId, ballot, heartbeat.chosenThrough);
    if (!acceptor || !this.mayVote()) return;
    const chosenThrough = this.chosenThrough;
    out.sendNow([from.replicaId], { type: this.heartbeatResponseType, ballot, round, chosenThrough, digest });
  }

  private get heartbeatResponseType(): (EagerAnswer | HeartbeatAnswer)['type'] {
    return this.context.options.wantsChosenNotice?.() ? 'eager-answer' : 'heartbeat-answer';
  }

  /**
   * Handles a leader's chosenThrough, sent between two heartbeats. Ballot 0 means that the sender no longer leads, so
   * none of our entries matches the ballot, and the chosen values are fetched.
   *
   * Rule: as for a heartbeat, an entry counts as chosen only if it was accepted at the leader's ballot. (S4)
   * Why safe after a higher promise, too: the leader of a ballot sends messages only as long as its own values were the
   * chosen ones.
   */
  private onNotice(from: Identity, { ballot, chosenThrough }: Notice): void {
    const { acceptor, learner } = this.context;
    const isSenderLeading = ballot.counter > 0;
    if (isSenderLeading && (!acceptor || compareBallots(ballot, acceptor.promised) >= 0))
      this.followLeader(ballot);
    learner?.onLeaderChosenThrough(from.replicaId, ballot, chosenThrough);
  }

  /**
   * Rejects a prepare or probe, and returns true, if this replica or the sender has no vote in the upcoming slots: it
   * is a learner, was removed, or has an incarnation that no configuration lists. Nothing is promised then. The
   * response carries chosenThrough, so that a sender that is behind can fetch the membership change that it missed.
   */
  private rejectIfNonVoter(from: Identity): boolean {
    const { chosenThrough } = this;
    const { configurations } = this.context;
    if (
      this.mayVote() &&
      (!configurations.isBootstrapped || configurations.isVoterFrom(chosenThrough + 1, from))
    )
      return false;
    if (configurations.isBootstrapped)
      this.context.out.sendNow([from.replicaId], { type: 'chosen', entries: [], chosenThrough });
    return true;
  }

  /**
   * May this replica vote? Before bootstrap it may if it is an initial member that is allowed to bootstrap. (S5)
   */
  mayVote(): boolean {
    const { acceptor, configurations, options } = this.context;
    const { identity, initialMembers, mayBootstrap } = options;
    if (configurations.isBootstrapped)
      return configurations.isVoterFrom((acceptor?.chosenThrough ?? this.chosenThrough) + 1, identity);
    return mayBootstrap && initialMembers.some((member) => member.id === identity.replicaId);
  }

  private get chosenThrough(): Slot {
    return chosenThroughOf(this.context);
  }

  private get self(): Identity {
    return this.context.options.identity;
  }
}
