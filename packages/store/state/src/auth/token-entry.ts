/**
 * A token (kvd's user account) as auth-table.ts holds it in memory, and helper functions for tokens. A token's
 * principal is what requests are authorized against: its own permissions combined with those of its roles.
 *
 * In a stored token, `rights` holds the basic permissions, and `more` the roles and key range permissions.
 */
import {
  type Principal,
  principalOf,
  certificateIdOf,
  datedCertificateIdOf,
  type ExtendedPermissions,
  NO_EXTENDED_PERMISSIONS,
  ROOT_ROLE,
  wireIdOf,
  type TokenId,
} from '@kvd/store-protocol';
import type { RoleTable } from './roles.js';
import type { StoredToken } from './auth-records.js';

/**
 * A token with its effective permissions. These are computed lazily, because a change to a role may affect thousands of
 * tokens.
 */
export class TokenEntry {
  private cachedPrincipal: Principal | null = null;

  constructor(
    readonly token: StoredToken,
    private readonly roles: RoleTable,
  ) {}

  get principal(): Principal {
    if (this.cachedPrincipal === null) {
      const { roles, ranges } = this.token.more;
      const rights = { ...this.token.rights, admin: isAdmin(this.token) };
      const all = [...ranges, ...this.roles.rangesOf(roles)];
      this.cachedPrincipal = principalOf({ ...this.token, rights, roles, ranges: all });
    }
    return this.cachedPrincipal;
  }

  /** Invalidates the cached principal after one of the token's roles has changed. */
  invalidatePrincipal(): void {
    this.cachedPrincipal = null;
  }
}

/**
 * Returns the ids of all credentials that authenticate as this token: its secret, its password login, and a TLS client
 * certificate for its name. A certificate id has two forms, without and with the certificate's start date. The second
 * form is indexed with the date set to 0.
 */
export function idsOf({ name, id, password: storedPassword }: StoredToken): readonly TokenId[] {
  const logins = storedPassword === null ? [] : [storedPassword.login];
  return [id, ...logins, certificateIdOf(name), wireIdOf(datedCertificateIdOf(name, 0))];
}

/**
 * Copies the permissions so that the state can retain them. Those in a command are views into the buffer of a whole
 * batch.
 */
export function copyExtendedPermissions({
  ranges,
  roles,
}: ExtendedPermissions = NO_EXTENDED_PERMISSIONS): ExtendedPermissions {
  return {
    ranges: ranges.map(({ access, from, to }) => ({
      access,
      from: Uint8Array.from(from),
      to: Uint8Array.from(to),
    })),
    roles: [...new Set(roles)].toSorted(),
  };
}

export function withRole(token: StoredToken, role: string, isGranted: boolean): StoredToken {
  const others = token.more.roles.filter((each) => each !== role);
  return { ...token, more: { ...token.more, roles: isGranted ? [...others, role].toSorted() : others } };
}

export function isAdmin({ rights, more }: StoredToken): boolean {
  return rights.admin || more.roles.includes(ROOT_ROLE);
}
