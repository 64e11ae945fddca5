/**
 * A token bucket, the rate limiting algorithm; its "tokens" are requests or bytes, not authentication tokens. It holds
 * at most one second's worth, which is the burst that an idle client may send.
 */
export class TokenBucket {
  /** The amount that may be taken now. Negative after more was taken than was available. */
  available: number;

  /** @param rate the refill per second, which is also the capacity */
  constructor(public rate: number) {
    this.available = rate;
  }

  get isFull(): boolean {
    return this.available === this.rate;
  }

  take(amount: number): void {
    this.available -= amount;
  }

  refill(seconds: number): void {
    this.available = Math.min(this.rate, this.available + this.rate * seconds);
  }

  /** Starts again with a full bucket of another rate. */
  reset(rate: number): void {
    this.rate = rate;
    this.available = rate;
  }
}
