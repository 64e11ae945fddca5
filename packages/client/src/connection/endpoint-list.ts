/**
 * The list of replica addresses: those passed to connect() and those discovered from replicas. Decides which address to
 * try next, which to back off from, and whether another cluster has replaced this client's cluster. Opens no
 * connections.
 */
import { KvdError, type Welcome } from '@kvd/protocol';

const BACK_OFF_MS_MIN = 50;
const BACK_OFF_MS_MAX = 5_000;
/**
 * How long the last result for an address stays valid. While the client is searching for a replica, it retries sooner
 * than this.
 */
const FRESH_MS = 30_000;
/** If only another cluster responds for this long, this client's cluster is considered gone. */
const DISPLACED_MS = 10_000;

interface EndpointHealth {
  failures: number;
  /** Until then other addresses are tried first. */
  avoidUntilMs: number;
  error: Error | null;
  failedMs: number;
}

export class EndpointList {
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
  private displacedSinceMs: number | null = null;

  constructor(
    private readonly endpoints: readonly string[],
    private readonly random: () => number,
  ) {}

  /** Updates the members and the leader from a replica's welcome message. */
  learn(welcome: Welcome): void {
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
   * Returns the address to try next: the leader's, else a configured endpoint, else a member's. Returns null if all are
   * in backoff.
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
  failed(address: string, nowMs: number, error: Error): void {
    const standing = this.standing(address);
    const backOffMs = Math.min(BACK_OFF_MS_MAX, BACK_OFF_MS_MIN * 2 ** standing.failures);
    standing.failures++;
    standing.error = error;
    standing.failedMs = nowMs;
    if (isForeign(error) && this.isOwnAddress(address)) this.displacedSinceMs ??= nowMs;
    this.avoid(address, nowMs, backOffMs * (0.5 + this.random() / 2));
  }

  /** Called when the replica at the address responds but cannot serve requests at the moment. */
  avoid(address: string, nowMs: number, forMs: number): void {
    const standing = this.standing(address);
    standing.avoidUntilMs = Math.max(standing.avoidUntilMs, nowMs + forMs);
  }

  /** `isOurs`: the replica belongs to this client's cluster. A new replica may not belong to any cluster yet. */
  succeeded(address: string, isOurs: boolean): void {
    this.healthByAddress.delete(address);
    if (!isOurs) return;
    this.confirmedAddresses.add(address);
    this.displacedSinceMs = null;
  }

  /**
   * Returns whether another cluster has replaced this client's cluster. That is certain if it responds at the addresses
   * of most members, since the rest cannot form a majority. It is also assumed if our cluster has not responded
   * anywhere for DISPLACED_MS, because a smaller cluster may have replaced a larger one. A replica of another cluster
   * at an address that was never ours is ignored.
   */
  isDisplaced(nowMs: number): boolean {
    const members = [...this.members.values()];
    const taken = members.filter((address) => {
      const standing = this.healthByAddress.get(address);
      return standing !== undefined && isForeign(standing.error) && nowMs - standing.failedMs < FRESH_MS;
    });
    if (taken.length * 2 > members.length) return true;
    return this.displacedSinceMs !== null && nowMs - this.displacedSinceMs >= DISPLACED_MS;
  }

  /** The wrong-cluster error of an address, if that was the last result for any of them. */
  get intruder(): Error | null {
    return [...this.healthByAddress.values()].map(({ error }) => error).find(isForeign) ?? null;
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

  private standing(address: string): EndpointHealth {
    let standing = this.healthByAddress.get(address);
    if (standing === undefined) {
      standing = { failures: 0, avoidUntilMs: 0, error: null, failedMs: 0 };
      this.healthByAddress.set(address, standing);
    }
    return standing;
  }
}

function isForeign(error: Error | null): boolean {
  return error instanceof KvdError && error.code === 'KVD_WRONG_CLUSTER';
}
