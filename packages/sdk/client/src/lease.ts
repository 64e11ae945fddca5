/**
 * Leases. A lease has a time to live (TTL) that a client keeps renewing; when it expires, its keys are deleted
 * together. The cluster measures the TTL on its own clock, which never runs faster than the client's. The client counts
 * the TTL from the moment before it sent the grant or keep-alive. A lease therefore never expires in the cluster while
 * the client still considers it valid.
 */
import {
  checkLease,
  checkNoOptions,
  type ErrorCode,
  KvdError,
  type LeasesPage,
  type Response,
  TIMEOUT_MS_MAX,
  withCause,
} from '@kvd/store-protocol';
import { clearTimeout, setTimeout, steadyMs } from '@kvd/socket';
import { copyBytes } from './bytes.js';
import { type Caller, unexpectedResponse } from './requests/caller.js';
import type { MutationOptions, OperationOptions, ReadOptions } from './options.js';
import { badRequest, checkObject } from './checks.js';
import { asDeleted, type DeleteResult } from './results.js';
import { TIMER_MS_MAX } from './timeouts.js';

/** Options of `kv.lease.grant()`. */
export interface GrantOptions extends MutationOptions {
  /** The TTL in ms: how long the lease lasts without a keep-alive. From 100 ms to 366 days. */
  readonly ttlMs: number;
  /**
   * Renews the lease in the background, every third of its TTL, until it is revoked or the client is closed. Default:
   * false.
   */
  readonly keepAlive?: boolean;
  /** The id to give the lease, from 1 to 2^53 - 1, or to 2^63 - 1 as a bigint. Default: chosen by the cluster. */
  readonly id?: number | bigint;
  /** Only with an id: the remaining TTL in ms, after which the lease expires unless it is renewed. Default: `ttlMs`. */
  readonly leftMs?: number;
}

/** State of a lease in the cluster. */
export interface LeaseStatus {
  /** The id of the lease. */
  readonly id: number;
  /** The full TTL in ms, to which each keep-alive resets the lease. */
  readonly ttlMs: number;
  /** The remaining TTL in ms, on the cluster's clock. 0 means that the lease is about to expire. */
  readonly remainingMs: number;
  /** The keys attached to the lease, as many as fit in 1 MiB. Empty in a list of leases. */
  readonly keys: readonly Uint8Array[];
}

const KEEP_ALIVES_PER_TTL = 3;
/** The delay before a failed keep-alive is retried, capped at a third of the TTL. */
const RETRY_MS = 1_000;
/**
 * A timer that is late by this fraction of the TTL, and by at least this many ms, indicates that the process was
 * blocked.
 */
const BLOCKED_TTL_FRACTION = 0.1;
const BLOCKED_MS_MIN = 50;

/**
 * A lease that was granted to this client. A lease is a time to live (TTL) that a client keeps renewing. When it
 * expires, the keys that are attached to it are deleted.
 *
 *     const lease = await kv.lease.grant({ ttlMs: 10_000, keepAlive: true });
 *     await kv.put('workers/1', 'up', { lease: lease.id });
 *
 * A lease does not belong to a connection, and a client can have many. A key has at most one. The TTL cannot be
 * changed: grant a new lease, and put the keys again with that one.
 */
export class Lease {
  /**
   * Fires when the lease was not renewed in time, so that it has expired or may have. Does not fire on revoke().
   *
   * It never fires later than the expiry in the cluster, unless this process is paused: the client counts the TTL from
   * just before it sends each renewal, and includes any time that its machine was asleep. The reason is a KvdError,
   * whose message says whether the cluster did not answer or the event loop was blocked.
   */
  readonly signal: AbortSignal;
  private readonly lost = new AbortController();
  private expiryTimer: NodeJS.Timeout | null = null;
  private keepAliveTimer: NodeJS.Timeout | null = null;
  private isEnded = false;
  /** Set while revoke() is in flight. No keep-alives are sent during that time. */
  private isRevoking = false;
  /** Why keep-alives have failed since the last one that succeeded. */
  private lastError: unknown;
  /** When the next keep-alive is due, or undefined if none is scheduled. */
  private keepAliveDueMs: number | undefined;
  /**
   * The most that a keep-alive timer has fired late since the last successful keep-alive. It tells the error message
   * whether to blame a blocked event loop or the cluster.
   */
  private keepAliveLatenessMs = 0;

