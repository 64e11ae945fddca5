/**
 * The cluster clock, in ms, on which leases expire. The leader advances it by its own ticks, and writes its time into
 * every batch of commands that it proposes. `stateMs` is the latest such time that the state machine has applied. Each
 * heartbeat round that a quorum confirms allows it to advance by at most one election timeout.
 *
 * So no lease expires early: a jump of the wall clock has no effect, a suspended process does not tick, and a
 * partitioned leader runs out of allowance.
 */
import type { ClusterMs } from '@kvd/protocol';
import { compareLeaders, type LeaderBallot, NO_LEADER } from '../wire/batch.js';

export class ClusterClock {
  private leader: LeaderBallot = NO_LEADER;
  private nowMs = 0;
  /** How far the clock may still advance before another round must be confirmed. */
  private allowanceMs = 0;
  private confirmedRound = 0;

  constructor(
    private readonly tickMs: number,
    private readonly electionTimeoutMs: number,
  ) {}

  /**
   * Called by a leader before it ticks or reads the clock. Does nothing unless the ballot is new. A new leadership
   * continues from the state machine's time. Time that an earlier leadership counted but never put into a batch is
   * discarded: no other replica saw it, and leases that other leaders have granted since would expire early.
   */
  startLeadership(ballot: LeaderBallot, stateMs: ClusterMs): void {
    if (compareLeaders(ballot, this.leader) === 0) return;
    this.leader = ballot;
    this.nowMs = stateMs;
    this.allowanceMs = 0;
    this.confirmedRound = 0;
  }

  /** @param confirmedRound the number of the latest heartbeat round that a quorum has answered */
  tick(confirmedRound: number): void {
    if (confirmedRound > this.confirmedRound) {
      this.confirmedRound = confirmedRound;
      this.allowanceMs = this.electionTimeoutMs;
    }
    const step = Math.min(this.tickMs, this.allowanceMs);
    this.allowanceMs -= step;
    this.nowMs += step;
  }

  /** The time that the next batch carries. */
  read(stateMs: ClusterMs): ClusterMs {
    this.nowMs = Math.max(this.nowMs, stateMs);
    return Math.floor(this.nowMs);
  }
}
