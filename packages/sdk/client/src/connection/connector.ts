/**
 * Connection management and failover. Opens links (a link is a connection to one replica; see replica-link.ts), selects the
 * active one (the leader's, if it is reachable), and replaces a link whose replica is down, unresponsive or making no
 * progress.
 *
 * A link is usable once the replica has sent its "welcome": the handshake response, which names the cluster, its
 * members and the leader. A replica may send an updated welcome later. "Progress" is a useful response: a result, or
 * any error except those that say that the replica cannot serve requests (failOverIfUnavailable()).
 *
 * Stale reads may use a second link (nearest-replica.ts). A link to a replica that is clearly nearer than the active
 * one also stays open, as a standby: if the leader's site is lost, its welcome announces the new leader at once.
 *
 * An address that is not the one which its replica advertises may be a load balancer's, so a failover also dials it again.
 *
 * A replaced link stays open until its last response has arrived. This class has
 * no timers: its owner calls tick() periodically. It knows no requests, so it serves the clients of both the store and
 * a log. Their senders (core/) decide what to send or retry on the links.
 */
import {
  type Consistency,
  type ErrorCode,
  errorMessage,
  KvdError,
  type Welcome,
  withCause,
} from '@kvd/store-protocol';
import type { Operation } from '../core/operation.js';
import { isNearer, LOCAL_MS } from './distance.js';
import { NearestReplica } from './nearest-replica.js';
import { EndpointList } from './endpoint-list.js';
import { type LinkArguments, type LinkPurpose, NO_PROGRESS_MS, type ReplicaLink } from './replica-link.js';
import type { SocketEvents, SocketOptions } from './replica-socket.js';

/** The callbacks through which the connector reports to its owner. */
export interface ConnectorHost<Link> {
  createLink(...link: LinkArguments): Link;
  /** Attaches a new socket to the link. The owner receives its messages, except for `events`. */
  dial(link: Link, options: SocketOptions, events: SocketEvents): void;
  /**
   * Called when `link` becomes the active link. `resendOutstanding`: also resend on it the requests that are
   * outstanding on other links.
   */
  linkReady(link: Link, resendOutstanding: boolean): void;
  /** As linkReady(), when `link` becomes the link for stale reads. */
  nearestReady?(link: Link, resendOutstanding: boolean): void;
  /** Called when tick() must be called until the connector is idle again. */
  wake(): void;
  /** Called when the link broke. Its outstanding requests will not be answered. */
  linkLost(link: Link): void;
  /** Called when a link has stopped responding, but stays open because its replica may be busy with a request of it. */
  linkUnresponsive?(link: Link): void;
  /** Called when a different cluster now answers at this cluster's addresses, as after a restore from a backup. */
  onClusterReplaced(error: KvdError): void;
  /** Called when `tokenWaitMs` has passed without a new token. */
  onTokenNotReplaced?(): void;
}

export interface ConnectorOptions {
  readonly endpoints: readonly string[];
  readonly name: string;
  /** Returns the token to authenticate with, or an empty string for none. */
  readonly token?: () => string;
  /** How long to wait for the successor of a token that has stopped working. Default: 0. */
  readonly tokenWaitMs?: number;
  /** The client's default consistency. */
  readonly consistency: Consistency;
  /** The site that the application has named, or an empty string. */
  readonly site: string;
  readonly handshakeTimeoutMs: number;
  readonly random: () => number;
}

/** If an address has not responded after this delay, the next one is dialed as well. */
const DIAL_STAGGER_MS = 300;
/** The maximum number of connection attempts in progress at once. */
const DIALS_MAX = 3;
/** A new client that reads stale dials all its endpoints if the first has not responded after this delay. */
const RACE_AFTER_MS = 20;
/** The client fails over after NO_PROGRESS_MS without a useful response. That time doubles with each failover. */
const NO_PROGRESS_DOUBLINGS_MAX = 3;
/** A replica that has responded only with "unavailable" for this long may be partitioned from the others. */
const UNAVAILABLE_FAILOVER_MS = 500;
/** How long a replica is avoided after the client has failed over from it. */
const AVOID_MS = 1_000;
/** The delay before a load balancer is dialed again. It doubles until a replica makes progress. */
const REDIAL_MS_MIN = 250;
const REDIAL_MS_MAX = 2_000;
/** A longer gap between ticks means that this process was stalled. */
export const PROCESS_STALL_MS = 250;

