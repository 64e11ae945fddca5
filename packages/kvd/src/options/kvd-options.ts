/** The options of a daemon after parsing and validation, with the defaults applied. options.ts produces them. */
import type { HistoryBounds, PaxosRole } from '@kvd/replica';
import type { TlsSettings } from '../tls/tls-settings.js';
import type { FoundingMember, HostPort, PeerAddress } from './addresses.js';
import type { OptionValue } from './option-table.js';

export interface ChaosSettings {
  /** The probability that a Paxos role (acceptor, learner or proposer) fails, at each interval. */
  readonly failRate: number;
  readonly intervalMs: number;
  readonly downMs: number;
  readonly roles: readonly PaxosRole[];
}

export interface EtcdOptions {
  readonly listen: HostPort;
  /** The HOST:PORT advertised to clients. */
  readonly address: string;
}

export interface KvdOptions {
  readonly id: number;
  /**
   * The founding members, sorted by id. Null when not given, as for a replica that joins, or whose data
   * directory was used before.
   */
  readonly peers: readonly FoundingMember[] | null;
  /**
   * HOST:PORT of the replicas to query for the membership, excluding this one. Null if this replica founds the cluster
   * or does not need discovery.
   */
  readonly join: readonly string[] | null;
  /** The address to bind, or null for this replica's own address. */
  readonly listen: HostPort | null;
  /** This replica's HOST:PORT as given at this start, or null to use the stored one. */
  readonly address: string | null;
  /** Where to serve the etcd API, or null if it is disabled. */
  readonly etcd: EtcdOptions | null;
  /** Addresses of other replicas that override those in the log. */
  readonly dialOverrides: readonly PeerAddress[];
  /** Host names accepted in requests over loopback, in addition to the replica's own. */
  readonly allowHosts: readonly string[];
  /** Origins whose pages may use this replica. */
  readonly allowOrigins: readonly string[];
  /** Whether this replica is a witness, which votes but stores no keys. Null means as stored in the data directory. */
  readonly witness: boolean | null;
  readonly dataDirectory: string;
  /** Null without TLS. */
  readonly tls: TlsSettings | null;
  readonly tickMs: number;
  readonly electionTimeoutMs: number;
  readonly heartbeatMs: number;
  /** How members that lost their disk are readmitted. */
  readonly readmit: 'auto' | 'manual';
  /** How long a leader may be much slower than the others before it transfers leadership. 0: no limit. */
  readonly slowLeaderMs: number;
  /** The number of votes needed to choose a value. 0: a majority. */
  readonly acceptQuorum: number;
  /** The number of slots after which a membership change takes effect. */
  readonly alpha: number;
  /** The FOUNDING_OPTIONS that were given explicitly at this start. */
  readonly foundingOptions: ReadonlyMap<FoundingOption, number>;
  readonly inFlightSlots: number;
  readonly batchBytes: number;
  readonly batchCommands: number;
  /** The number of applied slots that the log retains. */
  readonly snapshotSlots: number;
  readonly history: HistoryBounds;
  readonly logLevel: OptionValue<'log-level'>;
  readonly logReads: boolean;
  /** For tests: the data is deleted when the replica exits. */
  readonly ephemeral: boolean;
  readonly chaos: ChaosSettings;
  /** The seed for fault injection, or null for a random one. */
  readonly chaosSeed: number | null;
}

/** Options that take effect only when a cluster is founded. */
export const FOUNDING_OPTIONS = ['alpha', 'accept-quorum'] as const;
export type FoundingOption = (typeof FOUNDING_OPTIONS)[number];
