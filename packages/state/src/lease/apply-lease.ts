/** Applies the commands that grant, renew, revoke and expire leases. */
import type { CommandResult, LeaseId, RevisionNote } from '@kvd/protocol';
import { errorResult } from '../apply/batches.js';
import { type CommandContext, type CommandOf, systemNote } from '../apply/command-context.js';
import type { RevisionCommitter } from '../apply/revision-committer.js';
import type { StateModel } from '../apply/state-model.js';
import { leaseName } from './lease-name.js';
import { noLease } from '../kv/txn.js';

export class LeaseCommands {
  constructor(
    readonly model: StateModel,
    private readonly committer: RevisionCommitter,
  ) {}

  /** The client may choose the id, as in etcd. Otherwise it is derived from the command's position in the log. */
  grant({ id, ttlMs, leftMs = ttlMs }: CommandOf<'lease-grant'>, call: CommandContext): CommandResult {
    const { leases } = this.model;
    if (!leases.mayGrant(call.taker)) return errorResult('KVD_OVERLOADED', 'too many leases are held');
    const name = id === undefined ? { id: leases.freeFrom(call.position) } : leaseName(id);
    if (leases.get(name.id) !== undefined) return errorResult('KVD_LEASE_EXISTS', `there is a lease ${id}`);
    leases.grant(name, { ttlMs, expiresMs: this.model.clusterMs + leftMs, owner: call.taker.owner });
    return { type: 'lease', lease: name.id, ttlMs };
  }

  keepAlive(id: LeaseId): CommandResult {
    const lease = this.model.leases.get(id);
    if (lease === undefined) return noLease(id);
    this.model.leases.keepAlive(lease, this.model.clusterMs);
    return { type: 'lease', lease: id, ttlMs: lease.ttlMs };
  }

  /** Expires the lease, unless it was renewed after the leader proposed its expiry. */
  expire(id: LeaseId, call: CommandContext): void {
    const lease = this.model.leases.get(id);
    if (lease === undefined || lease.expiresMs > this.model.clusterMs) return;
    this.revoke(id, call, systemNote(this.model, call, `lease ${id} expired`));
  }

  /** Removes the lease and deletes its keys in one revision. */
  revoke(id: LeaseId, { ranges }: CommandContext, note: RevisionNote): CommandResult {
    const lease = this.model.leases.get(id);
    if (lease === undefined) return noLease(id);
    const changes = this.model.space.endOf(lease, ranges.leases.get(id));
    this.model.leases.remove(lease);
    return this.committer.deleteAll(changes, note);
  }
}
