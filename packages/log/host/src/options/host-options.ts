/** The options that kvd and kvd/log share, after parsing and validation, with the defaults applied. */
import type { TlsSettings } from '../tls/tls-settings.js';
import type { InitialMember, HostPort, PeerAddress } from '../addresses.js';
import type { LOG_LEVELS } from './host-option-table.js';
import type { OptionNamer } from '../option-names.js';

export interface HostOptions {
  /** Names an option in a message. */
  readonly nameOf: OptionNamer;
  readonly id: number;
  /**
   * The initial members of the cluster (--peers), sorted by id. Null when not given, as for a replica that joins, or
   * whose data directory was used before.
   */
  readonly peers: readonly InitialMember[] | null;
  /** The addresses in --peers, also where it does not name the initial members. */
  readonly peerAddresses: readonly PeerAddress[];
  /**
   * HOST:PORT of the replicas to query for the membership, excluding this one. Null if this replica bootstraps the
   * cluster or does not need discovery.
   */
  readonly join: readonly string[] | null;
  /** True if an empty directory becomes a cluster of one without `peers` and `join`, as in a program. The daemon refuses it. */
  readonly foundsByDefault: boolean;
  /** The address to bind, or null for this replica's own address. */
  readonly listen: HostPort | null;
  /** This replica's HOST:PORT as given at this start, or null to use the stored one. */
  readonly address: string | null;
  /** Addresses of other replicas that override those in the log. */
  readonly dialOverrides: readonly PeerAddress[];
  /** Host names accepted in the `Host` header of requests without TLS, in addition to the replica's own. */
  readonly allowHosts: readonly string[];
  /** Whether this replica is a witness, which votes but stores no state. Null means as stored in the data directory. */
  readonly witness: boolean | null;
  readonly dataDirectory: string;
  /** Null without TLS. */
  readonly tls: TlsSettings | null;
  /** Turns off protected mode. */
  readonly insecure: boolean;
  /** The period of the timer that drives heartbeats and timeouts. */
  readonly tickMs: number;
  readonly electionTimeoutMs: number;
  readonly heartbeatMs: number;
  /** How long a leader may be much slower than the others before it transfers leadership. 0: no limit. */
  readonly slowLeaderMs: number;
  /** The name of this replica's site, or empty for none. */
  readonly site: string;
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
  readonly scrubIntervalMs: number;
  readonly logLevel: (typeof LOG_LEVELS)[number];
}

/** Options that take effect only when a cluster is bootstrapped. */
export const BOOTSTRAP_OPTIONS = ['alpha', 'accept-quorum'] as const;
export type BootstrapOption = (typeof BOOTSTRAP_OPTIONS)[number];
