/**
 * The simulator's reference model of authentication: a deliberately simple implementation with whose results the
 * replicas are compared. It stores tokens and roles in two maps. The permission check itself calls the production
 * functions, so for that check the model verifies only that all replicas apply it identically.
 *
 * A token is a named credential, like an etcd user. A principal is a token's identity with its effective permissions.
 * Cluster time is a clock in the replicated log that only the leader advances.
 *
 * The field names follow the commands of @kvd/protocol: `rights` are a token's permissions, `more` its additional key
 * ranges and roles, and `endsMs` its expiry by the wall clock (0: never).
 */
import {
  type Principal,
  principalOf,
  type Command,
  type ErrorCode,
  hasSecret,
  TOKEN_IDENTITY_VERSION,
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
} from '@kvd/protocol';

interface ModelToken extends Token {
  rights: TokenPermissions;
  /**
   * The log position at which the token was created, which distinguishes it from earlier tokens of the same name. 0 in
   * clusters older than version TOKEN_IDENTITY_VERSION.
   */
  readonly identity: number;
  /** Its expiry in cluster time, or 0 if it has none. */
  endsAtMs: number;
  more: ExtendedPermissions;
  password: Password | null;
  quota: Quota;
}

export interface AuthCommandContext {
  readonly position: number;
  /** The wall-clock time of the command. */
  readonly createdMs: number;
  readonly clusterVersion: number;
  /** The name of the token that sent the command. Empty if kvd itself or an unauthenticated client sent it. */
  readonly principalName: string;
}

const ADMIN = { admin: true, grants: [], endsMs: 0, rate: 0 };

export class AuthModel {
  enabled = false;
  clusterMs = 0;
  private readonly tokens = new Map<string, ModelToken>();
  private readonly roles = new Map<string, readonly RangeGrant[]>();

  constructor(private readonly owners: OwnerLookup) {}

  /**
   * Null if the token is unknown or has expired. INTERNAL_TOKEN marks kvd's own commands, which have admin permissions.
   */
  principalOfToken(id: TokenId, wallMs: number): Principal | null {
    if (id === INTERNAL_TOKEN) return principalOf({ name: '', rights: ADMIN });
    const token = [...this.tokens.values()].find((each) => each.id === id || each.password?.login === id);
    if (token === undefined) return null;
    const { endsMs } = token.rights;
    const hasExpired = token.endsAtMs > 0 ? token.endsAtMs <= this.clusterMs : endsMs > 0 && endsMs <= wallMs;
    return hasExpired ? null : this.principalFor(token);
  }

  /** The principal for the token with this name, even if the token has expired. */
  principalNamed(name: string): Principal | null {
    const token = this.tokens.get(name);
    return token === undefined ? null : this.principalFor(token);
  }

  private principalFor(token: ModelToken): Principal {
    const { ranges, roles } = token.more;
    const all = [...ranges, ...roles.flatMap((role) => this.roles.get(role) ?? [])];
    return principalOf({ ...token, rights: { ...token.rights, admin: isAdmin(token) }, ranges: all });
  }

  /**
   * Converts wall-clock expiries to cluster time. Called once the cluster has reached version TOKEN_IDENTITY_VERSION.
   */
  expireByClusterTime(wallMs: number): void {
    for (const token of this.tokens.values()) if (token.endsAtMs === 0) this.setExpiry(token, wallMs);
  }

  private setExpiry(token: ModelToken, wallMs: number): void {
    const { endsMs } = token.rights;
    // Keep the remaining lifetime. The result is at least 1, because 0 means no expiry.
    token.endsAtMs = endsMs === 0 ? 0 : Math.max(1, this.clusterMs + endsMs - wallMs);
  }

  /** The owner id under which the named token holds its sessions. */
  ownerNamed(name: string): string | undefined {
    const token = this.tokens.get(name);
    return token && principalOf(token).owner;
  }

  /** Returns null if the command is authorized. */
  refusalOf(command: Command, principal: Principal | null, clusterVersion: number): ErrorCode | null {
    return this.enabled
      ? (refusalOf(requiredPermissionsOfCommand(command), principal, this.owners, clusterVersion)?.code ??
          null)
      : null;
  }

