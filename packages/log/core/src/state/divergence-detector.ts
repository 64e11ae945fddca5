/**
 * Checks that replicas that applied the same slots have the same state (safety rule S12 of PROTOCOL.md).
 *
 * The leader runs *comparisons*. Its heartbeats name a slot, each replica takes a digest of its state after that slot,
 * and the voters send theirs with their responses. The heartbeats then also carry the verdict (digest-voting.ts), which
 * every replica compares with its own digest.
 *
 * Rule: a replica that starts with a history is *unconfirmed* until a comparison has covered all of that history. So is
 *   every replica from when digests differ until a majority has decided, even if the voter that differs has left.
 * Why it matters: directories that were restored from different moments break the assumptions of Paxos, and no later
 *   message reveals that they have different values in the same slot.
 *
 * Rule: a state that was installed from a peer is a *copy* until a majority has agreed on it. That is recorded on disk.
 * Why it matters: otherwise a wrong state and its copy would outvote the only right one.
 *
 * Without capability `confirmed-history`, digests are taken at every 1,024th slot instead, and no replica is unconfirmed.
 */
import {
  type Digest,
  majorityOf,
  type Member,
  type Message,
  type ReplicaId,
  type Slot,
  votersOf,
} from '@kvd/paxos';
import { messageOf, supports } from '@kvd/protocol/base';
import type { StateFlag } from '../ports.js';
import type { ReplicaContext } from '../replica-context.js';
import {
  conflict,
  decodeVerdict,
  decodeVote,
  type Divergence,
  encodeVerdict,
  encodeVote,
  type StateDigest,
  tally,
  UNDECIDED,
  type Verdict,
  type Vote,
} from './digest-voting.js';

export const DIGEST_SLOTS = 1024;
/** While the log grows, a verdict is announced for this long, and at least in a few heartbeats. */
const COMPARISON_MS = 1000;
const COMPARISON_HEARTBEATS_MIN = 3;
/** Without a majority, the leader waits this many times as long, for voters that lag. */
const PATIENCE = 5;
/** A replica remembers this many comparisons. */
const COMPARISONS_RETAINED = 8;
/** A voter that lags by more slots than this abstains, so that no leader waits for it. */
const ABSTAINING_LAG_SLOTS = 1024;
const NO_DIGEST: Digest = { slot: 0, hash: '' };

export interface DivergenceDetectorDependencies
  extends Pick<
    ReplicaContext,
    'identity' | 'options' | 'ports' | 'node' | 'neighbors' | 'tracer' | 'versions' | 'toTicks'
  > {
  /** False while the state is distrusted, is being replaced, or waits for a snapshot, and on a witness. */
  readonly hasUsableState: () => boolean;
  readonly onDiverged: (divergence: Divergence) => void;
}

/** What this replica knows of one comparison. */
interface Comparison {
  own: { readonly digest: StateDigest; readonly index: number } | null;
  verdict: Verdict;
  /** For how long the leader's uncontested digest has been the verdict. */
  uncontestedTicks: number;
}

/** The comparison that this replica runs as the leader. */
interface Poll {
  readonly slot: Slot;
  /** The counter of the leadership's ballot. */
  readonly leadership: number;
  /** Null for a voter that abstains. */
  readonly responses: Map<ReplicaId, Vote | null>;
  announced: string;
  announcedTicks: number;
}

export class DivergenceDetector {
  /** While the state is unconfirmed because digests differ, the slot at which they do. */
  contestedSlot: Slot | null = null;
  /** A majority has agreed with this state after this slot, and so with its earlier snapshots. */
  agreedThrough: Slot = 0;
  isCopy: boolean;
  /** While the state is unconfirmed, the slot that a comparison must reach to confirm it. */
  private unconfirmedThrough: Slot | null = null;
  /** By slot, the oldest first. */
  private readonly comparisons = new Map<Slot, Comparison>();
  private latest: { readonly slot: Slot; readonly digest: StateDigest } | null = null;
  private agreedIndex = 0;
  private poll: Poll | null = null;
  /** True if a peer may be waiting to be confirmed. */
  private isPollWanted = false;
  /** The highest slot that a follower has claimed to be chosen before this leader knew it (screen()). */
  private peerChosenThrough: Slot = 0;
  private readonly pollTicks: number;

