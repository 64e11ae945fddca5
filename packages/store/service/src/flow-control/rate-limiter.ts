/**
 * The rate limiter: bounds the load that one authentication token may put on a replica. A token with a rate limit of N
 * may send N requests per second, and have N requests unanswered. A token without one is limited only by the replica's
 * total of unanswered requests, part of which is reserved for tokens that have few (`hasCapacityFor()`).
 *
 * "Token" always means an authentication token, except in `TokenBucket`, the usual rate-limiting algorithm.
 *
 * A rate of 0 means no limit. Each replica counts on its own. But requests that followers forward are counted again at
 * the leader, so for requests that only the leader serves, such as writes, the limit holds across the cluster.
 */
import { hasCapacityFor, NO_TOKEN, type Request, type TokenId } from '@kvd/store-protocol';
import type { OutstandingCounter } from '@kvd/log-core';
import type { AuthState } from '../ports.js';
import { operationsOf } from '../requests/client-commands.js';
import { TokenBucket } from './token-bucket.js';

/** The rate limiter's decision on a request. */
export type Admission =
  /** The request is to be counted in `outstanding` until it is answered. */
  | { readonly type: 'admitted'; readonly outstanding: OutstandingCounter }
  | { readonly type: 'rejected'; readonly message: string };

const rejected = (message: string): Admission => ({ type: 'rejected', message });

/** The operations that count against a token's byte rate. */
const STORING_OPERATIONS: ReadonlySet<string> = new Set([
  'put',
  'add',
  'append',
  'enqueue',
  'signal-job',
  'call-job',
  'record-step',
]);

/**
 * The rate limit buckets of one authentication token. Also counts its unanswered requests, and adds them to the total.
 */
class TokenAllowance implements OutstandingCounter {
  readonly requests: TokenBucket;
  readonly bytes = new TokenBucket(0);
  /** Reused, so that admitting a request allocates nothing. */
  readonly admitted: Admission = { type: 'admitted', outstanding: this };
  private unanswered = 0;

  constructor(
    private readonly totalUnanswered: OutstandingCounter,
    rate: number,
  ) {
    this.requests = new TokenBucket(rate);
  }

  /** The token's unanswered requests. The caller raises and lowers it, and the setter keeps the total in step. */
  get count(): number {
    return this.unanswered;
  }

  set count(count: number) {
    this.totalUnanswered.count += count - this.unanswered;
    this.unanswered = count;
  }

  /** True if this is indistinguishable from the allowance of a token that has sent nothing. */
  get isUnused(): boolean {
    return this.requests.isFull && this.bytes.isFull && this.unanswered === 0;
  }

  /**
   * Charges a command against the byte rate. A command that stores nothing is always admitted. Any other command is
   * admitted as long as the bucket is not empty, even if it is larger than what is left. The bucket then goes into
   * debt.
   */
  admitBytes(command: Uint8Array, rateBytes: number): Admission {
    const { bytes } = this;
    if (rateBytes !== bytes.rate) bytes.reset(rateBytes);
    if (rateBytes === 0 || !operationsOf(command).some(({ type }) => STORING_OPERATIONS.has(type)))
      return this.admitted;
    if (bytes.available <= 0)
      return rejected(
        `rate limit exceeded: this token may write ${rateBytes} bytes per second (--rate-bytes)`,
      );
    bytes.take(command.length);
    return this.admitted;
  }
}

export class RateLimiter {
  private readonly allowances = new Map<TokenId, TokenAllowance>();

  /** @param totalUnanswered counts the unanswered requests of all tokens */
  constructor(
    private readonly totalUnanswered: OutstandingCounter,
    private readonly rates: () => Pick<AuthState, 'rateOf' | 'rateBytesOf'> | undefined,
    private readonly tickMs: number,
  ) {}

  /** Admits or rejects a request. `unansweredMax` is the limit for all unanswered requests together. */
  admit(token: TokenId, request: Request, unansweredMax: number): Admission {
    const rate = token === NO_TOKEN ? 0 : (this.rates()?.rateOf(token) ?? 0);
    const allowance = this.allowanceOf(token, rate);
    if (!hasCapacityFor(allowance.count, this.totalUnanswered.count, unansweredMax))
      return rejected(`too many pending requests (${this.totalUnanswered.count}); try again`);
    if (rate > 0 && allowance.count >= rate)
      return rejected(`too many pending requests: this token may have ${rate} at a time`);
    const refusal = rate === 0 ? null : this.charge(token);
    if (refusal !== null) return rejected(refusal);
    if (token === NO_TOKEN || request.type !== 'mutate') return allowance.admitted;
    return allowance.admitBytes(request.command, this.rates()?.rateBytesOf(token) ?? 0);
  }

  /** Charges one request against the token's rate. Returns why the token must wait, or null if it need not. */
  charge(token: TokenId): string | null {
    const rate = token === NO_TOKEN ? 0 : (this.rates()?.rateOf(token) ?? 0);
    if (rate === 0) return null;
    const { requests } = this.allowanceOf(token, rate);
    if (requests.available < 1) return `rate limit exceeded: this token may send ${rate} requests per second`;
    requests.take(1);
    return null;
  }

  private allowanceOf(token: TokenId, rate: number): TokenAllowance {
    let allowance = this.allowances.get(token);
    if (allowance === undefined) {
      allowance = new TokenAllowance(this.totalUnanswered, rate);
      this.allowances.set(token, allowance);
    }
    allowance.requests.rate = rate;
    return allowance;
  }

  tick(): void {
    const seconds = this.tickMs / 1_000;
    for (const [token, allowance] of this.allowances) {
      allowance.requests.refill(seconds);
      allowance.bytes.refill(seconds);
      if (allowance.isUnused) this.allowances.delete(token);
    }
  }
}
