/**
 * The Paxos learner: tracks which values are chosen. It owns `chosenThrough` (Raft: commit index), the slot up to which
 * all log positions are known to be chosen. That slot advances in four ways: the leader announces its own
 * `chosenThrough`, our own proposer counts a quorum, values are fetched from a peer, or a snapshot is installed.
 *
 * Hearing that a slot is chosen is never enough: the learner must also know which value won (Paxos Made Simple, 2.3;
 * safety rule S4 in PROTOCOL.md, one value for each slot and ballot).
 *
 * `configurations` holds the member lists. Each takes effect `alpha` slots after its own slot. Writes and
 * messages are queued in the outbox, `out`.
 */
import type { Acceptor } from './acceptor.js';
import { sameBallot, ZERO_BALLOT as ZERO } from './ballot.js';
import type { ConfigurationSequence } from './configuration.js';
import type { Outbox } from './outbox.js';
import { RetransmitTimer } from './retransmit-timer.js';
import { RULES, type Rules } from './rules.js';
import type {
  Ballot,
  ChosenEntry,
  Configuration,
  ConfigurationAt,
  RecoveredLog,
  ReplicaId,
  Slot,
  Value,
} from './types.js';

interface ChosenValue {
  readonly value: Value;
  /** The ballot at which the value was chosen, if it is known. */
  readonly ballot: Ballot | null;
}

/** Ticks after which an unanswered fetch is retried with another peer. The timeout grows if responses take longer. */
const FETCH_TIMEOUT_TICKS = 10;
/** The number of slots that one fetch requests. The response is called a page. */
const FETCH_SLOTS = 512;
/** The sender of the last snapshot is no longer relied on once it has served no page for this many ticks. */
const SNAPSHOT_SENDER_TIMEOUT_TICKS = 100;

export class Learner {
  chosenThrough: Slot;
  /** Values that are chosen while a slot below them is still missing. At most alpha ahead. */
  readonly chosenOutOfOrder = new Map<Slot, ChosenValue>();
  /** The chosenThrough that each peer has reported. */
  private readonly chosenThroughByPeer = new Map<ReplicaId, Slot>();
  /** The one outstanding fetch. `unsent` is set if there was no connection to send it on. */
  private fetching: { readonly from: ReplicaId; readonly timer: RetransmitTimer; unsent: boolean } | null =
    null;
  /** One retransmit timer per peer, so that a dead peer does not lengthen the timeout for the others. */
  private readonly timersByPeer = new Map<ReplicaId, RetransmitTimer>();
  /** Our chosenThrough at the time a peer reported that it had truncated the slots after it. */
  private truncationReportedAt: Slot | null = null;
  /** The sender of the last snapshot, and the ticks since it last served us. */
  private snapshotSender: { readonly id: ReplicaId; idleTicks: number } | null = null;

  constructor(
    recovered: RecoveredLog,
    private readonly configurations: ConfigurationSequence,
    /** Returns null while the acceptor is down, after a log failure or in chaos testing. */
    private readonly acceptor: () => Acceptor | null,
    private readonly out: Outbox,
    private readonly random: () => number,
    /** Replicas that can be queried, whether or not they are known to be ahead. */
    private readonly allKnownPeers: () => readonly ReplicaId[],
    private readonly rules: Rules = RULES,
  ) {
    this.chosenThrough = recovered.chosenThrough;
    for (const entry of recovered.accepted) {
      if (entry.chosen) this.chosenOutOfOrder.set(entry.slot, { value: entry.value, ballot: null });
    }
    this.advance();
  }

  /**
   * Handles the chosenThrough reported by a leader.
   *
   * Rule: our accepted entry is the chosen value only if its ballot is the leader's. (S4)
   * Why safe: a ballot has one value for each slot. So the value that we accepted at the leader's ballot is the one
   *   that the leader knows to be chosen. An entry of another ballot may have lost; those slots are fetched.
   */
  onLeaderChosenThrough(leader: ReplicaId, ballot: Ballot, chosenThrough: Slot): void {
    this.recordPeerProgress(leader, chosenThrough);
    const acceptor = this.acceptor();
    for (let slot = this.chosenThrough + 1; slot <= chosenThrough && acceptor; slot++) {
      const entry = acceptor.acceptedAt(slot);
      if (!entry || !this.rules.isWhatWasChosen(entry, ballot)) break;
      this.choose(slot, entry.value, entry.ballot);
    }
    this.advance();
    if (chosenThrough > this.chosenThrough) this.fetchMore();
  }

