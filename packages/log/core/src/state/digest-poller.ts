/**
 * The leader's part in the comparison of states (safety rule S12 of PROTOCOL.md). It chooses the slot of each comparison,
 * collects the voters' digests, and announces the verdict in its heartbeats.
 */
import { type Digest, majorityOf, type Member, type Message, type ReplicaId, type Slot } from '@kvd/paxos';
import type { ReplicaContext } from '../replica-context.js';
import {
  decodeVote,
  encodeVerdict,
  encodeVote,
  NO_DIGEST,
  type StateDigest,
  tally,
  UNDECIDED,
  type Verdict,
  type Vote,
} from './digest-voting.js';
import type { TrustView } from './trust-view.js';

/** Without a majority, the leader waits this many times as long as usual, for voters that lag. */
export const PATIENCE = 5;

export interface DigestPollerDependencies extends Pick<ReplicaContext, 'identity' | 'node' | 'neighbors'> {
  /** While the log grows, a verdict is announced for this long. */
  readonly pollTicks: number;
  readonly trust: Pick<TrustView, 'areDigestsConfirmed' | 'contest' | 'awaitedSlot' | 'isDecisive'>;
  readonly voters: () => readonly Member[];
  /** This replica's digest after the slot, or null if it has taken none. */
  readonly ownDigest: (slot: Slot) => Vote | null;
  /** Has this replica act on its own verdict, as the followers do on a heartbeat. */
  readonly onVerdict: (slot: Slot, verdict: Verdict) => void;
}

interface Poll {
  readonly slot: Slot;
  /** The counter of the leadership's ballot. */
  readonly leadership: number;
  /** Null for a voter that abstains. */
  readonly responses: Map<ReplicaId, Vote | null>;
  verdict: Verdict;
  /** The verdict as the heartbeats carry it, and for how long they have. */
  announced: string;
  announcedTicks: number;
  /** True if a replica may be waiting for the comparison of a later slot. */
  isOutdated: boolean;
}

export class DigestPoller {
  /** Null unless this replica leads. */
  private poll: Poll | null = null;
  /** The highest slot that a follower has claimed to be chosen before this leader knew it (screen()). */
  private peerChosenThrough: Slot = 0;

  constructor(private readonly deps: DigestPollerDependencies) {}

  tick(): void {
    const { poll } = this;
    if (poll === null) return;
    poll.announcedTicks += 1;
    if (poll.announcedTicks === this.deps.pollTicks && !this.deps.trust.areDigestsConfirmed) this.count(poll);
  }

  /** Called by the main loop after it has resumed the service. */
  pump(): void {
    const { node } = this.deps;
    const { leadingBallot, isEstablished } = node.softState;
    if (this.poll !== null && this.poll.leadership !== leadingBallot?.counter) {
      this.cancel();
      this.peerChosenThrough = 0;
    }
    while (this.peerChosenThrough > 0 && node.proposedThrough < this.peerChosenThrough && node.canPropose)
      node.propose({ type: 'noop' });
    if (isEstablished && this.isPollDue) this.beginPoll();
  }

  cancel(): void {
    this.poll = null;
    this.deps.node.verdict = NO_DIGEST;
  }

  /** Begins a comparison that covers the slot as soon as possible. */
  request(slot: Slot): void {
    if (this.poll !== null && this.poll.slot < slot) this.poll.isOutdated = true;
  }

  /**
   * Returns what the Paxos core gets of a message, if anything.
   *
   * Rule: an established leader learns no chosen values from its peers. It fills the slots that one claims with no-ops.
   * Why safe: it knows all that was chosen at lower ballots. So such a peer has either heard of a higher ballot, which
   *   will depose this leader anyway, or has another lineage, which must not replace the quorum's. The no-ops let a
   *   comparison cover that peer's log.
   */
  screen(message: Message): Message | null {
    const { node } = this.deps;
    if (this.poll === null || !node.softState.isEstablished) return message;
    if (message.type === 'chosen' || message.type === 'cut') return null;
    const isResponse = message.type === 'heartbeat-answer' || message.type === 'eager-answer';
    if (!isResponse || message.chosenThrough <= node.chosenThrough) return message;
    this.peerChosenThrough = Math.max(this.peerChosenThrough, message.chosenThrough);
    return { ...message, chosenThrough: node.chosenThrough };
  }

