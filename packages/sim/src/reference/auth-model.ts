/**
 * The reference model of tokens and authorization: two maps, plus the production table of the permissions that each
 * command requires. The permission check itself also uses the production function, so this model verifies only that all
 * replicas apply it identically.
 */
import {
  type Principal,
  principalOf,
  type Command,
  type ErrorCode,
  hasSecret,
  IDENTITY_LEVEL,
  type ExtendedRights,
  needsOfCommand,
  NO_EXTENDED_RIGHTS,
  NO_QUOTA,
  OWN_TOKEN,
  type Owners,
  type Password,
  type Quota,
  type QuotaUpdate,
  type RangeGrant,
  refusalOf,
  type RightsCommand,
  isBuiltIn,
  ROOT_ROLE,
  type Token,
  type TokenId,
  type TokenRights,
} from '@kvd/protocol';

interface PlainToken extends Token {
  rights: TokenRights;
  readonly identity: number;
  endsAtMs: number;
  more: ExtendedRights;
  password: Password | null;
  quota: Quota;
}

export interface PlainRightsCall {
  readonly position: number;
  readonly createdMs: number;
  readonly level: number;
  readonly asker: string;
}

const ADMIN = { admin: true, grants: [], endsMs: 0, rate: 0 };

export class PlainRights {
  enabled = false;
  clusterMs = 0;
  private readonly tokens = new Map<string, PlainToken>();
  private readonly roles = new Map<string, readonly RangeGrant[]>();

  constructor(private readonly owners: Owners) {}

  askerOf(id: TokenId, wallMs: number): Principal | null {
    if (id === OWN_TOKEN) return principalOf({ name: '', rights: ADMIN });
    const token = [...this.tokens.values()].find((each) => each.id === id || each.password?.login === id);
    if (token === undefined) return null;
    const { endsMs } = token.rights;
    const hasEnded = token.endsAtMs > 0 ? token.endsAtMs <= this.clusterMs : endsMs > 0 && endsMs <= wallMs;
    return hasEnded ? null : this.principalFor(token);
  }

  /** The principal for the token with this name, even if the token has expired. */
  askerNamed(name: string): Principal | null {
    const token = this.tokens.get(name);
    return token === undefined ? null : this.principalFor(token);
  }

  private principalFor(token: PlainToken): Principal {
    const { ranges, roles } = token.more;
    const all = [...ranges, ...roles.flatMap((role) => this.roles.get(role) ?? [])];
    return principalOf({ ...token, rights: { ...token.rights, admin: isAdmin(token) }, ranges: all });
  }

  /** From IDENTITY_LEVEL on, tokens expire by cluster time. */
  endByClusterTime(wallMs: number): void {
    for (const token of this.tokens.values()) if (token.endsAtMs === 0) this.setEnd(token, wallMs);
  }

  private setEnd(token: PlainToken, wallMs: number): void {
    const { endsMs } = token.rights;
    token.endsAtMs = endsMs === 0 ? 0 : Math.max(1, this.clusterMs + endsMs - wallMs);
  }

  /** The owner id under which the named token holds its sessions. */
  ownerNamed(name: string): string | undefined {
    const token = this.tokens.get(name);
    return token && principalOf(token).owner;
  }

  /** Returns null if the command is authorized. */
  refusalOf(command: Command, asker: Principal | null, level: number): ErrorCode | null {
    return this.enabled
      ? (refusalOf(needsOfCommand(command), asker, this.owners, level)?.code ?? null)
      : null;
  }

