/**
 * The outbox collects the effects of the acceptor, learner and proposer until the host (the code that does the I/O)
 * takes them as a Ready, as in etcd's raft library. There are three kinds: writes, messages that may be sent
 * immediately, and messages such as votes that assert something about this replica's disk. The last kind waits for the
 * write that makes it true (safety rule S1 in PROTOCOL.md: persist before sending).
 *
 * Group commit happens here: while one write is in flight, everything that arrives is collected for the next.
 *
 * Messages from a replica to itself, such as its acceptor's votes for its own proposer, never reach the network.
 * takeToSelf() returns them, and returns a vote only after the write that makes it true has completed.
 */
import type { Message } from './messages.js';
import type { ConfirmedRead } from './read-rounds.js';
import type {
  Ballot,
  ChosenEntry,
  ConfigurationAt,
  SlotEntry,
  LogGap,
  Persist,
  ReplicaId,
  Slot,
} from './types.js';
import { sameBallot } from './ballot.js';

export interface Envelope {
  readonly to: readonly ReplicaId[];
  readonly message: Message;
}

/** A request for chosen values. The host of the node serves it from the log. */
export interface FetchRequest {
  readonly to: ReplicaId;
  readonly fromSlot: Slot;
  readonly throughSlot: Slot;
}

export class Outbox {
  send: Envelope[] = [];
  afterPersist: Envelope[] = [];
  chosen: ChosenEntry[] = [];
  fetches: FetchRequest[] = [];
  confirmedReads: ConfirmedRead[] = [];
  /** The ids of the reads that this replica cannot serve, because it does not lead. */
  refusedReads: number[] = [];

  // The parts of the next write; null means unchanged. `chosenThrough` is Raft's commit index. `truncatedThrough` truncates
  // the log through that slot, and `installedThrough` is the slot of an installed snapshot.
  private promised: Ballot | null = null;
  private entries: SlotEntry[] = [];
  private chosenThrough: Slot | null = null;
  private configurations: readonly ConfigurationAt[] | null = null;
  private truncatedThrough: Slot | null = null;
  private installedThrough: Slot | null = null;
  private gaps: readonly LogGap[] | null = null;
  /** True if the next write is needed even without a new promise or entry. */
  private forced = false;
  /**
   * The highest chosenThrough that was submitted for writing. A learner that is rebuilt from disk may start below it.
   */
  submittedThrough: Slot = 0;
  private toSelf: Message[] = [];
  /** Own votes whose write has not begun. */
  private ownVotes: Message[] = [];
  /** Own votes whose write is in flight. */
  private ownVotesInFlight: Message[] = [];

  /** @param self the replica that this outbox belongs to; if omitted, no message is delivered locally */
  constructor(private readonly self: ReplicaId = 0) {}

  /** `to` is either this replica alone or only other replicas, so checking its first element is enough. */
  sendNow(to: readonly ReplicaId[], message: Message): void {
    if (to[0] === this.self) this.toSelf.push(message);
    else if (to.length > 0) this.send.push({ to, message });
  }

  sendAfterPersist(to: readonly ReplicaId[], message: Message): void {
    if (to[0] === this.self) this.ownVotes.push(message);
    else this.afterPersist.push({ to, message });
  }

  /** Votes for slots that are synced together are sent as one message. */
  acceptedAfterPersist(to: ReplicaId, ballot: Ballot, slot: Slot): void {
    const last = this.afterPersist.at(-1);
    if (
      last &&
      last.to[0] === to &&
      last.message.type === 'accepted' &&
      sameBallot(last.message.ballot, ballot)
    ) {
      const slots = [...last.message.slots, slot];
      this.afterPersist[this.afterPersist.length - 1] = { to: last.to, message: { ...last.message, slots } };
      return;
    }
    this.sendAfterPersist([to], { type: 'accepted', ballot, slots: [slot] });
  }

  persistPromised(ballot: Ballot): void {
    this.promised = ballot;
  }

  persistEntry(entry: SlotEntry): void {
    this.entries.push(entry);
  }

  /** Piggybacks on the next write that is needed for another reason; see forceChosenThrough(). */
  persistChosenThrough(slot: Slot): void {
    if (slot <= this.submittedThrough) return;
    this.submittedThrough = slot;
    this.chosenThrough = slot;
  }

  persistConfigurations(list: readonly ConfigurationAt[]): void {
    this.configurations = [...list];
    this.forced = true;
  }

  persistTruncation(through: Slot): void {
    this.truncatedThrough = Math.max(through, this.truncatedThrough ?? 0);
    this.forced = true;
  }

