/**
 * The authentication and authorization table: tokens, their permissions, and whether authentication is enabled. The
 * table is part of the replicated state and depends only on the log. It is held in memory, and flushes write what
 * changed. The rules are in RIGHTS.md. The error texts are replicated, so they must never change.
 */
import {
  type Principal,
  principalOf,
  type AuthReport,
  type ClusterMs,
  type CommandResult,
  encodeAs,
  ETCD_LEVEL,
  IDENTITY_LEVEL,
  isBuiltIn,
  LOGIN_KEY_BYTES,
  LOGIN_KEYS_MAX,
  type ExtendedRights,
  nameOfOwner,
  NO_EXTENDED_RIGHTS,
  NO_QUOTA,
  NO_TOKEN,
  OWN_TOKEN,
  type Password,
  type QuotaUpdate,
  type RightsChange,
  type RightsCommand,
  ROLES_LEVEL,
  ROOT_ROLE,
  sentIdOf,
  splitSentId,
  TOKEN_ROLES_MAX,
  type TokenId,
  type TokenRights,
  TOKENS_MAX,
  updatedQuota,
} from '@kvd/protocol';
import { decodeRecord, recordHash, unseal } from '@kvd/storage';
import { KIND_RIGHTS } from '../persistence/state-records.js';
import { QuotaAccounts } from './quota-accounts.js';
import { DONE, errorResult } from '../apply/batches.js';
import { ROLE, RoleTable } from './roles.js';
import { logicalKey, sortMap, Table } from '../apply/table.js';
import { auditEventOf } from './audit-event.js';
import {
  ACCOUNT_PREFIX,
  CHANGES,
  CHANGES_KEY,
  KEYS,
  LEGACY_TOKEN_DEFAULTS,
  LOGIN_KEYS,
  REVOCATION,
  type Revocation,
  REVOKED_PREFIX,
  ROLE_PREFIX,
  SETTINGS,
  SETTINGS_KEY,
  type StoredToken,
  TOKEN,
} from './auth-records.js';
import { checkLastAdmin, hasPermanentAdmin } from './last-admin.js';
import { copyMoreRights, idsOf, TokenEntry, withRole } from './token-entry.js';

type CommandOf<Type> = Extract<RightsCommand, { readonly type: Type }>;

/** The context of a command that changes permissions. */
interface RightsCall {
  /** A number that identifies the slot and the command's index in its batch. */
  readonly position: number;
  readonly wallMs: number;
  /** The cluster version at the slot. */
  readonly level: number;
  /** The name of the requesting token. */
  readonly by: string;
}

const NO_KEYS = new Uint8Array(0);
const ON = encodeAs(SETTINGS, { enabled: true });

const ADMIN: TokenRights = { admin: true, grants: [], endsMs: 0, rate: 0 };
const REPLICA_PRINCIPAL: Principal = principalOf({ name: '', rights: ADMIN });

export class RightsTable extends Table {
  /** Incremented whenever the table changes, so that open watches are authorized again. */
  version = 0;
  /**
   * The number of commands that have changed tokens, roles or `enabled`, counted from ETCD_LEVEL on. Identical on all
   * replicas.
   */
  changes = 0;
  private on = false;
  /** Set by the state machine whenever cluster time advances. */
  clusterMs: ClusterMs = 0;
  readonly accounts = new QuotaAccounts((name, body) => this.store(ACCOUNT_PREFIX + name, body));
  private readonly byName = new Map<string, TokenEntry>();
  private readonly byId = new Map<TokenId, TokenEntry>();
  /** In order of revocation. */
  private readonly revoked = new Map<string, Revocation>();
  private readonly roles = new RoleTable();
  private keys: Uint8Array = NO_KEYS;
  /** The bodies of all records, by name. */
  private readonly bodies = new Map<string, Uint8Array>();
  /** The changes that takeNews() returns next. */
  private readonly pendingChanges: RightsChange[] = [];

  get enabled(): boolean {
    return this.on;
  }

  /** The concatenated public keys of the replicas that sign logins. Each change replaces the object. */
  get loginKeys(): Uint8Array {
    return this.keys;
  }

  /** Returns the password of the named token, or null if it has none or does not exist. */
  passwordOf(name: string): Password | null {
    return this.byName.get(name)?.token.password ?? null;
  }

