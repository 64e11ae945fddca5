/**
 * The list of replica addresses: those passed to connect() and those discovered from replicas. Decides for connector.ts
 * which address to try next, and which to back off from, and remembers how near each is. It also detects that another
 * cluster has replaced this client's cluster at the same addresses, as after a restore from a backup. Opens no
 * connections.
 */
import { KvdError, type Welcome, type WelcomeMember } from '@kvd/store-protocol';
import type { Distance } from './distance.js';

const BACK_OFF_MS_MIN = 50;
const BACK_OFF_MS_MAX = 5_000;
/**
 * How long a wrong-cluster error from an address counts as evidence in isClusterReplaced(). While the client is
 * searching for a replica, it retries each address sooner than this.
 */
const FRESH_MS = 30_000;
/** If only another cluster responds for this long, this client's cluster is considered gone. */
const CLUSTER_REPLACED_MS = 10_000;
/** After a replica has gone silent, the other replicas at its site are tried last for this long. */
const SILENT_SITE_MS = 10_000;
/** How long a measured round trip is remembered. */
const DISTANCE_MS = 600_000;

interface EndpointHealth {
  failures: number;
  /** The address is not tried before this time (backoff). */
  avoidUntilMs: number;
  error: Error | null;
  failedMs: number;
}

export class EndpointList {
  /** As the latest welcome lists them. */
  members: readonly WelcomeMember[] = [];
  private readonly distances = new Map<string, Distance & { readonly atMs: number }>();
  private silentSite = { name: '', untilMs: 0 };
  private leaderId = 0;
  private readonly healthByAddress = new Map<string, EndpointHealth>();
  /**
   * Addresses at which a replica of this client's cluster has responded. The membership may list that replica under
   * another address.
   */
  private readonly confirmedAddresses = new Set<string>();
  /**
   * Since when another cluster has been responding at one of our addresses while ours has responded at none. Null if
   * that is not the case.
   */
  private replacedSinceMs: number | null = null;

  constructor(
    private readonly endpoints: readonly string[],
    private readonly random: () => number,
  ) {}

  /** Updates the members and the leader from a replica's welcome message (its handshake response). */
  updateMembers(welcome: Welcome): void {
    this.leaderId = welcome.leaderId;
    if (welcome.members.length > 0) this.members = welcome.members;
    const known = new Set(this.addresses());
    for (const address of this.healthByAddress.keys())
      if (!known.has(address)) this.healthByAddress.delete(address);
    for (const address of this.distances.keys()) if (!known.has(address)) this.distances.delete(address);
  }

  /** Address of the leader; null when it is not known. */
  get leaderAddress(): string | null {
    return this.members.find(({ id }) => id === this.leaderId)?.address ?? null;
  }

  /** Empty if the address has no site, or it is not known. */
  siteOf(address: string): string {
    return (
      this.members.find((member) => member.address === address)?.site ??
      this.distances.get(address)?.site ??
      ''
    );
  }

  hasSite(name: string): boolean {
    return name !== '' && this.members.some(({ site }) => site === name);
  }

  /** The addresses that may serve reads, except those of the members in `exceptIds`. */
  readableAddresses(exceptIds: ReadonlySet<number | undefined>): string[] {
    const excluded = this.members.filter(({ id, role }) => role === 'witness' || exceptIds.has(id));
    return this.addresses().filter((address) => !excluded.some((member) => member.address === address));
  }

  /** One address for each site other than `site`. Each replica without a known site counts as a site of its own. */
  addressesOutside(site: string, nowMs: number): string[] {
    const seen = new Set([site]);
    return this.addresses().filter((address) => {
      const other = this.siteOf(address);
      if (!this.mayTry(address, nowMs) || (other !== '' && seen.has(other))) return false;
      seen.add(other);
      return true;
    });
  }

  recordDistance(address: string, { roundTripMs, site }: Distance, nowMs: number): void {
    this.distances.set(address, { roundTripMs, site, atMs: nowMs });
  }

  /** The shortest recent measurement of the address, or of another at its site. Null if there is none. */
  distanceOf(address: string, nowMs: number): Distance | null {
    const site = this.siteOf(address);
    let nearest: Distance | null = null;
    for (const [measured, distance] of this.distances) {
      const isRelevant = measured === address || (site !== '' && distance.site === site);
      if (!isRelevant || nowMs - distance.atMs >= DISTANCE_MS) continue;
      if (nearest === null || distance.roundTripMs < nearest.roundTripMs) nearest = distance;
    }
    return nearest;
  }

  /** Called when a replica has stopped responding without closing its connection. Its whole site may be lost. */
  recordSilence(address: string, nowMs: number): void {
    this.silentSite = { name: this.siteOf(address), untilMs: nowMs + SILENT_SITE_MS };
  }

