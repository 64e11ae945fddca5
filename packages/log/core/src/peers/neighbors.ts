/**
 * Tracks which replicas are connected to this one (its neighbors), and computes which addresses to dial.
 *
 * An incarnation is the id of a replica's data directory. One replica id may be connected in several incarnations: the
 * replica returned with a new disk before its old connection was seen to close, or a second process was started. A
 * configuration is a member list from the log, with each member's address.
 */
import type { Configuration, Identity, Incarnation, Member, ReplicaId } from '@kvd/paxos';
import type { LogOptions } from '../api.js';
import type { PeerAddresses } from '../ports.js';

export interface Neighbor {
  readonly identity: Identity;
  /** The HOST:PORT that the replica advertises. */
  readonly address: string;
  /** The highest cluster version that the replica supports. */
  readonly supportedVersion: number;
  /** True if it was started with --hold-upgrade. */
  readonly holdsUpgrade: boolean;
  /** The number of open connections from this incarnation. */
  connections: number;
}

/**
 * The addresses given when this process started: its own (`address`), those of the initial members of a new cluster
 * (`initialMembers`), and those of replicas that may know the current members (`seedPeers`). `fallbackAddresses` are
 * tried for any peer. An entry in `dialOverrides` replaces all other addresses of its peer.
 */
type AddressOptions = Pick<
  LogOptions,
  'address' | 'initialMembers' | 'seedPeers' | 'fallbackAddresses' | 'dialOverrides'
>;

export class Neighbors {
  /** The cluster version that the latest process with each id has supported, whether or not it is still connected. */
  readonly lastVersions = new Map<ReplicaId, number>();
  private readonly connected = new Map<Incarnation, Neighbor>();
  /**
   * The latest configuration that a witness (a voter without state) has sent us, so that we can find members
   * to catch up from. Our own log may not contain it yet.
   */
  private referral: Configuration | null = null;

  /** `startupConfiguration` is the latest configuration in the log at startup. */
  constructor(
    private readonly self: Identity,
    private readonly options: AddressOptions,
    private readonly startupConfiguration: Configuration | undefined,
  ) {}

  onConnected(identity: Identity, address: string, supportedVersion: number, holdsUpgrade = false): void {
    const connections = (this.connected.get(identity.incarnation)?.connections ?? 0) + 1;
    this.lastVersions.set(identity.replicaId, supportedVersion);
    this.connected.set(identity.incarnation, {
      identity,
      address,
      supportedVersion,
      holdsUpgrade,
      connections,
    });
  }

  /** Returns true if this was the last connection with the replica. */
  onDisconnected({ incarnation }: Identity): boolean {
    const neighbor = this.connected.get(incarnation);
    if (!neighbor) return false;
    neighbor.connections -= 1;
    if (neighbor.connections > 0) return false;
    this.connected.delete(incarnation);
    return true;
  }

  get all(): Neighbor[] {
    return [...this.connected.values()];
  }

  get ids(): ReplicaId[] {
    return [...new Set(this.all.map(({ identity }) => identity.replicaId))].filter(
      (id) => id !== this.self.replicaId,
    );
  }

  withId(id: ReplicaId): Neighbor[] {
    return this.all.filter(({ identity }) => identity.replicaId === id);
  }

  has(id: ReplicaId): boolean {
    return this.withId(id).length > 0;
  }

  /** The highest cluster version that every process with this id supports, or null if none is connected. */
  versionOf(id: ReplicaId): number | null {
    const versions = this.withId(id).map(({ supportedVersion }) => supportedVersion);
    return versions.length === 0 ? null : Math.min(...versions);
  }

  find({ replicaId, incarnation }: Identity): Neighbor | undefined {
    const neighbor = this.connected.get(incarnation);
    return neighbor?.identity.replicaId === replicaId ? neighbor : undefined;
  }

  /** Connected replicas that the configuration does not list. */
  nonMembers(configuration: Configuration | undefined): Neighbor[] {
    const members = configuration?.members ?? [];
    return this.all.filter(
      ({ identity }) =>
        identity.replicaId !== this.self.replicaId &&
        !members.some(
          ({ replicaId, incarnation }) =>
            replicaId === identity.replicaId && incarnation === identity.incarnation,
        ),
    );
  }