  /** The peer may be waiting to be confirmed. */
  onPeerConnected(): void {
    this.request(Number.POSITIVE_INFINITY);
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

  onOwnDigest(slot: Slot): void {
    if (this.poll?.slot === slot) this.count(this.poll);
  }

  private get isPollDue(): boolean {
    const { poll } = this;
    if (poll === null) return true;
    const { node, trust, pollTicks } = this.deps;
    if (poll.slot === node.chosenThrough) return false;
    if (poll.isOutdated || poll.slot < trust.awaitedSlot) return true;
    return poll.announcedTicks >= (poll.verdict.type === 'majority' ? pollTicks : PATIENCE * pollTicks);
  }

  /** No follower knows a later slot to be chosen before it gets this heartbeat, so each can take its digest. */
  private beginPoll(): void {
    const { node } = this.deps;
    const { chosenThrough: slot, currentRound } = node;
    const poll: Poll = {
      slot,
      leadership: node.leadingBallot?.counter ?? 0,
      responses: new Map(),
      verdict: UNDECIDED,
      announced: '',
      announcedTicks: 0,
      isOutdated: false,
    };
    this.poll = poll;
    node.verdict = { slot, hash: '' };
    this.deps.onVerdict(slot, UNDECIDED);
    this.count(poll);
    if (node.currentRound === currentRound) node.step({ type: 'send-heartbeat' });
  }

  /** Announces the verdict that the responses so far allow, and acts on it. */
  private count(poll: Poll): void {
    const { node, trust } = this.deps;
    const own = this.deps.ownDigest(poll.slot);
    if (own === null || !node.isLeading) return;
    poll.verdict = this.verdictOf(poll, own);
    const hash = encodeVerdict(poll.verdict);
    if (hash !== poll.announced) {
      poll.announced = hash;
      poll.announcedTicks = 0;
      node.verdict = { slot: poll.slot, hash };
      // After a split this replica stops leading, and after a start the followers wait to be confirmed.
      if (poll.verdict.type === 'split' || (!trust.areDigestsConfirmed && hash !== ''))
        node.step({ type: 'send-heartbeat' });
    }
    this.deps.onVerdict(poll.slot, poll.verdict);
  }

  private verdictOf({ responses, announcedTicks, verdict: earlier }: Poll, own: Vote): Verdict {
    const { identity, neighbors, trust, pollTicks } = this.deps;
    const voters = this.deps.voters();
    const ownVote = trust.isDecisive(own) ? own : null;
    const responseOf = (id: ReplicaId): Vote | null | undefined =>
      id === identity.replicaId ? ownVote : responses.get(id);
    const dataVoters = voters.filter(({ role }) => role === 'voter');
    const result = tally(
      dataVoters.flatMap(({ replicaId }) => responseOf(replicaId) ?? []),
      dataVoters.length,
    );
    const { contest } = trust;
    const isAboutContents = contest?.isAboutContents === true;
    if (result.type === 'split') return result;
    if (result.type === 'contested')
      return { type: 'contested', isAboutContents: isAboutContents || result.isAboutContents };
    for (const verdict of [result, earlier])
      if (verdict.type === 'majority' && trust.isDecisive(verdict.digest)) return verdict;
    if (contest !== null) return { type: 'contested', isAboutContents };
    // Witnesses and voters without a usable state abstain. Waiting long for more than a majority would cost availability.
    const responded = voters.filter(({ replicaId }) => responseOf(replicaId) !== undefined).length;
    const expectsResponse =
      announcedTicks < pollTicks &&
      dataVoters.some((voter) => responseOf(voter.replicaId) === undefined && neighbors.find(voter));
    const isSupported =
      trust.areDigestsConfirmed || (responded >= majorityOf(voters.length) && !expectsResponse);
    const digest: StateDigest = { chain: own.chain, contents: own.contents };
    return isSupported ? { type: 'uncontested', digest } : UNDECIDED;
  }
}
