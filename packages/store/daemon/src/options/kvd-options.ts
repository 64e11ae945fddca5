/** The options of a daemon after parsing and validation, with the defaults applied. options.ts produces them. */
import type { HistoryBounds } from '@kvd/store-service';
import type { PaxosRole } from '@kvd/log-core';
import type { HostPort, HostOptions } from '@kvd/host';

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

export interface KvdOptions extends HostOptions {
  /** Where to serve the etcd API, or null if it is disabled. */
  readonly etcd: EtcdOptions | null;
  /** Origins whose web pages may send requests to this replica (CORS). */
  readonly allowOrigins: readonly string[];
  /** Whether a member that lost its disk becomes a voter again automatically, or only by `kvctl member readmit`. */
  readonly readmit: 'auto' | 'manual';
  /** How long a voter at a preferred site must be healthy before it gets leadership. */
  readonly leaderHoldDownMs: number;
  /** True if the cluster version must not rise until an operator finalizes the upgrade. */
  readonly holdUpgrade: boolean;
  /** How long, and up to what size, old revisions of keys are retained. */
  readonly history: HistoryBounds;
  /** Whether to write an audit log line for each read by a client. */
  readonly logReads: boolean;
  /** For tests: the data is deleted when the replica exits. */
  readonly ephemeral: boolean;
  readonly chaos: ChaosSettings;
  /** The seed for fault injection, or null for a random one. */
  readonly chaosSeed: number | null;
}
