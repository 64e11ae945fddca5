/**
 * The lifecycle of a daemon, the server around one replica (its stores, listeners and background tasks): the order of
 * its startup and of its shutdown. components.ts creates its parts. Several daemons can run in one process: nothing
 * here is global, and nothing exits the process (run-program.ts does).
 *
 * The `mesh` is the set of connections to the other replicas. An archiver (`kvctl archive run`) copies the Paxos log to
 * a backup, and the log retains the entries that an archiver still lacks. `DaemonPorts` are injected
 * dependencies, not TCP ports.
 */
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { ANY_TOKEN, INTERNAL_TOKEN } from '@kvd/store-protocol';
import type { ReplicaStatus, Trace } from '@kvd/store-service';
import { KvState } from '@kvd/state';
import { DURABILITY } from '@kvd/storage';
import {
  badUsage,
  bindPort,
  Certificates,
  every,
  givenListenAddressOf,
  type HostPort,
  isLoopback,
  NO_ADDRESS,
  parseAddress,
  persistLogReaders,
  ProtectedMode,
  startupPeersOf,
  systemClock,
  type Timer,
  warnAndPrint,
  withTimeout,
} from '@kvd/host';
import { EXIT, type ExitCode } from '../process/exit-codes.js';
import { watchAdminRecovery } from '../auth/admin-recovery.js';
import type { EtcdListener } from '../etcd/etcd-listener.js';
import { watchOpenFiles } from '../flow-control/open-files.js';
import type { UpgradeHandler } from '../http/http-server.js';
import { type DaemonInfo, statusJson } from '../http/routes/admin-routes.js';
import { StartupListener } from '../http/startup-listener.js';
import type { Fields } from '../logging/fields.js';
import { traceTo } from '../logging/log.js';
import { exposureWarningOf, worldAccessWarning } from '../network/exposure.js';
import { loopbackOnlyWarning } from '../network/loopback-only.js';
import { welcomeOf } from '../network/welcome.js';
import type { KvdOptions } from '../options/kvd-options.js';
import { scheduleGarbageCollection } from '../process/gc-scheduler.js';
import { globalPackageOf } from '../process/global-installation.js';
import { type DataDirectory, openDataDirectory } from '../storage/daemon-directory.js';
import { type Components, createComponents } from './components.js';
import type { DaemonContext, Lifecycle } from './context.js';
import type { Daemon, DaemonPorts } from './daemon-types.js';
import { openEtcdListener } from './create-etcd-listener.js';

/** The placeholder listen address of a replica that has no port. */
const NOT_LISTENING: HostPort = { host: '127.0.0.1', port: 0 };

/** How long a connection that was admitted for its token stays open after authentication has been disabled. */
const PROTECTION_SWEEP_MS = 1_000;

/** Timeouts of the shutdown steps. */
const LEADERSHIP_TRANSFER_MS = 2_000;
const DRAIN_MS = 500;
const CLOSE_CONNECTIONS_MS = 1_000;
const CLOSE_STORES_MS = 1_500;

/**
 * Starts a daemon. Resolves once it accepts requests: the data directory is open and verified, and the port is bound.
 * There need not be a quorum.
 *
 * @throws StartError with the exit code. Nothing is left open in that case.
 */
