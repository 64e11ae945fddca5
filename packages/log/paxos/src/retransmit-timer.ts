/**
 * An adaptive retransmit timer with exponential backoff. On a slow network link a response may merely be late, and
 * retransmitting the request delays it further. So the first timeout is twice the last response time, and each further
 * timeout is twice the previous one. (RFC 6298)
 */

const BACKOFF_FACTOR_MAX = 32;
/**
 * The maximum number of ticks for which a partly received message pauses the timer. It may be an unrelated message, and
 * the response may be lost.
 */
const HOLD_OFF_TICKS = 200;

export class RetransmitTimer {
  private limitTicks: number;
  private waitedTicks = 0;
  private heldOffTicks = 0;
  private isHeldOff = false;
  private wasRetransmitted = false;

  constructor(private readonly minTicks: number) {
    this.limitTicks = minTicks;
  }

  /** Starts the timer for a new request. */
  begin(): void {
    this.waitedTicks = 0;
    this.heldOffTicks = 0;
    this.isHeldOff = false;
    this.wasRetransmitted = false;
  }

  /** A large message is being received from the peer that the request went to. The next tick does not count. */
  holdOff(): void {
    this.isHeldOff = this.heldOffTicks < HOLD_OFF_TICKS;
  }

  /** Returns true when the request should be retransmitted. */
  tick(): boolean {
    if (this.isHeldOff) {
      this.isHeldOff = false;
      this.heldOffTicks += 1;
      return false;
    }
    this.waitedTicks += 1;
    if (this.waitedTicks < this.limitTicks) return false;
    this.waitedTicks = 0;
    this.wasRetransmitted = true;
    this.limitTicks = Math.min(this.limitTicks * 2, this.minTicks * BACKOFF_FACTOR_MAX);
    return true;
  }

  /**
   * Records a response. After a retransmission it is unknown which copy was answered, so the timeout stays unchanged.
   */
  onResponse(): void {
    if (!this.wasRetransmitted) this.limitTicks = Math.max(this.minTicks, this.waitedTicks * 2);
    this.begin();
  }
}