  /**
   * The best known address of a member. In order of preference: the one that it advertises on a live connection; the
   * one in `seedPeers`, unless the log has changed its address since startup; the one in the configuration.
   */
  addressOf(member: Member): string {
    const { replicaId, incarnation, address } = member;
    if (incarnation === this.self.incarnation) return this.options.address;
    const neighbor = this.find(member) ?? this.withId(replicaId).at(-1);
    const addressAtStartup = this.startupConfiguration?.members.find(
      (listed) => listed.replicaId === replicaId,
    )?.address;
    const seedPeer =
      addressAtStartup === address ? this.options.seedPeers?.find(({ id }) => id === replicaId) : undefined;
    return (neighbor ?? seedPeer ?? member).address;
  }

  /** Returns true if the configuration is later than the previous referral. */
  onReferral(configuration: Configuration): boolean {
    if (!isLater(configuration, this.referral)) return false;
    this.referral = configuration;
    return true;
  }

  /**
   * The replicas to dial, with their possible addresses: the members, or replicas that may know them, and every replica
   * that has connected to us, so that it can be sent responses.
   */
  peersToDial(configuration: Configuration | undefined): PeerAddresses[] {
    const { fallbackAddresses = [], dialOverrides = [] } = this.options;
    const addressesById = this.addressesOfMembers(configuration);
    for (const { identity, address } of this.nonMembers(configuration))
      addressesById.set(identity.replicaId, [...(addressesById.get(identity.replicaId) ?? []), address]);
    addressesById.delete(this.self.replicaId);
    return [...addressesById].map(([id, addresses]) => {
      const override = dialOverrides.find((entry) => entry.id === id);
      const [address = '', ...fallbacks] = override
        ? [override.address]
        : new Set([...addresses, ...fallbackAddresses]);
      return { id, address, fallbacks };
    });
  }

  /**
   * Every address at which a member may be. `configurations` are the one in force and the later ones: a member that is
   * being removed still votes (rule M1 of MEMBERSHIP.md).
   */
  memberAddresses(configurations: readonly Configuration[]): string[] {
    return [
      ...configurations.flatMap(({ members }) => members.map(({ address }) => address)),
      ...[...this.addressesOfMembers(configurations.at(-1)).values()].flat(),
      ...(this.options.fallbackAddresses ?? []),
    ];
  }

  /** The possible addresses of the members, and of replicas that may know them, the most likely one first. */
  private addressesOfMembers(configuration: Configuration | undefined): Map<ReplicaId, string[]> {
    const { initialMembers, seedPeers = [] } = this.options;
    const addressesById = new Map<ReplicaId, string[]>();
    const add = (id: ReplicaId, ...addresses: string[]): void =>
      void addressesById.set(id, [...(addressesById.get(id) ?? []), ...addresses]);
    const { referral } = this;
    const referredMembers = referral !== null && isLater(referral, configuration) ? referral.members : [];
    for (const member of [...referredMembers, ...(configuration?.members ?? [])])
      add(member.replicaId, this.addressOf(member), member.address);
    if (!configuration) for (const { id, address } of initialMembers ?? []) add(id, address);
    // A replica that is not a member, or was offline for a long time, may be able to learn the members only from its
    // seed peers. So seed peers that are not members are dialed until we learn a newer configuration that lists us.
    const hasLearnedMembers =
      configuration !== undefined &&
      isLater(configuration, this.startupConfiguration) &&
      configuration.members.some(({ incarnation }) => incarnation === this.self.incarnation);
    for (const { id, address } of seedPeers)
      if (addressesById.has(id) || !hasLearnedMembers) add(id, address);
    return addressesById;
  }
}

/** Compares two configurations by `replaces`, the slot of their predecessor. Any is later than none. */
function isLater({ replaces }: Configuration, than: Configuration | null | undefined): boolean {
  return !than || replaces > than.replaces;
}