  /**
   * Returns the address to try next: the one with the fewest consecutive failures. Being at a site that has gone silent
   * counts as a failure. On a tie it prefers the leader, then the configured endpoints, then the other members. Returns
   * null if all are in backoff or rejected by `except`.
   */
  pick(nowMs: number, except: (address: string) => boolean): string | null {
    let best: string | null = null;
    let bestFailures = Number.POSITIVE_INFINITY;
    for (const address of this.addresses()) {
      if (except(address) || !this.mayTry(address, nowMs)) continue;
      const { name, untilMs } = this.silentSite;
      const isAtSilentSite = name !== '' && nowMs < untilMs && this.siteOf(address) === name;
      const failures = (this.healthByAddress.get(address)?.failures ?? 0) + (isAtSilentSite ? 1 : 0);
      if (failures >= bestFailures) continue;
      best = address;
      bestFailures = failures;
    }
    return best;
  }

  /** The endpoints at which the cluster has responded although no member advertises them, such as a load balancer's. */
  indirectEndpoints(): string[] {
    const members = this.memberAddresses();
    return this.endpoints.filter(
      (address) => this.confirmedAddresses.has(address) && !members.includes(address),
    );
  }

  mayTry(address: string, nowMs: number): boolean {
    return (this.healthByAddress.get(address)?.avoidUntilMs ?? 0) <= nowMs;
  }

  /** Called when the address could not be reached, or the connection broke. */
  recordFailure(address: string, nowMs: number, error: Error): void {
    const health = this.healthOf(address);
    const backOffMs = Math.min(BACK_OFF_MS_MAX, BACK_OFF_MS_MIN * 2 ** health.failures);
    health.failures++;
    health.error = error;
    health.failedMs = nowMs;
    if (isWrongCluster(error) && this.isOwnAddress(address)) this.replacedSinceMs ??= nowMs;
    this.avoid(address, nowMs, backOffMs * (0.5 + this.random() / 2));
  }

  /** Keeps the address from being tried for `forMs`, without counting a failure. */
  avoid(address: string, nowMs: number, forMs: number): void {
    const health = this.healthOf(address);
    health.avoidUntilMs = Math.max(health.avoidUntilMs, nowMs + forMs);
  }

  /** `isOurs`: the replica belongs to this client's cluster. A new replica may not belong to any cluster yet. */
  recordSuccess(address: string, isOurs: boolean): void {
    this.healthByAddress.delete(address);
    if (!isOurs) return;
    this.confirmedAddresses.add(address);
    this.recordClusterAlive();
  }

  /** Called when a replica of this client's cluster is connected. */
  recordClusterAlive(): void {
    this.replacedSinceMs = null;
  }

  /**
   * Returns whether another cluster has replaced this client's cluster. That is certain if it responds at the addresses
   * of most members, since the rest cannot form a majority. It is also assumed if our cluster has not responded
   * anywhere for CLUSTER_REPLACED_MS, because a smaller cluster may have replaced a larger one.
   *
   * Rule: addresses that the client has only learned prove nothing by themselves.
   * Why: the members advertise them for their own network. Where the client is, as at the end of a tunnel, they may be anybody's.
   */
  isClusterReplaced(nowMs: number): boolean {
    const members = this.memberAddresses();
    const takenOver = members.filter((address) => {
      const health = this.healthByAddress.get(address);
      return health !== undefined && isWrongCluster(health.error) && nowMs - health.failedMs < FRESH_MS;
    });
    const isTakenOver = takenOver.length * 2 > members.length;
    if (isTakenOver && takenOver.some((address) => !this.isOnlyLearned(address))) return true;
    return this.replacedSinceMs !== null && nowMs - this.replacedSinceMs >= CLUSTER_REPLACED_MS;
  }

  /** The wrong-cluster error of an address, if that was the last result for any that was not only learned. */
  get wrongClusterError(): Error | null {
    const known = [...this.healthByAddress].filter(([address]) => !this.isOnlyLearned(address));
    return known.map(([, { error }]) => error).find(isWrongCluster) ?? null;
  }

  /** Every address with its last error, if it had one. */
  errors(): Map<string, Error | undefined> {
    return new Map(this.addresses().map((a) => [a, this.healthByAddress.get(a)?.error ?? undefined]));
  }

  /** Whether our cluster has responded at the address, or the application and the members both name it. */
  private isOwnAddress(address: string): boolean {
    return (
      this.confirmedAddresses.has(address) ||
      (this.endpoints.includes(address) && this.memberAddresses().includes(address))
    );
  }

  private isOnlyLearned(address: string): boolean {
    return !this.confirmedAddresses.has(address) && !this.endpoints.includes(address);
  }

  private addresses(): string[] {
    const leader = this.leaderAddress;
    return [...new Set([...(leader === null ? [] : [leader]), ...this.endpoints, ...this.memberAddresses()])];
  }

  private memberAddresses(): string[] {
    return this.members.map(({ address }) => address);
  }

  private healthOf(address: string): EndpointHealth {
    let health = this.healthByAddress.get(address);
    if (health === undefined) {
      health = { failures: 0, avoidUntilMs: 0, error: null, failedMs: 0 };
      this.healthByAddress.set(address, health);
    }
    return health;
  }
}

function isWrongCluster(error: Error | null): boolean {
  return error instanceof KvdError && error.code === 'KVD_WRONG_CLUSTER';
}
