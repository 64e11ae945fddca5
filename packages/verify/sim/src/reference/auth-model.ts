/**
 * The simulator's reference model of authentication: a deliberately simple implementation with whose results the
 * replicas are compared. It stores tokens and roles in two maps. The permission check itself calls the production
 * functions, so for that check the model verifies only that all replicas apply it identically.
 *
 * A token is a named credential, like an etcd user. Its `id` is the hash of its secret. A role is a named list of key
 * ranges, as in etcd. A principal is a token together with its effective permissions, including those of its roles.
 *
 * Two field names come from the commands of @kvd/store-protocol:
 * - `rights`: the admin flag, permissions on key prefixes (`grants`), a request rate limit (`rate`), and the
 *   wall-clock time at which the token expires (`endsMs`; 0 means never).
 * - `more`: permissions on arbitrary key ranges, and roles. The model stores them as `rangesAndRoles`.
 *
 * The cluster version is the feature level that all members support. Before capability `token-identity`, a token
 * expires by the wall clock. From that version on, its expiry is converted to cluster time: a clock in the replicated
 * log that only the leader advances.
 */
import {
  type Principal,
  principalOf,
  type Command,
  type ErrorCode,
  hasSecret,
  type ExtendedPermissions,
  requiredPermissionsOfCommand,
  NO_EXTENDED_PERMISSIONS,
  NO_QUOTA,
  INTERNAL_TOKEN,
  type OwnerLookup,
  type Password,
  type Quota,
  type QuotaUpdate,
  type RangeGrant,
  refusalOf,
  type AuthCommand,
  isBuiltInRole,
  ROOT_ROLE,
  type Token,
  type TokenId,
  type TokenPermissions,
  supports,
} from '@kvd/store-protocol';

interface ModelToken extends Token {
  rights: TokenPermissions;
  /**
   * The log position at which the token was created, which distinguishes it from earlier tokens of the same name. 0 in
   * clusters without capability `token-identity`.
   */
  readonly identity: number;
  /** `rights.endsMs` converted to cluster time. 0 if the token never expires, or the expiry is not converted yet. */
  expiryClusterMs: number;
  rangesAndRoles: ExtendedPermissions;
  /** Null if the token has no password. `password.login` is a second id under which the token can be presented. */
  password: Password | null;
  quota: Quota;
}

export interface AuthCommandContext {
  /** A number that identifies the command's place in the log. */
  readonly position: number;
  /** The wall-clock time of the command. */
  readonly createdMs: number;
  readonly clusterVersion: number;
  /** The name of the token that sent the command. Empty if kvd itself or an unauthenticated client sent it. */
  readonly principalName: string;
}

/** The permissions of an admin token that never expires and has no rate limit. */
const ADMIN_PERMISSIONS = { admin: true, grants: [], endsMs: 0, rate: 0 };

export class AuthModel {
  /** Whether authentication is enabled. */
  enabled = false;
  /** The current cluster time. */
  clusterMs = 0;
  /** Tokens and roles, by name. */
  private readonly tokens = new Map<string, ModelToken>();
  private readonly roles = new Map<string, readonly RangeGrant[]>();

  /** `owners` tells the permission check which token owns a session or a lease. */
  constructor(private readonly owners: OwnerLookup) {}

  /**
   * The principal for the token with this id, or null if the token is unknown or has expired. INTERNAL_TOKEN is the id
   * that kvd's own commands carry. They have admin permissions.
   */
  principalOfToken(id: TokenId, wallMs: number): Principal | null {
    if (id === INTERNAL_TOKEN) return principalOf({ name: '', rights: ADMIN_PERMISSIONS });
    const token = [...this.tokens.values()].find((each) => each.id === id || each.password?.login === id);
    if (token === undefined) return null;
    const { endsMs: expiryWallMs } = token.rights;
    const hasExpired =
      token.expiryClusterMs > 0
        ? token.expiryClusterMs <= this.clusterMs
        : expiryWallMs > 0 && expiryWallMs <= wallMs;
    return hasExpired ? null : this.principalFor(token);
  }

  /** The principal for the token with this name, even if the token has expired. */
  principalNamed(name: string): Principal | null {
    const token = this.tokens.get(name);
    return token === undefined ? null : this.principalFor(token);
  }

  private principalFor(token: ModelToken): Principal {
    const { ranges, roles } = token.rangesAndRoles;
    const allRanges = [...ranges, ...roles.flatMap((role) => this.roles.get(role) ?? [])];
    return principalOf({ ...token, rights: { ...token.rights, admin: isAdmin(token) }, ranges: allRanges });
  }

  /**
   * Converts wall-clock expiries to cluster time. Called once the cluster has reached capability `token-identity`.
   */
  expireByClusterTime(wallMs: number): void {
    for (const token of this.tokens.values()) if (token.expiryClusterMs === 0) this.setExpiry(token, wallMs);
  }

