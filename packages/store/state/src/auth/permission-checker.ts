/**
 * Authorizes commands when they are applied, and reads when they are served. It compares the permissions that a request
 * requires with those of the principal (the authenticated token), and looks up who owns the sessions and leases that
 * the request uses.
 */
import {
  type Principal,
  type RequiredPermission,
  requiredPermissionsOfCommand,
  type OwnerLookup,
  refusalOf,
  type Refusal,
  type TokenId,
} from '@kvd/store-protocol';
import { keyBytes } from '@kvd/storage';
import type { DecodedCommand } from '../apply/batches.js';
import type { LeaseTable } from '../lease/lease-table.js';
import type { AuthTable } from './auth-table.js';
import type { SessionTable } from '../session/session-table.js';

export class PermissionChecker {
  private readonly owners: OwnerLookup;

  constructor(
    private readonly auth: AuthTable,
    sessions: SessionTable,
    leases: LeaseTable,
  ) {
    this.owners = {
      sessionOwner: (session) => sessions.get(session)?.principal,
      leaseOwner: (lease) => leases.get(lease)?.owner,
      *keysOfLease(lease) {
        for (const key of leases.get(lease)?.keys ?? []) yield keyBytes(key);
      },
    };
  }

  /** Returns the reason for denying the request, or null if it is allowed. */
  authorize(
    requiredPermissions: () => readonly RequiredPermission[],
    token: TokenId,
    wallMs: number,
  ): Refusal | null {
    if (!this.auth.enabled) return null;
    const principal = this.auth.principalOf(token, wallMs);
    return principal?.admin ? null : refusalOf(requiredPermissions(), principal, this.owners);
  }

  /** Whether a command's principal has permissions that turn out to be required only while it is applied. */
  allows(principal: Principal | null, permissions: readonly RequiredPermission[]): boolean {
    return !this.auth.enabled || refusalOf(permissions, principal, this.owners) === null;
  }

  /** Returns the reason for denying a decoded command, or null if it is allowed. */
  authorizeCommand(
    decoded: DecodedCommand,
    principal: Principal | null,
    clusterVersion: number,
  ): Refusal | null {
    // An admin is allowed everything, so skip the cost of computing the required permissions.
    if (!this.auth.enabled || principal?.admin) return null;
    return refusalOf(requiredPermissionsOf(decoded), principal, this.owners, clusterVersion);
  }
}

function requiredPermissionsOf(decoded: DecodedCommand): readonly RequiredPermission[] {
  if (decoded.type === 'error') return [];
  if (decoded.type === 'plain') return requiredPermissionsOfCommand(decoded.command);
  // The command is wrapped with an idempotency key, which requires a valid token of any kind.
  return [{ type: 'token' }, ...requiredPermissionsOf(decoded.inner)];
}
