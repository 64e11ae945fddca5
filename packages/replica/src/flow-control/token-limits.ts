/**
 * Per-token rate limits (token buckets) and backpressure. This file also carries a request's token from the client's
 * connection into the log (RIGHTS.md, "How a request says who asks").
 */
import {
  decodeCommand,
  encodeCommand,
  hasCapacityFor,
  NO_TOKEN,
  peekCommand,
  type Request,
  sentIdOf,
  splitToken,
  type TokenId,
  TOKENS_LEVEL,
} from '@kvd/protocol';
import type { Rights } from '../ports.js';
import type { Outstanding } from '../requests/pending.js';

interface BadRequest {
  readonly code: 'KVD_BAD_REQUEST';
  readonly message: string;
}

const TOKEN_IN_COMMAND: BadRequest = {
  code: 'KVD_BAD_REQUEST',
  message: 'a client shows its token when it connects, and not in a command',
};
const EXPIRES_LEASES: BadRequest = {
  code: 'KVD_BAD_REQUEST',
  message: 'only the leader ends leases that are due',
};

/**
 * Rejects a client's command that only replicas may send: one that names a token, or expires leases. Returns null for
 * any other request.
 */
export function refusalOfCommand(request: Request): BadRequest | null {
  if (request.type !== 'mutate') return null;
  if (splitToken(request.command).token !== NO_TOKEN) return TOKEN_IN_COMMAND;
  return expiresLeases(request.command) ? EXPIRES_LEASES : null;
}

function expiresLeases(command: Uint8Array): boolean {
  try {
    return peekCommand(command).type === 'expire-leases';
  } catch {
    // The state machine reports what is wrong with the command.
    return false;
  }
}

/**
 * The command as it is written to the log. Below `TOKENS_LEVEL` authentication cannot be enabled, and the token is
 * omitted.
 * @throws KvdError KVD_TOO_LARGE: the command is too large to add the token
 */
export function withToken(command: Uint8Array, token: TokenId, level: number): Uint8Array {
  if (token === NO_TOKEN || level < TOKENS_LEVEL) return command;
  return encodeCommand({ type: 'asked', token: sentIdOf(token, level), command });
}

const STORING: ReadonlySet<string> = new Set(['put', 'add', 'append', 'enqueue']);

/** The operations in both branches of a transaction, or the command itself if it is not a transaction. */
export function operationsOf(bytes: Uint8Array): readonly { readonly type: string }[] {
  try {
    const decoded = decodeCommand(bytes);
    const command = decoded.type === 'guarded' ? decoded.command : decoded;
    if ('command' in command) return operationsOf(command.command);
    return command.type === 'txn' ? [...command.success, ...command.failure] : [command];
  } catch {
    // The state machine reports what is wrong with the command.
    return [];
  }
}

/**
 * The token buckets of one token, for requests and bytes. Also counts its unanswered requests and adds them to the
 * total.
 */
class TokenBucket implements Outstanding {
  /** The number of requests allowed right now. An idle token may burst up to one second's worth. */
  left: number;
  /** The same for bytes. Negative after a command that was larger than the remaining allowance. */
  leftBytes = 0;
  rateBytes = 0;
  private own = 0;

  constructor(
    private readonly all: Outstanding,
    public rate: number,
  ) {
    this.left = rate;
  }

  get count(): number {
    return this.own;
  }

  set count(count: number) {
    this.all.count += count - this.own;
    this.own = count;
  }

  /**
   * Charges a command against the byte rate. Returns why it must wait, or null if it need not. A command that stores
   * nothing never waits.
   */
  takeBytes(command: Uint8Array, rateBytes: number): string | null {
    if (rateBytes !== this.rateBytes) this.leftBytes = this.rateBytes = rateBytes;
    if (rateBytes === 0 || !operationsOf(command).some(({ type }) => STORING.has(type))) return null;
    if (this.leftBytes <= 0) return `this token may write ${rateBytes} bytes a second (--rate-bytes)`;
    this.leftBytes -= command.length;
    return null;
  }

  /**
   * Refills the buckets for the elapsed time. Returns true if the token is now indistinguishable from an unused one.
   */
  refill(seconds: number): boolean {
    this.left = Math.min(this.rate, this.left + this.rate * seconds);
    this.leftBytes = Math.min(this.rateBytes, this.leftBytes + this.rateBytes * seconds);
    return this.left === this.rate && this.leftBytes === this.rateBytes && this.own === 0;
  }
}

/**
 * The rate limiter: bounds the load that a token may put on a replica. A token with a rate N may send N requests per
 * second, and have N requests unanswered. Any other token may have as many unanswered requests as still leave capacity
 * for tokens that have few.
 *
 * Forwarded requests also count at the leader, so its limit applies to everything that only a leader serves.
 */
export class TokenLimits {
  private readonly shares = new Map<TokenId, TokenBucket>();

  constructor(
    private readonly all: Outstanding,
    private readonly rights: () => Pick<Rights, 'rateOf' | 'rateBytesOf'>,
    private readonly tickMs: number,
  ) {}

  /**
   * Admits a request. Returns the counter to count it in, or the reason why it must wait. `max` is the limit for all
   * unanswered requests together.
   */
  take(token: TokenId, request: Request, max: number): Outstanding | string {
    const rate = token === NO_TOKEN ? 0 : this.rights().rateOf(token);
    const bucket = this.bucketOf(token, rate);
    if (!hasCapacityFor(bucket.count, this.all.count, max))
      return `${this.all.count} requests wait already; try again`;
    if (rate > 0 && bucket.count >= rate) return `this token may have ${rate} requests under way`;
    const wait = rate === 0 ? null : this.takeTurn(token);
    if (wait !== null || token === NO_TOKEN || request.type !== 'mutate') return wait ?? bucket;
    return bucket.takeBytes(request.command, this.rights().rateBytesOf(token)) ?? bucket;
  }

  /** Charges one request against the token's rate. Returns why the token must wait, or null if it need not. */
  takeTurn(token: TokenId): string | null {
    const rate = token === NO_TOKEN ? 0 : this.rights().rateOf(token);
    if (rate === 0) return null;
    const bucket = this.bucketOf(token, rate);
    if (bucket.left < 1) return `this token may ask ${rate} times a second`;
    bucket.left -= 1;
    return null;
  }

  private bucketOf(token: TokenId, rate: number): TokenBucket {
    let bucket = this.shares.get(token);
    if (bucket === undefined) {
      bucket = new TokenBucket(this.all, rate);
      this.shares.set(token, bucket);
    }
    bucket.rate = rate;
    return bucket;
  }

  tick(): void {
    for (const [token, bucket] of this.shares)
      if (bucket.refill(this.tickMs / 1_000)) this.shares.delete(token);
  }
}
