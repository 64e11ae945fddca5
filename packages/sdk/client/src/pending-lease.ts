/**
 * Grants a lease and attaches a key to it in one round trip. The client chooses the lease's id, so the write that
 * attaches the key can be pipelined behind the grant instead of waiting for its response.
 *
 * Rule: write() resolves only if both the grant and the write were applied. revoke() ends the lease even if the
 *   response to the grant never arrived.
 * Why it is safe: the cluster rejects a write whose lease does not exist, so the order of the two requests needs no
 *   guarantee. A write that overtook its grant has changed nothing, and is sent again. Each request has its own
 *   sequence number in the session, so a retry after a lost response gets the stored result. Neither needs more
 *   permissions than it would alone.
 * The id is one of 2^51 random numbers above those that the cluster assigns. If it is in use all the same, the grant
 *   fails with KVD_LEASE_EXISTS, and so does write(). A cluster that is too old for client-chosen ids
 *   assigns one, and the write is then sent again with that.
 * The tests that catch a violation: pending-lease.test.ts.
 */
import { randomBytes } from 'node:crypto';
import { type ErrorCode, KvdError } from '@kvd/store-protocol';
import type { GrantOptions, Lease, Leases } from './lease.js';
import type { MutationOptions } from './options.js';

/** How long to wait for the revocation of a lease that is being given up. */
export const REVOKE_TIMEOUT_MS = 2_000;
/** Ids from 2^52 on also stand for the 63-bit ids of etcd clients (lease-id.ts), so they are avoided. */
const RANDOM_ID_BITS = 51;

export class PendingLease {
  /** Settles with the response to the grant. */
  readonly granted: Promise<Lease>;
  /** Null until the lease is granted. */
  lease: Lease | null = null;
  private readonly chosenId = randomLeaseId();
  /** True if the grant has failed and was definitely not applied. */
  private isRejected = false;
  private isRevoked = false;

  /** Sends the grant. The lease is kept alive from its response on. */
  constructor(
    private readonly leases: Leases,
    options: MutationOptions & Pick<GrantOptions, 'ttlMs'>,
  ) {
    this.granted = this.grant({ ...options, keepAlive: true });
    // write() reports the failure.
    this.granted.catch(() => undefined);
  }

  /**
   * Calls `send`, which writes a key with the lease id that it is given, and resolves with its result. It calls `send`
   * again only if the first write was rejected for lack of that lease. An error of the grant takes precedence.
   */
  async write<T>(send: (leaseId: number) => Promise<T>): Promise<T> {
    if (this.lease !== null) return send(this.lease.id);
    const pipelined = send(this.chosenId);
    pipelined.catch(() => undefined);
    const { id } = await this.granted;
    try {
      if (id === this.chosenId) return await pipelined;
    } catch (error) {
      if (!hasCode(error, 'KVD_LEASE_NOT_FOUND') || this.isRevoked) throw error;
    }
    return send(id);
  }

  /**
   * Revokes the lease, which deletes its keys. It does not wait for the response to the grant. If it fails, it can be
   * called again; in any case the lease is no longer kept alive.
   */
  async revoke(options: MutationOptions | undefined): Promise<void> {
    this.isRevoked = true;
    if (this.isRejected) return;
    const { lease } = this;
    lease?.stopKeepAlive();
    try {
      await (lease === null ? this.leases.revoke(this.chosenId, options) : lease.revoke(options));
    } catch (error) {
      if (!hasCode(error, 'KVD_LEASE_NOT_FOUND')) throw error;
    }
  }

  /** Like revoke(), but never rejects: a lease that could not be revoked expires on its own. */
  async abandon(timeoutMs = REVOKE_TIMEOUT_MS): Promise<void> {
    await this.revoke({ timeoutMs }).catch(() => undefined);
  }

  private async grant(options: GrantOptions): Promise<Lease> {
    try {
      this.lease = await this.leases.grant({ ...options, id: this.chosenId });
    } catch (error) {
      this.isRejected = error instanceof KvdError && error.outcome === 'not-done';
      throw error;
    }
    if (!this.isRevoked) return this.lease;
    // The revocation may have overtaken the grant.
    void this.abandon();
    throw new KvdError('KVD_CLOSED', 'the lease was revoked before its grant completed');
  }
}

function randomLeaseId(): number {
  return 2 ** RANDOM_ID_BITS + Number(BigInt.asUintN(RANDOM_ID_BITS, randomBytes(8).readBigUInt64BE()));
}

function hasCode(error: unknown, code: ErrorCode): boolean {
  return error instanceof KvdError && error.code === code;
}
