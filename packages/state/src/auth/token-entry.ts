/** A token as the auth table holds it in memory, and the functions that derive values from one. */
import {
  type Principal,
  principalOf,
  certificateIdOf,
  datedCertificateIdOf,
  IDENTITY_LEVEL,
  type ExtendedRights,
  NO_EXTENDED_RIGHTS,
  ROOT_ROLE,
  sentIdOf,
  type TokenId,
} from '@kvd/protocol';
import type { RoleTable } from './roles.js';
import type { StoredToken } from './auth-records.js';

/**
 * A token with its effective permissions. These are computed lazily, because a change to a role may affect thousands of
 * tokens.
 */
export class TokenEntry {
  private known: Principal | null = null;

  constructor(
    readonly token: StoredToken,
    private readonly roles: RoleTable,
  ) {}

  get asker(): Principal {
    if (this.known === null) {
      const { roles, ranges } = this.token.more;
      const rights = { ...this.token.rights, admin: isAdmin(this.token) };
      const all = [...ranges, ...this.roles.rangesOf(roles)];
      this.known = principalOf({ ...this.token, rights, roles, ranges: all });
    }
    return this.known;
  }

  /** Invalidates the cached principal after one of the token's roles has changed. */
  forgetAsker(): void {
    this.known = null;
  }
}

/**
 * Returns the ids under which the token is indexed: those of its secret, of its logins, and of a certificate for its
 * name, with and without a date.
 */
export function idsOf({ name, id, password: kept }: StoredToken): readonly TokenId[] {
  const logins = kept === null ? [] : [kept.login];
  return [id, ...logins, certificateIdOf(name), sentIdOf(datedCertificateIdOf(name, 0), IDENTITY_LEVEL)];
}

/**
 * Copies the permissions so that the state can retain them. Those in a command are views into the buffer of a whole
 * batch.
 */
export function copyMoreRights({ ranges, roles }: ExtendedRights = NO_EXTENDED_RIGHTS): ExtendedRights {
  return {
    ranges: ranges.map(({ access, from, to }) => ({
      access,
      from: Uint8Array.from(from),
      to: Uint8Array.from(to),
    })),
    roles: [...new Set(roles)].toSorted(),
  };
}

export function withRole(token: StoredToken, role: string, given: boolean): StoredToken {
  const others = token.more.roles.filter((each) => each !== role);
  return { ...token, more: { ...token.more, roles: given ? [...others, role].toSorted() : others } };
}

export function isAdmin({ rights, more }: StoredToken): boolean {
  return rights.admin || more.roles.includes(ROOT_ROLE);
}