  /** Returns null on success. */
  run(command: RightsCommand, call: PlainRightsCall): ErrorCode | null {
    const { createdMs, asker, level, position } = call;
    const make = (name: string, id: TokenId, rights: TokenRights): PlainToken => {
      const identity = level >= IDENTITY_LEVEL ? position : 0;
      const token = {
        name,
        id,
        rights,
        createdMs,
        identity,
        endsAtMs: 0,
        more: NO_EXTENDED_RIGHTS,
        password: null,
        quota: NO_QUOTA,
      };
      if (level >= IDENTITY_LEVEL) this.setEnd(token, createdMs);
      return token;
    };
    switch (command.type) {
      case 'token-create':
        if (this.tokens.has(command.name)) return 'KVD_CONDITION_FALSE';
        if (this.lacksRole(command.more)) return 'KVD_NOT_FOUND';
        return this.put({
          ...make(command.name, command.token, command.rights),
          more: command.more ?? NO_EXTENDED_RIGHTS,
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
        const { more = NO_EXTENDED_RIGHTS } = command;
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
        if (endsMs !== null) this.setEnd(token, createdMs);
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
        if (this.enabled && asker !== '') return 'KVD_CONDITION_FALSE';
        const before = this.tokens.get(command.name);
        const made = make(command.name, command.token, ADMIN);
        const { identity, more, password } = before ?? made;
        const code = this.put({ ...made, identity, more, password });
        this.enabled ||= code === null;
        return code;
      }
      case 'auth-resume':
        if (![...this.tokens.values()].some((token) => strengthOf(token) > 0)) return 'KVD_CONDITION_FALSE';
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
        return this.giveRole(command.name, command.role, command.given);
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
        const { role, grant, given } = command;
        const ranges = this.roles.get(role);
        const others = ranges?.filter((each) => rangeText(each) !== rangeText(grant));
        if (others === undefined || (!given && others.length === ranges?.length)) return 'KVD_NOT_FOUND';
        this.roles.set(role, given ? [...others, grant] : others);
        return null;
      }
      // Replicas use login keys to verify the credentials that clients present. The keys play no part in authorizing
      // commands.
      case 'login-key':
        return this.enabled && asker !== '' ? 'KVD_FORBIDDEN' : null;
    }
  }

  private lacksRole({ roles }: ExtendedRights = NO_EXTENDED_RIGHTS): boolean {
    return roles.some((role) => !isBuiltIn(role) && !this.roles.has(role));
  }

  private giveRole(name: string, role: string, given: boolean): ErrorCode | null {
    const token = this.tokens.get(name);
    if (token === undefined || (given && this.lacksRole({ ranges: [], roles: [role] })))
      return 'KVD_NOT_FOUND';
    if (!given && !token.more.roles.includes(role)) return 'KVD_NOT_FOUND';
    const others = withoutRole(token.more, role);
    const more = given ? { ...others, roles: [...others.roles, role] } : others;
    if (this.wouldLockOutAdmins(token, { ...token, more })) return 'KVD_CONDITION_FALSE';
    token.more = more;
    return null;
  }

  private put(token: PlainToken): ErrorCode | null {
    const isTaken = [...this.tokens.values()].some(({ id, name }) => id === token.id && name !== token.name);
    if (isTaken || token.id === OWN_TOKEN) return 'KVD_BAD_REQUEST';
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

  /** True if the change would leave no admin token as strong as this one. */
  private wouldLockOutAdmins(token: PlainToken, after: PlainToken | null): boolean {
    const others = [...this.tokens.values()].filter(({ name }) => name !== token.name);
    const left = [...others, ...(after === null ? [] : [after])].map(strengthOf);
    return this.enabled && Math.max(0, ...left) < strengthOf(token);
  }
}

function withUpdate(quota: Quota, update: QuotaUpdate | undefined): Quota {
  const given = Object.entries(update ?? {}).filter(([, limit]) => limit !== null);
  return { ...quota, ...Object.fromEntries(given) };
}

function isAdmin({ rights, more }: PlainToken): boolean {
  return rights.admin || more.roles.includes(ROOT_ROLE);
}

/** 0: not an admin, or an admin that expires; 1: has only a certificate; 2: has a secret or a password. */
function strengthOf(token: PlainToken): number {
  if (!isAdmin(token) || token.rights.endsMs !== 0) return 0;
  return hasSecret(token) || token.password !== null ? 2 : 1;
}

function withoutRole({ ranges, roles }: ExtendedRights, role: string): ExtendedRights {
  return { ranges, roles: roles.filter((each) => each !== role) };
}

function rangeText({ from, to }: RangeGrant): string {
  return `${Buffer.from(from).toString('hex')} ${Buffer.from(to).toString('hex')}`;
}
