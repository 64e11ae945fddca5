/**
 * The acceptor: the durable memory of the cluster. It owns the promised ballot, and the entries accepted above the
 * slots that are known to be chosen.
 *
 * It never responds before the state that it reports is on disk, never retracts a promise, and never forgets an entry
 * that may have been chosen. (Paxos Made Simple, 2.2 and 2.3)
 *
 * S1, S2 and so on are the safety rules of PROTOCOL.md; each follows the sentence that states it. A slot is a position
 * in the log. A configuration is the set of members; it takes effect `alpha` slots after its own slot. Writes and
 * responses are queued in the outbox, `out`, and carried out later.
 */
import { compareBallots } from './ballot.js';
import type { ConfigurationSequence } from './configuration.js';
import { InvariantError } from './invariant.js';
import type { Accept, Heartbeat, Prepare, PromiseMessage } from './messages.js';
import type { Outbox } from './outbox.js';
import { RULES, type Rules } from './rules.js';
import type { Ballot, Identity, SlotEntry, RecoveredLog, ReplicaId, Slot, Value } from './types.js';

/** The approximate size limit of one page of a promise. A single entry always fits. */
const PROMISE_PAGE_BYTES = 1024 * 1024;
const PROMISE_PAGE_ENTRIES = 1024;

export class Acceptor {
  promised: Ballot;
  /** Every slot through this one is known to be chosen. Nothing is accepted there any more. */
  chosenThrough: Slot;
  readonly accepted = new Map<Slot, SlotEntry>();

  constructor(
    recovered: RecoveredLog,
    private readonly configurations: ConfigurationSequence,
    private readonly out: Outbox,
    private readonly pageEntries = PROMISE_PAGE_ENTRIES,
    private readonly rules: Rules = RULES,
  ) {
    this.promised = recovered.promised;
    this.chosenThrough = recovered.chosenThrough;
    for (const entry of recovered.accepted) this.accepted.set(entry.slot, entry);
  }

  /**
   * Phase 1b. A proposer asks whether it may propose with `prepare.ballot` in every slot from `prepare.fromSlot` on.
   *
   * Rule: promise a ballot above the promised one; respond to the promised one again in the same way; reject a lower
   *   one. (S2)
   * Why safe: after the promise, nothing is accepted at a lower ballot. So whatever a lower ballot can still get chosen
   *   without us is among the entries that we report now. (Paxos Made Simple, 2.2, P1a and P2c)
   * Persists: the promised ballot, before the promise is sent. (S1)
   */
  onPrepare(from: ReplicaId, prepare: Prepare): void {
    if (compareBallots(prepare.ballot, this.promised) < 0) {
      this.nack(from, prepare.ballot);
      return;
    }
    this.raisePromise(prepare.ballot);
    this.out.sendAfterPersist([from], this.promisePage(prepare));
  }

  /**
   * Phase 2b. `votes` is false if this replica is not a voter: it then stores the value but sends no `accepted`.
   *
   * Rule: accept a ballot at or above the promised one, which becomes the promised one (S2). In a slot that is known to
   *   be chosen, store nothing and respond with the chosen value (S3). In a slot more than alpha ahead of what is known
   *   to be chosen, do nothing: a configuration takes effect alpha slots after it is chosen, so this replica does not
   *   know that slot's voters yet (S11).
   * Why safe: no promise is broken. The entry is written together with our chosenThrough, which proves that we knew the
   *   slot's configuration when we accepted.
   * Persists: the promise and the entry, before the `accepted` message is sent. (S1)
   */
  onAccept(from: ReplicaId, accept: Accept, votes: boolean): void {
    if (!this.mayAccept(accept.ballot)) {
      this.nack(from, accept.ballot);
      return;
    }
    if (accept.slot <= this.chosenThrough) {
      // Respond with the chosen value, as if the sender had fetched this slot from our log.
      this.out.fetches.push({ to: from, fromSlot: accept.slot, throughSlot: accept.slot });
      return;
    }
    if (!this.mayAcceptIn(accept.slot)) return;
    this.raisePromise(accept.ballot);
    this.store(accept.slot, accept.ballot, accept.value);
    if (votes) this.out.acceptedAfterPersist(from, accept.ballot, accept.slot);
  }

