/**
 * The connected replicas, by id and incarnation, and the addresses at which replicas are reached. One id may be
 * connected in several incarnations: a replica returned without its disk before its old connection was seen to close,
 * or a second process was started.
 */
import type { Configuration, Identity, Incarnation, Member, ReplicaId } from '@kvd/paxos';
import type { ReplicaOptions } from '../api.js';
import type { PeerAddresses } from '../ports.js';

export interface Neighbor {
  readonly identity: Identity;
  /** The HOST:PORT that the replica advertises. */
  readonly address: string;
  /** The highest cluster version that the replica supports. */
  readonly level: number;
  /** The number of open connections from this incarnation. */
  links: number;
}

/** The address options given at this start. */
type AddressOptions = Pick<ReplicaOptions, 'address' | 'founding' | 'contacts' | 'elsewhere' | 'dial'>;

export class Neighbors {
  private readonly connected = new Map<Incarnation, Neighbor>();
  /** The latest configuration that a witness has referred us to. Our own log may not contain it yet. */
  private referral: Configuration | null = null;

  /** `before` is the latest configuration in the log at startup. */
  constructor(
    private readonly self: Identity,
    private readonly told: AddressOptions,
    private readonly before: Configuration | undefined,
  ) {}

  onConnected(identity: Identity, address: string, level: number): void {
    const links = (this.connected.get(identity.incarnation)?.links ?? 0) + 1;
    this.connected.set(identity.incarnation, { identity, address, level, links });
  }

  /** Returns true if this was the last connection with the replica. */
  onDisconnected({ incarnation }: Identity): boolean {
    const neighbor = this.connected.get(incarnation);
    if (!neighbor) return false;
    neighbor.links -= 1;
    if (neighbor.links > 0) return false;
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

  of(id: ReplicaId): Neighbor[] {
    return this.all.filter(({ identity }) => identity.replicaId === id);
  }

  has(id: ReplicaId): boolean {
    return this.of(id).length > 0;
  }

  with({ replicaId, incarnation }: Identity): Neighbor | undefined {
    const neighbor = this.connected.get(incarnation);
    return neighbor?.identity.replicaId === replicaId ? neighbor : undefined;
  }

  /** Connected replicas that the configuration does not list. */
  strangers(configuration: Configuration | undefined): Neighbor[] {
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
   * The address that others should use for a member: the one that it advertises, or else the one given at this start,
   * until the log has a newer one.
   */
  addressOf(member: Member): string {
    const { replicaId, incarnation, address } = member;
    if (incarnation === this.self.incarnation) return this.told.address;
    const live = this.with(member) ?? this.of(replicaId).at(-1);
    const written = this.before?.members.find((each) => each.replicaId === replicaId)?.address;
    const told = written === address ? this.told.contacts?.find(({ id }) => id === replicaId) : undefined;
    return (live ?? told ?? member).address;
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
  wanted(configuration: Configuration | undefined): PeerAddresses[] {
    const { founding, contacts = [], elsewhere = [], dial = [] } = this.told;
    const addressesById = new Map<ReplicaId, string[]>();
    const add = (id: ReplicaId, ...addresses: string[]): void =>
      void addressesById.set(id, [...(addressesById.get(id) ?? []), ...addresses]);
    const { referral } = this;
    const later = referral !== null && isLater(referral, configuration) ? referral.members : [];
    for (const member of [...later, ...(configuration?.members ?? [])])
      add(member.replicaId, this.addressOf(member), member.address);
    if (!configuration) for (const { id, address } of founding ?? []) add(id, address);
    // A replica that is not a member, or was offline for a long time, may be able to learn the members only from its
    // contacts, for instance if all members are new.
    const hasLearned =
      configuration !== undefined &&
      isLater(configuration, this.before) &&
      configuration.members.some(({ incarnation }) => incarnation === this.self.incarnation);
    for (const { id, address } of contacts) if (addressesById.has(id) || !hasLearned) add(id, address);
    for (const { identity, address } of this.strangers(configuration)) add(identity.replicaId, address);
    addressesById.delete(this.self.replicaId);
    return [...addressesById].map(([id, known]) => {
      const only = dial.find((each) => each.id === id);
      const [address = '', ...others] = only ? [only.address] : new Set([...known, ...elsewhere]);
      return { id, address, others };
    });
  }
}

/** Each configuration records the slot of its predecessor. */
function isLater({ replaces }: Configuration, than: Configuration | null | undefined): boolean {
  return !than || replaces > than.replaces;
}