export class Connector<Link extends ReplicaLink = ReplicaLink> {
  /** The active link. */
  current: Link | null = null;
  /** The id of the cluster that answered first. Empty until then. */
  clusterId = '';
  readonly endpointList: EndpointList;
  readonly nearestReplica: NearestReplica<Link>;
  private readonly links = new Set<Link>();
  /** False until a client that reads stale by default sends a request that the nearest replica cannot serve. */
  private needsLeader: boolean;
  /** One promise for each closed link whose socket still exists. It resolves when the socket is gone. */
  private readonly closingLinks = new Set<Promise<void>>();
  private lastRequestId = 0;
  /** The number of failovers since the last useful response. */
  private failovers = 0;
  private redials = 0;
  private redialAtMs = 0;
  private lastTickMs = 0;
  /** The latest token with which a request has succeeded. The owner sets it. */
  acceptedToken: string | undefined;
  /** A token that has stopped working, and until when the client waits for another. */
  private outdated: { readonly token: string; readonly untilMs: number } | undefined;
  private closed = false;

  constructor(
    readonly options: ConnectorOptions,
    private readonly host: ConnectorHost<Link>,
    private readonly now: () => number,
  ) {
    this.endpointList = new EndpointList(options.endpoints, options.random);
    this.needsLeader = options.consistency !== 'stale';
    this.nearestReplica = new NearestReplica(
      {
        links: this.links,
        hasLinkTo: (address) => this.hasLinkTo(address),
        endpointList: this.endpointList,
        activeLink: () => this.current,
        probe: (address, nowMs) => this.open(address, 'probe', nowMs),
        onChosen: (link, resendOutstanding) => host.nearestReady?.(link, resendOutstanding),
      },
      options.site,
    );
  }

  /** The link for stale reads, or null while they must wait. */
  get nearest(): Link | null {
    return this.nearestReplica.link;
  }

  /** Says why the client has no connection, for the error of a call that times out without one. */
  get whyNotConnected(): string {
    const { endpointList, current } = this;
    const failures = current === null ? [...endpointList.errors().values()] : [];
    const errors = endpointList.wrongClusterError === null ? failures : [endpointList.wrongClusterError];
    const messages = errors.flatMap((error) => error?.message ?? []);
    return messages.length === 0 ? 'not connected' : `not connected (${messages.join('; ')})`;
  }

  /** Called before an operation is first sent, so that the link that it should use is opened. */
  prepareFor(operation: Operation): void {
    if (operation.usesNearest) this.nearestReplica.onUse(operation.startedMs);
    else if (!this.needsLeader) {
      this.needsLeader = true;
      this.followLeader(operation.startedMs);
    }
  }

  /** Request ids are unique across all links of a client. */
  nextRequestId(): number {
    return ++this.lastRequestId;
  }

  /** True when no ticks are needed: every link is there to stay, and needs no ping. */
  get isIdle(): boolean {
    if (this.current === null) return this.links.size === 0;
    const nowMs = this.now();
    if (this.nearestReplica.isHolding) return false;
    const standby = this.standby();
    return [...this.links].every(
      (link) => (link === this.current || link === this.nearest || link === standby) && !link.isSilent(nowMs),
    );
  }

  /** Must be called when ticks resume after a pause. */
  startTicking(): void {
    this.lastTickMs = this.now();
  }

  /** `needsConnection`: there is something to send, so connect if necessary. */
  tick(needsConnection: boolean): void {
    const nowMs = this.now();
    const wasStalled = nowMs - this.lastTickMs > PROCESS_STALL_MS;
    this.lastTickMs = nowMs;
    for (const link of this.links) {
      // After a stall, silence is no evidence against the replica, because this process was not reading its sockets.
      if (wasStalled) link.excuseSilence(nowMs);
      else if (!link.checkLiveness(nowMs, () => this.nextRequestId())) this.onUnresponsive(link, nowMs);
    }
    if (this.current === null) this.fallBack();
    this.nearestReplica.review(nowMs, this.nearest?.isSuspect);
    for (const link of this.links)
      if (!this.isNeeded(link, nowMs)) this.drop(link, new KvdError('KVD_CLOSED', 'replaced'), 'unneeded');
    if (this.current !== null) {
      if (this.current.isSuspect) this.openStandbys(this.current, nowMs);
      this.followLeader(nowMs);
      this.failOverIfStuck(this.current, nowMs);
    } else if (needsConnection) {
      this.raceEndpoints(nowMs);
      this.dialNext(nowMs);
    }
  }

