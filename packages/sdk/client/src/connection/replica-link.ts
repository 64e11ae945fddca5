/**
 * A connection to one replica. Checks the replica's liveness with pings, and measures the round trip. connector.ts opens
 * links and selects the active one. A subclass has the requests of the store (link.ts) or of a log (log-link.ts).
 */
import type { Welcome, WelcomeMember } from '@kvd/store-protocol';
import { type Distance, LOCAL_MS } from './distance.js';
import type { ReplicaSocket } from './replica-socket.js';

/** What a link needs from any socket. */
export type LinkSocket = Pick<ReplicaSocket, 'isTransferring' | 'close' | 'whenClosed'> &
  Partial<Pick<ReplicaSocket, 'isLookingUp' | 'ping'>>;

/** The arguments with which the connector creates a link. */
export type LinkArguments = ConstructorParameters<typeof ReplicaLink>;

/** A replica that is silent for this long while requests are outstanding is pinged. */
export const SILENT_MS = 500;
/** A replica that does not answer a ping within this time is considered dead. */
export const PING_TIMEOUT_MS = 1_000;
/** A replica is suspect once a ping has been unanswered for this long, plus its round trip. */
const SUSPECT_MS = 100;
/** The round trip is the shortest of this many samples. One that shows the replica to be local is enough. */
const SAMPLES_MAX = 5;
/** Nobody waits for further samples for longer than this after the handshake. */
const MEASURING_MS_MAX = 2_000;
/** A replica that has known no leader for this long is probably partitioned. An election takes less time. */
const LEADERLESS_MS = 3_000;
/** How long stale reads avoid a replica that has failed to serve one. */
const AVOID_READS_MS = 2_000;
/** A replica should give a useful response within this time. */
export const NO_PROGRESS_MS = 1_500;

/**
 * Why a link was opened: to reach any replica, to reach the leader, to fail over ('rotate'), to find the nearest
 * replica ('probe'), to hear of a new leader while the active replica is silent ('standby'), or because its owner needs
 * this very replica ('requested').
 */
export type LinkPurpose = 'any' | 'leader' | 'rotate' | 'probe' | 'standby' | 'requested';

export abstract class ReplicaLink<Socket extends LinkSocket = LinkSocket> implements Distance {
  /** The requests that await a response, by request id. */
  abstract readonly outstanding: ReadonlyMap<number, unknown>;
  /** The replica's latest welcome (its handshake response). Null until the handshake has completed. */
  welcome: Welcome | null = null;
  welcomedMs = 0;
  /** The shortest round trip measured. Infinity until the handshake has completed. */
  roundTripMs = Number.POSITIVE_INFINITY;
  /** When anything was last received. */
  heardMs = 0;
  /** True from when the response to a ping is overdue until anything is received. */
  isSuspect = false;
  /** True from when the connector has left the replica for its silence until anything is received. */
  isUnresponsive = false;
  /** Since when the replica has known no leader, or null if it knows one. */
  private leaderlessSinceMs: number | null = null;
  private avoidReadsUntilMs = 0;
  /** The number of pings that were answered, and whether a further one is outstanding. */
  protected samples = 0;
  protected isSampling = false;
  /** When anything was last received, or when waiting for it began. */
  private lastReceivedMs: number;
  /** When the last useful response arrived, or when waiting for one began. */
  lastProgressMs: number;
  /** When the outstanding ping was sent, or null if there is none. */
  private pingSentMs: number | null = null;
  protected socket: Socket | null = null;

  constructor(
    readonly address: string,
    public purpose: LinkPurpose,
    readonly openedMs: number,
    /** The token that the link authenticates with, or empty for none. */
    readonly token = '',
    /** Provides the clock for measuring, and is told of each sample of the round trip. */
    private readonly observer?: { now(): number; onMeasured(): void },
  ) {
    this.lastReceivedMs = openedMs;
    this.lastProgressMs = openedMs;
  }

  attach(socket: Socket): void {
    this.socket = socket;
  }

  /** Whether the DNS lookup of the replica's host name is in progress. */
  get isLookingUp(): boolean {
    return this.socket?.isLookingUp ?? false;
  }

  get isLeader(): boolean {
    return this.welcome !== null && this.welcome.leaderId === this.welcome.replicaId;
  }

  /** True if the address is the one that the replica advertises, and so cannot lead to another. */
  get isDirect(): boolean {
    return this.member?.address === this.address;
  }

  /** True if a request of this link may be what keeps the replica from responding. */
  get mayBeBusy(): boolean {
    return false;
  }

  /** Empty if the replica has no site, or does not report it. */
  get site(): string {
    return this.member?.site ?? '';
  }

  private get member(): WelcomeMember | undefined {
    const { welcome } = this;
    return welcome?.members.find(({ id }) => id === welcome.replicaId);
  }

