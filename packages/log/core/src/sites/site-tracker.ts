/**
 * Knows the site of every replica, and the round trips between them (docs/internals/SITES.md). In a cluster with sites,
 * each replica pings all its peers once a second. A ping carries the sender's site and its own measurements, so every
 * replica knows all of them. The leader also records the sites in the configuration, so that the site of a member that
 * is down stays known.
 *
 * Nothing here affects safety.
 */
import {
  type Configuration,
  faultToleranceOf,
  type Identity,
  type Incarnation,
  type Placement,
  type ReplicaId,
} from '@kvd/paxos';
import { describeLayout, type SiteLayout, whyInvalidSite } from '@kvd/protocol';
import type { ReplicaContext } from '../replica-context.js';
import { SendTimes } from '../peers/send-times.js';
import { type MessageOf, PING_ROUND_TRIPS_MAX } from '../wire/peer-messages.js';

const PING_INTERVAL_MS = 1_000;
/** A round trip is the shortest of this many samples. The longer ones also measure queues and busy processes. */
const SAMPLES = 5;
/** Measurements are dropped when the peer has not responded for this long. */
const MEASUREMENT_TTL_MS = 5_000;
/** From this round trip on, waiting for the network costs more than an additional message. */
const WIDE_AREA_MS = 5;
const MICROSECONDS_PER_MS = 1_000;

interface PeerMeasurements {
  /** The peer's latest ping. */
  ping: MessageOf<'ping'> | null;
  /** Our latest round trips to it, in ms. */
  samples: number[];
  lastHeardTick: number;
}

export type SiteTrackerDependencies = Pick<
  ReplicaContext,
  'identity' | 'options' | 'ports' | 'node' | 'neighbors' | 'traffic' | 'slowMs' | 'toTicks'
>;

export class SiteTracker {
  /** True if this replica cannot reach a quorum without a slow network link. */
  isQuorumDistant = false;
  private readonly peers = new Map<ReplicaId, PeerMeasurements>();
  /** The sites that connected replicas have announced since they connected. */
  private readonly announcedSites = new Map<Incarnation, string>();
  private readonly sendTimes: SendTimes;
  /** The latest samples of this replica's latency for a synced write, in ms. */
  private syncSamples: number[] = [];
  private ticks = 0;
  private nextPingTick = 0;

  constructor(private readonly deps: SiteTrackerDependencies) {
    this.sendTimes = new SendTimes(deps.ports.random);
  }

  get ownSite(): string {
    return this.deps.options.site ?? '';
  }

  /** False in a cluster without sites, which sends no pings. */
  get isInUse(): boolean {
    return this.ownSite !== '' || this.placement !== undefined;
  }

  /** The sites at which the leader should be, best first. */
  get preferredSites(): readonly string[] {
    return this.placement?.preferredSites ?? [];
  }

  /** The site that the replica announces, or else the one that is recorded for it. Empty if it has none. */
  siteOf({ replicaId, incarnation }: Identity): string {
    if (incarnation === this.deps.identity.incarnation) return this.ownSite;
    const recorded = this.placement?.sites.find((entry) => entry.replicaId === replicaId);
    return this.announcedSites.get(incarnation) ?? recorded?.site ?? '';
  }

  /** The position of the replica's site in the leader preference. Lower is better; unlisted sites share the last. */
  rankOf(identity: Identity): number {
    const { preferredSites } = this;
    const index = preferredSites.indexOf(this.siteOf(identity));
    return index < 0 ? preferredSites.length : index;
  }

  /** The shorter of the round trips that two replicas measure to each other, or null if neither has a recent one. */
  readonly roundTripMs = (a: ReplicaId, b: ReplicaId): number | null => {
    const measured = [this.measuredBy(a, b), this.measuredBy(b, a)].filter((ms) => ms !== null);
    return measured.length === 0 ? null : Math.min(...measured);
  };

  /** The round trip from this replica, rounded to a tenth of a ms. Null if it has not been measured recently. */
  roundTripTo(id: ReplicaId): number | null {
    const ms = this.roundTripMs(this.deps.identity.replicaId, id);
    return ms === null ? null : Math.round(ms * 10) / 10;
  }

  /** Evaluates a configuration with the current measurements. Returns null if none of its members has a site. */
  layoutOf(configuration: Configuration): SiteLayout | null {
    const { acceptQuorum, prepareQuorum } = faultToleranceOf(configuration);
    return describeLayout({
      members: configuration.members.map((member) => ({
        id: member.replicaId,
        role: member.role,
        site: this.siteOf(member),
        syncMs: this.syncMsOf(member.replicaId),
      })),
      acceptQuorum,
      prepareQuorum,
      preferredSites: configuration.placement?.preferredSites ?? [],
      roundTripMs: this.roundTripMs,
    });
  }

