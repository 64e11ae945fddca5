/**
 * The Multi-Paxos core of one replica: it takes inputs and produces effects. Like etcd's RawNode, it is driven with
 * step() and takeReady(). Its *host*, the code that does the I/O, calls both. The node connects the roles (acceptor,
 * learner, proposer), and decides the order in which effects are released (ARCHITECTURE.md, "The core").
 *
 * It does no I/O and has no clock or randomness of its own: time advances in ticks, and random numbers are injected. At
 * most one write is in flight at a time.
 *
 * Terms: a slot is a position in the log, and `chosenThrough` is Raft's commit index. A configuration is the list of
 * members, and an incarnation is the random id of a replica's data directory. A role is null while it is down, after a
 * log failure or in chaos testing.
 *
 * A replica numbers its synced log writes 1, 2, 3, and so on. The latest number is its *write number*, which it sends
 * with every message. A write number that goes down shows peers that the data directory was rolled back to an older
 * copy.
 *
 * S1, S3 and so on are the safety rules of PROTOCOL.md; each follows the sentence that
 * states it.
 */
import { Acceptor } from './acceptor.js';
import { formatBallot, ZERO_BALLOT } from './ballot.js';
import { ConfigurationSequence } from './configuration.js';
import { chosenThroughOf, type NodeOptions } from './context.js';
import { Election } from './election.js';
import type { PaxosInput, Role } from './input.js';
import { invariant } from './invariant.js';
import { Learner } from './learner.js';
import { MessageHandler, type NodeContext } from './message-handler.js';
import type { Digest, Message } from './messages.js';
import { Outbox } from './outbox.js';
import { Proposer } from './proposer.js';
import type { Ready } from './ready.js';
import { RULES } from './rules.js';
import type {
  Ballot,
  ClusterId,
  Configuration,
  Identity,
  WriteNumber,
  RecoveredLog,
  ReplicaId,
  Slot,
  Value,
} from './types.js';

export interface NodeStatus {
  /** The proposer's phase. `probing` is the pre-vote, and `preparing` is phase 1. */
  readonly phase: 'idle' | 'probing' | 'preparing' | 'leading';
  /** May this incarnation vote? */
  readonly votes: boolean;
  /** True once this replica knows the cluster's initial configuration. */
  readonly isBootstrapped: boolean;
  /** 0 when no live leader is known. */
  readonly leader: ReplicaId;
  /** The promised ballot, as in `3.1` (counter 3, replica 1). */
  readonly ballot: string;
  readonly clusterId: ClusterId;
  readonly chosenThrough: Slot;
}

/** The facts that seldom change (etcd: SoftState). The object is replaced when one does, so a host need only compare that. */
export interface SoftState {
  /** 0 when no live leader is known. */
  readonly leader: ReplicaId;
  /** The ballot at which this replica leads, or null if it does not lead. */
  readonly leadingBallot: Ballot | null;
  readonly isEstablished: boolean;
  /** That of the next slot. */
  readonly configuration: Configuration | null;
  readonly rolledBack: boolean;
}

export class PaxosNode {
  /** As of the end of the last call that has changed the node. */
  softState: SoftState;
  /** The configurations chosen so far. */
  readonly configurations: ConfigurationSequence;
  readonly context: NodeContext;
  /** Collects the effects of all roles for the next Ready. */
  private readonly out: Outbox;
  private readonly election: Election;
  private readonly messageHandler: MessageHandler;
  /** True while the write of a Ready is in flight, or a failed log is being recovered. */
  private isWriteInFlight = false;
  /** The number of our last synced write. */
  private ownWriteNumber: WriteNumber;
  private leaderlessTicks = 0;