  /** A replica that is busy with a request looks like a dead one. The client leaves both, but still takes that response. */
  private onUnresponsive(link: Link, nowMs: number): void {
    const { address } = link;
    const error = new KvdError('KVD_UNAVAILABLE', `${address} does not respond`);
    if (link.isUnresponsive) return link.mayBeBusy ? undefined : this.drop(link, error, 'unneeded');
    if (link.isDirect) this.endpointList.avoid(address, nowMs, AVOID_MS * 2);
    this.endpointList.recordSilence(address, nowMs);
    if (!link.mayBeBusy) return this.drop(link, error, 'failed');
    link.isUnresponsive = true;
    if (this.current === link) this.current = null;
    this.endpointList.recordFailure(address, nowMs, error);
    this.host.linkUnresponsive?.(link);
  }

  /** The newest link to the address, unless it is unresponsive. */
  private linkAt(address: string): Link | undefined {
    return [...this.links].findLast((link) => link.address === address && !link.isUnresponsive);
  }

  private hasLinkTo(address: string): boolean {
    return this.linkAt(address) !== undefined;
  }

  private isNeeded(link: Link, nowMs: number): boolean {
    const { current } = this;
    if (link.isUnresponsive) return link.isInUse;
    if (current === null || link === current || link.isInUse) return true;
    if (link === this.standby() || this.nearestReplica.needs(link, nowMs)) return true;
    if (current.isSuspect && !link.isSuspect) return true;
    return link.welcome === null && link.purpose !== 'probe';
  }

  /** The nearest responsive link, if it is clearly nearer than the active one. */
  private standby(): Link | null {
    let nearest = this.current;
    for (const link of this.links) {
      if (nearest === null || link.welcome === null || link.isSuspect) continue;
      if (isNearer(link, nearest, this.options.site)) nearest = link;
    }
    return nearest === this.current ? null : nearest;
  }

  /**
   * Connects to the other sites while the active replica is silent, unless a link to one is open. The handshakes then
   * overlap with the election, instead of following it.
   */
  private openStandbys(silent: Link, nowMs: number): void {
    this.endpointList.recordSilence(silent.address, nowMs);
    if (silent.site === '' && silent.roundTripMs <= LOCAL_MS) return;
    const isElsewhere = (link: Link): boolean =>
      link !== silent &&
      !link.isSuspect &&
      (silent.site === '' || this.endpointList.siteOf(link.address) !== silent.site);
    if ([...this.links].some(isElsewhere)) return;
    const addresses = this.endpointList
      .addressesOutside(silent.site, nowMs)
      .filter((address) => !this.hasLinkTo(address));
    for (const address of addresses.slice(0, DIALS_MAX)) this.open(address, 'standby', nowMs);
  }

  /** For a new client that reads stale, dials the endpoints together, so that the nearest responds first. */
  private raceEndpoints(nowMs: number): void {
    if (this.needsLeader || this.clusterId !== '') return;
    if (![...this.links].some((link) => nowMs - link.openedMs >= RACE_AFTER_MS)) return;
    for (const address of this.options.endpoints)
      if (!this.hasLinkTo(address) && this.endpointList.mayTry(address, nowMs))
        this.open(address, 'probe', nowMs);
  }

  /**
   * Handles the rejection of a request on `link`, which may cause a failover. Closes the link if its token is out
   * of date, and returns whether it did.
   */
  onRefused(link: Link, code: ErrorCode, operation: Operation): boolean {
    if (!this.failOverIfUnavailable(link, code, operation.usesNearest)) this.onProgress(link, this.now());
    return code === 'KVD_UNAUTHENTICATED' && this.dropIfTokenOutdated(link);
  }

  /**
   * For a link whose token was refused. Closes it if the application has another token, or may soon have one, and returns
   * whether it did. In a rotation, the old secret stops working before the new one can be stored.
   */
  dropIfTokenOutdated(link: Link): boolean {
    const token = this.currentToken();
    const { tokenWaitMs = 0 } = this.options;
    if (token instanceof KvdError) return false;
    if (token === link.token) {
      if (tokenWaitMs === 0 || token !== this.acceptedToken) return false;
      if (token !== this.outdated?.token) this.outdated = { token, untilMs: this.now() + tokenWaitMs };
    }
    this.drop(link, new KvdError('KVD_UNAUTHENTICATED', 'its token is out of date'), 'unneeded');
    return true;
  }