export async function startDaemon(options: KvdOptions, ports: DaemonPorts): Promise<Daemon> {
  const trace = traceTo(ports.log.logger);
  const certificates = options.tls === null ? null : new Certificates(options.tls);
  const protectedMode = new ProtectedMode(options, certificates);
  // Binding checks these too, but by then the directory has been created.
  await protectedMode.checkAddress(givenListenAddressOf(options));
  await protectedMode.checkAddress(options.etcd?.listen ?? null);
  await certificates?.loadRevocations();
  // Opening may take long, so a temporary listener responds on the port meanwhile. It is closed even if opening fails.
  const startupListener = new StartupListener(options, certificates, trace, ports.onWait);
  const openingDirectory = openDataDirectory(options, trace, certificates, startupListener, ports.onJoinWait);
  await openingDirectory.catch(() => undefined);
  await startupListener.close();
  const directory = await openingDirectory;
  const listenAddress =
    options.listen ?? (directory.address === NO_ADDRESS ? null : parseAddress(directory.address));
  if (listenAddress === null && !ports.isEmbedded) {
    await directory.opened.close();
    const reason = `${options.dataDirectory} belongs to an embedded replica, which has no address yet`;
    throw badUsage(`${reason}: specify --listen`);
  }
  const daemon = new RunningDaemon(options, ports, directory, trace, certificates, protectedMode);
  await daemon.run(listenAddress);
  return daemon;
}

class RunningDaemon implements Daemon {
  readonly address: string;
  readonly ended: Promise<ExitCode>;
  readonly acceptClient: UpgradeHandler;
  listening: HostPort = { host: '', port: 0 };
  failure = '';
  shouldRestart = false;
  readonly #context: DaemonContext;
  readonly #components: Components;
  readonly #startedMs = performance.now();
  /** Periodic background tasks, canceled at shutdown. */
  readonly #periodicTasks: Timer[] = [];
  /** Null if the etcd API is disabled or not yet started. */
  #etcd: EtcdListener | null = null;
  #lastLeader = 0;
  /** The last welcome message (the members and the leader) that was broadcast to clients, as JSON. */
  #lastWelcome = '';
  #stopping: Promise<ExitCode> | null = null;
  #resolveEnded: (exitCode: ExitCode) => void = () => undefined;

  constructor(
    options: KvdOptions,
    { version, localCluster = '', manualClock }: DaemonPorts,
    directory: DataDirectory,
    trace: Trace,
    certificates: Certificates | null,
    protectedMode: ProtectedMode,
  ) {
    this.address = directory.address;
    this.ended = new Promise((resolve) => {
      this.#resolveEnded = resolve;
    });
    const { state } = directory.opened;
    this.#context = {
      options,
      directory,
      // Null for a witness, which votes but keeps no keys.
      state: state instanceof KvState ? state : null,
      certificates,
      protectedMode,
      trace,
      log: (level, event, fields) => trace.event(level, event, fields),
      version,
      localCluster,
      manualClock: manualClock ?? null,
      lifecycle: this.#createLifecycle(),
    };
    this.#components = createComponents(this.#context);
    const { clients, host, http, replica } = this.#components;
    host.startGuard();
    this.acceptClient = clients.accept;
    certificates?.startWatching(options.id, this.address, trace, (pems) => {
      http.renewCertificates(pems);
      this.#etcd?.renewCertificates(pems);
    });
    replica.start();
    manualClock?.attach(replica, this.#context.state);
    this.#onChange();
  }