  /** Returns the principal for this token id at this time, or null if the token does not exist or has expired. */
  askerOf(id: TokenId, wallMs: number): Principal | null {
    if (id === NO_TOKEN) return null;
    if (id === OWN_TOKEN) return REPLICA_PRINCIPAL;
    const kept = this.find(id);
    return kept === undefined || this.hasEnded(kept.token, wallMs) ? null : kept.asker;
  }

  /** The cluster time of the next token expiry, or null if there is none. */
  get nextEndMs(): ClusterMs | null {
    let next: ClusterMs | null = null;
    for (const { token } of this.byName.values())
      if (token.endsAtMs > this.clusterMs) next = Math.min(next ?? token.endsAtMs, token.endsAtMs);
    return next;
  }

  private find(presentedId: TokenId): TokenEntry | undefined {
    const id = sentIdOf(presentedId, IDENTITY_LEVEL);
    const kept = this.byId.get(id);
    // A member that is on a lower cluster version, or is lagging, does not send the certificate's date.
    if (kept?.token.id === id || kept?.token.password?.login === id) return kept;
    if (kept !== undefined) return kept.token.certificatesFromMs === 0 ? kept : undefined;
    const { undated, validFromMs } = splitSentId(id);
    const named = this.byId.get(undated);
    // Certificate dates have a resolution of one second.
    const isNew = named !== undefined && validFromMs + 1_000 > named.token.certificatesFromMs;
    return isNew ? named : undefined;
  }

  private hasEnded({ rights, endsAtMs }: StoredToken, wallMs: number): boolean {
    if (endsAtMs > 0) return this.clusterMs >= endsAtMs;
    return rights.endsMs !== 0 && wallMs >= rights.endsMs;
  }

  /**
   * Returns the name under which the token owns sessions and leases, or an empty string if the token does not exist.
   */
  ownerNamed(name: string): string {
    return this.byName.get(name)?.asker.owner ?? '';
  }

  /** Returns the principal whose quota the keys of an account count against, or null if there is none. */
  askerOfAccount(number: number): Principal | null {
    const owner = this.accounts.ownerOf(number);
    return owner === '' ? null : (this.byName.get(nameOfOwner(owner))?.asker ?? null);
  }

  has(name: string): boolean {
    return this.byName.has(name);
  }

  /** True if a token with this name existed and was revoked. */
  wasRevoked(name: string): boolean {
    return this.revoked.has(name);
  }

  /** Returns the name of a token, even an expired one, or an empty string if no token has this id. */
  nameOf(id: TokenId): string {
    return this.find(id)?.token.name ?? '';
  }

  /** Returns the name under which the token owns sessions and leases, even if it has expired. */
  ownerOf(id: TokenId): string {
    return this.find(id)?.asker.owner ?? '';
  }

  /** @param list report all tokens, not only the requesting one */
  report(id: TokenId, wallMs: number, list: boolean): AuthReport {
    const { name = '', admin = false } = this.askerOf(id, wallMs) ?? {};
    const own = this.byName.get(name);
    const reported = list ? [...this.byName.values()] : own === undefined ? [] : [own];
    const tokens = reported.map(({ asker, token: { password: kept, ...token } }) => ({
      ...token,
      used: this.accounts.usedBy(asker),
      hasPassword: kept !== null,
    }));
    tokens.sort((a, b) => (a.name < b.name ? -1 : 1));
    const roles = this.roles.list(list ? undefined : tokens.flatMap(({ more }) => more.roles));
    return { enabled: this.on, name, admin, tokens, roles };
  }

  /** The token's rate limit in requests per second, or 0 if it is unlimited. */
  rateOf(id: TokenId): number {
    return this.on ? (this.find(id)?.token.rights.rate ?? 0) : 0;
  }

  /** The token's write rate limit in bytes per second, or 0 if it is unlimited. */
  rateBytesOf(id: TokenId): number {
    return this.on ? (this.find(id)?.token.quota.rateBytes ?? 0) : 0;
  }

  run(command: RightsCommand, call: RightsCall): CommandResult {
    const result = this.change(command, call);
    if (result.type !== 'error' && call.level >= ETCD_LEVEL && command.type !== 'login-key') {
      this.changes += 1;
      this.write(CHANGES_KEY, encodeAs(CHANGES, this.changes));
    }
    if (result.type !== 'error') {
      const entry = 'name' in command ? this.byName.get(command.name) : undefined;
      this.pendingChanges.push(auditEventOf(command, entry, call.by));
    }
    return result;
  }