  /** The members' sites as they should be recorded in the configuration. */
  sitesOf({ members }: Configuration): Placement['sites'] {
    return members
      .map((member) => ({ replicaId: member.replicaId, site: this.siteOf(member) }))
      .filter(({ site }) => site !== '');
  }

  tick(): void {
    const { toTicks, ports } = this.deps;
    this.ticks += 1;
    if (this.ticks < this.nextPingTick) return;
    this.nextPingTick = this.ticks + toTicks(PING_INTERVAL_MS);
    for (const [id, { lastHeardTick }] of this.peers)
      if (this.ticks - lastHeardTick > toTicks(MEASUREMENT_TTL_MS)) this.peers.delete(id);
    this.syncSamples = [...this.syncSamples.slice(1 - SAMPLES), this.deps.slowMs()];
    this.isQuorumDistant = this.quorumRoundTripMs() >= WIDE_AREA_MS;
    if (this.isInUse && ports.steadyMs !== undefined) this.pingAll(ports.steadyMs());
  }

  /** A peer that has just connected learns our site on the next tick. */
  onConnected(): void {
    this.nextPingTick = 0;
  }

  /** The peer may return with another site. */
  onDisconnected({ incarnation }: Identity): void {
    this.announcedSites.delete(incarnation);
  }

  onPing(from: Identity, ping: MessageOf<'ping'>): void {
    this.announcedSites.set(from.incarnation, whyInvalidSite(ping.site) === '' ? ping.site : '');
    this.heardFrom(from.replicaId).ping = ping;
    this.deps.traffic.send(from.replicaId, { type: 'pong', id: ping.id });
  }

  onPong(from: Identity, { id }: MessageOf<'pong'>): void {
    const sentMs = this.sendTimes.get(id);
    const nowMs = this.deps.ports.steadyMs?.();
    if (sentMs === undefined || nowMs === undefined) return;
    const peer = this.heardFrom(from.replicaId);
    peer.samples = [...peer.samples.slice(1 - SAMPLES), nowMs - sentMs];
  }

  private get placement(): Placement | undefined {
    return this.deps.node.configurations.latest?.configuration.placement;
  }

  private pingAll(nowMs: number): void {
    const { neighbors, traffic, identity } = this.deps;
    const roundTrips = [...this.peers.keys()].slice(0, PING_ROUND_TRIPS_MAX).flatMap((replicaId) => {
      const ms = this.measuredBy(identity.replicaId, replicaId);
      return ms === null ? [] : [{ replicaId, microseconds: Math.round(ms * MICROSECONDS_PER_MS) }];
    });
    const ping = {
      type: 'ping',
      id: this.sendTimes.add(nowMs),
      site: this.ownSite,
      syncMicroseconds: Math.round(this.syncMsOf(identity.replicaId) * MICROSECONDS_PER_MS),
      roundTrips,
    } as const;
    for (const id of neighbors.ids) traffic.send(id, ping);
  }

  private heardFrom(id: ReplicaId): PeerMeasurements {
    const peer = this.peers.get(id) ?? { ping: null, samples: [], lastHeardTick: 0 };
    peer.lastHeardTick = this.ticks;
    this.peers.set(id, peer);
    return peer;
  }

  private measuredBy(from: ReplicaId, to: ReplicaId): number | null {
    if (from === this.deps.identity.replicaId) {
      const samples = this.peers.get(to)?.samples ?? [];
      return samples.length === 0 ? null : Math.min(...samples);
    }
    const reported = this.peers.get(from)?.ping?.roundTrips.find(({ replicaId }) => replicaId === to);
    return reported === undefined ? null : reported.microseconds / MICROSECONDS_PER_MS;
  }

  /** Each replica reports the median of its samples, because a single stall says nothing about the next write. */
  syncMsOf(id: ReplicaId): number {
    const { syncSamples } = this;
    if (id === this.deps.identity.replicaId)
      return syncSamples.toSorted((a, b) => a - b)[Math.floor((syncSamples.length - 1) / 2)] ?? 0;
    return (this.peers.get(id)?.ping?.syncMicroseconds ?? 0) / MICROSECONDS_PER_MS;
  }

  /** The round trip to the farthest member of the nearest phase-2 quorum, or 0 if that is unknown. */
  private quorumRoundTripMs(): number {
    const { node, identity } = this.deps;
    const configuration = node.configurations.latest?.configuration;
    if (configuration === undefined || this.peers.size === 0) return 0;
    const roundTrips = configuration.members
      .filter(({ role }) => role !== 'learner')
      .flatMap(({ replicaId }) =>
        replicaId === identity.replicaId ? 0 : (this.measuredBy(identity.replicaId, replicaId) ?? []),
      );
    return roundTrips.sort((a, b) => a - b)[faultToleranceOf(configuration).acceptQuorum - 1] ?? 0;
  }
}
