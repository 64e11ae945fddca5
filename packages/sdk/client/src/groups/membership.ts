/**
 * One application process's membership in a group (`kv.group(name).join()`, for presence or service discovery): a key
 * attached to a lease that the process keeps alive.
 *
 * Rule: the key exists as long as the member's process is alive and can reach the cluster. Otherwise it is deleted
 *   after ttlMs.
 * Why it holds: the key is attached to the lease, which expires on its own. A member that finds its lease lost or its
 *   key deleted, as after a pause, rejoins under the same id with a new lease. A delayed write with the old lease is
 *   either rejected, or causes the key to be deleted with that lease, which the member also notices.
 * The tests that catch a violation: groups.nightly.test.ts, whose members are killed and paused, and membership.test.ts.
 */
import { checkOptions, ERRORS, KvdError, type TxnOperation } from '@kvd/store-protocol';
import type { Bytes } from '../bytes.js';
import type { MutationOptions, OperationOptions } from '../options.js';
import { PendingLease, REVOKE_TIMEOUT_MS } from '../pending-lease.js';
import type { ClientContext } from '../client-context.js';
import { op } from '../txn.js';
import { pause } from '../jobs/retry.js';

const RETRY_DELAY_MS = 250;
const CLEANUP_OPTIONS = { timeoutMs: REVOKE_TIMEOUT_MS };

export interface MembershipSpec {
  readonly id: string;
  readonly key: string;
  readonly value: Bytes;
  readonly ttlMs: number;
  /** Additional operations to run in the same transaction, each time the member joins. */
  readonly extraOperations?: readonly TxnOperation[];
  /** Called after each join, with its revision. The join is complete when this resolves. */
  readonly onJoined?: (revision: number, options: OperationOptions) => Promise<void>;
}

/** This client's membership in a group. It lasts until leave() is called or the client is closed. */
export class Membership {
  /** Identifies this member in members(). It stays the same when the member rejoins. */
  readonly id: string;
  /**
   * Fires when the member cannot rejoin: it lost the permission, another cluster replaced this one, or the client was
   * closed. Its reason is the KvdError.
   */
  readonly signal: AbortSignal;
  /** The controller of `signal`. Unlike `left`, it does not fire on leave(). */
  private readonly lost = new AbortController();
  /** Fires when the member has left. */
  private readonly left = new AbortController();
  /** The leases that the key may be attached to, newest last. */
  private leases: readonly PendingLease[] = [];
  /** Removes the cleanup that would run when the client closes. */
  private readonly unregister: () => void;

  private constructor(
    private readonly context: ClientContext,
    private readonly spec: MembershipSpec,
  ) {
    this.id = spec.id;
    this.signal = this.lost.signal;
    this.unregister = context.resources.add(async () => {
      this.end(new KvdError('KVD_CLOSED', 'the client was closed'));
      const ended = this.revokeLeases(CLEANUP_OPTIONS);
      // Once the client is closed, leave() has nothing left to do.
      this.leases = [];
      await ended.catch(() => undefined);
    });
  }

  /** @internal Resolves when the member has joined. */
  static async join(
    context: ClientContext,
    spec: MembershipSpec,
    options: MutationOptions,
  ): Promise<Membership> {
    const member = new Membership(context, spec);
    try {
      const revision = await member.joinOnce(options);
      void member.maintain(revision);
      return member;
    } catch (error) {
      member.left.abort();
      member.unregister();
      throw error;
    }
  }

  /** Leaves the group. If that fails, it can be called again; in any case the key is deleted after ttlMs. */
  async leave(options?: MutationOptions): Promise<void> {
    checkOptions(options);
    this.left.abort();
    this.unregister();
    await this.revokeLeases(options);
  }

  /** Calls `leave()`, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.leave();
  }

  /** Grants a lease and writes the key, in one round trip. Resolves with the revision of the write. */
  private async joinOnce(options: MutationOptions): Promise<number> {
    const { key, value, ttlMs, extraOperations = [] } = this.spec;
    const lease = new PendingLease(this.context.leases, { ...options, ttlMs });
    // From now on leave() revokes this lease, so an in-flight write of the key is either undone or rejected.
    this.leases = [...this.leases, lease];
    try {
      const { revision } = await lease.write(async (leaseId) => {
        const put = op.put(key, value, { lease: leaseId });
        const txn = { compares: [], success: [put, ...extraOperations], failure: [] };
        return this.context.writes.transact(txn, options);
      });
      this.leases = [lease];
      await this.spec.onJoined?.(revision, options);
      return revision;
    } catch (error) {
      void this.revokeLeases(CLEANUP_OPTIONS).catch(() => undefined);
      throw error;
    }
  }

  /** Revokes all leases, which deletes the key whichever of them it is attached to. */
  private async revokeLeases(options: MutationOptions | undefined): Promise<void> {
    const end = async (lease: PendingLease): Promise<void> => {
      await lease.revoke(options);
      this.leases = this.leases.filter((each) => each !== lease);
    };
    await Promise.all(this.leases.map(end));
  }

  /** Rejoins whenever the key disappears. */
  private async maintain(joinRevision: number): Promise<void> {
    const { signal } = this.left;
    let revision = joinRevision;
    while (!signal.aborted) {
      await this.waitUntilRemoved(revision);
      if (signal.aborted) return;
      void this.revokeLeases(CLEANUP_OPTIONS).catch(() => undefined);
      revision = await this.rejoin();
    }
  }

  /** Resolves when the lease is lost, the key was deleted, or the member has left. */
  private async waitUntilRemoved(revision: number): Promise<void> {
    const { context, spec } = this;
    const lease = this.leases.at(-1)?.lease;
    if (!lease) return;
    const signal = AbortSignal.any([lease.signal, this.left.signal]);
    if (signal.aborted) return;
    try {
      for await (const event of context.watch({ key: spec.key, fromRevision: revision + 1, signal }))
        if (event.type === 'delete') return;
    } catch {
      // The watch failed, because of compaction or worse. Rejoining either succeeds or reveals the permanent error.
      await pause(RETRY_DELAY_MS, signal);
    }
  }

  /**
   * Retries joining until it succeeds. Resolves with the revision of the join, or with 0 if the membership has ended.
   */
  private async rejoin(): Promise<number> {
    const { signal } = this.left;
    while (!signal.aborted) {
      try {
        return await this.joinOnce({});
      } catch (error) {
        const isTransient =
          error instanceof KvdError &&
          (ERRORS[error.code].retry || /^KVD_(LEASE_NOT_FOUND|SESSION_EXPIRED|FENCED)$/.test(error.code));
        if (!isTransient) this.end(error as KvdError);
        await pause(RETRY_DELAY_MS, signal);
      }
    }
    return 0;
  }

  /** Ends the membership for good because of `error`, and fires `signal`. */
  private end(error: KvdError): void {
    if (this.left.signal.aborted) return;
    this.left.abort();
    this.unregister();
    this.lost.abort(error);
  }
}