  /**
   * Converts token expiry to cluster time. Tokens created before IDENTITY_LEVEL expire by the wall clock. From that
   * cluster version on, all tokens expire by cluster time, which never moves backward and is not affected by one
   * machine with a wrong clock.
   */
  endByClusterTime(wallMs: number): void {
    for (const { token } of this.byName.values())
      if (token.rights.endsMs > 0 && token.endsAtMs === 0)
        this.replace({ ...token, endsAtMs: this.endOf(token.rights, wallMs) });
  }

  private endOf({ endsMs }: TokenRights, wallMs: number): ClusterMs {
    if (endsMs === 0) return 0;
    // The sum can exceed what a record holds if the wall clock is behind cluster time, as one that starts in 1970 is.
    return Math.min(Math.max(1, this.clusterMs + endsMs - wallMs), Number.MAX_SAFE_INTEGER);
  }

  /** Returns the changes since the last call, for the `rights-changed` event. */
  takeNews(): readonly RightsChange[] {
    return this.pendingChanges.splice(0);
  }

  /** Loads one record. @throws StoreError damaged */
  load(logical: Buffer, sealed: Buffer): void {
    const { body } = unseal(logical, sealed);
    const name = logical.toString('utf8', 1);
    if (name === SETTINGS_KEY) this.on = decodeRecord(logical, body, SETTINGS).enabled;
    else if (name.startsWith(REVOKED_PREFIX))
      this.revoked.set(name.slice(REVOKED_PREFIX.length), decodeRecord(logical, body, REVOCATION));
    else if (name.startsWith(ROLE_PREFIX))
      this.roles.set(name.slice(ROLE_PREFIX.length), decodeRecord(logical, body, ROLE));
    else if (name.startsWith(ACCOUNT_PREFIX))
      this.accounts.load(name.slice(ACCOUNT_PREFIX.length), logical, body);
    else if (name === LOGIN_KEYS) this.keys = decodeRecord(logical, body, KEYS).keys;
    else if (name === CHANGES_KEY) this.changes = decodeRecord(logical, body, CHANGES);
    else this.keep(decodeRecord(logical, body, TOKEN));
    this.bodies.set(name, Uint8Array.from(body));
    this.hash.add(recordHash(logical, body));
  }

  /** Must be called after the last record has been loaded. */
  loaded(): void {
    sortMap(this.revoked, ([, a], [, b]) => a.position - b.position);
    // Tokens may have been loaded before their roles.
    for (const kept of this.byName.values()) kept.forgetAsker();
  }

  /** True if this is the logical key of a quota account. */
  static isOfAccount(logical: Buffer): boolean {
    return logical.toString('utf8', 1).startsWith(ACCOUNT_PREFIX);
  }

  /**
   * For a state that has lost records: enables authentication if there are tokens, because the record that enables it
   * may be among those lost.
   */
  turnOnIfUsed(): void {
    if (this.byName.size > 0) this.turn(true);
  }

  private change(command: RightsCommand, call: RightsCall): CommandResult {
    switch (command.type) {
      case 'token-create':
        return this.create({
          ...this.newToken(command.name, command.token, command.rights, call),
          more: copyMoreRights(command.more),
          password: command.password ?? null,
          quota: updatedQuota(NO_QUOTA, command.quota),
        });
      case 'token-rotate':
        return this.rotate(command.name, command.token, call.wallMs);
      case 'token-update':
        return this.update(command, call.wallMs);
      case 'token-limit':
        return this.edit(command.name, (before) =>
          this.limited(before, command.limits, command.quota, call.wallMs),
        );
      case 'token-password':
        return this.edit(command.name, () => ({ password: command.password }));
      case 'token-role':
        return this.assignRole(command);
      case 'token-revoke':
        return this.revoke(command.name, call);
      case 'auth-enable': {
        // Enabling again would invalidate the first admin's token. Only the owner of a machine would want that (`by` is
        // empty).
        if (this.on && call.by !== '')
          return errorResult('KVD_CONDITION_FALSE', 'rights are on already; kvctl token makes more tokens');
        const made = this.newToken(command.name, command.token, ADMIN, call);
        const before = this.byName.get(command.name)?.token ?? made;
        const { identity, certificatesFromMs, more, password: kept } = before;
        return this.enable({ ...made, identity, certificatesFromMs, more, password: kept });
      }
      case 'auth-resume':
        if (!hasPermanentAdmin(this.tokensExcept('')))
          return errorResult('KVD_CONDITION_FALSE', 'there is no token of an admin that does not end');
        this.turn(true);
        return DONE;
      case 'auth-disable':
        this.turn(false);
        return DONE;
      case 'role-create':
      case 'role-delete':
      case 'role-grant':
        return this.changeRole(command);
      case 'login-key':
        // An admin who registered a key could log in as any user, even after losing admin permissions.
        if (this.on && call.by !== '') return errorResult('KVD_FORBIDDEN', 'only replicas sign logins');
        if (command.key.length !== LOGIN_KEY_BYTES)
          return errorResult('KVD_BAD_REQUEST', `a login key has ${LOGIN_KEY_BYTES} bytes`);
        this.setKeys(Buffer.concat([this.keys, command.key]).subarray(-LOGIN_KEYS_MAX * LOGIN_KEY_BYTES));
        return DONE;
    }
  }