  constructor(private readonly deps: DivergenceDetectorDependencies) {
    const { options, toTicks, node } = deps;
    this.pollTicks = toTicks(Math.max(COMPARISON_MS, COMPARISON_HEARTBEATS_MIN * options.heartbeatMs));
    this.isCopy = deps.ports.stateFlags?.has('state-copied') ?? false;
    if (deps.ports.stateFlags?.has('state-contested') === true) this.contestedSlot = node.chosenThrough;
    if (node.chosenThrough > 0) this.requireConfirmation();
  }

  /**
   * True once a comparison has covered the slot: a majority has this state, or a voter is down and the others have had time
   * to contradict it. Without a comparison after every change, as below cluster version 10, it is always true.
   */
  hasCompared(slot: Slot): boolean {
    if (slot <= this.agreedThrough || !this.isPolling) return true;
    this.isPollWanted ||= this.poll !== null && this.poll.slot < slot;
    const { identity, neighbors } = this.deps;
    const isVoterDown = this.voters.some(
      (voter) =>
        voter.role === 'voter' && voter.incarnation !== identity.incarnation && !neighbors.find(voter),
    );
    const isSettled = ([compared, { own, verdict, uncontestedTicks }]: [Slot, Comparison]): boolean =>
      compared >= slot &&
      own !== null &&
      (verdict.type === 'majority' || (isVoterDown && uncontestedTicks >= PATIENCE * this.pollTicks));
    return this.isConfirmed && this.deps.hasUsableState() && [...this.comparisons].some(isSettled);
  }

  get isConfirmed(): boolean {
    return this.unconfirmedThrough === null && this.contestedSlot === null;
  }

  private get voters(): readonly Member[] {
    const { node } = this.deps;
    const configuration = node.history.at(node.chosenThrough + 1);
    return configuration === null ? [] : votersOf(configuration);
  }

  /** The leader chooses the slots of comparisons. */
  private get isPolling(): boolean {
    return supports(this.deps.versions.current, 'confirmed-history');
  }

  /** Called for a log that may contain values which the other replicas do not have. */
  requireConfirmation(): void {
    const { node, options } = this.deps;
    if (this.isPolling && options.witness !== true) this.unconfirmedThrough = node.chosenThrough;
  }

  /** Called before a peer's snapshot replaces the state. @throws if the disk fails */
  markAsCopy(): void {
    if (this.deps.options.witness === true) return;
    this.deps.ports.stateFlags?.set('state-copied', true);
    this.isCopy = true;
  }

  /** A majority has agreed on the state, or on the snapshot that it comes from. */
  onAgreed(slot: Slot): void {
    this.agreedThrough = Math.max(this.agreedThrough, slot);
    if (!this.isCopy) return;
    this.isCopy = false;
    this.trySetFlag('state-copied', false);
  }

  /** This process goes on by what it has in memory. */
  private trySetFlag(flag: StateFlag, value: boolean): void {
    try {
      this.deps.ports.stateFlags?.set(flag, value);
    } catch (error) {
      this.deps.tracer.event('warn', 'not-noted', { reason: messageOf(error) });
    }
  }

  /** Our digests are meaningless now. */
  onStateReplaced(): void {
    this.agreedThrough = 0;
    this.comparisons.clear();
    this.latest = null;
    this.poll = null;
    this.deps.node.digest = NO_DIGEST;
    this.deps.node.verdict = NO_DIGEST;
  }

  onApplied(slot: Slot): void {
    const { options, node } = this.deps;
    if (slot % (options.digestSlots ?? DIGEST_SLOTS) === 0 && !this.isPolling) {
      if (this.deps.hasUsableState()) this.comparisonAt(slot).own = this.takeDigest(slot);
      if (node.isLeading) this.beginPoll(slot);
    }
    if (!this.comparisons.has(slot)) return;
    this.compare(slot);
    if (this.poll?.slot === slot) this.count(this.poll);
  }

  // As a follower

  /** Called before the Paxos core responds to the heartbeat. */
  onHeartbeat({ slot, hash }: Digest): void {
    const { node, ports, hasUsableState } = this.deps;
    if (slot > 0) {
      const comparison = this.comparisonAt(slot);
      const verdict = decodeVerdict(hash);
      if (verdict.type !== 'undecided') comparison.verdict = verdict;
      this.compare(slot);
    }
    const lagSlots = slot - ports.state.appliedThrough;
    const hasMissedSlot = lagSlots < 0 && !this.comparisons.get(slot)?.own;
    const abstains = !hasUsableState() || hasMissedSlot || lagSlots > ABSTAINING_LAG_SLOTS;
    node.digest = abstains && this.isPolling ? { slot, hash: encodeVote(null) } : this.latestVote;
  }