  /**
   * Records a chosen value: our proposer counted a quorum that accepted it at `ballot`, or a peer reported it as chosen
   * (`ballot` is null).
   */
  learn(slot: Slot, value: Value, ballot: Ballot | null): void {
    // Before the cluster is bootstrapped, only slot 1 can be learned: it holds the initial configuration.
    const slotsAheadMax = this.configurations.isBootstrapped ? this.configurations.alpha : 1;
    if (slot <= this.chosenThrough || slot > this.chosenThrough + slotsAheadMax) return;
    if (!this.chosenOutOfOrder.has(slot)) this.chosenOutOfOrder.set(slot, { value, ballot });
    this.advance();
  }

  /** Handles the response to a fetch. `chosenThrough` is the sender's. */
  onFetchResponse(from: ReplicaId, entries: readonly ChosenEntry[], chosenThrough: Slot): void {
    this.recordPeerProgress(from, chosenThrough);
    const previousChosenThrough = this.chosenThrough;
    for (const entry of entries) this.learn(entry.slot, entry.value, null);
    if (this.fetching?.from === from) {
      this.fetching.timer.onResponse();
      this.fetching = null;
    }
    if (this.snapshotSender?.id === from && entries.length > 0) this.snapshotSender.idleTicks = 0;
    // After a page that made no progress, the next fetch waits for a tick.
    if (this.chosenThrough > previousChosenThrough) this.fetchMore();
  }

  /** Records a peer's chosenThrough. No value is treated as chosen because of it. */
  recordPeerProgress(from: ReplicaId, chosenThrough: Slot): void {
    if (chosenThrough > (this.chosenThroughByPeer.get(from) ?? 0))
      this.chosenThroughByPeer.set(from, chosenThrough);
  }

  peerChosenThrough(peer: ReplicaId): Slot {
    return this.chosenThroughByPeer.get(peer) ?? 0;
  }

  /** Is a peer known to be ahead? */
  get isBehind(): boolean {
    for (const slot of this.chosenThroughByPeer.values()) if (slot > this.chosenThrough) return true;
    return false;
  }

  tick(): void {
    if (this.fetching?.unsent || this.fetching?.timer.tick()) this.fetching = null;
    if (this.snapshotSender && ++this.snapshotSender.idleTicks > SNAPSHOT_SENDER_TIMEOUT_TICKS)
      this.snapshotSender = null;
    if (this.isBehind) this.fetchMore();
  }

  /** A large message from the peer is still arriving. It may be our response, so pause the fetch's timeout. */
  onPartialFrame(peer: ReplicaId): void {
    if (this.fetching?.from !== peer) return;
    this.fetching.timer.holdOff();
    if (this.snapshotSender?.id === peer) this.snapshotSender.idleTicks = 0;
  }

  /** The fetch was never sent. The next one still waits for a tick, since it may fail in the same way. */
  onUnsent(peer: ReplicaId): void {
    if (this.fetching?.from === peer) this.fetching.unsent = true;
  }

  /** The peer may be gone permanently, so stop waiting for its responses. */
  onDisconnected(peer: ReplicaId): void {
    this.chosenThroughByPeer.delete(peer);
    this.timersByPeer.delete(peer);
    if (this.fetching?.from === peer) this.fetching = null;
  }

  /**
   * A peer has truncated the slots that we need next. Any other peer may still have them, even a removed member that is
   * still running.
   */
  onTruncated(from: ReplicaId): void {
    this.truncationReportedAt = this.chosenThrough;
    // The peer has responded, but the next fetch waits for a tick.
    if (this.fetching?.from === from) this.fetching.timer.onResponse();
  }

  /**
   * Called when `peer` has truncated the slots that we need next. The sender of our last snapshot retains them for us,
   * so it is asked instead. Returns false if there is no such sender, in which case we need a snapshot from `peer`.
   */
  fallBackToSnapshotSender(peer: ReplicaId): boolean {
    const sender = this.snapshotSender;
    if (sender === null) return false;
    if (sender.id === peer) {
      // It may be too slow, or run a release that retains nothing. The next fetch picks the next sender at random.
      this.snapshotSender = null;
      this.onTruncated(peer);
      return true;
    }
    if (this.fetching?.from === sender.id) return true;
    if (this.fetching?.from === peer) this.fetching.timer.onResponse();
    this.fetching = null;
    this.fetchFrom(sender.id);
    return true;
  }

