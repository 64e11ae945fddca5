/**
 * Authorizes the requests that this process serves by itself: status, metrics, chaos (fault injection), backups and new
 * connections. Everything else is authorized by the state machine (AUTH.md, "Authorization"). A token is a client's
 * credential. A "refusal" is the error with which a request is rejected; null means that the request is allowed.
 *
 * Tokens and their permissions are part of the replicated state. This replica's copy may be stale, and a witness (a
 * member that votes but stores no state) has none. So the leader is consulted before a request is rejected, and before
 * admin permissions are granted. A witness always consults it. The leader responds with an AuthReport: whether
 * authentication is enabled, and the token's name (empty if it is invalid) and permissions. If the leader does not
 * respond, the local state decides, or on a witness the last report.
 *
 * While authentication is disabled, every token passes. Protected mode then rejects the connections that it does not
 * trust. One state or report decides both questions, so a client cannot slip in while authentication is being disabled.
 */
import type { Socket } from 'node:net';
import {
  ADMIN,
  ANY_TOKEN,
  type AuthReport,
  NO_TOKEN,
  principalOf,
  REASON_TEXTS,
  type Refusal,
  refusalOf,
  type RequiredPermission,
  type Response,
  type TokenId,
} from '@kvd/store-protocol';
import { CapacityLimiter, type ProtectedMode, type Sender, withTimeout } from '@kvd/host';

interface AuthorizerPorts {
  readonly isWitness: boolean;
  /** Matters while it is unknown whether authentication is enabled: without TLS, it is assumed to be disabled. */
  readonly hasTls: boolean;
  readonly protectedMode: Pick<ProtectedMode, 'trusts' | 'unlistedRefusalOf'>;
  /** According to this replica's state. */
  readonly isAuthEnabled: () => boolean;
  readonly hasLeader: () => boolean;
  /** Authorizes against this replica's state. Returns the error to respond with, or null if the token is authorized. */
  readonly refusalOf: (requiredPermissions: readonly RequiredPermission[], token: TokenId) => Refusal | null;
  /** Whether this replica's state was empty at startup. */
  readonly startedEmpty: boolean;
  /** Whether the replica is stuck because it failed to apply a log entry. Default: false. */
  readonly isStuck?: () => boolean;
  /** Sends the leader an `auth` request with the token and the given timeout. */
  readonly queryLeader: (token: TokenId, timeoutMs: number) => Promise<Response>;
}

interface CachedReport {
  readonly report: AuthReport;
  readonly atMs: number;
}

/** A witness queries the leader at most once per token in this time. */
const CACHE_TTL_MS = 1_000;
/** How long to wait for the leader if this replica on its own would reject the request. */
const LEADER_TIMEOUT_MS = 1_000;
/** How long to wait for the leader if this replica on its own would allow the request. */
const CONFIRMATION_TIMEOUT_MS = 200;
/**
 * How long to wait for the leader while it is unknown whether authentication is enabled. The leader does not respond to
 * a replica that is not yet a member, and kvctl waits only one second for the status of such a replica.
 */
const FIRST_LEADER_TIMEOUT_MS = 400;
const CACHE_MAX = 1_000;
/**
 * The limit on in-flight queries to the leader, applied separately to tokens known here to be valid and to all others.
 * Unauthenticated clients can present any number of tokens.
 */
const QUERIES_MAX = 256;
const TOO_MANY_QUERIES: Refusal = {
  code: 'KVD_UNAVAILABLE',
  message: 'too many authentication checks are in progress; try again',
};
/** The permissions checked here never concern a session or a lease, so there are no owners to look up. */
const NO_OWNERS = { sessionOwner: () => undefined, leaseOwner: () => undefined, keysOfLease: () => [] };
const INVALID_TOKEN_REPORT: AuthReport = { enabled: true, name: '', admin: false, tokens: [] };
const AUTH_STATE_UNKNOWN: Refusal = {
  code: 'KVD_UNAVAILABLE',
  message: 'cannot determine whether a token is required: this replica has not reached a leader yet',
};

const PROTECTED: Refusal = {
  code: 'KVD_UNAUTHENTICATED',
  message:
    `${REASON_TEXTS['protected-mode']}: while authentication is disabled, it serves other machines, also through a proxy, only if they have a ` +
    'client certificate. Create one with kvctl cert create --dir CA_DIRECTORY --client setup, and pass it to ' +
    'kvctl auth enable with --tls-cert and --tls-key; or start the replica with --insecure',
};

export class Authorizer {
  readonly #ports: AuthorizerPorts;
  /** The leader's last response for each token. Filled only on a witness. */
  readonly #reportCache = new Map<TokenId, CachedReport>();
  /**
   * Whether the leader reported authentication as enabled, or null before its first response. Used only while
   * `#lacksAuthState` is true.
   */
  #isAuthEnabled: boolean | null = null;