  private changeRole(command: CommandOf<'role-create' | 'role-delete' | 'role-grant'>): CommandResult {
    const { role } = command;
    if (command.type === 'role-delete' && role === ROOT_ROLE && this.on)
      return errorResult('KVD_CONDITION_FALSE', `the role ${role} makes admins, so it cannot be deleted`);

    const result = this.roles.run(command);
    if (result.type === 'error') return result;
    this.write(ROLE_PREFIX + role, this.roles.bodyOf(role));
    // replace() moves a token to the end of the map, so the loop visits it again, this time without the role.
    for (const kept of this.byName.values()) {
      if (!kept.token.more.roles.includes(role)) continue;
      if (command.type === 'role-delete') this.replace(withRole(kept.token, role, false));
      else kept.forgetAsker();
    }
    return result;
  }

  private assignRole({ name, role, given }: CommandOf<'token-role'>): CommandResult {
    if (given && !isBuiltIn(role) && !this.roles.has(role)) return noRole(role);
    const has = this.byName.get(name)?.token.more.roles.includes(role) ?? false;
    if (!given && !has && this.byName.has(name))
      return errorResult('KVD_NOT_FOUND', `${name} does not have the role ${role}`);
    if (given && !has && (this.byName.get(name)?.token.more.roles.length ?? 0) >= TOKEN_ROLES_MAX)
      return errorResult('KVD_OVERLOADED', `${name} has ${TOKEN_ROLES_MAX} roles`);
    return this.edit(name, (token) => withRole(token, role, given));
  }

  /** Modifies a token, but never demotes the last admin. */
  private edit(name: string, change: (token: StoredToken) => Partial<StoredToken>): CommandResult {
    const kept = this.byName.get(name);
    if (kept === undefined) return unknown(name);
    const token = { ...kept.token, ...change(kept.token) };
    return this.lastAdminRefusal(kept, token, ROLES_LEVEL) ?? this.put(token);
  }

  private newToken(name: string, id: TokenId, rights: TokenRights, call: RightsCall): StoredToken {
    const { position, wallMs, level } = call;
    const token = { ...LEGACY_TOKEN_DEFAULTS, name, id, rights, createdMs: wallMs };
    if (level < IDENTITY_LEVEL) return token;
    return {
      ...token,
      identity: position,
      endsAtMs: this.endOf(rights, wallMs),
      certificatesFromMs: this.revoked.get(name)?.wallMs ?? 0,
    };
  }

  private create(token: StoredToken): CommandResult {
    if (this.byName.has(token.name))
      return errorResult(
        'KVD_CONDITION_FALSE',
        `there is a token ${token.name}; rotate it, or revoke it first`,
      );
    if (this.byName.size >= TOKENS_MAX)
      return errorResult('KVD_OVERLOADED', `there are ${TOKENS_MAX} tokens`);
    const missing = this.missingRole(token.more);
    if (missing !== undefined) return noRole(missing);
    return this.put(token);
  }

  private rotate(name: string, id: TokenId, wallMs: number): CommandResult {
    const kept = this.byName.get(name);
    return kept === undefined ? unknown(name) : this.put({ ...kept.token, id, createdMs: wallMs });
  }

  private missingRole({ roles }: ExtendedRights): string | undefined {
    return roles.find((role) => !isBuiltIn(role) && !this.roles.has(role));
  }

  /** Replaces the token's permissions. It keeps its secret and everything it owns. */
  private update({ name, rights, more, quota }: CommandOf<'token-update'>, wallMs: number): CommandResult {
    const missing = this.missingRole(more ?? NO_EXTENDED_RIGHTS);
    if (missing !== undefined) return noRole(missing);
    return this.edit(name, (before) => ({
      ...this.limited(before, rights, quota, wallMs),
      more: copyMoreRights(more),
    }));
  }