  constructor(
    private readonly options: NodeOptions,
    recovered: RecoveredLog,
  ) {
    this.ownWriteNumber = recovered.writeNumber;
    this.out = new Outbox(options.identity.replicaId);
    this.configurations = new ConfigurationSequence(recovered.configurations);
    this.election = new Election(
      options.identity,
      options.timing,
      options.random,
      options.campaignDelayTicks,
    );
    this.context = {
      options,
      rules: { ...RULES, ...options.rules },
      configurations: this.configurations,
      out: this.out,
      election: this.election,
      acceptor: null,
      learner: null,
      proposer: null,
      digest: { slot: 0, hash: '' },
      verdict: { slot: 0, hash: '' },
      bootstrappedElsewhere: false,
    };
    this.context.acceptor = this.buildAcceptor(recovered);
    this.context.learner = this.buildLearner(recovered);
    this.context.proposer = new Proposer(this.context);
    this.messageHandler = new MessageHandler(this.context);
    const configuration = this.configurations.at(this.chosenThrough + 1);
    this.softState = {
      leader: 0,
      leadingBallot: null,
      isEstablished: false,
      configuration,
      rolledBack: false,
    };
  }

  private updateSoftState(): void {
    const { softState: last, context } = this;
    const { rolledBack } = this.messageHandler;
    const leader = this.election.leaderBallot?.replicaId ?? 0;
    const leadingBallot = context.proposer?.leadership?.ballot ?? null;
    const isEstablished = context.proposer?.leadership?.established ?? false;
    const configuration = this.configurations.at(chosenThroughOf(context) + 1);
    if (
      leader !== last.leader ||
      leadingBallot !== last.leadingBallot ||
      isEstablished !== last.isEstablished ||
      configuration !== last.configuration ||
      rolledBack !== last.rolledBack
    )
      this.softState = { leader, leadingBallot, isEstablished, configuration, rolledBack };
  }

  /** True if our data directory was found to be rolled back to an older copy. The node then sends nothing. (S5) */
  get rolledBack(): boolean {
    return this.messageHandler.rolledBack;
  }

  /** Handles one input (see dispatchInput()). Its effects are collected for takeReady(). */
  step(input: PaxosInput): void {
    if (this.messageHandler.rolledBack && input.type !== 'persisted') {
      if (input.type === 'read') this.out.refusedReads.push(input.token);
      return;
    }
    // After each input, pump() lets the proposer make whatever progress has become possible.
    this.dispatchInput(input);
    this.context.proposer?.pump();
    this.deliverSelfMessages();
    this.updateSoftState();
  }

  /**
   * Delivers messages addressed to this replica like those from peers. They include our own votes, once those are on
   * disk. (S1)
   */
  private deliverSelfMessages(): void {
    for (;;) {
      const messages = this.out.takeToSelf(!this.isWriteInFlight);
      if (messages.length === 0) return;
      // We are both the sender and the receiver, so the two write numbers are the same.
      const senderWriteNumber = this.ownWriteNumber;
      for (const message of messages)
        this.messageHandler.onMessage(this.self, senderWriteNumber, message, this.ownWriteNumber);
      this.context.proposer?.pump();
    }
  }

  /**
   * Proposes a client's value; allowed only while canPropose is true. Returns the slot. The value can be chosen there
   * and nowhere else.
   */
  propose(value: Value): Slot {
    const leadership = this.context.proposer?.leadership ?? null;
    invariant(leadership !== null, 'S3', 'proposed without leading');
    const slot = leadership.propose(value);
    this.deliverSelfMessages();
    this.updateSoftState();
    return slot;
  }

  /** Returns the pending effects, or null if there is nothing to do. */
  takeReady(): Ready | null {
    if (!this.hasReady) return null;
    const { out } = this;
    const persist = this.isWriteInFlight ? null : out.takePersist();
    const sendAfterPersist = this.isWriteInFlight ? [] : out.afterPersist;
    const ready: Ready = {
      persist,
      send: out.send,
      sendAfterPersist,
      chosen: out.chosen,
      fetches: out.fetches,
      confirmedReads: out.confirmedReads,
      refusedReads: out.refusedReads,
      snapshotFrom: this.messageHandler.snapshotFrom,
    };
    out.send = [];
    out.chosen = [];
    out.fetches = [];
    if (!this.isWriteInFlight) out.afterPersist = [];
    out.confirmedReads = [];
    out.refusedReads = [];
    this.messageHandler.snapshotFrom = null;
    if (persist) this.isWriteInFlight = true;
    return ready;
  }