  /** Requests the next page from one of the peers that are ahead. */
  fetchMore(): void {
    if (this.fetching) return;
    const peersAhead = [...this.chosenThroughByPeer]
      .filter(([, slot]) => slot > this.chosenThrough)
      .map(([id]) => id);
    // If a peer has truncated the next slot, also try replicas that are not known to be ahead.
    const candidates =
      this.truncationReportedAt === this.chosenThrough
        ? [...new Set([...peersAhead, ...this.allKnownPeers()])]
        : peersAhead;
    const from = candidates[Math.floor(this.random() * candidates.length)];
    if (from !== undefined) this.fetchFrom(from);
  }

  fetchFrom(from: ReplicaId): void {
    // Backpressure: wait until enough of the entries fetched earlier are written, so that memory stays bounded when the
    // disk is slow.
    if (this.fetching || this.out.waitingEntries > FETCH_SLOTS) return;
    const timer = this.timersByPeer.get(from) ?? new RetransmitTimer(FETCH_TIMEOUT_TICKS);
    this.timersByPeer.set(from, timer);
    timer.begin();
    this.fetching = { from, timer, unsent: false };
    const fromSlot = this.chosenThrough + 1;
    this.out.sendNow([from], { type: 'fetch', fromSlot, throughSlot: fromSlot + FETCH_SLOTS - 1 });
  }

  /**
   * A snapshot at `slot` was installed. Everything through that slot is chosen, applied and durable. (S9,
   * S10)
   */
  onSnapshotInstalled(
    slot: Slot,
    configurations: readonly ConfigurationAt[],
    from?: ReplicaId,
    keepsHistory = false,
  ): void {
    const firstUnknown = Math.max(this.chosenThrough, this.out.submittedThrough) + 1;
    this.fetching = null;
    this.snapshotSender = from === undefined ? null : { id: from, idleTicks: 0 };
    if (slot > this.chosenThrough) {
      this.chosenThrough = slot;
      this.configurations.replace(configurations, slot);
      for (const bufferedSlot of this.chosenOutOfOrder.keys())
        if (bufferedSlot <= slot) this.chosenOutOfOrder.delete(bufferedSlot);
      this.acceptor()?.onChosenThrough(slot);
      this.out.persistChosenThrough(slot);
      this.out.persistConfigurations(this.configurations.all);
    }
    if (!keepsHistory) this.out.persistInstalled(slot);
    else if (firstUnknown <= slot)
      this.out.persistInstalled(slot, { firstSlot: firstUnknown, lastSlot: slot });
    else this.out.forceChosenThrough();
    this.advance();
  }

  /** Moves `chosenThrough` over the values in `chosenOutOfOrder`, up to the first missing slot. */
  private advance(): void {
    for (
      let next = this.chosenOutOfOrder.get(this.chosenThrough + 1);
      next;
      next = this.chosenOutOfOrder.get(this.chosenThrough + 1)
    ) {
      this.choose(this.chosenThrough + 1, next.value, next.ballot);
    }
  }

  /**
   * Marks the next slot as chosen with this value. The log must hold the value before chosenThrough covers the slot.
   * The log already holds it if we accepted the value at the ballot at which it was chosen. Otherwise the value is
   * written now, in the same write as the new chosenThrough or an earlier one.
   */
  choose(slot: Slot, value: Value, ballot: Ballot | null): void {
    const acceptedEntry = this.acceptor()?.acceptedAt(slot);
    const inLog = acceptedEntry !== undefined && ballot !== null && sameBallot(acceptedEntry.ballot, ballot);
    if (!inLog) {
      // The ballot of an entry that is marked `chosen` has no meaning.
      const storedBallot = acceptedEntry?.ballot ?? ballot ?? ZERO;
      this.out.persistEntry({ slot, ballot: storedBallot, value, chosen: true });
    }
    this.chosenOutOfOrder.delete(slot);
    this.chosenThrough = slot;
    this.out.persistChosenThrough(slot);
    if (value.type === 'configuration') this.recordConfiguration(slot, value.configuration);
    this.acceptor()?.onChosenThrough(slot);
    this.out.chosen.push({ slot, value });
  }

  /**
   * Adds a chosen configuration to the sequence, and persists that. A learner that was rebuilt from disk may see a
   * configuration that is already in the sequence. It is written again, because the first write may have been dropped
   * after a log failure.
   */
  private recordConfiguration(slot: Slot, configuration: Configuration): void {
    const isKnown = slot <= (this.configurations.latest?.slot ?? 0);
    if (isKnown || this.configurations.add(slot, configuration))
      this.out.persistConfigurations(this.configurations.all);
  }
}