  /** Returns the updated fields of a token. Anything that is absent or null in `update` and `quota` stays unchanged. */
  private limited(
    before: StoredToken,
    update: CommandOf<'token-limit'>['limits'],
    quota: QuotaUpdate | undefined,
    wallMs: number,
  ): Partial<StoredToken> {
    const { endsMs, rate } = update;
    const rights = {
      ...before.rights,
      ...update,
      endsMs: endsMs ?? before.rights.endsMs,
      rate: rate ?? before.rights.rate,
    };
    const endsAtMs = endsMs === null ? before.endsAtMs : this.endOf(rights, wallMs);
    return { rights, endsAtMs, quota: updatedQuota(before.quota, quota) };
  }

  private revoke(name: string, { position, wallMs, level }: RightsCall): CommandResult {
    const kept = this.byName.get(name);
    if (kept === undefined) return unknown(name);
    const refusal = this.lastAdminRefusal(kept, null, level);
    if (refusal !== null) return refusal;
    this.remove(kept);
    this.accounts.close(kept.asker.owner);
    if (level >= IDENTITY_LEVEL) this.remember(name, { position, wallMs });
    return DONE;
  }

  /** Rejects demoting the last admin, or removing it if `after` is null. */
  private lastAdminRefusal(
    { token }: TokenEntry,
    after: StoredToken | null,
    level: number,
  ): CommandResult | null {
    if (!this.on) return null;
    const others = this.tokensExcept(token.name);
    return checkLastAdmin(token, after === null ? others : [...others, after], level);
  }

  private tokensExcept(name: string): readonly StoredToken[] {
    return [...this.byName.values()].map(({ token }) => token).filter((token) => token.name !== name);
  }

  private remember(name: string, revocation: Revocation): void {
    this.revoked.delete(name);
    this.revoked.set(name, revocation);
    this.write(REVOKED_PREFIX + name, encodeAs(REVOCATION, revocation));
    if (this.revoked.size <= TOKENS_MAX) return;
    const [oldest = ''] = this.revoked.keys();
    this.revoked.delete(oldest);
    this.write(REVOKED_PREFIX + oldest, null);
  }

  private enable(token: StoredToken): CommandResult {
    const result = this.put(token);
    if (result.type !== 'error') this.turn(true);
    return result;
  }

  private put(token: StoredToken): CommandResult {
    const ids = idsOf(token);
    const isTaken = ids.some((id) => (this.byId.get(id)?.token.name ?? token.name) !== token.name);
    if (ids.includes(OWN_TOKEN) || isTaken)
      return errorResult('KVD_BAD_REQUEST', 'this secret is in use: a token needs a new random one');
    this.replace(token);
    return DONE;
  }

  private replace(token: StoredToken): void {
    const before = this.byName.get(token.name);
    if (before !== undefined) this.remove(before);
    this.keep(token);
    this.write(token.name, encodeAs(TOKEN, token));
  }

  private setKeys(keys: Uint8Array): void {
    this.keys = keys;
    this.write(LOGIN_KEYS, keys.length === 0 ? null : encodeAs(KEYS, { keys }));
  }

  /** Writes a record, or deletes it if the body is null. */
  private write(name: string, body: Uint8Array | null): void {
    this.store(name, body);
    this.version += 1;
  }

  /** Like `write()`, for a record that does not affect any permissions. */
  private store(name: string, body: Uint8Array | null): void {
    this.rewrite(logicalKey(KIND_RIGHTS, Buffer.from(name)), this.bodies.get(name) ?? null, body);
    if (body === null) this.bodies.delete(name);
    else this.bodies.set(name, body);
  }

  private keep(token: StoredToken): void {
    const kept = new TokenEntry(token, this.roles);
    this.byName.set(token.name, kept);
    for (const id of idsOf(token)) this.byId.set(id, kept);
  }

  private remove({ token }: TokenEntry): void {
    this.byName.delete(token.name);
    for (const id of idsOf(token)) this.byId.delete(id);
    this.write(token.name, null);
  }

  private turn(on: boolean): void {
    if (this.on === on) return;
    this.on = on;
    this.write(SETTINGS_KEY, on ? ON : null);
    // While authentication was disabled, any client could add a login key.
    if (on) this.setKeys(NO_KEYS);
  }
}

function unknown(name: string): CommandResult {
  return errorResult('KVD_NOT_FOUND', `there is no token ${name}`);
}

function noRole(role: string): CommandResult {
  return errorResult('KVD_NOT_FOUND', `there is no role ${role}`);
}