  /** True if takeReady() would return something. */
  get hasReady(): boolean {
    const { out } = this;
    return (
      out.send.length > 0 ||
      out.chosen.length > 0 ||
      out.fetches.length > 0 ||
      out.confirmedReads.length > 0 ||
      out.refusedReads.length > 0 ||
      this.messageHandler.snapshotFrom !== null ||
      (!this.isWriteInFlight && (out.needsWrite || out.afterPersist.length > 0))
    );
  }

  get canPropose(): boolean {
    return this.context.proposer?.leadership?.canPropose ?? false;
  }

  /** True if no write is in flight, so a new proposal goes to disk immediately. */
  get isDiskIdle(): boolean {
    return !this.isWriteInFlight;
  }

  get isLeading(): boolean {
    return this.context.proposer?.state.phase === 'leading';
  }

  /** The ballot at which this replica leads, or null if it does not lead. */
  get leadingBallot(): Ballot | null {
    return this.context.proposer?.leadership?.ballot ?? null;
  }

  /** 0 when no live leader is known. */
  get leader(): ReplicaId {
    return this.election.leaderBallot?.replicaId ?? 0;
  }

  /** Does this replica lead, and know everything that was chosen under older ballots? */
  get isEstablished(): boolean {
    return this.context.proposer?.leadership?.established ?? false;
  }

  /** The last slot in which this leader proposed; chosenThrough if nothing is in flight. */
  get proposedThrough(): Slot {
    return Math.max(this.context.proposer?.leadership?.proposedThrough ?? 0, this.chosenThrough);
  }

  /** True if this leader does not expect to need the member's response to such a message, so that it may wait. */
  mayDelay(to: ReplicaId, type: Message['type']): boolean {
    return this.context.proposer?.leadership?.mayDelay(to, type) ?? false;
  }

  /** True if followers are waiting to be notified of slots that this leader knows to be chosen. */
  get hasPendingNotice(): boolean {
    return this.context.proposer?.leadership?.hasPendingNotice ?? false;
  }

  /**
   * The last slot that is taken: by a chosen value, by a value that phase 1 reported, or by our own proposal. A leader
   * proposes new requests above it.
   */
  get claimedThrough(): Slot {
    return Math.max(this.context.proposer?.leadership?.claimedThrough ?? 0, this.chosenThrough);
  }

  /**
   * The last heartbeat round of this leadership that a quorum has confirmed. Cluster time, the replicated clock by
   * which leases expire, advances only when this number does.
   */
  get confirmedRound(): number {
    return this.context.proposer?.leadership?.reads.confirmed ?? 0;
  }

  /** The last heartbeat round that this leadership has begun. */
  get currentRound(): number {
    return this.context.proposer?.leadership?.reads.round ?? 0;
  }

  /** Sets what this replica's heartbeats carry, so that replicas can detect divergence. */
  set verdict(verdict: Digest) {
    this.context.verdict = verdict;
  }

  /** Sets what its responses to heartbeats carry. */
  set digest(digest: Digest) {
    this.context.digest = digest;
  }

  get chosenThrough(): Slot {
    return chosenThroughOf(this.context);
  }

  /** The last slot for which this replica has a value, chosen or not. */
  get acceptedThrough(): Slot {
    return Math.max(this.chosenThrough, ...(this.context.acceptor?.accepted.keys() ?? []));
  }

  peerChosenThrough(peer: ReplicaId): Slot {
    return this.context.learner?.peerChosenThrough(peer) ?? 0;
  }

  status(): NodeStatus {
    const latest = this.configurations.latest?.configuration;
    return {
      phase: this.context.proposer?.state.phase ?? 'idle',
      votes: this.messageHandler.mayVote(),
      isBootstrapped: this.configurations.isBootstrapped,
      leader: this.election.leader,
      ballot: formatBallot(this.context.acceptor?.promised ?? ZERO_BALLOT),
      clusterId: latest?.clusterId ?? '',
      chosenThrough: this.chosenThrough,
    };
  }

  /**
   * Called when a peer that already knows a cluster connects. From then on, this replica does not start a bootstrap.
   * Otherwise an initial member that lost its disk could create a second cluster, if it is the only initial member or
   * the others have empty disks too. It still votes in a bootstrap that another replica starts.
   *
   * Rule: a replica that has accepted this cluster's initial configuration may still lead in slot 1. A crash of all
   *   replicas can leave each with the cluster's id, and none with the knowledge that slot 1 is chosen.
   * Why safe: its own promise reports that configuration, so it proposes no new one.
   */
  onClusterExists(clusterId: ClusterId): void {
    const accepted = this.context.acceptor?.acceptedAt(1)?.value;
    if (accepted?.type === 'configuration' && accepted.configuration.clusterId === clusterId) return;
    this.context.bootstrappedElsewhere = true;
  }

