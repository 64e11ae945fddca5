/**
 * Chooses the link for stale reads: that to the nearest healthy replica. It is the connector's active link unless
 * another is clearly nearer, so a client on a local network keeps a single connection.
 *
 * A *probe* is a link that is opened to find out how near a replica is. Probing starts with the first stale read, and
 * covers only the replicas that may be better than the chosen one. It has no timer: it advances while stale reads or
 * watches use the link. The choice affects only latency. Every replica keeps the bounds of a read (revision-floor.ts).
 */
import { isNearer, LOCAL_MS } from './distance.js';
import type { EndpointList } from './endpoint-list.js';
import { NO_PROGRESS_MS, type ReplicaLink } from './replica-link.js';

export interface NearestReplicaHost<Link> {
  readonly links: ReadonlySet<Link>;
  hasLinkTo(address: string): boolean;
  readonly endpointList: EndpointList;
  activeLink(): Link | null;
  probe(address: string, nowMs: number): void;
  /** `resendOutstanding`: the previous link is unhealthy, so its stale reads must be sent again. */
  onChosen(link: Link, resendOutstanding: boolean): void;
}

/** While the link is in use, the choice is reviewed this often. */
const REVIEW_MS = 100;
/** How long a new link may take to show that it is local, before other replicas are probed. */
const MEASURING_GRACE_MS = 25;
/** The first stale read waits for the probes for about one round trip of the link at hand, within these limits. */
const HOLD_MS_MIN = 75;
const HOLD_MS_MAX = 250;
/** Reads move only to a replica that was heard from this recently, because an idle link may lead to a lost site. */
const HEARD_MS = 1_000;
/** The delay before an address is probed again. It doubles each time, up to a limit that is lower for a near replica. */
const PROBE_MS_MIN = 500;
const NEAR_PROBE_MS_MAX = 4_000;
const PROBE_MS_MAX = 60_000;
const PROBES_MAX = 8;

export class NearestReplica<Link extends ReplicaLink> {
  /** Null until the first stale read, and while no link is open. */
  private chosen: Link | null = null;
  private chosenMs = 0;
  private isWanted = false;
  /** Until this time, the first stale reads wait for the probes. 0 afterward. */
  private holdUntilMs = 0;
  /** Since when the chosen link has been unhealthy, or null. */
  private unhealthySinceMs: number | null = null;
  private nextReviewMs = 0;
  private readonly probeSchedule = new Map<string, { readonly count: number; readonly nextMs: number }>();

  constructor(
    private readonly host: NearestReplicaHost<Link>,
    private readonly hintedSite: string,
  ) {}

  /** The link for stale reads, or null while they must wait. */
  get link(): Link | null {
    return this.holdUntilMs > 0 ? null : this.chosen;
  }

  get isHolding(): boolean {
    return this.holdUntilMs > 0;
  }

  /** Called before each stale read, and periodically while watches use the link. */
  onUse(nowMs: number): void {
    if (!this.isWanted) {
      this.isWanted = true;
      const roundTripMs = this.host.activeLink()?.roundTripMs ?? 0;
      this.holdUntilMs = nowMs + Math.min(HOLD_MS_MAX, HOLD_MS_MIN + roundTripMs);
    }
    if (nowMs < this.nextReviewMs) return;
    this.nextReviewMs = nowMs + REVIEW_MS;
    this.review(nowMs, true);
  }

  /** Must be called before the operations of a closed link are sent again. */
  onLinkClosed(link: Link): void {
    if (link !== this.chosen) return;
    this.chosen = null;
    this.nextReviewMs = 0;
  }

  /** Whether a link is, or may become, the one for stale reads. */
  needs(link: Link, nowMs: number): boolean {
    if (link === this.chosen) return true;
    if (link.purpose !== 'probe' || (this.chosen !== null && this.isIdeal(this.chosen, nowMs))) return false;
    return link.welcome === null || link.isMeasuring(nowMs);
  }

  /** Chooses among the open links. With `mayProbe`, also opens links to replicas that may be better. */
  review(nowMs: number, mayProbe = false): void {
    if (!this.isWanted) return;
    const before = this.link;
    if (this.chosen !== null && this.isStuck(this.chosen, nowMs)) this.chosen.avoidForReads(nowMs);
    const wasHealthy = this.chosen !== null && this.isHealthy(this.chosen, nowMs);
    this.unhealthySinceMs = wasHealthy ? null : (this.unhealthySinceMs ?? nowMs);
    const best = this.choose(nowMs);
    if (best !== this.chosen) {
      this.chosen = best;
      this.chosenMs = nowMs;
      this.unhealthySinceMs = null;
    }
    if (best !== null && (mayProbe || this.isHolding)) this.probe(best, nowMs);
    if (this.isHolding && !this.shouldHold(nowMs)) this.holdUntilMs = 0;
    const { link } = this;
    if (link !== null && link !== before) this.host.onChosen(link, !wasHealthy);
  }