  onWelcome(welcome: Welcome, nowMs: number): void {
    const isFirst = this.welcome === null;
    this.welcome = welcome;
    this.recordActivity(nowMs);
    if (welcome.leaderId !== 0) this.leaderlessSinceMs = null;
    // A replica that has no leader when the link opens may have been without one for long.
    else this.leaderlessSinceMs ??= isFirst ? Number.NEGATIVE_INFINITY : nowMs;
    if (!isFirst) return;
    this.welcomedMs = nowMs;
    // The handshake takes at least two round trips: one for TCP, and one for the WebSocket upgrade.
    this.roundTripMs = (nowMs - this.openedMs) / 2;
    if (this.isMeasuring(nowMs)) this.ping();
  }

  /** Whether the round trip may still turn out to be shorter. */
  isMeasuring(nowMs: number): boolean {
    return (
      this.roundTripMs > LOCAL_MS && this.samples < SAMPLES_MAX && nowMs - this.welcomedMs < MEASURING_MS_MAX
    );
  }

  /** Takes a sample of the round trip, unless one is being taken. */
  ping(): void {
    const { observer } = this;
    if (this.isSampling || observer === undefined) return;
    this.isSampling = true;
    const sentMs = observer.now();
    this.socket?.ping?.(() => {
      const nowMs = observer.now();
      this.isSampling = false;
      this.samples += 1;
      this.roundTripMs = Math.min(this.roundTripMs, nowMs - sentMs);
      this.recordActivity(nowMs);
      if (this.isMeasuring(nowMs)) this.ping();
      observer.onMeasured();
    });
  }

  /** Whether the replica has a usable state, responds, and has not failed a stale read recently. */
  servesReads(nowMs: number): boolean {
    if (this.isSuspect || nowMs < this.avoidReadsUntilMs) return false;
    return this.welcome?.isCatchingUp !== true && this.member?.role !== 'witness';
  }

  avoidForReads(nowMs: number): void {
    this.avoidReadsUntilMs = nowMs + AVOID_READS_MS;
  }

  /** Whether the replica seems to be partitioned from the leader, so that its state falls behind. */
  isCutOff(nowMs: number): boolean {
    return this.leaderlessSinceMs !== null && nowMs - this.leaderlessSinceMs >= LEADERLESS_MS;
  }

  /** True while the link must stay open, even if another is the active one. */
  get isInUse(): boolean {
    return this.outstanding.size > 0;
  }

  /** True if a stale read that began at or before `sinceMs` awaits its response. */
  hasStaleReadSince(_sinceMs: number): boolean {
    return false;
  }

  /** Called after a request was added to `outstanding`. If it is the only one, silence counts from now. */
  protected onRequestSent(nowMs: number): void {
    if (this.outstanding.size > 1) return;
    this.lastReceivedMs = nowMs;
    this.lastProgressMs = nowMs;
  }

  /** Records a sign of life. */
  recordActivity(nowMs: number): void {
    this.heardMs = nowMs;
    this.isSuspect = false;
    this.isUnresponsive = false;
    this.excuseSilence(nowMs);
  }

  /** Makes the silence so far count for nothing. */
  excuseSilence(nowMs: number): void {
    this.lastReceivedMs = nowMs;
    this.pingSentMs = null;
  }

  /**
   * Records that a large message is being received. That takes time on a slow network link, and the response to a ping
   * is queued behind it.
   */
  onTransferProgress(nowMs: number): void {
    this.recordActivity(nowMs);
    this.lastProgressMs = nowMs;
  }

  /** Whether the replica has been silent long enough to be pinged. */
  isSilent(nowMs: number): boolean {
    return this.pingSentMs !== null || nowMs - this.lastReceivedMs >= this.silenceMs;
  }

  /** Sends a ping when one is due. Returns false when the replica did not answer one in time. */
  checkLiveness(nowMs: number, nextRequestId: () => number): boolean {
    const { silenceMs } = this;
    if (silenceMs === Number.POSITIVE_INFINITY) {
      this.pingSentMs = null;
      return true;
    }
    if (this.socket?.isTransferring()) this.onTransferProgress(nowMs);
    if (this.pingSentMs !== null) {
      this.isSuspect ||= nowMs - this.pingSentMs >= SUSPECT_MS + this.roundTripMs;
      return nowMs - this.pingSentMs < PING_TIMEOUT_MS;
    }
    if (nowMs - this.lastReceivedMs < silenceMs) return true;
    this.pingSentMs = nowMs;
    this.sendLivenessPing(nextRequestId);
    return true;
  }

  /** Resolves when no socket and no timer is left. */
  async close(): Promise<void> {
    this.socket?.close();
    await this.socket?.whenClosed;
  }

  /** How long the replica may be silent. Unlimited while no message is expected from it. */
  private get silenceMs(): number {
    if (this.welcome === null) return Number.POSITIVE_INFINITY;
    if (this.outstanding.size > 0) return SILENT_MS;
    return this.idleSilenceMs;
  }

  /** How long the replica may be silent while no request is outstanding. */
  protected abstract get idleSilenceMs(): number;

  /** Sends something that a live replica answers at once, even without a quorum. */
  protected abstract sendLivenessPing(nextRequestId: () => number): void;
}
