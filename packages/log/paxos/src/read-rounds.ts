/**
 * Read rounds (Raft: ReadIndex): linearizable reads without a write. A round is one numbered broadcast of the leader's
 * heartbeat. On behalf of all waiting reads, it asks the members whether they have promised a ballot above the leader's
 * (safety rule S7 in PROTOCOL.md). leadership.ts sends the heartbeats; this file tracks the reads and the responses.
 *
 * Why safe: if a phase-2 quorum responds no *after* the read arrived, no higher ballot had a phase-1 quorum when it
 *   arrived. So nothing had been chosen at a higher ballot. Everything chosen before is known to this leader: it holds
 *   the promises of a phase-1 quorum, and first waits until everything reported to it and a slot of its own ballot are
 *   chosen.
 */
import { isPhase2Quorum } from './configuration.js';
import type { Configuration, Identity, Incarnation, ReplicaId, Slot } from './types.js';

interface WaitingRead {
  /** Identifies the read to the caller. It is unrelated to authentication tokens. */
  readonly token: number;
  /** The read is confirmed by this round or a later one. */
  round: number;
  /** The leader's commit index (`chosenThrough`) when the read was registered. */
  slot: Slot;
}

export interface ConfirmedRead {
  readonly token: number;
  /** The read may be served once the state machine has applied the slots through this one. */
  readonly slot: Slot;
}

export class ReadRounds {
  /** The last round begun. Heartbeats and reads share this counter. */
  round = 0;
  /** The last round that a quorum has responded to. If it equals `round`, no round is in flight. */
  confirmed = 0;
  /** Each member's latest response, with the incarnation (data directory id) that sent it. */
  private readonly responses = new Map<
    ReplicaId,
    { readonly incarnation: Incarnation; readonly round: number }
  >();
  private waitingReads: WaitingRead[] = [];
  /** The tokens of reads that are held back until a new leader knows everything chosen before its ballot. */
  private heldTokens: number[] = [];
  private hasNewResponse = false;
  private configuration: Configuration | null = null;

  /** `roundsMax` is the number of rounds that reads may keep in flight. A read that finds that many waits for one. */
  constructor(private readonly roundsMax: () => number = () => 1) {}

  /** True if no read waits, and all responses have been counted. */
  get isIdle(): boolean {
    return !this.hasNewResponse && this.waitingReads.length === 0 && this.heldTokens.length === 0;
  }

  private get mayBeginRound(): boolean {
    return this.round - this.confirmed < this.roundsMax();
  }

  /**
   * Registers a read that arrives while everything through `chosenThrough` is known to be chosen. `mayServe` is true if
   * the leader may serve reads. Returns true if a round should begin now.
   */
  add(token: number, chosenThrough: Slot, mayServe: boolean): boolean {
    if (!mayServe) {
      this.heldTokens.push(token);
      return false;
    }
    this.waitingReads.push({ token, round: this.round + 1, slot: chosenThrough });
    return this.mayBeginRound;
  }

  /**
   * Registers the reads that were held back, now that the leader may serve reads. Returns true if a round should begin.
   */
  release(chosenThrough: Slot): boolean {
    if (this.heldTokens.length === 0) return false;
    for (const token of this.heldTokens)
      this.waitingReads.push({ token, round: this.round + 1, slot: chosenThrough });
    this.heldTokens = [];
    return this.mayBeginRound;
  }

  /**
   * Sets the configuration (the members) of the slot after the last one that is known to be chosen. When it changes,
   * every waiting read starts over, because a read must be confirmed by the voters of the slot that follows the read's
   * `slot`.
   */
  setConfiguration(configuration: Configuration): void {
    if (this.configuration === configuration) return;
    this.configuration = configuration;
    this.heldTokens.push(...this.waitingReads.map((read) => read.token));
    this.waitingReads = [];
  }

  begin(): number {
    this.round += 1;
    return this.round;
  }

  onResponse(from: Identity, round: number): void {
    const previous = this.responses.get(from.replicaId);
    if (previous && previous.incarnation === from.incarnation && previous.round >= round) return;
    this.responses.set(from.replicaId, { incarnation: from.incarnation, round });
    this.hasNewResponse = true;
  }

  /** The last round that the member responded to, or 0 if none. */
  lastRoundOf(id: ReplicaId): number {
    return this.responses.get(id)?.round ?? 0;
  }

  /** The reads that a phase-2 quorum of `configuration` has confirmed. */
  takeConfirmed(configuration: Configuration): ConfirmedRead[] {
    if (!this.hasNewResponse) return [];
    this.hasNewResponse = false;
    let confirmedRound = this.confirmed;
    for (const { round } of this.responses.values()) {
      if (
        round > confirmedRound &&
        round <= this.round &&
        isPhase2Quorum(configuration, this.votesFor(round))
      )
        confirmedRound = round;
    }
    this.confirmed = confirmedRound;
    if (this.waitingReads.length === 0) return [];
    const confirmedReads = this.waitingReads.filter((read) => read.round <= confirmedRound);
    if (confirmedReads.length > 0)
      this.waitingReads = this.waitingReads.filter((read) => read.round > confirmedRound);
    return confirmedReads;
  }

  /** True if reads are waiting for a round that has not begun. */
  get wantsRound(): boolean {
    return this.waitingReads.some((read) => read.round > this.round) && this.mayBeginRound;
  }

  /** Called when the leadership ends. Returns all waiting reads, to be refused. */
  takeAll(): number[] {
    const tokens = [...this.heldTokens, ...this.waitingReads.map((read) => read.token)];
    this.heldTokens = [];
    this.waitingReads = [];
    return tokens;
  }

  /** The members that have responded to this round or a later one. */
  votesFor(round: number): Map<ReplicaId, Incarnation> {
    const votes = new Map<ReplicaId, Incarnation>();
    for (const [id, response] of this.responses)
      if (response.round >= round) votes.set(id, response.incarnation);
    return votes;
  }
}
