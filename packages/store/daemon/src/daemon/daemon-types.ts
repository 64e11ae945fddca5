/**
 * The interface of a running daemon (the server around one replica). `DaemonPorts` are the dependencies that the
 * process running it provides, not network ports.
 */
import type { DiskWaitListener } from '@kvd/data-directory';
import type { HostClock, Replica, ReplicaStatus } from '@kvd/store-service';
import type { KvState } from '@kvd/state';
import type { JoinWaitListener, HostPort } from '@kvd/host';
import type { ExitCode } from '../process/exit-codes.js';
import type { UpgradeHandler } from '../http/http-server.js';
import type { Fields } from '../logging/fields.js';
import type { DaemonLog } from '../logging/log.js';
import type { KvdOptions } from '../options/kvd-options.js';

export interface DaemonPorts {
  readonly log: DaemonLog;
  /** The version of kvd, for /v1/status and the metrics. */
  readonly version: string;
  /** The directory of the local cluster, if kvctl runs this replica as part of one. Default: none. */
  readonly localCluster?: string;
  /** Whether the replica is embedded in a host program, which needs no port to reach it. Default: false. */
  readonly isEmbedded?: boolean;
  /** Called with the reason while startup is waiting for the disk. */
  readonly onWait?: DiskWaitListener;
  /** Called for each new problem while startup is waiting for the cluster to join. */
  readonly onJoinWait?: JoinWaitListener;
  /** Replaces the wall clock of the log in a test cluster. Default: none. */
  readonly manualClock?: ManualClockPort | undefined;
}

export interface ManualClockPort extends HostClock {
  /** Called when the replica has started. `state` is null for a witness. */
  attach(replica: Replica, state: KvState | null): void;
}

export interface Daemon {
  /** The HOST:PORT advertised to peers and clients. */
  readonly address: string;
  /** The address that it is bound to. */
  readonly listening: HostPort;
  /** Resolves with the exit code once shutdown is complete, after stop() or after a fatal failure. */
  readonly ended: Promise<ExitCode>;
  /** Why the daemon is shutting down on its own, or an empty string. */
  readonly failure: string;
  /** Whether a restart would help without operator intervention. */
  readonly shouldRestart: boolean;
  /** The options for a restart: the same ones, plus peers to join in case the replica must resync from scratch. */
  readonly restartOptions: KvdOptions;
  status(): ReplicaStatus;
  /** The response of GET /v1/status. */
  statusJson(): Fields;
  /** Serves a client that did not connect through the TCP port. */
  readonly acceptClient: UpgradeHandler;
  /** Transfers leadership, flushes, and closes everything. May be called more than once. */
  stop(): Promise<ExitCode>;
}
