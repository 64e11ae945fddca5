/**
 * Tracks the ownership of a lock, leadership or a semaphore permit until it is released or lost. A contender (a client
 * that wants to become an owner; contender.ts) creates a key attached to its own lease. Once it is an owner, it stays
 * one while that key exists, so this file watches both the lease and the key.
 *
 * The create revision of the owner's key is the fencing token. Writes made through the lock (fenced writes) are
 * conditional on that revision, so the state machine rejects the writes of a former owner, even one that considers
 * itself the owner. The signal that reports lost ownership is advisory: safety does not depend on it.
 */
import {
  checkOptions,
  type Compare,
  errorMessage,
  KvdError,
  TIMEOUT_MS_MAX,
  withCause,
} from '@kvd/store-protocol';
import { toBytes } from '../bytes.js';
import type { Lease } from '../lease.js';
import type { MutationOptions } from '../options.js';
import { REVOKE_TIMEOUT_MS } from '../pending-lease.js';
import { compare } from '../txn.js';
import type { Watch } from '../watch/watch.js';
import type { ClientContext } from '../client-context.js';

/**
 * Deletes the contender's key by revoking its lease. If that fails, the lease expires on its own, because it is no
 * longer kept alive.
 */
async function abandonLease(lease: Lease): Promise<void> {
  lease.stopKeepAlive();
  await lease.revoke({ timeoutMs: REVOKE_TIMEOUT_MS }).catch(() => undefined);
}

/** Ownership of a lock or leadership, until it is released or lost. */
export class Ownership {
  /** Fires when ownership is lost, but not when it is released. */
  readonly signal: AbortSignal;
  private readonly lost = new AbortController();
  private watch: Watch | null = null;
  private isEnded = false;
  /** Set while the cluster has not yet confirmed the release. */
  private isReleasing = false;
  private onEnded = (): void => undefined;
  private readonly onLeaseLost = (): void =>
    this.markLost(errorMessage(this.lease.signal.reason), this.lease.signal.reason);

  constructor(
    private readonly context: ClientContext,
    readonly description: string,
    /** The owner's key. */
    readonly key: string,
    /** The fencing token: the createRevision of `key`. */
    readonly token: number,
    readonly lease: Lease,
  ) {
    this.signal = this.lost.signal;
    lease.signal.addEventListener('abort', this.onLeaseLost, { once: true });
    // The lease may have been lost before the listener was added.
    if (lease.signal.aborted) this.onLeaseLost();
  }

  /** Watches for the deletion of the owner's key. The key existed at `revision`. */
  watchKey(revision: number): void {
    if (this.isEnded) return;
    this.watch = this.context.watch({ key: this.key, fromRevision: revision + 1 });
    void this.follow(this.watch);
  }

  /** Calls `ended` once, when ownership is released or lost. */
  onEnd(ended: () => void): void {
    if (this.isEnded) ended();
    else this.onEnded = ended;
  }

  /** Releases ownership because the client is about to close. */
  async releaseOnClose(): Promise<void> {
    this.markLost('the client was closed', new KvdError('KVD_CLOSED', 'the client was closed'));
    await abandonLease(this.lease);
  }

  /** A transaction condition that holds as long as this client is the owner. */
  get condition(): Compare {
    return compare.createRevision(this.key, '=', this.token);
  }

  /** @throws KvdError KVD_LOCK_LOST: ownership has ended */
  check(): void {
    // The timer that detects lease expiry may be late, as after this process was suspended.
    if (!this.isEnded) this.lease.checkExpiry();
    if (this.isEnded) throw this.lostError();
  }

  /** Must be called when the cluster has rejected a fenced write. Returns the error to throw. */
  onWriteRejected(): KvdError {
    this.markLost('the cluster has another owner, or none', undefined);
    return this.lostError();
  }

  /**
   * Releases ownership to the next waiter. If that fails, it can be called again; in any case the lease expires on its
   * own.
   */
  async release(options: MutationOptions | undefined): Promise<void> {
    checkOptions(options);
    if (this.isEnded && !this.isReleasing) return;
    this.isReleasing = true;
    this.end();
    this.lease.stopKeepAlive();
    try {
      await this.lease.revoke(options);
    } catch (error) {
      // The lease had already ended.
      if (!(error instanceof KvdError && error.code === 'KVD_LEASE_NOT_FOUND')) throw error;
    }
    this.isReleasing = false;
  }

  private lostError(): KvdError {
    const { aborted, reason } = this.signal;
    if (isWrongCluster(reason)) return reason;
    const error = new KvdError(
      'KVD_LOCK_LOST',
      `${this.description} is no longer held with token ${this.token}`,
    );
    return aborted ? withCause(error, reason) : error;
  }

  private markLost(reason: string, cause: unknown): void {
    if (this.isEnded) return;
    this.end();
    // The owner's key may still exist and block the next contender.
    if (!isClientUnusable(cause)) void abandonLease(this.lease);
    const code = isWrongCluster(cause) ? cause.code : 'KVD_LOCK_LOST';
    this.lost.abort(withCause(new KvdError(code, `${this.description} is lost: ${reason}`), cause));
  }

  private end(): void {
    this.isEnded = true;
    this.onEnded();
    this.watch?.close();
    this.lease.signal.removeEventListener('abort', this.onLeaseLost);
  }

  private async follow(watch: Watch): Promise<void> {
    try {
      for await (const event of watch)
        if (event.type === 'delete') this.markLost('its key was deleted', undefined);
    } catch (error) {
      if (!(error instanceof KvdError && error.code === 'KVD_COMPACTED')) return;
      await this.recheckKey();
    }
  }

  /** After a compaction has ended the watch, reads whether the key still exists, and if so watches it again. */
  private async recheckKey(): Promise<void> {
    try {
      const options = {
        consistency: 'linearizable',
        timeoutMs: TIMEOUT_MS_MAX,
        signal: this.lease.signal,
      } as const;
      const { entry, revision } = await this.context.reads.getWithRevision(toBytes(this.key), options);
      if (entry?.createRevision === this.token) this.watchKey(revision);
      else this.markLost('its key was deleted', undefined);
    } catch {
      // The lease is lost or the client is closed, which the signal already reports.
    }
  }
}

/** True if the client is no longer usable after this error. */
export function isClientUnusable(cause: unknown): cause is KvdError {
  return isWrongCluster(cause) || (cause instanceof KvdError && cause.code === 'KVD_CLOSED');
}

/** True for the error that says that a different cluster has replaced the one this client connected to. */
function isWrongCluster(cause: unknown): cause is KvdError {
  return cause instanceof KvdError && cause.code === 'KVD_WRONG_CLUSTER';
}