  /** @internal */
  constructor(
    private readonly leases: Leases,
    /** The id of the lease. Pass it as the option `lease` of a put to attach the key. */
    readonly id: number,
    /** The full TTL in ms, to which each keep-alive resets the lease. */
    readonly ttlMs: number,
    /** Until this time, the lease certainly exists in the cluster. */
    private heldUntilMs: number,
    private isKeptAlive: boolean,
  ) {
    this.signal = this.lost.signal;
    this.watchExpiry();
    // `heldUntilMs - ttlMs` is when the TTL began. The first keep-alive is due a third of the TTL later.
    if (isKeptAlive) this.scheduleKeepAlive(heldUntilMs - ttlMs + ttlMs / KEEP_ALIVES_PER_TTL);
  }

  /**
   * Renews the lease, resetting it to its full TTL.
   * @throws KvdError KVD_LEASE_NOT_FOUND: it has expired or was revoked
   */
  async keepAliveOnce(options?: OperationOptions): Promise<void> {
    const sentMs = this.leases.now();
    try {
      await this.leases.keepAlive(this.id, options);
    } catch (error) {
      if (error instanceof KvdError && error.code === 'KVD_LEASE_NOT_FOUND')
        this.markLost('it has expired or was revoked');
      throw error;
    }
    this.heldUntilMs = Math.max(this.heldUntilMs, sentMs + this.ttlMs);
    this.lastError = undefined;
    if (this.leases.now() < this.heldUntilMs) this.keepAliveLatenessMs = 0;
  }

  /**
   * Revokes the lease and deletes its keys, as one revision. If the error's `outcome` is 'not-done' (definitely not
   * revoked), the lease continues as before. If it is 'unknown', the lease is no longer kept alive.
   * @throws KvdError KVD_LEASE_NOT_FOUND: it has expired or was revoked
   */
  async revoke(options?: MutationOptions): Promise<DeleteResult> {
    this.isRevoking = true;
    this.clearKeepAliveTimer();
    try {
      const result = await this.leases.revoke(this.id, options);
      this.end();
      return result;
    } catch (error) {
      const { code = '', outcome = 'unknown' } = error instanceof KvdError ? error : {};
      if (code === 'KVD_LEASE_NOT_FOUND') this.end();
      else if (outcome === 'not-done') {
        this.isRevoking = false;
        if (this.isKeptAlive) this.scheduleKeepAlive(this.leases.now());
      }
      throw error;
    }
  }

  /** Revokes the lease, unless it has ended already, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    // If the revocation fails, nobody is left to repeat it, so the lease must be able to expire.
    this.stopKeepAlive();
    try {
      await this.revoke();
    } catch (error) {
      if (!(error instanceof KvdError && error.code === 'KVD_LEASE_NOT_FOUND')) throw error;
    }
  }

  /** Stops renewing the lease in the background. It expires at the end of its TTL. */
  stopKeepAlive(): void {
    checkNoOptions('stopKeepAlive', arguments[0]);
    this.isKeptAlive = false;
    this.clearKeepAliveTimer();
  }

  private clearKeepAliveTimer(): void {
    if (this.keepAliveTimer !== null) clearTimeout(this.keepAliveTimer);
    this.keepAliveTimer = null;
    this.keepAliveDueMs = undefined;
  }

  /** @internal Stops all timers; the signal no longer fires. */
  end(): void {
    this.isEnded = true;
    this.stopKeepAlive();
    if (this.expiryTimer !== null) clearTimeout(this.expiryTimer);
    this.expiryTimer = null;
    this.leases.forget(this);
  }

