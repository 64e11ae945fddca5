/**
 * The list of replica addresses: those passed to connect() and those discovered from replicas. Decides for connector.ts
 * which address to try next, and which to back off from. It also detects that another cluster has replaced this
 * client's cluster at the same addresses, as after a restore from a backup. Opens no connections.
 */
import { KvdError, type Welcome } from '@kvd/protocol';

const BACK_OFF_MS_MIN = 50;
const BACK_OFF_MS_MAX = 5_000;
/**
 * How long a wrong-cluster error from an address counts as evidence in isClusterReplaced(). While the client is
 * searching for a replica, it retries each address sooner than this.
 */
const FRESH_MS = 30_000;
/** If only another cluster responds for this long, this client's cluster is considered gone. */
const CLUSTER_REPLACED_MS = 10_000;

interface EndpointHealth {
  failures: number;
  /** The address is not tried before this time (backoff). */
  avoidUntilMs: number;
  error: Error | null;
  failedMs: number;
}

export class EndpointList {
  /** The address of each cluster member, by replica id. */
  private members: ReadonlyMap<number, string> = new Map();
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
    if (welcome.members.length > 0) this.members = new Map(welcome.members.map((m) => [m.id, m.address]));
    const known = new Set(this.addresses());
    for (const address of this.healthByAddress.keys())
      if (!known.has(address)) this.healthByAddress.delete(address);
  }

  /** Address of the leader; null when it is not known. */
  get leaderAddress(): string | null {
    return this.members.get(this.leaderId) ?? null;
  }

  /**
   * Returns the address to try next: the one with the fewest consecutive failures. On a tie it prefers the leader, then
   * the configured endpoints, then the other members. Returns null if all are in backoff or rejected by `except`.
   */
  pick(nowMs: number, except: (address: string) => boolean): string | null {
    let best: string | null = null;
    let bestFailures = Number.POSITIVE_INFINITY;
    for (const address of this.addresses()) {
      if (except(address) || !this.mayTry(address, nowMs)) continue;
      const failures = this.healthByAddress.get(address)?.failures ?? 0;
      if (failures >= bestFailures) continue;
      best = address;
      bestFailures = failures;
    }
    return best;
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
    this.replacedSinceMs = null;
  }

  /**
   * Returns whether another cluster has replaced this client's cluster. That is certain if it responds at the addresses
   * of most members, since the rest cannot form a majority. It is also assumed if our cluster has not responded
   * anywhere for CLUSTER_REPLACED_MS, because a smaller cluster may have replaced a larger one. A replica of another
   * cluster at an address that was never ours is ignored.
   */
  isClusterReplaced(nowMs: number): boolean {
    const members = [...this.members.values()];
    const takenOver = members.filter((address) => {
      const health = this.healthByAddress.get(address);
      return health !== undefined && isWrongCluster(health.error) && nowMs - health.failedMs < FRESH_MS;
    });
    if (takenOver.length * 2 > members.length) return true;
    return this.replacedSinceMs !== null && nowMs - this.replacedSinceMs >= CLUSTER_REPLACED_MS;
  }

  /** The wrong-cluster error of an address, if that was the last result for any of them. */
  get wrongClusterError(): Error | null {
    return [...this.healthByAddress.values()].map(({ error }) => error).find(isWrongCluster) ?? null;
  }

  /** Every address with its last error, if it had one. */
  errors(): Map<string, Error | undefined> {
    return new Map(this.addresses().map((a) => [a, this.healthByAddress.get(a)?.error ?? undefined]));
  }

  private isOwnAddress(address: string): boolean {
    return this.confirmedAddresses.has(address) || [...this.members.values()].includes(address);
  }

  private addresses(): string[] {
    const leader = this.leaderAddress;
    return [...new Set([...(leader === null ? [] : [leader]), ...this.endpoints, ...this.members.values()])];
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