  /** A snapshot replaced everything through this slot. With a gap, the slots before that stay in the log. */
  persistInstalled(through: Slot, gap?: LogGap): void {
    this.installedThrough = Math.max(through, this.installedThrough ?? 0);
    if (gap === undefined) return this.persistTruncation(through);
    this.gaps = [...(this.gaps ?? []), gap];
    this.forced = true;
  }

  /** Forces a write if a new chosenThrough is pending. */
  forceChosenThrough(): void {
    if (this.chosenThrough !== null) this.forced = true;
  }

  /** Forces a write even if there is nothing to write. */
  forceEmpty(): void {
    this.forced = true;
  }

  get waitingEntries(): number {
    return this.entries.length;
  }

  get needsWrite(): boolean {
    return this.promised !== null || this.entries.length > 0 || this.forced;
  }

  takePersist(): Persist | null {
    if (!this.needsWrite) return null;
    const { truncatedThrough } = this;
    const persist: { -readonly [Part in keyof Persist]: Persist[Part] } = { entries: this.entries };
    if (this.promised !== null) persist.promised = this.promised;
    if (this.chosenThrough !== null) persist.chosenThrough = this.chosenThrough;
    if (this.configurations !== null) persist.configurations = this.configurations;
    if (this.gaps !== null) persist.gaps = this.gaps;
    if (this.installedThrough !== null) persist.installedThrough = this.installedThrough;
    if (truncatedThrough !== null) {
      persist.truncatedThrough = truncatedThrough;
      persist.entries = this.entries.filter((entry) => entry.slot > truncatedThrough);
    }
    this.clearPersist();
    this.ownVotesInFlight = this.ownVotes;
    this.ownVotes = [];
    return persist;
  }

  /** The write of the last takePersist() is on disk, and with it the state that our own votes assert. */
  onPersisted(): void {
    this.toSelf.push(...this.ownVotesInFlight);
    this.ownVotesInFlight = [];
  }

  /**
   * The messages to this replica that may be delivered now.
   *
   * Rule: our own vote is delivered only once the state that it asserts is on disk, just as other votes are sent only
   *   then. (S1)
   * Why safe: a vote accompanies the write that holds that state, or waits for the next one. If no write is in flight
   *   and none is needed, everything is on disk already.
   */
  takeToSelf(isDiskIdle: boolean): readonly Message[] {
    if (this.ownVotes.length > 0 && isDiskIdle && !this.needsWrite) {
      this.toSelf.push(...this.ownVotes);
      this.ownVotes = [];
    }
    const { toSelf } = this;
    if (toSelf.length > 0) this.toSelf = [];
    return toSelf;
  }

  private clearPersist(): void {
    this.promised = null;
    this.entries = [];
    this.chosenThrough = null;
    this.configurations = null;
    this.truncatedThrough = null;
    this.installedThrough = null;
    this.gaps = null;
    this.forced = false;
  }

  /**
   * Called when the acceptor is killed, by chaos testing or a log failure. Its unwritten state is lost, as in a crash.
   * Entries through `submittedThrough` are kept, because the pending chosenThrough asserts that the log holds them.
   */
  dropAcceptor(): void {
    this.promised = null;
    this.entries = this.entries.filter((entry) => entry.chosen || entry.slot <= this.submittedThrough);
    this.afterPersist = withoutRole(this.afterPersist, 'acceptor');
    // Our prepares must go too: they may be sent only once their ballot is on disk, as the promise just dropped.
    this.afterPersist = withoutRole(this.afterPersist, 'proposer');
    this.dropOwnVotes();
  }

  /** Called when the log has failed. No pending write may ever be written, because what it builds on may be missing. */
  dropAll(): void {
    this.clearPersist();
    this.send = [];
    this.afterPersist = [];
    this.chosen = [];
    this.submittedThrough = 0;
    this.dropOwnVotes();
  }

  /** Drops all messages. Pending writes may still be written. */
  dropMessages(): void {
    this.send = [];
    this.afterPersist = [];
    this.dropOwnVotes();
  }

  private dropOwnVotes(): void {
    this.toSelf = [];
    this.ownVotes = [];
    this.ownVotesInFlight = [];
  }

  /** Drops the unsent prepares of an abandoned campaign. */
  dropProposer(): void {
    this.afterPersist = withoutRole(this.afterPersist, 'proposer');
  }
}

/** Leaves out the messages that a killed role would have sent. */
export function withoutRole(
  list: readonly Envelope[],
  role: 'acceptor' | 'learner' | 'proposer',
): Envelope[] {
  return list.filter(({ message }) => {
    if (role === 'acceptor') return message.type !== 'promise' && message.type !== 'accepted';
    if (role === 'proposer') return message.type !== 'prepare';
    return true;
  });
}
