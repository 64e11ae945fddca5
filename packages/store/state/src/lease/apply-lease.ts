/**
 * Applies the commands that grant, renew, revoke and expire leases.
 *
 * Leases work as in etcd. Their TTLs run on cluster time (`clusterMs`), a clock in the log that only the leader
 * advances, so all replicas agree on when a lease is due.
 */
import { type CommandResult, type LeaseId, type RevisionNote, supports } from '@kvd/store-protocol';
import { errorResult } from '../apply/batches.js';
import { type CommandContext, type CommandOf, systemNote } from '../apply/command-context.js';
import type { RevisionCommitter } from '../apply/revision-committer.js';
import type { StateModel } from '../apply/state-model.js';
import { leaseIdentityOf } from './lease-name.js';
import { leaseNotFound } from '../kv/txn.js';

export class LeaseCommands {
  constructor(
    readonly model: StateModel,
    private readonly committer: RevisionCommitter,
  ) {}

  /**
   * The client may choose the id, as in etcd. `leftMs` is the time until the first expiry, if that differs from the TTL.
   */
  grant({ id, ttlMs, leftMs = ttlMs }: CommandOf<'lease-grant'>, context: CommandContext): CommandResult {
    const { leases } = this.model;
    if (!leases.mayGrant(context.quotaOwner))
      return errorResult('KVD_OVERLOADED', 'too many leases are held');
    const name = id === undefined ? { id: this.nextId(context) } : leaseIdentityOf(id);
    if (leases.get(name.id) !== undefined) return errorResult('KVD_LEASE_EXISTS', `there is a lease ${id}`);
    leases.grant(name, { ttlMs, expiresMs: this.model.clusterMs + leftMs, owner: context.quotaOwner.owner });
    return { type: 'lease', lease: name.id, ttlMs };
  }

  /** It is derived from the command's position in the log, except in a restored cluster. */
  private nextId({ position }: CommandContext): LeaseId {
    const { leases, journals, slotClusterVersion } = this.model;
    const numbered = supports(slotClusterVersion, 'numbered-leases')
      ? journals.allocateLeaseId((from) => leases.firstUnusedId(from))
      : null;
    return numbered ?? leases.firstUnusedId(position);
  }

  keepAlive(id: LeaseId): CommandResult {
    const lease = this.model.leases.get(id);
    if (lease === undefined) return leaseNotFound(id);
    this.model.leases.keepAlive(lease, this.model.clusterMs);
    return { type: 'lease', lease: id, ttlMs: lease.ttlMs };
  }

  /** Expires the lease, unless it was renewed after the leader proposed its expiry. */
  expire(id: LeaseId, context: CommandContext): void {
    // A point-in-time restore must stop at `lastRevision`. On a running replica it is infinite.
    if (this.model.revision >= context.lastRevision) return;
    const lease = this.model.leases.get(id);
    if (lease === undefined || lease.expiresMs > this.model.clusterMs) return;
    this.revoke(id, context, systemNote(this.model, context, `lease ${id} expired`));
  }

  /**
   * Removes the lease and deletes its keys in one revision. `note` is what the history records about that revision.
   * `ranges` holds the data that was read from disk in advance for this command.
   */
  revoke(id: LeaseId, { ranges }: CommandContext, note: RevisionNote): CommandResult {
    const lease = this.model.leases.get(id);
    if (lease === undefined) return leaseNotFound(id);
    const changes = this.model.keySpace.deletionsOfLease(lease, ranges.leases.get(id));
    this.model.leases.remove(lease);
    return this.committer.deleteAll(changes, note);
  }
}