  /** @internal */
  markLost(reason: string, code: ErrorCode = 'KVD_LEASE_NOT_FOUND', cause?: unknown): void {
    if (this.isEnded) return;
    this.end();
    const error = new KvdError(code, `lease ${this.id} is lost: ${reason}`, 'not-done');
    this.lost.abort(cause === undefined ? error : withCause(error, cause));
  }

  /** @internal Checks whether the TTL has elapsed. Timers can be late, as after this process was suspended. */
  checkExpiry(): void {
    const nowMs = this.leases.now();
    this.keepAliveLatenessMs = Math.max(
      this.keepAliveLatenessMs,
      nowMs - (this.keepAliveDueMs ?? this.heldUntilMs),
    );
    if (nowMs >= this.heldUntilMs)
      this.markLost(`it was not kept alive in time${this.expiryReason()}`, undefined, this.lastError);
  }

  /** Returns the end of the error message for an expired lease: why its keep-alives did not succeed, if it had any. */
  private expiryReason(): string {
    if (!this.isKeptAlive) return '';
    if (this.keepAliveLatenessMs < Math.max(BLOCKED_MS_MIN, this.ttlMs * BLOCKED_TTL_FRACTION))
      return `, because the cluster confirmed no keep-alive within ttlMs (${this.ttlMs})`;
    return (
      `, because the event loop of this process was blocked, or the process suspended, for at least ` +
      `${Math.round(this.keepAliveLatenessMs)} ms, and ttlMs is ${this.ttlMs}. Raise ttlMs, or move long synchronous work to a worker thread`
    );
  }

  /** Sets a timer for `heldUntilMs`. If the lease was renewed by the time it fires, the timer is set again. */
  private watchExpiry(): void {
    if (this.isEnded) return;
    const leftMs = Math.max(0, Math.min(this.heldUntilMs - this.leases.now(), TIMER_MS_MAX));
    this.expiryTimer = setTimeout(() => {
      this.checkExpiry();
      this.watchExpiry();
    }, leftMs).unref();
  }

  private scheduleKeepAlive(atMs: number): void {
    this.clearKeepAliveTimer();
    const delayMs = Math.max(0, Math.min(atMs - this.leases.now(), TIMER_MS_MAX));
    this.keepAliveDueMs = Math.max(atMs, this.leases.now());
    this.keepAliveTimer = setTimeout(() => void this.keepAliveInBackground(), delayMs);
  }

  private async keepAliveInBackground(): Promise<void> {
    const sentMs = this.leases.now();
    this.checkExpiry();
    this.keepAliveDueMs = undefined;
    if (!this.isKeptAlive || this.isRevoking) return;
    let nextMs = sentMs + this.ttlMs / KEEP_ALIVES_PER_TTL;
    try {
      await this.keepAliveOnce({ timeoutMs: Math.min(this.heldUntilMs - sentMs, TIMEOUT_MS_MAX) });
    } catch (error) {
      this.lastError = error;
      nextMs = this.leases.now() + Math.min(RETRY_MS, this.ttlMs / KEEP_ALIVES_PER_TTL);
    }
    // The lease may have been revoked or lost, or the client closed, since the request was sent.
    if (this.isKeptAlive && !this.isRevoking) this.scheduleKeepAlive(nextMs);
  }
}

/** `kv.lease`: grants, lists and revokes leases. Every method rejects as described for KvdClient. */
export class Leases {
  /** The leases granted through this client that have not ended. They are marked as lost when the client closes. */
  private readonly held = new Set<Lease>();

  /** @internal */
  constructor(
    private readonly caller: Caller,
    /** @internal */
    readonly now: () => number = steadyMs,
  ) {
    const { closedSignal } = caller.driver;
    closedSignal.addEventListener('abort', () => this.end(closedSignal.reason as KvdError), { once: true });
  }