  private setExpiry(token: ModelToken, wallMs: number): void {
    const { endsMs: expiryWallMs } = token.rights;
    // Keep the remaining lifetime. The result is at least 1, because 0 means no expiry.
    token.expiryClusterMs = expiryWallMs === 0 ? 0 : Math.max(1, this.clusterMs + expiryWallMs - wallMs);
  }

  /** The id (name plus `identity`) under which the named token owns sessions. Undefined if there is no such token. */
  ownerNamed(name: string): string | undefined {
    const token = this.tokens.get(name);
    return token && principalOf(token).owner;
  }

  /** The error code with which the command is denied, or null if it is authorized. */
  refusalOf(command: Command, principal: Principal | null, clusterVersion: number): ErrorCode | null {
    return this.enabled
      ? (refusalOf(requiredPermissionsOfCommand(command), principal, this.owners, clusterVersion)?.code ??
          null)
      : null;
  }

  /** Applies a command that manages tokens or roles. Returns its error code, or null on success. */
  run(command: AuthCommand, context: AuthCommandContext): ErrorCode | null {
    const { createdMs, principalName, clusterVersion, position } = context;
    const newToken = (name: string, id: TokenId, rights: TokenPermissions): ModelToken => {
      const identity = supports(clusterVersion, 'token-identity') ? position : 0;
      const token = {
        name,
        id,
        rights,
        createdMs,
        identity,
        expiryClusterMs: 0,
        rangesAndRoles: NO_EXTENDED_PERMISSIONS,
        password: null,
        quota: NO_QUOTA,
      };
      if (supports(clusterVersion, 'token-identity')) this.setExpiry(token, createdMs);
      return token;
    };
    switch (command.type) {
      case 'token-create':
        if (this.tokens.has(command.name)) return 'KVD_CONDITION_FALSE';
        if (this.hasUnknownRole(command.more)) return 'KVD_NOT_FOUND';
        return this.storeToken({
          ...newToken(command.name, command.token, command.rights),
          rangesAndRoles: command.more ?? NO_EXTENDED_PERMISSIONS,
          password: command.password ?? null,
          quota: updatedQuota(NO_QUOTA, command.quota),
        });
      // Replaces the token's secret. `command.token` is the new id.
      case 'token-rotate': {
        const token = this.tokens.get(command.name);
        return token === undefined
          ? 'KVD_NOT_FOUND'
          : this.storeToken({ ...token, id: command.token, createdMs });
      }
      case 'token-update': {
        const token = this.tokens.get(command.name);
        if (token === undefined) return 'KVD_NOT_FOUND';
        const { more: rangesAndRoles = NO_EXTENDED_PERMISSIONS } = command;
        if (this.hasUnknownRole(rangesAndRoles)) return 'KVD_NOT_FOUND';
        const { admin, grants, endsMs, rate } = command.rights;
        // A null expiry or rate limit leaves that field unchanged.
        const rights = {
          admin,
          grants,
          endsMs: endsMs ?? token.rights.endsMs,
          rate: rate ?? token.rights.rate,
        };
        if (this.wouldLockOutAdmins(token, { ...token, rights, rangesAndRoles }))
          return 'KVD_CONDITION_FALSE';
        token.rights = rights;
        token.rangesAndRoles = rangesAndRoles;
        token.quota = updatedQuota(token.quota, command.quota);
        if (endsMs !== null) this.setExpiry(token, createdMs);
        return null;
      }
      // Changes only the expiry, the rate limit and the quota.
      case 'token-limit': {
        const token = this.tokens.get(command.name);
        if (token === undefined) return 'KVD_NOT_FOUND';
        const rights = { ...token.rights, ...command.limits };
        return this.run({ ...command, type: 'token-update', rights, more: token.rangesAndRoles }, context);
      }
      case 'token-revoke':
        return this.revoke(command.name);
      case 'auth-enable': {
        // Enables authentication, and creates an admin token or replaces that token's secret. Once authentication is
        // on, only kvd itself may send this command.
        if (this.enabled && principalName !== '') return 'KVD_CONDITION_FALSE';
        const existing = this.tokens.get(command.name);
        const created = newToken(command.name, command.token, ADMIN_PERMISSIONS);
        const { identity, rangesAndRoles, password } = existing ?? created;
        const code = this.storeToken({ ...created, identity, rangesAndRoles, password });
        this.enabled ||= code === null;
        return code;
      }
      case 'auth-resume':
        // Turns authentication back on with the existing tokens, so one of them must be a permanent admin.
        if (![...this.tokens.values()].some((token) => adminRankOf(token) > 0)) return 'KVD_CONDITION_FALSE';
        this.enabled = true;
        return null;
      case 'auth-disable':
        this.enabled = false;
        return null;
      case 'token-password': {
        const token = this.tokens.get(command.name);
        if (token === undefined) return 'KVD_NOT_FOUND';
        const changed = { ...token, password: command.password };
        return this.wouldLockOutAdmins(token, changed) ? 'KVD_CONDITION_FALSE' : this.storeToken(changed);
      }
      // Grants a role to a token if `given` is true, and revokes the role otherwise.
      case 'token-role':
        return this.setRole(command.name, command.role, command.given);
      case 'role-create':
        if (this.roles.has(command.role)) return 'KVD_CONDITION_FALSE';
        this.roles.set(command.role, []);
        return null;
      case 'role-delete': {
        const { role } = command;
        if (role === ROOT_ROLE && this.enabled) return 'KVD_CONDITION_FALSE';
        if (!this.roles.delete(role)) return 'KVD_NOT_FOUND';
        for (const token of this.tokens.values())
          token.rangesAndRoles = withoutRole(token.rangesAndRoles, role);
        return null;
      }
      // Likewise grants or revokes a role's permission on one key range.
      case 'role-grant': {
        const { role, grant, given: isGranted } = command;
        const ranges = this.roles.get(role);
        const otherRanges = ranges?.filter((each) => rangeKeyOf(each) !== rangeKeyOf(grant));
        if (otherRanges === undefined || (!isGranted && otherRanges.length === ranges?.length))
          return 'KVD_NOT_FOUND';
        this.roles.set(role, isGranted ? [...otherRanges, grant] : otherRanges);
        return null;
      }
      // Adds a replica's public key, with which all replicas verify the logins that it issues. The key plays no part
      // in authorizing commands, so the model only checks who may set it.
      case 'login-key':
        return this.enabled && principalName !== '' ? 'KVD_FORBIDDEN' : null;
    }
  }