  #createLifecycle(): Lifecycle {
    return {
      listening: () => this.listening,
      etcd: () => this.#etcd,
      info: () => this.#info(),
      isStopping: () => this.#stopping !== null,
      onChange: () => this.#onChange(),
      shutDownAfterFailure: (reason, exitCode) => this.#shutDownAfterFailure(reason, exitCode),
      setShouldRestart: (shouldRestart) => {
        this.shouldRestart = shouldRestart;
      },
    };
  }

  readonly status = (): ReplicaStatus => this.#components.replica.status();

  statusJson(): Fields {
    return statusJson(this.status(), this.#info());
  }

  get restartOptions(): KvdOptions {
    const { options } = this.#context;
    // Without --peers or --join, a replica that has to resync from scratch would not find its cluster.
    if (options.peers !== null || (options.join ?? []).length > 0) return options;
    const { id, members } = this.status();
    return { ...options, join: members.filter((each) => each.id !== id).map(({ address }) => address) };
  }

  /**
   * Binds the ports and starts the background work. `listenAddress` is null if the replica has no port.
   * @throws StartError if the address cannot be bound
   */
  async run(listenAddress: HostPort | null): Promise<void> {
    const { options, protectedMode, trace, log } = this.#context;
    const { http, host, archive, monitors, access, replica, stateScrubber, tableScrubber } = this.#components;
    try {
      this.listening =
        listenAddress === null ? NOT_LISTENING : await bindPort(http, listenAddress, protectedMode, trace);
      // Enable peer connections only after binding: if this machine is a clone of another and cannot bind the address,
      // it must not vote in place of the original.
      host.mesh.start();
      if (options.etcd !== null)
        this.#etcd = await openEtcdListener(options.etcd, this.#context, this.#components);
    } catch (error) {
      await this.#shutDown();
      throw error;
    }
    const { dataDirectory } = options;
    // Load the archivers' positions and any spool before the log is first truncated, because both determine
    // which log entries must be retained for `kvctl archive run`.
    this.#periodicTasks.push(
      persistLogReaders(archive.readers, join(dataDirectory, 'log-readers'), systemClock),
    );
    await archive.spool.open(archive.source.origin().clusterId);
    this.#periodicTasks.push(archive.retention.start(systemClock));
    monitors.startTicking();
    monitors.peerPoller.start();
    this.#periodicTasks.push(
      watchOpenFiles(systemClock, (fields) => log('warn', 'open-files-run-out', fields)),
      scheduleGarbageCollection(systemClock),
      every(systemClock, PROTECTION_SWEEP_MS, () => access.authorizer.closeUnprotectedConnections()),
      watchAdminRecovery(dataDirectory, access.requesters.forToken(INTERNAL_TOKEN), trace),
    );
    // Periodically closes the connections of tokens that are no longer valid.
    access.connections.start((token) => replica.refusalOf(ANY_TOKEN, token)?.code !== 'KVD_UNAUTHENTICATED');
    // A replica without a port is the only member, so it has no peers to wait for.
    if (listenAddress === null) replica.campaign();
    // Check the whole state for corruption in the background. After a read error, verify the LevelDB tables too.
    stateScrubber.scrub(() => tableScrubber?.checkNow());
    this.#logStartupWarnings();
    if (listenAddress !== null) void this.#warnIfOnlyLocal(listenAddress);
  }

  #logStartupWarnings(): void {
    const { options, log } = this.#context;
    const exposure = this.#exposure();
    if (exposure !== '') log('warn', 'exposed', { ...this.listening, reason: exposure });
    const reason = worldAccessWarning(options.dataDirectory);
    if (reason !== '') log('warn', 'directory-open', { reason });
    if (DURABILITY.warning !== null) log('warn', 'sync-not-durable', { reason: DURABILITY.warning });
    const directory = globalPackageOf(process.argv[1]);
    if (directory !== null)
      log('warn', 'installed-globally', {
        directory,
        reason:
          'npm update --global would replace kvd with an unrelated package; reinstall it as docs/guide/INSTALL.md describes',
      });
  }

  /** Warns when no other machine can reach this replica. */
  async #warnIfOnlyLocal(requested: HostPort): Promise<void> {
    const { directory, trace } = this.#context;
    const { id } = this.status();
    const otherPeers = startupPeersOf(directory).filter((peer) => peer.id !== id);
    const reason = await loopbackOnlyWarning(requested, this.listening, otherPeers);
    if (reason === null || this.#stopping !== null) return;
    warnAndPrint(trace, 'only-local', { reason }, `replica ${id}: ${reason}`);
  }

  /** Why unauthenticated clients can use one of the ports, or an empty string. */
  #exposure(): string {
    if (!this.#context.options.insecure) return '';
    const needsToken = this.#components.access.authorizer.isAuthEnabled;
    const tls = this.#context.certificates?.settings ?? null;
    const boundAddresses = [this.listening, ...(this.#etcd === null ? [] : [this.#etcd.listening])];
    return (
      boundAddresses
        .map((listenAddress) => exposureWarningOf(listenAddress, tls, needsToken))
        .find((reason) => reason !== '') ?? ''
    );
  }

  #info(): DaemonInfo {
    const { version, certificates } = this.#context;
    const { host, archive, monitors, localRoutes, http } = this.#components;
    const { peerPoller } = monitors;
    return {
      version,
      uptimeMs: Math.round(performance.now() - this.#startedMs),
      failure: this.failure,
      stopping: this.#stopping !== null,
      exposure: this.#exposure(),
      ...host.status(),
      wallMs: Date.now(),
      logKeptFrom: archive.retention.firstSlot,
      stateBytesOf: (id) => peerPoller.stateBytesOf(id),
      clockOffsetMs: peerPoller.clocks.clockOffsetMs ?? 0,
      isLocal: localRoutes !== null && isLoopback(this.listening.host),
      tls: certificates && { ...certificates.report(), plainConnections: http.plainConnections },
    };
  }

  /** Called when the leader, the members or the readiness have changed. */
  #onChange(): void {
    const { directory } = this.#context;
    const { monitors, replica, host, access, clients } = this.#components;
    monitors.live.onChange();
    monitors.hourStats.onChange();
    // The welcome message tells clients the members and the leader. Leader id 0 means none.
    const welcome = welcomeOf(this.status(), startupPeersOf(directory));
    if (welcome.leaderId !== 0 && welcome.leaderId !== this.#lastLeader) {
      this.#lastLeader = welcome.leaderId;
      host.metrics.onLeader(welcome.leaderId, replica.log.handle.leadership.hasWonElection);
      // Deferred, because this is called from within the replica.
      setImmediate(() => access.authorizer.refreshAuthEnabled());
    }
    const welcomeJson = JSON.stringify(welcome);
    if (welcomeJson === this.#lastWelcome) return;
    this.#lastWelcome = welcomeJson;
    clients.listener.broadcastWelcome();
  }

  stop(): Promise<ExitCode> {
    this.#stopping ??= this.#stop(EXIT.clean);
    return this.#stopping;
  }

  #shutDownAfterFailure(reason: string, exitCode: ExitCode): void {
    this.failure = reason;
    this.#context.log('error', 'giving-up', { reason, exitCode });
    // Deferred, because this is called from within the replica.
    setImmediate(() => {
      this.#stopping ??= this.#stop(exitCode);
    });
  }

  async #stop(exitCode: ExitCode): Promise<ExitCode> {
    await this.#shutDown();
    this.#context.log('info', 'stopped', { exitCode });
    this.#resolveEnded(exitCode);
    return exitCode;
  }

  /** Closes all components, from the ports down to the disk, so that none serves requests on behalf of a closed one. */
  async #shutDown(): Promise<void> {
    const { localRoutes, chaos, host, tableScrubber, replica, monitors } = this.#components;
    const { access, clients, http } = this.#components;
    localRoutes?.stop();
    chaos.stop();
    host.beginShutdown();
    tableScrubber?.stop();
    for (const task of this.#periodicTasks) task.cancel();
    // Do this before the replica stops, because it will soon reject all requests.
    this.#etcd?.stopAccepting();
    await withTimeout(LEADERSHIP_TRANSFER_MS, new Promise<void>((resolve) => replica.stop(resolve)));
    monitors.live.stop();
    monitors.peerPoller.stop();
    access.connections.stop();
    access.requesters.close();
    clients.listener.close();
    host.close();
    // WebSockets count as connections of the server until the other end has closed them.
    await withTimeout(CLOSE_CONNECTIONS_MS, Promise.all([http.close(DRAIN_MS), this.#etcd?.close(DRAIN_MS)]));
    await withTimeout(CLOSE_STORES_MS, this.#context.directory.opened.close());
  }
}