  /**
   * Grants a new lease. Pass its `id` in the options of a put to attach the key.
   *
   * @throws KvdError KVD_LEASE_EXISTS: the option `id` is the id of an existing lease
   */
  async grant(grantOptions: GrantOptions): Promise<Lease> {
    const {
      ttlMs,
      keepAlive = false,
      id: requestedId,
      leftMs,
      ...options
    } = checkObject('grant', grantOptions);
    if (!Number.isSafeInteger(ttlMs)) throw badRequest(`ttlMs: ${ttlMs} is not an integer number of ms`);
    if (leftMs !== undefined && requestedId === undefined)
      throw badRequest('leftMs: can only be used with an id');
    const terms = {
      ttlMs,
      ...(requestedId !== undefined && {
        id: BigInt(typeof requestedId === 'bigint' ? requestedId : checkLease(requestedId)),
      }),
      ...(leftMs !== undefined && { leftMs }),
    };
    const sentMs = this.now();
    const { id } = await this.caller.mutate({ type: 'lease-grant', ...terms }, asLease, options);
    const lease = new Lease(this, id, ttlMs, sentMs + (leftMs ?? ttlMs), keepAlive);
    this.held.add(lease);
    return lease;
  }

  /**
   * Renews a lease and resolves with its full TTL. The lease may belong to any client.
   * @throws KvdError KVD_LEASE_NOT_FOUND: it has expired, was revoked, or never existed
   */
  async keepAlive(id: number, options?: OperationOptions): Promise<{ readonly ttlMs: number }> {
    return this.caller.submitIdempotent(
      { type: 'lease-keep-alive', lease: checkLease(id) },
      asLease,
      options,
    );
  }

  /**
   * Revokes a lease and deletes its keys, as one revision. The lease may belong to any client.
   * @throws KvdError KVD_LEASE_NOT_FOUND: it has expired, was revoked, or never existed
   */
  async revoke(id: number, options?: MutationOptions): Promise<DeleteResult> {
    return this.caller.mutate({ type: 'lease-revoke', lease: checkLease(id) }, asDeleted, options);
  }

  /** Reads a lease with its keys. Resolves with undefined if it has expired, was revoked, or never existed. */
  async show(id: number, options?: ReadOptions): Promise<LeaseStatus | undefined> {
    const [status] = (await this.page(checkLease(id), 0, options)).leases;
    return status === undefined ? undefined : toStatus(status);
  }

  /**
   * Lists all leases in id order, without their keys. Pages are read one after another, so the list is not a consistent
   * snapshot.
   */
  async *list(options?: ReadOptions): AsyncGenerator<LeaseStatus, void, void> {
    let afterId = 0;
    for (;;) {
      const page = await this.page(0, afterId, options);
      yield* page.leases.map(toStatus);
      const last = page.leases.at(-1);
      if (!page.more || last === undefined) return;
      afterId = last.lease;
    }
  }

  /** @internal */
  forget(lease: Lease): void {
    this.held.delete(lease);
  }

  /** The client is closed: nothing is kept alive any more. */
  private end({ code, message }: KvdError): void {
    for (const lease of this.held) lease.markLost(message, code);
  }

  /** Reads the lease with the id `lease`. If `lease` is 0, reads a page of the leases whose ids are above `after`. */
  private page(lease: number, after: number, options: ReadOptions | undefined): Promise<LeasesPage> {
    const consistency = this.caller.consistency(options);
    return this.caller.submit({ type: 'leases', consistency, lease, after }, asLeases, options);
  }
}

function asLease(response: Response): { id: number; ttlMs: number } {
  if (response.type !== 'result' || response.result.type !== 'lease')
    throw unexpectedResponse(response, 'unknown');
  return { id: response.result.lease, ttlMs: response.result.ttlMs };
}

function asLeases(response: Response): LeasesPage {
  if (response.type !== 'leases') throw unexpectedResponse(response, 'not-done');
  return response;
}

function toStatus({ lease, ttlMs, remainingMs, keys }: LeasesPage['leases'][number]): LeaseStatus {
  return { id: lease, ttlMs, remainingMs, keys: keys.map(copyBytes) };
}
