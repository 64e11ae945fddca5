/** The options of a daemon after parsing and validation, with the defaults applied. options.ts produces them. */
import type { HistoryBounds } from '@kvd/replica';
import type { PaxosRole } from '@kvd/log';
import type { TlsSettings } from '../tls/tls-settings.js';
import type { InitialMember, HostPort, PeerAddress } from './addresses.js';
import type { OptionValue } from './option-table.js';

/** Fault injection for tests (the --chaos-* flags). */
export interface ChaosSettings {
  /** The probability that a Paxos role (acceptor, learner or proposer) fails, at each interval. */
  readonly failRate: number;
  readonly intervalMs: number;
  /** How long a failed role stays down. */
  readonly downMs: number;
  readonly roles: readonly PaxosRole[];
}

/** The port that serves the etcd v3 API. */
export interface EtcdOptions {
  readonly listen: HostPort;
  /** The HOST:PORT advertised to clients. */
  readonly address: string;
}

export interface KvdOptions {
  readonly id: number;
  /**
   * The initial members of the cluster (--peers), sorted by id. Null when not given, as for a replica that joins, or
   * whose data directory was used before.
   */
  readonly peers: readonly InitialMember[] | null;
  /**
   * HOST:PORT of the replicas to query for the membership, excluding this one. Null if this replica bootstraps the
   * cluster or does not need discovery.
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
  /** Host names accepted in the `Host` header of requests over loopback, in addition to the replica's own. */
  readonly allowHosts: readonly string[];
  /** Origins whose web pages may send requests to this replica (CORS). */
  readonly allowOrigins: readonly string[];
  /** Whether this replica is a witness, which votes but stores no keys. Null means as stored in the data directory. */
  readonly witness: boolean | null;
  readonly dataDirectory: string;
  /** Null without TLS. */
  readonly tls: TlsSettings | null;
  /** The period of the timer that drives heartbeats and timeouts. */
  readonly tickMs: number;
  readonly electionTimeoutMs: number;
  readonly heartbeatMs: number;
  /** Whether a member that lost its disk becomes a voter again automatically, or only by `kvctl member readmit`. */
  readonly readmit: 'auto' | 'manual';
  /** How long a leader may be much slower than the others before it transfers leadership. 0: no limit. */
  readonly slowLeaderMs: number;
  /** The name of this replica's site, or empty for none. */
  readonly site: string;
  /** How long a voter at a preferred site must be healthy before it gets leadership. */
  readonly leaderHoldDownMs: number;
  /** True if the cluster version must not rise until an operator finalizes the upgrade. */
  readonly holdUpgrade: boolean;
  /** The number of votes needed to choose a value. 0: a majority. */
  readonly acceptQuorum: number;
  /** The number of slots after which a membership change takes effect. */
  readonly alpha: number;
  /** The BOOTSTRAP_OPTIONS that were given explicitly at this start. */
  readonly bootstrapOptions: ReadonlyMap<BootstrapOption, number>;
  /** How many log slots the leader may propose at the same time. */
  readonly inFlightSlots: number;
  /** The most bytes of commands in one slot. `batchCommands` limits their number. */
  readonly batchBytes: number;
  readonly batchCommands: number;
  /** The number of applied slots that the log retains. */
  readonly snapshotSlots: number;
  /** How long, and up to what size, old revisions of keys are retained. */
  readonly history: HistoryBounds;
  readonly logLevel: OptionValue<'log-level'>;
  /** Whether to write an audit log line for each read by a client. */
  readonly logReads: boolean;
  /** Omits the deprecated metrics from /metrics. */
  readonly hideDeprecatedMetrics: boolean;
  /** For tests: the data is deleted when the replica exits. */
  readonly ephemeral: boolean;
  readonly chaos: ChaosSettings;
  /** The seed for fault injection, or null for a random one. */
  readonly chaosSeed: number | null;
}

/** Options that take effect only when a cluster is bootstrapped. */
export const BOOTSTRAP_OPTIONS = ['alpha', 'accept-quorum'] as const;
export type BootstrapOption = (typeof BOOTSTRAP_OPTIONS)[number];
