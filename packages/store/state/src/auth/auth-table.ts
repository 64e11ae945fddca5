/**
 * The authentication and authorization table: tokens, their permissions, and whether authentication is enabled. A token
 * is kvd's user account. A client authenticates as a token with its secret, with a login (issued for its password and
 * signed by a replica), or with a TLS client certificate for its name. Requests carry a `TokenId`, the id of whichever
 * credential was presented. A principal is a token with its effective permissions, including those of its roles.
 *
 * Sessions, leases and quota accounts belong to an *owner*: a string made of a token's name and its `identity` (below),
 * so that a new token does not inherit what a revoked token of the same name owned.
 *
 * The table is part of the replicated state and depends only on the log. It is held in memory, and each flush writes
 * the changed records to disk. The rules are in AUTH.md. The error texts are replicated, so they must never change.
 *
 * Some field names are serialized, and so cannot be improved:
 *
 *     rights                a token's basic permissions
 *     more                  its roles and key range permissions
 *     rights.endsMs         its expiry time by the wall clock, or 0 for never
 *     endsAtMs              the same time in cluster time, the replicated clock. Takes precedence unless it is 0
 *     identity              a number that distinguishes it from an earlier token of the same name
 *     certificatesFromMs    when that earlier token was revoked, or 0. Older client certificates are rejected
 *     given                 in a command: true to grant a role, and false to revoke it
 */
