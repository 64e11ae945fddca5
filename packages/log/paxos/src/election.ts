/**
 * The election timer: decides when a replica campaigns for leadership. This affects liveness only: a decision made here
 * can prevent a value from being chosen, but can never cause two to be chosen. Timeouts are randomized and back off
 * after failures, and a replica stays with a leader that it is hearing from.
 */
import { compareBallots } from './ballot.js';
import type { Ballot, Identity, ReplicaId } from './types.js';

export interface Timing {
  /** The election timeout: the ticks for which an acceptor considers a leader alive after its last message. */
  readonly electionTicks: number;
  readonly heartbeatTicks: number;
}

/** The cap on `failures`, the exponent of the backoff. */
const BACKOFF_MAX = 4;
/**
 * The longest that a large incoming message may postpone an election, in election timeouts. A message that takes longer
 * is too large for its network link.
 */
export const HOLD_OFF_TIMEOUTS = 25;

export class Election {
  /** The ballot of the leader last heard from; null if no live leader is known. */
  leaderBallot: Ballot | null = null;
  /** The ballot of the candidate that was promised last. */
  private candidateBallot: Ballot | null = null;
  /** Ticks since the timer was last restarted. The replica campaigns when they reach `waitTicks`. */
  private silentTicks = 0;
  /** The total by which `holdOff()` has postponed the current timeout. */
  private heldOffTicks = 0;
  private waitTicks: number;
  /** Counts timeouts and lost campaigns since a leader was last known. */
  private failures = 0;

  constructor(
    private readonly self: Identity,
    private readonly timing: Timing,
    private readonly random: () => number,
    private readonly campaignDelayTicks: () => number = () => 0,
  ) {
    this.waitTicks = this.drawTimeout();
  }

  /** 0 when no live leader is known. */
  get leader(): ReplicaId {
    return this.leaderBallot ? this.leaderBallot.replicaId : 0;
  }

  /** Records a message from a leader at or above the ballot that we promised. Only such a leader counts as alive. */
  onLeaderMessage(ballot: Ballot): void {
    this.resetTimer();
    this.failures = 0;
    if (this.leaderBallot && compareBallots(ballot, this.leaderBallot) === 0) return;
    this.leaderBallot = ballot;
    // After our own campaign, the timeout may still be the short backoff, and we would campaign against this leader.
    this.waitTicks = this.drawTimeout();
  }

  /**
   * Called when our acceptor has promised a candidate, or sends it another page of a large promise. The candidate gets
   * as much time as a leader would. Otherwise replicas with large promises would depose each other, and none would
   * lead.
   */
  onCandidateMessage(ballot: Ballot): void {
    // A leader also sends prepares, to members that have not promised yet.
    if (this.leaderBallot && compareBallots(ballot, this.leaderBallot) === 0) {
      this.onLeaderMessage(ballot);
      return;
    }
    if (this.candidateBallot && compareBallots(ballot, this.candidateBallot) === 0) {
      // The same candidate again. Postpone the timeout, but only up to the bound of `holdOff()`.
      this.holdOff(1);
      return;
    }
    this.candidateBallot = ballot;
    this.leaderBallot = null;
    this.resetTimer();
    this.waitTicks = this.drawTimeout();
  }

  /**
   * Postpones the election timeout while a large message is being received. A leader's message or a promise may be
   * queued behind it, so the silence is no sign of a failure. The delay is bounded, because the message may also be
   * unrelated.
   *
   * @param ticks the number of ticks to count toward that bound; defaults to all since the last sign of life
   */
  holdOff(ticks = this.silentTicks): void {
    if (this.heldOffTicks >= this.timing.electionTicks * HOLD_OFF_TIMEOUTS) return;
    this.heldOffTicks += ticks;
    this.silentTicks = 0;
  }

  /** Restarts the timer because our own campaign is making progress, so the next one is not due yet. */
  resetTimer(): void {
    this.silentTicks = 0;
    this.heldOffTicks = 0;
  }

  /** Returns true when it is time to campaign. */
  tick(): boolean {
    this.silentTicks += 1;
    if (this.silentTicks > this.timing.electionTicks) this.leaderBallot = null;
    if (this.silentTicks < this.waitTicks || this.silentTicks < this.waitTicks + this.campaignDelayTicks())
      return false;
    this.leaderBallot = null;
    this.resetTimer();
    this.failures = Math.min(this.failures + 1, BACKOFF_MAX);
    this.waitTicks = this.drawTimeout();
    return true;
  }

  /** Records that this replica leads, so that it does not campaign. */
  lead(ballot: Ballot): void {
    this.leaderBallot = ballot;
    this.silentTicks = 0;
    this.failures = 0;
  }

  /** Called when leadership or a campaign is lost. Retries soon, after a random backoff. */
  backOff(): void {
    this.leaderBallot = null;
    this.silentTicks = 0;
    this.waitTicks = this.drawBackoff();
  }

  /** Called after a leadership transfer. Gives the new leader time to take over. */
  onLeadershipTransferred(): void {
    this.leaderBallot = null;
    this.silentTicks = 0;
    this.waitTicks = this.drawTimeout();
  }

  /**
   * Called when the connection from a peer has closed. If the peer was the leader, the election timeout is shortened.
   */
  disconnected(peer: ReplicaId): void {
    if (this.leader !== peer || peer === this.self.replicaId) return;
    this.leaderBallot = null;
    this.silentTicks = 0;
    this.waitTicks = 1 + Math.floor(this.random() * (this.timing.electionTicks / 4));
  }

  /** May a probe (Raft: pre-vote) by `candidate` be granted? Only if no other leader is alive. */
  grantsProbe(candidate: ReplicaId): boolean {
    return this.leader === 0 || this.leader === candidate;
  }

  /** One election timeout plus a random part, which doubles with repeated failures. */
  private drawTimeout(): number {
    const base = this.timing.electionTicks * 2 ** Math.max(0, this.failures - 1);
    return Math.ceil(this.timing.electionTicks + this.random() * base);
  }

  /** A short random delay, at first up to a quarter of an election timeout. Also counts a failure. */
  private drawBackoff(): number {
    const base = (this.timing.electionTicks / 4) * 2 ** this.failures;
    this.failures = Math.min(this.failures + 1, BACKOFF_MAX);
    return 1 + Math.ceil(this.random() * base);
  }
}