  /**
   * The acceptor's part of a read round (Raft: ReadIndex): true if it has promised no ballot above `heartbeat.ballot`.
   * (S7)
   *
   * Why safe without a write: a promise that is not on disk was never given.
   */
  hasNoHigherPromise(heartbeat: Heartbeat): boolean {
    return compareBallots(this.promised, heartbeat.ballot) <= 0;
  }

  mayAccept(ballot: Ballot): boolean {
    return this.rules.mayAccept(ballot, this.promised);
  }

  nack(to: ReplicaId, refused: Ballot): void {
    this.out.sendNow([to], { type: 'nack', refused, promised: this.promised });
  }

  /** Persists a promise if there is none yet. It rejects nothing, because proposers count their ballots from 1. */
  ensurePromised({ replicaId, incarnation }: Identity): void {
    this.raisePromise({ counter: 0, replicaId, incarnation });
  }

  acceptedAt(slot: Slot): SlotEntry | undefined {
    return this.accepted.get(slot);
  }

  /** Drops the entries of chosen slots from memory. The log keeps them, and they are no longer voted on. */
  onChosenThrough(slot: Slot): void {
    for (let s = this.chosenThrough + 1; s <= slot && this.accepted.size > 0; s++) this.accepted.delete(s);
    this.chosenThrough = Math.max(this.chosenThrough, slot);
  }

  private mayAcceptIn(slot: Slot): boolean {
    // Slot 1 holds the initial configuration, so it is the only slot that is voted on while none is known.
    if (slot === 1) return true;
    return this.configurations.isBootstrapped && slot <= this.chosenThrough + this.configurations.alpha;
  }

  /** The promised ballot never decreases. (S2) */
  private raisePromise(ballot: Ballot): void {
    if (compareBallots(ballot, this.promised) <= 0) return;
    this.promised = ballot;
    this.out.persistPromised(ballot);
  }

  private store(slot: Slot, ballot: Ballot, value: Value): void {
    const held = this.accepted.get(slot);
    // A retransmitted accept. The entry is on disk or about to be, and the response waits for that write.
    if (held && compareBallots(held.ballot, ballot) === 0) return;
    if (held && compareBallots(held.ballot, ballot) > 0)
      throw new InvariantError('S2', `slot ${slot} accepted at a lower ballot`);
    const entry: SlotEntry = { slot, ballot, value, chosen: false };
    this.accepted.set(slot, entry);
    this.out.persistEntry(entry);
  }

  /**
   * A large promise is sent in pages. Each page starts at the requested slot, so that pages of different responses can
   * be joined by slot.
   */
  private promisePage(prepare: Prepare): PromiseMessage {
    const first = Math.max(prepare.fromSlot, this.chosenThrough + 1);
    const slots = [...this.accepted.keys()].filter((slot) => slot >= first).sort((a, b) => a - b);
    const page: SlotEntry[] = [];
    let bytes = 0;
    for (const slot of slots) {
      const entry = this.accepted.get(slot) as SlotEntry;
      // 256 is an estimate for a no-op or a configuration.
      bytes += entry.value.type === 'batch' ? entry.value.bytes.length : 256;
      if (page.length > 0 && (bytes > PROMISE_PAGE_BYTES || page.length >= this.pageEntries)) break;
      page.push(entry);
    }
    return {
      type: 'promise',
      ballot: prepare.ballot,
      fromSlot: prepare.fromSlot,
      // Null marks the last page.
      throughSlot: page.length === slots.length ? null : (page.at(-1) as SlotEntry).slot,
      accepted: page,
      chosenThrough: this.chosenThrough,
    };
  }
}
