/**
 * Authorizes commands when they are applied, and reads when they are served. Besides the permissions, the only state it
 * needs is the ownership of sessions and leases.
 */
import {
  type Principal,
  type RequiredPermission,
  needsOfCommand,
  type Owners,
  refusalOf,
  type Refusal,
  type TokenId,
} from '@kvd/protocol';
import { keyBytes } from '@kvd/storage';
import type { Decoded } from '../apply/batches.js';
import type { LeaseTable } from '../lease/lease-table.js';
import type { RightsTable } from './auth-table.js';
import type { SessionTable } from '../session/session-table.js';

export class PermissionChecker {
  private readonly owners: Owners;

  constructor(
    private readonly rights: RightsTable,
    sessions: SessionTable,
    leases: LeaseTable,
  ) {
    this.owners = {
      ofSession: (session) => sessions.get(session)?.principal,
      ofLease: (lease) => leases.get(lease)?.owner,
      *keysOfLease(lease) {
        for (const key of leases.get(lease)?.keys ?? []) yield keyBytes(key);
      },
    };
  }

  /** Returns the reason for denying the request, or null if it is allowed. */
  refusalOf(needs: () => readonly RequiredPermission[], token: TokenId, wallMs: number): Refusal | null {
    if (!this.rights.enabled) return null;
    const principal = this.rights.askerOf(token, wallMs);
    return principal?.admin ? null : refusalOf(needs(), principal, this.owners);
  }

  /** Returns the reason for denying a decoded command, or null if it is allowed. */
  refusalOfCommand(decoded: Decoded, principal: Principal | null, level: number): Refusal | null {
    // An admin is allowed everything, so skip the cost of computing the required permissions.
    if (!this.rights.enabled || principal?.admin) return null;
    return refusalOf(needsOf(decoded), principal, this.owners, level);
  }
}

function needsOf(decoded: Decoded): readonly RequiredPermission[] {
  if (decoded.type === 'error') return [];
  if (decoded.type === 'plain') return needsOfCommand(decoded.command);
  return [{ type: 'token' }, ...needsOf(decoded.inner)];
}