  /** True if a peer has reported a cluster whose initial configuration this replica has not accepted. */
  get knowsCluster(): boolean {
    return this.context.bootstrappedElsewhere;
  }

  /** Chaos testing: drops the role's in-memory state. The role receives nothing until restoreRole. */
  killRole(role: Role): void {
    this.dropRole(role);
    this.updateSoftState();
  }

  private dropRole(role: Role): void {
    if (role === 'acceptor') {
      this.context.acceptor = null;
      this.out.dropAcceptor();
      if (this.context.proposer && !this.isLeading) this.context.proposer.abandon();
      return;
    }
    if (role === 'learner') {
      this.context.learner = null;
      // Forces a write of chosenThrough, so that the rebuilt learner finds it on disk.
      this.out.forceChosenThrough();
    }
    this.context.proposer?.abandonAndBackOff();
    if (role === 'proposer') this.context.proposer = null;
  }

  /**
   * Called when the log has failed. All roles are dropped, and no pending write may ever be written.
   *
   * Rule: until a `persisted` input reports that the log was recovered, nothing is written, so no role votes. (S1)
   * Why safe: an acceptor that is restored earlier is replaced by one built from what the recovery has read. A vote
   *   cast in between would be forgotten.
   */
  onLogFailure(): void {
    this.isWriteInFlight = true;
    this.killRole('acceptor');
    this.killRole('learner');
    this.killRole('proposer');
    this.out.dropAll();
  }

  /** Rebuilds a role from `recovered`, the contents of the log on disk, as at the start of a process. */
  restoreRole(role: Role, recovered: RecoveredLog): void {
    const { context } = this;
    if (role === 'acceptor') {
      this.configurations.restore(recovered.configurations);
      context.acceptor = this.buildAcceptor(recovered);
      // `recovered` may be out of date: a killed learner may have submitted a higher chosenThrough for writing
      // (`submittedThrough`). The new acceptor must not accept values in those slots. (S4)
      context.acceptor.onChosenThrough(Math.max(this.chosenThrough, this.out.submittedThrough));
    } else if (role === 'learner') {
      context.learner = this.buildLearner(recovered);
      // The acceptor may know that more slots are chosen. Their values are in our own log, and are fetched from there
      // as from a peer.
      context.learner.recordPeerProgress(this.self.replicaId, context.acceptor?.chosenThrough ?? 0);
    } else {
      this.context.proposer = new Proposer(context);
    }
    this.updateSoftState();
  }

  private buildAcceptor(recovered: RecoveredLog): Acceptor {
    return new Acceptor(
      recovered,
      this.configurations,
      this.out,
      this.options.promiseEntries,
      this.context.rules,
    );
  }

  private buildLearner(recovered: RecoveredLog): Learner {
    const { configurations, context, out, options } = this;
    return new Learner(
      recovered,
      configurations,
      () => context.acceptor,
      out,
      options.random,
      () => this.peersAndSeedPeers(),
      context.rules,
    );
  }