  /**
   * Returns whether `code` means that the replica cannot serve requests at the moment. If so, fails over to another
   * replica: immediately if the fault is definitely local to this one, otherwise once it has rejected requests for a
   * while. `isStaleRead`: the replica has rejected what the nearest replica should serve, so that moves at once.
   */
  failOverIfUnavailable(link: Link, code: ErrorCode, isStaleRead: boolean): boolean {
    const isLocalFault = code === 'KVD_STORAGE' || code === 'KVD_STATE_DIVERGED';
    if (!isLocalFault && code !== 'KVD_UNAVAILABLE') return false;
    const nowMs = this.now();
    if (isStaleRead) {
      link.avoidForReads(nowMs);
      this.nearestReplica.review(nowMs, true);
    }
    if (link === this.current && (isLocalFault || nowMs - link.lastProgressMs >= UNAVAILABLE_FAILOVER_MS))
      this.failOver(link, nowMs);
    return true;
  }

  /** Records a useful response on `link`. */
  onProgress(link: Link, nowMs: number): void {
    link.lastProgressMs = nowMs;
    if (link !== this.current) return;
    this.failovers = 0;
    this.redials = 0;
  }

  /** True while the first DNS lookup of some replica's host name is in progress. */
  get isLookingUp(): boolean {
    const errors = this.endpointList.errors();
    return [...this.links].some((link) => link.isLookingUp && errors.get(link.address) === undefined);
  }

  /** The link to this address. If there is none, one is opened. Null while the address is in backoff. */
  linkTo(address: string): Link | null {
    const nowMs = this.now();
    if (!this.hasLinkTo(address) && this.endpointList.mayTry(address, nowMs))
      this.open(address, 'requested', nowMs);
    return this.linkAt(address) ?? null;
  }

  /**
   * Opens a second link to the address of `link`, which may lead to another replica. Returns null if the address is that replica's
   * own, or was dialed again too recently.
   */
  redial(link: Link, purpose: LinkPurpose): Link | null {
    const { address } = link;
    const nowMs = this.now();
    if (link.isDirect || nowMs < this.redialAtMs || this.linkAt(address)?.welcome === null) return null;
    const delayMs = Math.min(REDIAL_MS_MAX, REDIAL_MS_MIN * 2 ** this.redials++);
    this.redialAtMs = nowMs + delayMs * (0.5 + this.options.random() / 2);
    this.open(address, purpose, nowMs);
    const opened = this.linkAt(address);
    return opened?.welcome === null ? opened : null;
  }

  /** Opens a link that serves only to get a welcome from any cluster. The caller closes it. */
  openForHandshake(address: string, token: string, onAnswer: (answer: Welcome | KvdError) => void): Link {
    const { name, handshakeTimeoutMs } = this.options;
    const link = this.host.createLink(address, 'requested', this.now(), token);
    const events = { onWelcome: onAnswer, onClosed: onAnswer, onTransferProgress: () => undefined };
    this.host.dial(link, { name, handshakeTimeoutMs, token }, events);
    return link;
  }

  /** Resolves when no socket is left. */
  async close(): Promise<void> {
    this.closed = true;
    for (const link of this.links) this.drop(link, new KvdError('KVD_CLOSED', 'closed'), 'unneeded');
    await Promise.all(this.closingLinks);
  }

  /** Starts connecting to one more address, unless too many attempts are in progress or the latest is too recent. */
  private dialNext(nowMs: number): void {
    // From behind a load balancer, the members' addresses may all time out, so it does not wait for them.
    for (const address of this.endpointList.indirectEndpoints())
      if (!this.hasLinkTo(address) && this.endpointList.mayTry(address, nowMs))
        this.open(address, 'any', nowMs);
    let latestDialMs = Number.NEGATIVE_INFINITY;
    let dialsInProgress = 0;
    for (const link of this.links) {
      if (link.welcome !== null || link.purpose === 'probe') continue;
      dialsInProgress++;
      latestDialMs = Math.max(latestDialMs, link.openedMs);
    }
    if (dialsInProgress >= DIALS_MAX || nowMs - latestDialMs < DIAL_STAGGER_MS) return;
    const isExcluded = (candidate: string): boolean => this.hasLinkTo(candidate);
    const address = this.endpointList.pick(nowMs, isExcluded);
    if (address !== null) this.open(address, 'any', nowMs);
  }

