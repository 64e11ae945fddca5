/**
 * What the components of a daemon (the server around one replica) are built from, and how they call back into the
 * daemon.
 */
import type { HostClock, Trace } from '@kvd/store-service';
import type { KvState } from '@kvd/state';
import type { HostPort, Certificates, ProtectedMode } from '@kvd/host';
import type { ExitCode } from '../process/exit-codes.js';
import type { EtcdListener } from '../etcd/etcd-listener.js';
import type { DaemonInfo } from '../http/routes/admin-routes.js';
import type { KvdOptions } from '../options/kvd-options.js';
import type { DataDirectory } from '../storage/daemon-directory.js';

/** Everything that is known once the data directory is open. */
export interface DaemonContext {
  readonly options: KvdOptions;
  readonly directory: DataDirectory;
  /** Null for a witness, a member that votes but keeps no keys. */
  readonly state: KvState | null;
  /** Null without TLS. */
  readonly certificates: Certificates | null;
  readonly protectedMode: ProtectedMode;
  readonly trace: Trace;
  /** Writes a log line. Short for `trace.event`; unrelated to the Paxos log. */
  readonly log: Trace['event'];
  /** The version of kvd. */
  readonly version: string;
  /** The directory of the development cluster (`kvctl cluster`) that this replica is part of. Empty otherwise. */
  readonly localCluster: string;
  /** Null except in a test cluster with a manual clock. */
  readonly manualClock: HostClock | null;
  readonly lifecycle: Lifecycle;
}

/** The parts of the daemon's lifecycle that components observe or trigger. daemon.ts implements it. */
export interface Lifecycle {
  /** The address that the port is bound to. */
  listening(): HostPort;
  /** Null if the etcd API is disabled or not yet started. */
  etcd(): EtcdListener | null;
  info(): DaemonInfo;
  isStopping(): boolean;
  /** Called when the leader, the members or the readiness have changed. */
  onChange(): void;
  /** Shuts down after a fatal failure. */
  shutDownAfterFailure(reason: string, exitCode: ExitCode): void;
  /** Records whether a restart after the shutdown would help. */
  setShouldRestart(shouldRestart: boolean): void;
}

/**
 * Returns components that are created after the one that receives this function. Call it only inside a callback: no
 * such callback runs before the replica is started.
 */
export type Later<T> = () => T;