  /** A leader of an earlier release would not recognize a copy, so a copy abstains until all members do. */
  private get latestVote(): Digest {
    const { latest, isCopy } = this;
    if (latest === null) return NO_DIGEST;
    const abstains = isCopy && !supports(this.deps.versions.current, 'copied-states');
    return { slot: latest.slot, hash: encodeVote(abstains ? null : { ...latest.digest, isCopy }) };
  }

  private comparisonAt(slot: Slot): Comparison {
    const comparison = this.comparisons.get(slot) ?? { own: null, verdict: UNDECIDED, uncontestedTicks: 0 };
    this.comparisons.set(slot, comparison);
    for (const oldest of this.comparisons.keys()) {
      if (this.comparisons.size <= COMPARISONS_RETAINED) break;
      this.comparisons.delete(oldest);
    }
    return comparison;
  }

  /** Takes the digest if the state is at that slot, and acts on the verdict. */
  compare(slot: Slot): void {
    const { ports, hasUsableState, onDiverged } = this.deps;
    const comparison = this.comparisons.get(slot);
    if (comparison === undefined || !hasUsableState()) return;
    if (comparison.own === null && ports.state.appliedThrough === slot && this.isPolling)
      comparison.own = this.takeDigest(slot);
    const { own, verdict } = comparison;
    const { agreedIndex } = this;
    if (verdict.type === 'contested' || verdict.type === 'split') this.onContested(slot);
    if (verdict.type === 'split')
      return onDiverged({ isSplit: true, slot, index: own?.index ?? ports.state.index ?? 0, agreedIndex });
    if (verdict.type === 'contested') return;
    if (own === null || verdict.type === 'undecided') return;
    if (verdict.type === 'majority' && slot >= (this.contestedSlot ?? Number.POSITIVE_INFINITY)) {
      this.contestedSlot = null;
      this.trySetFlag('state-contested', false);
    }
    if (conflict(own.digest, verdict.digest)) {
      if (verdict.type === 'uncontested') return this.onContested(slot);
      return onDiverged({ isSplit: false, slot, index: own.index, agreedIndex });
    }
    if (verdict.type === 'majority' && own.digest.contents === verdict.digest.contents) {
      this.agreedIndex = Math.max(agreedIndex, own.index);
      this.onAgreed(slot);
    }
    if (slot >= (this.unconfirmedThrough ?? 0)) this.unconfirmedThrough = null;
  }

  private onContested(slot: Slot): void {
    if (this.contestedSlot !== null) return;
    this.deps.tracer.event('error', 'state-contested', { slot });
    this.contestedSlot = slot;
    this.trySetFlag('state-contested', true);
  }

  private takeDigest(slot: Slot): Comparison['own'] {
    const { state } = this.deps.ports;
    const digest = {
      history: state.stateHash,
      contents: this.isPolling ? (state.hashContents?.() ?? null) : null,
    };
    this.latest = { slot, digest };
    this.deps.node.digest = this.latestVote;
    return { digest, index: state.index ?? 0 };
  }

  // As the leader

  tick(): void {
    for (const comparison of this.comparisons.values())
      comparison.uncontestedTicks =
        comparison.verdict.type === 'uncontested' ? comparison.uncontestedTicks + 1 : 0;
    const { poll } = this;
    if (poll === null) return;
    poll.announcedTicks += 1;
    if (poll.announcedTicks === this.pollTicks && !this.isConfirmed) this.count(poll);
  }

  /** Called in each pass of the main loop. */
  pump(): void {
    const { node } = this.deps;
    if (this.poll !== null && this.poll.leadership !== node.leadingBallot?.counter) {
      this.poll = null;
      this.peerChosenThrough = 0;
      node.verdict = NO_DIGEST;
    }
    while (node.proposedThrough < this.peerChosenThrough && node.canPropose) node.propose({ type: 'noop' });
    if (!node.isEstablished || !this.isPollDue || !this.isPolling) return;
    // No follower knows a later slot to be chosen before it gets this heartbeat, so each can take its digest.
    const poll = this.beginPoll(node.chosenThrough);
    node.verdict = { slot: poll.slot, hash: '' };
    this.compare(poll.slot);
    const { currentRound } = node;
    this.count(poll);
    if (node.currentRound === currentRound) node.step({ type: 'send-heartbeat' });
  }