  private hasUnknownRole({ roles }: ExtendedPermissions = NO_EXTENDED_PERMISSIONS): boolean {
    return roles.some((role) => !isBuiltInRole(role) && !this.roles.has(role));
  }

  private setRole(name: string, role: string, isGranted: boolean): ErrorCode | null {
    const token = this.tokens.get(name);
    if (token === undefined || (isGranted && this.hasUnknownRole({ ranges: [], roles: [role] })))
      return 'KVD_NOT_FOUND';
    if (!isGranted && !token.rangesAndRoles.roles.includes(role)) return 'KVD_NOT_FOUND';
    const withoutThisRole = withoutRole(token.rangesAndRoles, role);
    const rangesAndRoles = isGranted
      ? { ...withoutThisRole, roles: [...withoutThisRole.roles, role] }
      : withoutThisRole;
    if (this.wouldLockOutAdmins(token, { ...token, rangesAndRoles })) return 'KVD_CONDITION_FALSE';
    token.rangesAndRoles = rangesAndRoles;
    return null;
  }

  /** Stores the token, unless its id is reserved or belongs to another token. */
  private storeToken(token: ModelToken): ErrorCode | null {
    const isIdTaken = [...this.tokens.values()].some(
      ({ id, name }) => id === token.id && name !== token.name,
    );
    if (isIdTaken || token.id === INTERNAL_TOKEN) return 'KVD_BAD_REQUEST';
    this.tokens.set(token.name, token);
    return null;
  }

  private revoke(name: string): ErrorCode | null {
    const token = this.tokens.get(name);
    if (token === undefined) return 'KVD_NOT_FOUND';
    if (this.wouldLockOutAdmins(token, null)) return 'KVD_CONDITION_FALSE';
    this.tokens.delete(name);
    return null;
  }

  /**
   * True if authentication is enabled, and the change would leave no admin token as dependable as `token` is now (see
   * adminRankOf). `changed` is the token after the change, or null if it is being revoked.
   */
  private wouldLockOutAdmins(token: ModelToken, changed: ModelToken | null): boolean {
    const otherTokens = [...this.tokens.values()].filter(({ name }) => name !== token.name);
    const remainingRanks = [...otherTokens, ...(changed === null ? [] : [changed])].map(adminRankOf);
    return this.enabled && Math.max(0, ...remainingRanks) < adminRankOf(token);
  }
}

/** Applies a quota update, in which a null limit means "unchanged". */
function updatedQuota(quota: Quota, update: QuotaUpdate | undefined): Quota {
  const givenLimits = Object.entries(update ?? {}).filter(([, limit]) => limit !== null);
  return { ...quota, ...Object.fromEntries(givenLimits) };
}

function isAdmin({ rights, rangesAndRoles }: ModelToken): boolean {
  return rights.admin || rangesAndRoles.roles.includes(ROOT_ROLE);
}

/**
 * Ranks a token by how dependably it gives an administrator access to the cluster:
 * - 0: not an admin, or an admin that expires.
 * - 1: a permanent admin that can authenticate only with a TLS client certificate.
 * - 2: a permanent admin with a secret or a password.
 */
function adminRankOf(token: ModelToken): number {
  if (!isAdmin(token) || token.rights.endsMs !== 0) return 0;
  return hasSecret(token) || token.password !== null ? 2 : 1;
}

function withoutRole({ ranges, roles }: ExtendedPermissions, role: string): ExtendedPermissions {
  return { ranges, roles: roles.filter((each) => each !== role) };
}

function rangeKeyOf({ from, to }: RangeGrant): string {
  return `${Buffer.from(from).toString('hex')} ${Buffer.from(to).toString('hex')}`;
}