  private dispatchInput(input: PaxosInput): void {
    const { learner } = this.context;
    switch (input.type) {
      case 'tick':
        return this.onTick();
      case 'message':
        return this.messageHandler.onMessage(
          input.from,
          input.writeNumber,
          input.message,
          this.ownWriteNumber,
        );
      // A peer sent a message that is not for the core. Only its write number is checked, to detect a rollback.
      case 'write-number-heard':
        return void this.messageHandler.checkWriteNumber(input.from, input.writeNumber, null);
      // The write that the last Ready requested is on disk.
      case 'persisted':
        this.isWriteInFlight = false;
        this.ownWriteNumber = input.writeNumber;
        return this.out.onPersisted();
      // A linearizable read (Raft: ReadIndex). `token` is the caller's id for the read.
      case 'read':
        if (this.context.proposer) this.context.proposer.onRead(input.token);
        else this.out.refusedReads.push(input.token);
        return;
      // No proposal is about to carry the new chosenThrough, so send it to the followers that are waiting for it.
      case 'tell-chosen':
        return this.context.proposer?.leadership?.sendChosenNotice();
      case 'send-heartbeat':
        return this.context.proposer?.leadership?.beginRound();
      // Write chosenThrough now, instead of with the next write that is needed anyway.
      case 'persist-chosen-through':
        return this.out.forceChosenThrough();
      // Make an empty write, to test whether the log accepts writes.
      case 'try-log':
        return this.out.forceEmpty();
      // The key-value state on disk covers the slots through `through`, so truncate the log.
      case 'truncate':
        return this.keepProofOfMembership(() => this.truncate(input.through));
      case 'snapshot-installed':
        return this.keepProofOfMembership(() =>
          learner?.onSnapshotInstalled(input.slot, input.configurations, input.from, input.keepsHistory),
        );
      // A large message from the peer is still being received, so its silence is no sign of a failure.
      case 'arriving':
        return this.messageHandler.onPartialFrame(input.peer);
      // A fetch of chosen values could not be sent, because there is no connection to the peer.
      case 'unsent':
        return learner?.onUnsent(input.peer);
      case 'disconnected':
        learner?.onDisconnected(input.peer);
        this.context.proposer?.leadership?.onDisconnected(input.peer);
        return this.election.disconnected(input.peer);
      // Leadership transfer. If `to` is null, the most up-to-date voter takes over.
      case 'transfer':
        return this.context.proposer?.transferTo(input.to);
      // Start phase 1 at once, without a pre-vote.
      case 'campaign':
        return this.context.proposer?.startPrepare();
    }
  }

  private onTick(): void {
    this.context.learner?.tick();
    if (this.context.proposer) this.context.proposer.tick();
    else this.election.tick();
    this.pollWhileLeaderless();
  }

  /**
   * Without a leader, no messages announce which slots are chosen. This polls a random replica, so that a replica that
   * lost its disk still catches up.
   */
  private pollWhileLeaderless(): void {
    this.leaderlessTicks = this.election.leader === 0 ? this.leaderlessTicks + 1 : 0;
    if (this.leaderlessTicks < this.options.timing.electionTicks) return;
    this.leaderlessTicks = 0;
    const peers = this.peersAndSeedPeers();
    const peer = peers[Math.floor(this.options.random() * peers.length)];
    if (peer !== undefined) this.context.learner?.fetchFrom(peer);
  }

  /**
   * Runs a step that drops old configurations. A replica obeys a dismissal only if its disk shows that it was a member:
   * a configuration lists it, or it has made a promise. A learner may be removed before it is asked for a promise, so it
   * makes one in the same write that drops the last such configuration.
   */
  private keepProofOfMembership(dropConfigurations: () => void): void {
    const { identity } = this.options;
    const wasListed = this.configurations.listsMember(identity);
    dropConfigurations();
    if (wasListed && !this.configurations.listsMember(identity))
      this.context.acceptor?.ensurePromised(identity);
  }

  private truncate(requestedThrough: Slot): void {
    // Safe to skip: the truncation is requested again when the acceptor is rebuilt.
    if (this.context.acceptor === null) return;
    // After a crash, the stored key-value state may be ahead of the log's chosenThrough.
    const through = Math.min(requestedThrough, this.chosenThrough);
    this.configurations.trim(through);
    this.out.persistConfigurations(this.configurations.all);
    this.out.persistTruncation(through);
  }

  /**
   * The other replicas that may know chosen values: the members, or the initial members until a configuration is known.
   */
  private peers(): ReplicaId[] {
    const ids = this.configurations.isBootstrapped
      ? this.configurations.replicasFrom(this.chosenThrough + 1)
      : this.options.initialMembers.map((member) => member.id);
    return ids.filter((id) => id !== this.self.replicaId);
  }

  /** Seed peers are replicas that may know the membership although no configuration lists them. */
  private peersAndSeedPeers(): ReplicaId[] {
    return [...new Set([...this.peers(), ...(this.options.seedPeers?.() ?? [])])];
  }

  private get self(): Identity {
    return this.options.identity;
  }
}