  private choose(nowMs: number): Link | null {
    const { chosen } = this;
    const active = this.host.activeLink();
    let best = chosen ?? active;
    for (const link of this.host.links) {
      if (link.welcome === null || link === best || !this.isHealthy(link, nowMs)) continue;
      if (best !== null && !this.isBetter(link, best, active, nowMs)) continue;
      const heardSinceMs = Math.max(nowMs - HEARD_MS, this.unhealthySinceMs ?? 0);
      if (chosen === null || link.heardMs >= heardSinceMs) best = link;
      else link.ping();
    }
    return best;
  }

  private isBetter(link: Link, best: Link, active: Link | null, nowMs: number): boolean {
    if (!this.isHealthy(best, nowMs) || isNearer(link, best, this.hintedSite)) return true;
    return link === active && !isNearer(best, link, this.hintedSite);
  }

  private isHealthy(link: Link, nowMs: number): boolean {
    return link.servesReads(nowMs) && !link.isCutOff(nowMs);
  }

  private isStuck(link: Link, nowMs: number): boolean {
    const overdueMs = nowMs - NO_PROGRESS_MS;
    if (Math.max(link.lastProgressMs, this.chosenMs) > overdueMs) return false;
    return link.hasStaleReadSince(overdueMs);
  }

  /** Whether no other replica can be better. */
  private isIdeal(link: Link, nowMs: number): boolean {
    return this.isHealthy(link, nowMs) && this.isNearest(link);
  }

  private isNearest({ roundTripMs, site }: Link): boolean {
    const { hintedSite } = this;
    return roundTripMs <= LOCAL_MS && (site === hintedSite || !this.host.endpointList.hasSite(hintedSite));
  }

  private shouldHold(nowMs: number): boolean {
    const { chosen } = this;
    if (chosen === null || nowMs >= this.holdUntilMs) return false;
    if (chosen.servesReads(nowMs) && this.isNearest(chosen)) return false;
    if (this.isTooNewToJudge(chosen, nowMs)) return true;
    return [...this.host.links].some((link) => link !== chosen && this.needs(link, nowMs));
  }

  private isTooNewToJudge(link: Link, nowMs: number): boolean {
    return link.isMeasuring(nowMs) && nowMs - link.welcomedMs < MEASURING_GRACE_MS;
  }

  private probe(chosen: Link, nowMs: number): void {
    const { endpointList, links } = this.host;
    const isHealthy = this.isHealthy(chosen, nowMs);
    if (isHealthy) this.probeSchedule.delete(chosen.address);
    if (this.isIdeal(chosen, nowMs) || this.isTooNewToJudge(chosen, nowMs)) return;
    const linkedIds = new Set([...links].map((link) => link.welcome?.replicaId));
    const candidates = endpointList.readableAddresses(linkedIds).filter((address) => {
      if (this.host.hasLinkTo(address) || !endpointList.mayTry(address, nowMs)) return false;
      if (nowMs < (this.probeSchedule.get(address)?.nextMs ?? 0)) return false;
      // An unmeasured replica is assumed to be as near as possible.
      const distance = endpointList.distanceOf(address, nowMs) ?? {
        roundTripMs: 0,
        site: endpointList.siteOf(address),
      };
      return !isHealthy || isNearer(distance, chosen, this.hintedSite);
    });
    // While a replica that is expected to be near remains to be tried, no other site is probed.
    const isExpectedNear = (address: string): boolean =>
      (this.hintedSite !== '' && endpointList.siteOf(address) === this.hintedSite) ||
      (endpointList.distanceOf(address, nowMs)?.roundTripMs ?? Number.POSITIVE_INFINITY) <= LOCAL_MS;
    const dialing = [...links].filter((link) => link.purpose === 'probe' && link.welcome === null);
    const near = candidates.filter(isExpectedNear);
    const isAwaitingNear = dialing.some(
      (link) => isExpectedNear(link.address) && nowMs - link.openedMs < HOLD_MS_MAX,
    );
    const addresses = near.length > 0 || isAwaitingNear ? near : candidates;
    for (const address of addresses.slice(0, Math.max(0, PROBES_MAX - dialing.length))) {
      const count = this.probeSchedule.get(address)?.count ?? 0;
      const delayMs = Math.min(
        PROBE_MS_MIN * 2 ** count,
        isExpectedNear(address) ? NEAR_PROBE_MS_MAX : PROBE_MS_MAX,
      );
      this.probeSchedule.set(address, { count: count + 1, nextMs: nowMs + delayMs });
      this.host.probe(address, nowMs);
    }
  }
}