import {
  type Principal,
  principalOf,
  type AuthReport,
  type ClusterMs,
  type CommandResult,
  encodeAs,
  isBuiltInRole,
  LOGIN_KEY_BYTES,
  LOGIN_KEYS_MAX,
  type ExtendedPermissions,
  nameOfOwner,
  NO_EXTENDED_PERMISSIONS,
  NO_QUOTA,
  NO_TOKEN,
  INTERNAL_TOKEN,
  type Password,
  type QuotaUpdate,
  type AuthChange,
  type AuthCommand,
  ROOT_ROLE,
  wireIdOf,
  splitWireId,
  TOKEN_ROLES_MAX,
  type TokenId,
  type TokenPermissions,
  TOKENS_MAX,
  updatedQuota,
  supports,
  versionOf,
} from '@kvd/store-protocol';
import { decodeRecord, recordHash, verifyChecksum } from '@kvd/storage';
import { compareText } from '../kv/compare-text.js';
import { KIND_AUTH } from '../persistence/state-records.js';
import { QuotaAccounts } from './quota-accounts.js';
import { DONE, errorResult } from '../apply/batches.js';
import { ROLE, RoleTable } from './roles.js';
import { unprefixedKeyOf, sortMap, Table } from '../apply/table.js';
import { auditEventOf } from './audit-event.js';
import {
  ACCOUNT_PREFIX,
  CHANGE_COUNT,
  CHANGE_COUNT_KEY,
  LOGIN_KEYS_RECORD,
  SHORT_TOKEN_RECORD_DEFAULTS,
  LOGIN_KEYS_KEY,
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
import { copyExtendedPermissions, idsOf, TokenEntry, withRole } from './token-entry.js';

type CommandOf<Type> = Extract<AuthCommand, { readonly type: Type }>;

/** The context of a command that changes permissions. */
interface AuthCommandContext {
  /** A number that identifies the slot and the command's index in its batch. */
  readonly position: number;
  readonly wallMs: number;
  /** The cluster version at the slot. */
  readonly clusterVersion: number;
  /** The name of the requesting token. */
  readonly requesterName: string;
}

/** An empty list of login keys. */
const NO_LOGIN_KEYS = new Uint8Array(0);
const ENABLED_SETTINGS = encodeAs(SETTINGS, { enabled: true });

/** An admin that never expires and has no rate limit. */
const ADMIN: TokenPermissions = { admin: true, grants: [], endsMs: 0, rate: 0 };
/** The principal of the requests that replicas make themselves (INTERNAL_TOKEN). */
const REPLICA_PRINCIPAL: Principal = principalOf({ name: '', rights: ADMIN });

export class AuthTable extends Table {
  /** Incremented whenever the table changes, so that open watches are authorized again. */
  version = 0;
  /**
   * The number of commands that have changed tokens, roles or `enabled`, counted from capability `etcd-compat` on.
   * Identical on all replicas.
   */
  changeCount = 0;
  private isEnabled = false;
  /** Cluster time, a clock in the log that only the leader advances. The state machine keeps this field current. */
  clusterMs: ClusterMs = 0;
  readonly accounts = new QuotaAccounts((name, body) => this.store(ACCOUNT_PREFIX + name, body));
  private readonly byName = new Map<string, TokenEntry>();
  private readonly byId = new Map<TokenId, TokenEntry>();
  /** The names of revoked tokens, oldest revocation first. */
  private readonly revoked = new Map<string, Revocation>();
  private readonly roles = new RoleTable();
  private loginKeyBytes: Uint8Array = NO_LOGIN_KEYS;
  /** The bodies of all records, by name. */
  private readonly bodies = new Map<string, Uint8Array>();
  /** The changes that takeAuditEvents() returns next. */
  private readonly pendingAuditEvents: AuthChange[] = [];

  get enabled(): boolean {
    return this.isEnabled;
  }

  /** The concatenated public keys of the replicas that sign logins. Each change replaces the object. */
  get loginKeys(): Uint8Array {
    return this.loginKeyBytes;
  }

  /** Returns the password of the named token, or null if it has none or does not exist. */
  passwordOf(name: string): Password | null {
    return this.byName.get(name)?.token.password ?? null;
  }

  /** Returns the principal for this token id at this time, or null if the token does not exist or has expired. */
  principalOf(id: TokenId, wallMs: number): Principal | null {
    if (id === NO_TOKEN) return null;
    if (id === INTERNAL_TOKEN) return REPLICA_PRINCIPAL;
    const tokenEntry = this.find(id);
    return tokenEntry === undefined || this.hasExpired(tokenEntry.token, wallMs)
      ? null
      : tokenEntry.principal;
  }

  /** The cluster time of the next token expiry, or null if there is none. */
  get nextExpiryMs(): ClusterMs | null {
    let next: ClusterMs | null = null;
    for (const { token } of this.byName.values())
      if (token.endsAtMs > this.clusterMs) next = Math.min(next ?? token.endsAtMs, token.endsAtMs);
    return next;
  }

  /**
   * Looks up a token by the id of its secret, its login or its client certificate. A certificate's id is a hash of the
   * token's name, normally followed by the date from which the certificate is valid. The date shows whether the
   * certificate was issued for an earlier token of the same name, which has been revoked.
   */
  private find(presentedId: TokenId): TokenEntry | undefined {
    const id = wireIdOf(presentedId);
    const tokenEntry = this.byId.get(id);
    if (tokenEntry === undefined) return this.findByDatedCertificate(id);
    const { token } = tokenEntry;
    if (token.id === id || token.password?.login === id) return tokenEntry;
    // The id is that of a certificate without its date, as sent by a member that runs an older release or lags behind.
    // Such a certificate might predate a revocation, so it is accepted only if the name was never revoked.
    return token.certificatesFromMs === 0 ? tokenEntry : undefined;
  }

  /** Finds the token that a certificate names, unless the certificate is older than the name's last revocation. */
  private findByDatedCertificate(id: TokenId): TokenEntry | undefined {
    // `byId` lists every token under its certificate id with the date set to 0, which is `undated`.
    const { undated, validFromMs } = splitWireId(id);
    const tokenEntry = this.byId.get(undated);
    if (tokenEntry === undefined) return undefined;
    // Certificate dates have a resolution of one second.
    return validFromMs + 1_000 > tokenEntry.token.certificatesFromMs ? tokenEntry : undefined;
  }

  private hasExpired({ rights, endsAtMs }: StoredToken, wallMs: number): boolean {
    if (endsAtMs > 0) return this.clusterMs >= endsAtMs;
    return rights.endsMs !== 0 && wallMs >= rights.endsMs;
  }

  /** Returns the owner string of the named token, or an empty string if the token does not exist. */
  ownerOfName(name: string): string {
    return this.byName.get(name)?.principal.owner ?? '';
  }

  /** Returns the principal that owns a quota account (quota-accounts.ts), or null if there is none. */
  principalOfAccount(number: number): Principal | null {
    const owner = this.accounts.ownerOf(number);
    return owner === '' ? null : (this.byName.get(nameOfOwner(owner))?.principal ?? null);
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

  /** Returns the owner string of the token, even an expired one, or an empty string if no token has this id. */
  ownerOf(id: TokenId): string {
    return this.find(id)?.principal.owner ?? '';
  }

  /** @param listsAllTokens report all tokens, not only the requesting one */
  report(id: TokenId, wallMs: number, listsAllTokens: boolean): AuthReport {
    const { name = '', admin = false } = this.principalOf(id, wallMs) ?? {};
    const requester = this.byName.get(name);
    const reported = listsAllTokens ? [...this.byName.values()] : requester === undefined ? [] : [requester];
    const tokens = reported.map(({ principal, token: { password, ...token } }) => ({
      ...token,
      used: this.accounts.usedBy(principal),
      hasPassword: password !== null,
    }));
    tokens.sort((a, b) => (a.name < b.name ? -1 : 1));
    const roles = this.roles.list(listsAllTokens ? undefined : tokens.flatMap(({ more }) => more.roles));
    return { enabled: this.isEnabled, name, admin, tokens, roles };
  }

  /** The token's rate limit in requests per second, or 0 if it is unlimited. */
  rateOf(id: TokenId): number {
    return this.isEnabled ? (this.find(id)?.token.rights.rate ?? 0) : 0;
  }

  /** The token's write rate limit in bytes per second, or 0 if it is unlimited. */
  rateBytesOf(id: TokenId): number {
    return this.isEnabled ? (this.find(id)?.token.quota.rateBytes ?? 0) : 0;
  }

  /** Applies a command from the log. If it succeeds, counts the change and queues an audit event. */
  run(command: AuthCommand, context: AuthCommandContext): CommandResult {
    const result = this.change(command, context);
    if (
      result.type !== 'error' &&
      supports(context.clusterVersion, 'etcd-compat') &&
      command.type !== 'login-key'
    ) {
      this.changeCount += 1;
      this.write(CHANGE_COUNT_KEY, encodeAs(CHANGE_COUNT, this.changeCount));
    }
    if (result.type !== 'error') {
      const entry = 'name' in command ? this.byName.get(command.name) : undefined;
      this.pendingAuditEvents.push(auditEventOf(command, entry, context.requesterName));
    }
    return result;
  }

  /**
   * Converts token expiry to cluster time. Tokens created before capability `token-identity` expire by the wall clock.
   * From that cluster version on, all tokens expire by cluster time, which never moves backward and is not affected by
   * one machine with a wrong clock.
   */
  convertExpiryToClusterTime(wallMs: number): void {
    for (const { token } of this.byName.values())
      if (token.rights.endsMs > 0 && token.endsAtMs === 0)
        this.replace({ ...token, endsAtMs: this.expiryOf(token.rights, wallMs) });
  }

  /** Converts the wall-clock expiry time to cluster time. 0 means never, so a time long past becomes 1. */
  private expiryOf({ endsMs }: TokenPermissions, wallMs: number): ClusterMs {
    if (endsMs === 0) return 0;
    // The sum can exceed what a record holds if the wall clock is behind cluster time, as one that starts in 1970 is.
    return Math.min(Math.max(1, this.clusterMs + endsMs - wallMs), Number.MAX_SAFE_INTEGER);
  }

  /** Returns the changes since the last call, for the `rights-changed` event. */
  takeAuditEvents(): readonly AuthChange[] {
    return this.pendingAuditEvents.splice(0);
  }

  /** Loads one record from disk, given its key and its checksummed value. @throws StoreError damaged */
  load(unprefixedKey: Buffer, checksummed: Buffer): void {
    const { body } = verifyChecksum(unprefixedKey, checksummed);
    const name = unprefixedKey.toString('utf8', 1);
    if (name === SETTINGS_KEY) this.isEnabled = decodeRecord(unprefixedKey, body, SETTINGS).enabled;
    else if (name.startsWith(REVOKED_PREFIX))
      this.revoked.set(name.slice(REVOKED_PREFIX.length), decodeRecord(unprefixedKey, body, REVOCATION));
    else if (name.startsWith(ROLE_PREFIX))
      this.roles.set(name.slice(ROLE_PREFIX.length), decodeRecord(unprefixedKey, body, ROLE));
    else if (name.startsWith(ACCOUNT_PREFIX))
      this.accounts.load(name.slice(ACCOUNT_PREFIX.length), unprefixedKey, body);
    else if (name === LOGIN_KEYS_KEY)
      this.loginKeyBytes = decodeRecord(unprefixedKey, body, LOGIN_KEYS_RECORD).keys;
    else if (name === CHANGE_COUNT_KEY) this.changeCount = decodeRecord(unprefixedKey, body, CHANGE_COUNT);
    else this.addToIndex(decodeRecord(unprefixedKey, body, TOKEN));
    this.bodies.set(name, Uint8Array.from(body));
    this.hash.add(recordHash(unprefixedKey, body));
  }

  /** Must be called after the last record has been loaded. */
  finishLoading(): void {
    sortMap(this.revoked, ([, a], [, b]) => a.position - b.position);
    // Tokens may have been loaded before their roles.
    for (const tokenEntry of this.byName.values()) tokenEntry.invalidatePrincipal();
  }

  /** True if this is the unprefixed key of a quota account. */
  static isAccountKey(unprefixedKey: Buffer): boolean {
    return unprefixedKey.toString('utf8', 1).startsWith(ACCOUNT_PREFIX);
  }

  /**
   * Used when salvaging a damaged state. Enables authentication if there are tokens, because the record that enables it
   * may be among the lost records.
   */
  enableIfTokensExist(): void {
    if (this.byName.size > 0) this.setEnabled(true);
  }

  private change(command: AuthCommand, context: AuthCommandContext): CommandResult {
    switch (command.type) {
      case 'token-create':
        return this.create(
          {
            ...this.newToken(command.name, command.token, command.rights, context),
            more: copyExtendedPermissions(command.more),
            password: command.password ?? null,
            quota: updatedQuota(NO_QUOTA, command.quota),
          },
          context.clusterVersion,
        );
      case 'token-rotate':
        return this.rotate(command.name, command.token, context.wallMs);
      case 'token-update':
        return this.update(command, context.wallMs);
      case 'token-limit':
        return this.edit(command.name, (before) =>
          this.withLimits(before, command.limits, command.quota, context.wallMs),
        );
      case 'token-password':
        return this.edit(command.name, () => ({ password: command.password }));
      case 'token-role':
        return this.assignRole(command);
      case 'token-revoke':
        return this.revoke(command.name, context);
      case 'auth-enable':
        return this.enableWithAdmin(command, context);
      case 'auth-resume':
        // Enables authentication again with the existing tokens. No token is named '', so all of them are checked.
        if (!hasPermanentAdmin(this.tokensExcept('')))
          return errorResult('KVD_CONDITION_FALSE', 'there is no token of an admin that does not end');
        this.setEnabled(true);
        return DONE;
      case 'auth-disable':
        this.setEnabled(false);
        return DONE;
      case 'role-create':
      case 'role-delete':
      case 'role-grant':
        return this.changeRole(command);
      case 'login-key':
        return this.addLoginKey(command.key, context);
    }
  }

  /** Registers the public key with which a replica signs logins. Only the newest LOGIN_KEYS_MAX keys are kept. */
  private addLoginKey(key: Uint8Array, { requesterName }: AuthCommandContext): CommandResult {
    // An admin who registered a key could log in as any user, even after losing admin permissions.
    if (this.isEnabled && requesterName !== '')
      return errorResult('KVD_FORBIDDEN', 'only replicas sign logins');
    if (key.length !== LOGIN_KEY_BYTES)
      return errorResult('KVD_BAD_REQUEST', `a login key has ${LOGIN_KEY_BYTES} bytes`);
    this.setLoginKeys(Buffer.concat([this.loginKeyBytes, key]).subarray(-LOGIN_KEYS_MAX * LOGIN_KEY_BYTES));
    return DONE;
  }

  private changeRole(command: CommandOf<'role-create' | 'role-delete' | 'role-grant'>): CommandResult {
    const { role } = command;
    if (command.type === 'role-delete' && role === ROOT_ROLE && this.isEnabled)
      return errorResult('KVD_CONDITION_FALSE', `the role ${role} makes admins, so it cannot be deleted`);

    const result = this.roles.run(command);
    if (result.type === 'error') return result;
    this.write(ROLE_PREFIX + role, this.roles.bodyOf(role));
    // replace() moves a token to the end of the map, so the loop visits it again, this time without the role.
    for (const tokenEntry of this.byName.values()) {
      if (!tokenEntry.token.more.roles.includes(role)) continue;
      if (command.type === 'role-delete') this.replace(withRole(tokenEntry.token, role, false));
      else tokenEntry.invalidatePrincipal();
    }
    return result;
  }

  private assignRole({ name, role, given }: CommandOf<'token-role'>): CommandResult {
    if (given && !isBuiltInRole(role) && !this.roles.has(role)) return roleNotFound(role);
    const hasRole = this.byName.get(name)?.token.more.roles.includes(role) ?? false;
    if (!given && !hasRole && this.byName.has(name))
      return errorResult('KVD_NOT_FOUND', `${name} does not have the role ${role}`);
    if (given && !hasRole && (this.byName.get(name)?.token.more.roles.length ?? 0) >= TOKEN_ROLES_MAX)
      return errorResult('KVD_OVERLOADED', `${name} has ${TOKEN_ROLES_MAX} roles`);
    return this.edit(name, (token) => withRole(token, role, given));
  }

  /** Modifies a token, but never demotes the last admin. */
  private edit(name: string, change: (token: StoredToken) => Partial<StoredToken>): CommandResult {
    const tokenEntry = this.byName.get(name);
    if (tokenEntry === undefined) return tokenNotFound(name);
    const token = { ...tokenEntry.token, ...change(tokenEntry.token) };
    // The version of `roles` selects the stricter form of the check (last-admin.ts).
    return this.lastAdminRefusal(tokenEntry, token, versionOf('roles')) ?? this.put(token);
  }

  private newToken(
    name: string,
    id: TokenId,
    rights: TokenPermissions,
    context: AuthCommandContext,
  ): StoredToken {
    const { position, wallMs, clusterVersion } = context;
    const token = { ...SHORT_TOKEN_RECORD_DEFAULTS, name, id, rights, createdMs: wallMs };
    if (!supports(clusterVersion, 'token-identity')) return token;
    return {
      ...token,
      identity: position,
      endsAtMs: this.expiryOf(rights, wallMs),
      certificatesFromMs: this.revoked.get(name)?.wallMs ?? 0,
    };
  }

  /** If the table is full, the name of the token that expired first. Creating a token revokes it (apply-auth.ts). */
  tokenToEvict(clusterVersion: number): string | null {
    if (this.byName.size < TOKENS_MAX || !supports(clusterVersion, 'token-eviction')) return null;
    const [oldest] = [...this.byName.values()]
      .filter(({ token }) => token.endsAtMs > 0 && token.endsAtMs <= this.clusterMs)
      .sort(({ token: a }, { token: b }) => a.endsAtMs - b.endsAtMs || compareText(a.name, b.name));
    // A token that expires never counts as the last admin, so it can always be revoked.
    return oldest?.token.name ?? null;
  }

  private create(token: StoredToken, clusterVersion: number): CommandResult {
    if (this.byName.has(token.name))
      return errorResult(
        'KVD_CONDITION_FALSE',
        `there is a token ${token.name}; rotate it, or revoke it first`,
      );
    if (this.byName.size >= TOKENS_MAX && this.tokenToEvict(clusterVersion) === null)
      return errorResult('KVD_OVERLOADED', `there are ${TOKENS_MAX} tokens`);
    const unknownRole = this.missingRole(token.more);
    if (unknownRole !== undefined) return roleNotFound(unknownRole);
    return this.put(token);
  }

  /** Replaces the token's secret. `id` is the id of the new secret. */
  private rotate(name: string, id: TokenId, wallMs: number): CommandResult {
    const tokenEntry = this.byName.get(name);
    return tokenEntry === undefined
      ? tokenNotFound(name)
      : this.put({ ...tokenEntry.token, id, createdMs: wallMs });
  }

  private missingRole({ roles }: ExtendedPermissions): string | undefined {
    return roles.find((role) => !isBuiltInRole(role) && !this.roles.has(role));
  }

  /** Replaces the token's permissions. It keeps its secret and everything it owns. */
  private update({ name, rights, more, quota }: CommandOf<'token-update'>, wallMs: number): CommandResult {
    const unknownRole = this.missingRole(more ?? NO_EXTENDED_PERMISSIONS);
    if (unknownRole !== undefined) return roleNotFound(unknownRole);
    return this.edit(name, (before) => ({
      ...this.withLimits(before, rights, quota, wallMs),
      more: copyExtendedPermissions(more),
    }));
  }

  /** Returns the updated fields of a token. Anything that is absent or null in `update` and `quota` stays unchanged. */
  private withLimits(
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
    const endsAtMs = endsMs === null ? before.endsAtMs : this.expiryOf(rights, wallMs);
    return { rights, endsAtMs, quota: updatedQuota(before.quota, quota) };
  }

  private revoke(name: string, { position, wallMs, clusterVersion }: AuthCommandContext): CommandResult {
    const tokenEntry = this.byName.get(name);
    if (tokenEntry === undefined) return tokenNotFound(name);
    const refusal = this.lastAdminRefusal(tokenEntry, null, clusterVersion);
    if (refusal !== null) return refusal;
    this.remove(tokenEntry);
    this.accounts.close(tokenEntry.principal.owner);
    if (supports(clusterVersion, 'token-identity')) this.recordRevocation(name, { position, wallMs });
    return DONE;
  }

  /** Rejects demoting the last admin, or removing it if `after` is null. */
  private lastAdminRefusal(
    { token }: TokenEntry,
    after: StoredToken | null,
    clusterVersion: number,
  ): CommandResult | null {
    if (!this.isEnabled) return null;
    const others = this.tokensExcept(token.name);
    return checkLastAdmin(token, after === null ? others : [...others, after], clusterVersion);
  }

  private tokensExcept(name: string): readonly StoredToken[] {
    return [...this.byName.values()].map(({ token }) => token).filter((token) => token.name !== name);
  }

  /** Remembers the revocation, so that old certificates stay invalid. Only the newest TOKENS_MAX are kept. */
  private recordRevocation(name: string, revocation: Revocation): void {
    this.revoked.delete(name);
    this.revoked.set(name, revocation);
    this.write(REVOKED_PREFIX + name, encodeAs(REVOCATION, revocation));
    if (this.revoked.size <= TOKENS_MAX) return;
    const [oldest = ''] = this.revoked.keys();
    this.revoked.delete(oldest);
    this.write(REVOKED_PREFIX + oldest, null);
  }

  /**
   * Enables authentication, and makes the named token a permanent admin with a new secret. If that token exists, it
   * keeps its identity, roles, key ranges and password.
   */
  private enableWithAdmin(command: CommandOf<'auth-enable'>, context: AuthCommandContext): CommandResult {
    // Enabling again would invalidate the first admin's token. Only the operator of a replica's machine may do that,
    // and such a request has no token name.
    if (this.isEnabled && context.requesterName !== '')
      return errorResult('KVD_CONDITION_FALSE', 'rights are on already; kvctl token makes more tokens');
    const created = this.newToken(command.name, command.token, ADMIN, context);
    const before = this.byName.get(command.name)?.token ?? created;
    const { identity, certificatesFromMs, more, password } = before;
    const result = this.put({ ...created, identity, certificatesFromMs, more, password });
    if (result.type !== 'error') this.setEnabled(true);
    return result;
  }

  /** Stores a new or changed token, unless one of its credential ids is reserved or belongs to another token. */
  private put(token: StoredToken): CommandResult {
    const ids = idsOf(token);
    const isTaken = ids.some((id) => (this.byId.get(id)?.token.name ?? token.name) !== token.name);
    if (ids.includes(INTERNAL_TOKEN) || isTaken)
      return errorResult('KVD_BAD_REQUEST', 'this secret is in use: a token needs a new random one');
    this.replace(token);
    return DONE;
  }

  /** Stores a token in place of any other of the same name, without the checks of `put()`. */
  private replace(token: StoredToken): void {
    const before = this.byName.get(token.name);
    if (before !== undefined) this.remove(before);
    this.addToIndex(token);
    this.write(token.name, encodeAs(TOKEN, token));
  }

  private setLoginKeys(keys: Uint8Array): void {
    this.loginKeyBytes = keys;
    this.write(LOGIN_KEYS_KEY, keys.length === 0 ? null : encodeAs(LOGIN_KEYS_RECORD, { keys }));
  }

  /** Writes a record, or deletes it if the body is null. Open watches are then authorized again. */
  private write(name: string, body: Uint8Array | null): void {
    this.store(name, body);
    this.version += 1;
  }

  /** Like `write()`, for a record that does not affect any permissions. */
  private store(name: string, body: Uint8Array | null): void {
    this.rewrite(unprefixedKeyOf(KIND_AUTH, Buffer.from(name)), this.bodies.get(name) ?? null, body);
    if (body === null) this.bodies.delete(name);
    else this.bodies.set(name, body);
  }

  private addToIndex(token: StoredToken): void {
    const tokenEntry = new TokenEntry(token, this.roles);
    this.byName.set(token.name, tokenEntry);
    for (const id of idsOf(token)) this.byId.set(id, tokenEntry);
  }

  private remove({ token }: TokenEntry): void {
    this.byName.delete(token.name);
    for (const id of idsOf(token)) this.byId.delete(id);
    this.write(token.name, null);
  }

  private setEnabled(on: boolean): void {
    if (this.isEnabled === on) return;
    this.isEnabled = on;
    this.write(SETTINGS_KEY, on ? ENABLED_SETTINGS : null);
    // While authentication was disabled, any client could add a login key.
    if (on) this.setLoginKeys(NO_LOGIN_KEYS);
  }
}

function tokenNotFound(name: string): CommandResult {
  return errorResult('KVD_NOT_FOUND', `there is no token ${name}`);
}

function roleNotFound(role: string): CommandResult {
  return errorResult('KVD_NOT_FOUND', `there is no role ${role}`);
}