  /** Switches to the leader if it is known and is not the active replica, opening a link to it if necessary. */
  private followLeader(nowMs: number): void {
    const address = this.endpointList.leaderAddress;
    if (address === null || this.current === null || this.current.isLeader) return;
    if (this.current.address === address || !this.endpointList.mayTry(address, nowMs)) return;
    const site = this.endpointList.siteOf(address);
    if (!this.needsLeader && site !== '' && this.current.site !== '' && site !== this.current.site) return;
    const link = this.linkAt(address);
    if (link === undefined) this.open(address, 'leader', nowMs);
    else if (link.welcome === null && link.purpose === 'probe') link.purpose = 'leader';
    else if (link.isLeader && !link.isSuspect) this.activate(link, { resendOutstanding: false });
  }

  /** Fails over if requests are outstanding on the link and it has made no progress for too long. */
  private failOverIfStuck(link: Link, nowMs: number): void {
    if (link.outstanding.size === 0) return;
    const timeoutMs = NO_PROGRESS_MS * 2 ** Math.min(this.failovers, NO_PROGRESS_DOUBLINGS_MAX);
    if (nowMs - link.lastProgressMs < timeoutMs) return;
    link.lastProgressMs = nowMs;
    this.failOver(link, nowMs);
  }

  /** Fails over to another replica if there is one, reusing an open link if possible. */
  private failOver(failingLink: Link, nowMs: number): void {
    this.endpointList.avoid(failingLink.address, nowMs, AVOID_MS);
    this.redial(failingLink, 'rotate');
    // A link that was opened for a failover ('rotate') is still connecting, so do not start another.
    for (const { purpose, welcome, address } of this.links)
      if (purpose === 'rotate' && welcome === null && address !== failingLink.address) return;
    const isExcluded = (candidate: string): boolean => candidate === failingLink.address;
    const address = this.endpointList.pick(nowMs, isExcluded);
    if (address === null) return;
    this.failovers++;
    const link = this.linkAt(address);
    if (link === undefined) this.open(address, 'rotate', nowMs);
    else if (link.welcome === null) link.purpose = 'rotate';
    else this.activate(link, { resendOutstanding: true });
  }

  private open(address: string, purpose: LinkPurpose, nowMs: number): void {
    if (this.closed) return;
    const { name, handshakeTimeoutMs } = this.options;
    const token = this.currentToken();
    if (token instanceof KvdError) return this.onFailed(address, token);
    if (token === this.outdated?.token) {
      if (nowMs >= this.outdated.untilMs) return this.host.onTokenNotReplaced?.();
      return this.onFailed(address, new KvdError('KVD_UNAVAILABLE', 'waiting for a new token'));
    }
    const link: Link = this.host.createLink(address, purpose, nowMs, token, {
      now: this.now,
      onMeasured: () => this.onMeasured(link),
    });
    this.links.add(link);
    const socketOptions = {
      clusterId: this.clusterId,
      name,
      handshakeTimeoutMs,
      token,
    };
    this.host.dial(link, socketOptions, {
      onWelcome: (welcome) => this.onWelcome(link, welcome),
      onTransferProgress: () => link.onTransferProgress(this.now()),
      onClosed: (error) => this.drop(link, error, 'failed'),
    });
    this.host.wake();
  }

  private onMeasured(link: Link): void {
    const nowMs = this.now();
    this.endpointList.recordDistance(link.address, link, nowMs);
    this.nearestReplica.review(nowMs);
    // A link may have become unnecessary.
    if (this.links.size > 1) this.host.wake();
  }

  /**
   * Returns the application's current token (empty for none), or an error if the token callback did not return a valid
   * one.
   */
  private currentToken(): string | KvdError {
    try {
      return this.options.token?.() ?? '';
    } catch (error) {
      return error instanceof KvdError
        ? error
        : withCause(new KvdError('KVD_BAD_REQUEST', `token: ${errorMessage(error)}`), error);
    }
  }