  private get isPollDue(): boolean {
    const { poll, pollTicks } = this;
    if (poll === null) return true;
    if (poll.slot === this.deps.node.chosenThrough) return false;
    if (this.isPollWanted || poll.slot < Math.max(this.unconfirmedThrough ?? 0, this.contestedSlot ?? 0))
      return true;
    if (poll.announcedTicks < pollTicks) return false;
    const isDecided = this.comparisons.get(poll.slot)?.verdict.type === 'majority';
    return isDecided || poll.announcedTicks >= PATIENCE * pollTicks;
  }

  private beginPoll(slot: Slot): Poll {
    const leadership = this.deps.node.leadingBallot?.counter ?? 0;
    this.comparisonAt(slot);
    this.isPollWanted = false;
    this.poll = { slot, leadership, responses: new Map(), announced: '', announcedTicks: 0 };
    return this.poll;
  }

  /**
   * Returns what the Paxos core gets of a message, if anything.
   *
   * Rule: an established leader learns no chosen values from its peers. It fills the slots that one claims with no-ops.
   * Why safe: it knows all that was chosen at lower ballots. So such a peer has either heard of a higher ballot, which
   *   will depose this leader anyway, or has another history, which must not replace the quorum's. The no-ops let a
   *   comparison cover that history.
   */
  screen(message: Message): Message | null {
    const { node } = this.deps;
    if (this.poll === null || !node.isEstablished || !this.isPolling) return message;
    if (message.type === 'chosen' || message.type === 'cut') return null;
    const isResponse = message.type === 'heartbeat-answer' || message.type === 'eager-answer';
    if (!isResponse || message.chosenThrough <= node.chosenThrough) return message;
    this.peerChosenThrough = Math.max(this.peerChosenThrough, message.chosenThrough);
    return { ...message, chosenThrough: node.chosenThrough };
  }

  onPeerConnected(): void {
    this.isPollWanted = true;
  }

  /** The peer may return with another state. */
  onPeerDisconnected(peer: ReplicaId): void {
    if (this.poll?.responses.delete(peer) === true) this.count(this.poll);
  }

  onResponse(from: ReplicaId, { slot, hash }: Digest): void {
    const { poll } = this;
    if (poll?.slot !== slot) return;
    const earlier = poll.responses.get(from);
    if (earlier !== undefined && encodeVote(earlier) === hash) return;
    poll.responses.set(from, decodeVote(hash));
    this.count(poll);
  }

  /** Announces the verdict that the responses so far allow, and acts on it. */
  private count(poll: Poll): void {
    const { node } = this.deps;
    const comparison = this.comparisons.get(poll.slot);
    if (!comparison?.own || !node.isLeading) return;
    const wasConfirmed = this.isConfirmed;
    comparison.verdict = this.verdictOf(poll, comparison.own.digest, comparison.verdict);
    const hash = encodeVerdict(comparison.verdict);
    if (hash !== poll.announced) {
      poll.announced = hash;
      poll.announcedTicks = 0;
      node.verdict = { slot: poll.slot, hash };
      // After a split this replica stops leading, and after a start the followers wait to be confirmed.
      if (comparison.verdict.type === 'split' || (!wasConfirmed && hash !== ''))
        node.step({ type: 'send-heartbeat' });
    }
    this.compare(poll.slot);
  }

  private verdictOf({ responses, announcedTicks }: Poll, own: StateDigest, earlier: Verdict): Verdict {
    const { identity, neighbors } = this.deps;
    const { voters } = this;
    const responseOf = (id: ReplicaId): Vote | null | undefined =>
      id === identity.replicaId ? { ...own, isCopy: this.isCopy } : responses.get(id);
    const dataVoters = voters.filter(({ role }) => role === 'voter');
    const result = tally(
      dataVoters.flatMap(({ replicaId }) => responseOf(replicaId) ?? []),
      dataVoters.length,
    );
    if (result.type === 'majority' || result.type === 'split') return result;
    if (!this.isPolling) return earlier;
    if (result.type === 'contested') return result;
    if (earlier.type === 'majority') return earlier;
    if (this.contestedSlot !== null) return { type: 'contested' };
    // Witnesses and voters without a usable state abstain. Waiting long for more than a majority would cost availability.
    const responded = voters.filter(({ replicaId }) => responseOf(replicaId) !== undefined).length;
    const expectsResponse =
      announcedTicks < this.pollTicks &&
      dataVoters.some((voter) => responseOf(voter.replicaId) === undefined && neighbors.find(voter));
    const isSupported = this.isConfirmed || (responded >= majorityOf(voters.length) && !expectsResponse);
    return isSupported ? { type: 'uncontested', digest: own } : UNDECIDED;
  }
}