  /**
   * True if the local state cannot tell whether authentication is enabled. A witness has no state. A replica that
   * started empty may belong to a cluster with authentication, until its first query to the leader succeeds. That query
   * is a linearizable read, so the local state has caught up by then.
   */
  #lacksAuthState: boolean;
  /**
   * The leader's last response for clients without a token, cached separately because there may be any number of them.
   */
  #anonymousReport: CachedReport | null = null;
  /** The in-flight queries to the leader about tokens that this replica knows to be valid. */
  readonly #validTokenQueries = new CapacityLimiter(QUERIES_MAX);
  /** The number of in-flight queries about all other tokens. */
  #unverifiedTokenQueries = 0;

  /** The open connections that protected mode has admitted only for their token. */
  readonly #tokenConnections = new Set<Socket>();

  constructor(ports: AuthorizerPorts) {
    this.#ports = ports;
    this.#lacksAuthState = ports.isWitness || (ports.startedEmpty && ports.hasTls);
  }

  /** Whether this replica knows that authentication is enabled. */
  get isAuthEnabled(): boolean {
    return this.#ports.isWitness ? this.#isAuthEnabled === true : this.#ports.isAuthEnabled();
  }

  /** Call it periodically. Once authentication is disabled, connections that were admitted for a token have no limits. */
  closeUnprotectedConnections(): void {
    if (this.isAuthEnabled) return;
    for (const socket of this.#tokenConnections) socket.destroy();
  }

  /** Makes a witness find out whether authentication is enabled while there still is a leader. */
  refreshAuthEnabled(): void {
    if (this.#ports.isWitness) void this.refusalOf(ADMIN, NO_TOKEN);
  }

  /**
   * Returns why the token lacks these permissions. Null, returned directly or through the promise, means that it is
   * authorized.
   * @param sender must be given for the first check of a request, so that protected mode applies
   */
  refusalOf(
    requiredPermissions: readonly RequiredPermission[],
    token: TokenId,
    sender?: Sender,
  ): Promise<Refusal | null> | null {
    if (requiredPermissions.length === 0) return null;
    if (sender === undefined) return this.#check(requiredPermissions, token, null);
    const { protectedMode } = this.#ports;
    const isTrusted = protectedMode.trusts(sender);
    const decide = (refusal: Refusal | null): Refusal | null => {
      if (refusal === null && !isTrusted) this.#trackTokenConnection(sender.socket);
      if (refusal?.code !== 'KVD_UNAUTHENTICATED' || token !== NO_TOKEN) return refusal;
      const unlisted = protectedMode.unlistedRefusalOf(sender.socket);
      const reason = refusal === PROTECTED ? REASON_TEXTS['protected-mode'] : refusal.message;
      return unlisted === null ? refusal : { ...refusal, message: `${reason}; ${unlisted}` };
    };
    const pendingRefusal = this.#check(requiredPermissions, token, isTrusted ? null : PROTECTED);
    if (pendingRefusal === null) decide(null);
    return pendingRefusal?.then(decide) ?? null;
  }

  #trackTokenConnection(socket: Socket): void {
    if (socket.destroyed || this.#tokenConnections.has(socket)) return;
    this.#tokenConnections.add(socket);
    socket.once('close', () => this.#tokenConnections.delete(socket));
  }

  /** `ifDisabled` is the decision for the case that authentication is disabled. */
  #check(
    requiredPermissions: readonly RequiredPermission[],
    token: TokenId,
    ifDisabled: Refusal | null,
  ): Promise<Refusal | null> | null {
    const { refusalOf: authorizeLocally, isAuthEnabled } = this.#ports;
    // A cluster that is stuck on a log entry that it cannot apply has no leader to consult. The local state then
    // applies, as it would after a restart.
    if (this.#lacksAuthState && this.#ports.isStuck?.() !== true)
      return this.#checkWithLeader(requiredPermissions, token, ifDisabled, () =>
        this.#authorizeFromCache(requiredPermissions, token, ifDisabled),
      );
    const localRefusal =
      authorizeLocally(requiredPermissions, token) ?? (isAuthEnabled() ? null : ifDisabled);
    return localRefusal === null && !requiresAdmin(requiredPermissions)
      ? null
      : this.#checkWithLeader(requiredPermissions, token, ifDisabled, () => localRefusal);
  }

  /** `fallback` gives the local decision, which applies if the leader is not asked or does not respond. */
  async #checkWithLeader(
    requiredPermissions: readonly RequiredPermission[],
    token: TokenId,
    ifDisabled: Refusal | null,
    fallback: () => Refusal | null,
  ): Promise<Refusal | null> {
    const fallbackRefusal = fallback();
    if (!this.#shouldAskLeader(token, fallbackRefusal)) return fallbackRefusal;
    const isValidToken = this.#isValidToken(token);
    const hasCapacity = isValidToken
      ? this.#validTokenQueries.hasCapacity(token)
      : this.#unverifiedTokenQueries < QUERIES_MAX;
    if (!hasCapacity) return fallbackRefusal ?? TOO_MANY_QUERIES;
    const release = isValidToken
      ? this.#validTokenQueries.acquire(token)
      : this.#acquireUnverifiedTokenQuery();
    const timeoutMs = leaderTimeoutMsFor(fallbackRefusal);
    const response = await withTimeout(timeoutMs, this.#ports.queryLeader(token, timeoutMs)).finally(release);
    if (response?.type !== 'auth') return fallback();
    this.#cacheReport(token, response.report);
    return authorize(requiredPermissions, response.report, ifDisabled);
  }

  /** False if the local decision (`fallbackRefusal`) is to be used without a query to the leader. */
  #shouldAskLeader(token: TokenId, fallbackRefusal: Refusal | null): boolean {
    // Both this replica and, recently, the leader have rejected clients without a token, so do not query it again yet.
    const isAnonymousRefusal = token === NO_TOKEN && fallbackRefusal !== null;
    if (isAnonymousRefusal && isFresh(this.#anonymousReport) && this.#anonymousReport.report.enabled)
      return false;
    // On a witness, the local decision came from this cached report, which is recent enough.
    if (isFresh(this.#reportCache.get(token))) return false;
    // Without a leader, decide locally, unless nothing is known yet: a cluster that has just started will have its
    // first leader in a moment.
    return this.#ports.hasLeader() || fallbackRefusal === AUTH_STATE_UNKNOWN;
  }

  /** Whether the token is valid, as far as this replica knows. */
  #isValidToken(token: TokenId): boolean {
    if (token === NO_TOKEN) return false;
    if (this.#lacksAuthState) return (this.#reportCache.get(token)?.report.name ?? '') !== '';
    return this.#ports.refusalOf(ANY_TOKEN, token) === null;
  }

  #acquireUnverifiedTokenQuery(): () => void {
    this.#unverifiedTokenQueries += 1;
    return () => (this.#unverifiedTokenQueries -= 1);
  }

  #cacheReport(token: TokenId, report: AuthReport): void {
    if (token === NO_TOKEN) this.#anonymousReport = { report, atMs: performance.now() };
    if (!this.#ports.isWitness) {
      this.#lacksAuthState = false;
      return;
    }
    // Results cached while authentication was disabled must not grant access once it is enabled.
    if (report.enabled !== this.#isAuthEnabled) this.#reportCache.clear();
    if (this.#reportCache.size >= CACHE_MAX) this.#evict();
    this.#reportCache.set(token, { report, atMs: performance.now() });
    this.#isAuthEnabled = report.enabled;
  }

  /** Evicts the invalid tokens from the cache, or all tokens if there are no invalid ones. */
  #evict(): void {
    for (const [token, { report }] of this.#reportCache)
      if (report.name === '') this.#reportCache.delete(token);
    if (this.#reportCache.size >= CACHE_MAX) this.#reportCache.clear();
  }

  /** Authorizes from the leader's last response. With TLS, nothing is allowed before the first response. */
  #authorizeFromCache(
    requiredPermissions: readonly RequiredPermission[],
    token: TokenId,
    ifDisabled: Refusal | null,
  ): Refusal | null {
    const cached = this.#reportCache.get(token);
    if (cached !== undefined) return authorize(requiredPermissions, cached.report, ifDisabled);
    if (this.#isAuthEnabled === null)
      return this.#ports.hasTls || requiresAdmin(requiredPermissions) ? AUTH_STATE_UNKNOWN : ifDisabled;
    return this.#isAuthEnabled
      ? authorize(requiredPermissions, INVALID_TOKEN_REPORT, ifDisabled)
      : ifDisabled;
  }
}

/** How long to wait for the leader, given what this replica would decide on its own. */
function leaderTimeoutMsFor(localRefusal: Refusal | null): number {
  // A mere confirmation gets a short timeout: an admin who turns off fault injection while it is making leaders fail
  // should not have to wait long.
  if (localRefusal === null) return CONFIRMATION_TIMEOUT_MS;
  return localRefusal === AUTH_STATE_UNKNOWN ? FIRST_LEADER_TIMEOUT_MS : LEADER_TIMEOUT_MS;
}

function isFresh(cached: CachedReport | null | undefined): cached is CachedReport {
  return cached !== null && cached !== undefined && performance.now() - cached.atMs < CACHE_TTL_MS;
}

function requiresAdmin(requiredPermissions: readonly RequiredPermission[]): boolean {
  return requiredPermissions.some(({ type }) => type === 'admin' || type === 'backup');
}

/** Checks the permissions against the leader's report about a token. Returns null if the token has them. */
function authorize(
  requiredPermissions: readonly RequiredPermission[],
  { enabled, name, admin, tokens, roles: allRoles = [] }: AuthReport,
  ifDisabled: Refusal | null,
): Refusal | null {
  if (!enabled) return ifDisabled;
  const ownToken = tokens.find((token) => token.name === name);
  // `more` holds a token's roles and range permissions, and `rights` its prefix permissions.
  const { roles = [], ranges = [] } = ownToken?.more ?? {};
  const rights = { admin, grants: ownToken?.rights.grants ?? [] };
  const roleRanges = allRoles.flatMap((role) => (roles.includes(role.name) ? role.ranges : []));
  // The principal is the authenticated identity with its permissions, or null if the token is invalid.
  const principal =
    name === '' && !admin ? null : principalOf({ name, rights, roles, ranges: [...ranges, ...roleRanges] });
  return refusalOf(requiredPermissions, principal, NO_OWNERS);
}