  private onWelcome(link: Link, welcome: Welcome): void {
    if (!this.links.has(link)) return;
    if (this.clusterId === '') this.clusterId = welcome.clusterId;
    // The link was opened before the client learned its cluster id.
    if (welcome.clusterId !== '' && welcome.clusterId !== this.clusterId) {
      const message = `${link.address} belongs to cluster ${welcome.clusterId}, not ${this.clusterId}`;
      this.drop(link, new KvdError('KVD_WRONG_CLUSTER', message), 'failed');
      return;
    }
    // A replica that has no cluster yet may be about to found another one.
    if (welcome.clusterId === '' && this.clusterId !== '' && link.welcome === null)
      return this.drop(
        link,
        new KvdError('KVD_UNAVAILABLE', `${link.address} belongs to no cluster yet`),
        'failed',
      );
    const isFirstWelcome = link.welcome === null;
    const announcesNewLeader = this.announcesNewLeader(link, welcome);
    link.onWelcome(welcome, this.now());
    if (isFirstWelcome) this.endpointList.recordSuccess(link.address, welcome.clusterId === this.clusterId);
    // A replica other than the active one may report an outdated leader.
    if (this.current === null || link === this.current || link.isLeader || announcesNewLeader)
      this.endpointList.updateMembers(welcome);
    // A new link takes over, with all outstanding requests, if there is no active link or it was opened for a failover.
    // A link to the leader takes over from a follower's, but leaves outstanding requests where they are.
    const isReplacement = isFirstWelcome && this.replacesCurrent(link);
    if (isReplacement) this.endFailover(link);
    const isNewLeaderLink = link.isLeader && link !== this.current && this.current?.isLeader !== true;
    if (isReplacement || announcesNewLeader) this.activate(link, { resendOutstanding: true });
    else if (isNewLeaderLink) this.activate(link, { resendOutstanding: false });
    else if (link === this.current) this.followLeader(this.now());
    this.onMeasured(link);
  }

  /** A second link to the same address is no better if it has reached the same replica, unless the first has gone silent. */
  private replacesCurrent(link: Link): boolean {
    const { current } = this;
    if (current === null) return true;
    const isSame = link.address === current.address && link.welcome?.replicaId === current.welcome?.replicaId;
    return link.purpose === 'rotate' && (!isSame || current.isSuspect);
  }

  /** Of the links that a failover has opened, only the first to be welcomed takes over. */
  private endFailover(winner: Link): void {
    if (winner.address === this.current?.address) this.failovers++;
    for (const link of this.links) if (link.purpose === 'rotate') link.purpose = 'any';
  }

  /**
   * Whether another replica reports a leader that the active replica does not know of, as when the active one is at a
   * lost site. A report counts if it is a change, or if the active replica is silent. Otherwise it may be outdated.
   */
  private announcesNewLeader(link: Link, { leaderId }: Welcome): boolean {
    const { current } = this;
    if (current === null || link === current || leaderId === 0 || leaderId === current.welcome?.leaderId)
      return false;
    return current.isSuspect || (link.welcome !== null && link.welcome.leaderId !== leaderId);
  }

  /** Makes `link` the active link. See `ConnectorHost.linkReady()` for `resendOutstanding`. */
  private activate(link: Link, { resendOutstanding }: { readonly resendOutstanding: boolean }): void {
    link.lastProgressMs = this.now();
    this.current = link;
    this.nearestReplica.review(link.lastProgressMs);
    this.host.linkReady(link, resendOutstanding);
    this.followLeader(this.now());
  }

  /** Closes a link. It has 'failed' if it broke or was refused, and is 'unneeded' if it is closed on purpose. */
  private drop(link: Link, error: KvdError, why: 'failed' | 'unneeded'): void {
    if (!this.links.has(link)) return;
    this.links.delete(link);
    if (this.current === link) this.current = null;
    this.closeLink(link);
    this.nearestReplica.onLinkClosed(link);
    this.host.linkLost(link);
    if (why === 'failed') this.onFailed(link.address, error);
    if (this.closed) return;
    if (this.current !== null) return this.nearestReplica.review(this.now());
    this.fallBack();
  }

  private get openLinks(): Link[] {
    return [...this.links].filter((link) => link.welcome !== null && !link.isUnresponsive);
  }

  /** Without an active link, activates the nearest one that has completed its handshake. */
  private fallBack(): void {
    const [fallback] = this.openLinks.sort(
      (a, b) => Number(a.isSuspect) - Number(b.isSuspect) || a.roundTripMs - b.roundTripMs,
    );
    if (fallback !== undefined) this.activate(fallback, { resendOutstanding: false });
  }

  private onFailed(address: string, error: KvdError): void {
    const nowMs = this.now();
    this.endpointList.recordFailure(address, nowMs, error);
    if (this.openLinks.length > 0) this.endpointList.recordClusterAlive();
    if (!this.closed && this.endpointList.isClusterReplaced(nowMs)) this.host.onClusterReplaced(error);
  }

  private closeLink(link: Link): void {
    const closed = link.close().finally(() => this.closingLinks.delete(closed));
    this.closingLinks.add(closed);
  }
}