  /** Applies a command that manages tokens or roles. Returns its error code, or null on success. */
  run(command: AuthCommand, call: AuthCommandContext): ErrorCode | null {
    const { createdMs, principalName: principal, clusterVersion, position } = call;
    const make = (name: string, id: TokenId, rights: TokenPermissions): ModelToken => {
      const identity = clusterVersion >= TOKEN_IDENTITY_VERSION ? position : 0;
      const token = {
        name,
        id,
        rights,
        createdMs,
        identity,
        endsAtMs: 0,
        more: NO_EXTENDED_PERMISSIONS,
        password: null,
        quota: NO_QUOTA,
      };
      if (clusterVersion >= TOKEN_IDENTITY_VERSION) this.setExpiry(token, createdMs);
      return token;
    };
    switch (command.type) {
      case 'token-create':
        if (this.tokens.has(command.name)) return 'KVD_CONDITION_FALSE';
        if (this.lacksRole(command.more)) return 'KVD_NOT_FOUND';
        return this.put({
          ...make(command.name, command.token, command.rights),
          more: command.more ?? NO_EXTENDED_PERMISSIONS,
          password: command.password ?? null,
          quota: withUpdate(NO_QUOTA, command.quota),
        });
      case 'token-rotate': {
        const token = this.tokens.get(command.name);
        return token === undefined ? 'KVD_NOT_FOUND' : this.put({ ...token, id: command.token, createdMs });
      }
      case 'token-update': {
        const token = this.tokens.get(command.name);
        if (token === undefined) return 'KVD_NOT_FOUND';
        const { more = NO_EXTENDED_PERMISSIONS } = command;
        if (this.lacksRole(more)) return 'KVD_NOT_FOUND';
        const { admin, grants, endsMs, rate } = command.rights;
        const rights = {
          admin,
          grants,
          endsMs: endsMs ?? token.rights.endsMs,
          rate: rate ?? token.rights.rate,
        };
        if (this.wouldLockOutAdmins(token, { ...token, rights, more })) return 'KVD_CONDITION_FALSE';
        token.rights = rights;
        token.more = more;
        token.quota = withUpdate(token.quota, command.quota);
        if (endsMs !== null) this.setExpiry(token, createdMs);
        return null;
      }
      case 'token-limit': {
        const token = this.tokens.get(command.name);
        if (token === undefined) return 'KVD_NOT_FOUND';
        const rights = { ...token.rights, ...command.limits };
        return this.run({ ...command, type: 'token-update', rights, more: token.more }, call);
      }
      case 'token-revoke':
        return this.revoke(command.name);
      case 'auth-enable': {
        // This command creates an admin token or replaces its secret. Once authentication is on, no client may send it.
        if (this.enabled && principal !== '') return 'KVD_CONDITION_FALSE';
        const before = this.tokens.get(command.name);
        const created = make(command.name, command.token, ADMIN);
        const { identity, more, password } = before ?? created;
        const code = this.put({ ...created, identity, more, password });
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
        return this.wouldLockOutAdmins(token, changed) ? 'KVD_CONDITION_FALSE' : this.put(changed);
      }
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
        for (const token of this.tokens.values()) token.more = withoutRole(token.more, role);
        return null;
      }
      case 'role-grant': {
        const { role, grant, given: isGranted } = command;
        const ranges = this.roles.get(role);
        const others = ranges?.filter((each) => rangeText(each) !== rangeText(grant));
        if (others === undefined || (!isGranted && others.length === ranges?.length)) return 'KVD_NOT_FOUND';
        this.roles.set(role, isGranted ? [...others, grant] : others);
        return null;
      }
      // Replicas use login keys to verify the credentials that clients present. The keys play no part in authorizing
      // commands.
      case 'login-key':
        return this.enabled && principal !== '' ? 'KVD_FORBIDDEN' : null;
    }
  }

  private lacksRole({ roles }: ExtendedPermissions = NO_EXTENDED_PERMISSIONS): boolean {
    return roles.some((role) => !isBuiltInRole(role) && !this.roles.has(role));
  }

  private setRole(name: string, role: string, isGranted: boolean): ErrorCode | null {
    const token = this.tokens.get(name);
    if (token === undefined || (isGranted && this.lacksRole({ ranges: [], roles: [role] })))
      return 'KVD_NOT_FOUND';
    if (!isGranted && !token.more.roles.includes(role)) return 'KVD_NOT_FOUND';
    const others = withoutRole(token.more, role);
    const more = isGranted ? { ...others, roles: [...others.roles, role] } : others;
    if (this.wouldLockOutAdmins(token, { ...token, more })) return 'KVD_CONDITION_FALSE';
    token.more = more;
    return null;
  }

  private put(token: ModelToken): ErrorCode | null {
    const isTaken = [...this.tokens.values()].some(({ id, name }) => id === token.id && name !== token.name);
    if (isTaken || token.id === INTERNAL_TOKEN) return 'KVD_BAD_REQUEST';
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
   * True if changing `token` to `after` (null: revoking it) would lower the best adminRankOf() among all tokens, while
   * authentication is enabled.
   */
  private wouldLockOutAdmins(token: ModelToken, after: ModelToken | null): boolean {
    const others = [...this.tokens.values()].filter(({ name }) => name !== token.name);
    const left = [...others, ...(after === null ? [] : [after])].map(adminRankOf);
    return this.enabled && Math.max(0, ...left) < adminRankOf(token);
  }
}

function withUpdate(quota: Quota, update: QuotaUpdate | undefined): Quota {
  const givenLimits = Object.entries(update ?? {}).filter(([, limit]) => limit !== null);
  return { ...quota, ...Object.fromEntries(givenLimits) };
}

function isAdmin({ rights, more }: ModelToken): boolean {
  return rights.admin || more.roles.includes(ROOT_ROLE);
}

/**
 * Ranks an admin token by how reliably it keeps the cluster accessible. 0: not an admin, or an admin that expires; 1:
 * has only a certificate; 2: has a secret or a password.
 */
function adminRankOf(token: ModelToken): number {
  if (!isAdmin(token) || token.rights.endsMs !== 0) return 0;
  return hasSecret(token) || token.password !== null ? 2 : 1;
}

function withoutRole({ ranges, roles }: ExtendedPermissions, role: string): ExtendedPermissions {
  return { ranges, roles: roles.filter((each) => each !== role) };
}

function rangeText({ from, to }: RangeGrant): string {
  return `${Buffer.from(from).toString('hex')} ${Buffer.from(to).toString('hex')}`;
}
