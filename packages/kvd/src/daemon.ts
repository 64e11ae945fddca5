/**
 * Assembles and shuts down a daemon: the data directory, the replica, its connections and the HTTP server. This file
 * decides only the order. Several daemons can run in one process: nothing here is global, and nothing exits the process
 * (main.ts does).
 */
import { Socket } from 'node:net';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import {
  ADMIN,
  ANY_TOKEN,
  BACKUP,
  nextTime,
  OWN_TOKEN,
  type Refusal,
  type TokenId,
  type Welcome,
} from '@kvd/protocol';
import { Replica, type ReplicaStatus, type Trace, type TransportHandler } from '@kvd/replica';
import { checkTablesInChild, type DiskWaitListener } from '@kvd/directory';
import { DURABILITY, isUnreadable } from '@kvd/storage';
import { KvState } from '@kvd/state';
import { ClientListener, DEFAULT_PEER_LIMITS, LogLimiter, PeerMesh } from '@kvd/transport';
import { ArchiveSpool, type LogSource } from './archive/archive-spool.js';
import { persistLogReaders, LogReaders } from './archive/log-readers.js';
import { type Fields, within } from './basics.js';
import { Chaos, seededRandom } from './chaos.js';
import { systemClock, type Timer } from './clock.js';
import { EtcdListener } from './etcd/etcd-listener.js';
import { badUsage, EXIT, type ExitCode } from './exit-codes.js';
import { collectGarbage } from './garbage.js';
import { type DaemonInfo, statusJson } from './http/admin-routes.js';
import { originRules, type OriginRules } from './http/origin-check.js';
import { bindPort } from './http/bind-port.js';
import {
  DEFAULT_HTTP_LIMITS,
  HttpServer,
  type HttpServerPorts,
  type UpgradeHandler,
} from './http/http-server.js';
import { LiveStreams } from './http/live-routes.js';
import { LocalRoutes } from './http/local-routes.js';
import { LogStreams } from './http/log-routes.js';
import { connectionsFor, openFilesMax, watchOpenFiles } from './http/open-files.js';
import { SlotRoutes } from './http/slot-routes.js';
import { SnapshotStreams } from './http/snapshot-routes.js';
import { StartupListener } from './http/startup-listener.js';
import { WatchStreams } from './http/watch-routes.js';
import { LiveHub } from './live/live-hub.js';
import { LoadMeter } from './live/load-meter.js';
import { DirectorySize } from './live/directory-size.js';
import { PastHour } from './live/past-hour.js';
import { PeerPoller } from './live/peer-poller.js';
import { SlotTimesCollector } from './live/slot-times-collector.js';
import { SlotReader } from './live/slot-reader.js';
import { AgreedClock } from './agreed-clock.js';
import { WallClock } from './live/wall-clock.js';
import { WorkRecorder } from './live/work-recorder.js';
import { LinkFaults } from './local/link-faults.js';
import { LocalCluster } from './local/local-cluster.js';
import { type DaemonLog, traceTo } from './log/log.js';
import { warnLoudly } from './log/warn.js';
import { LoopLag } from './metrics/loop-lag.js';
import { Metrics } from './metrics/metrics.js';
import { RequestMeter } from './metrics/request-meter.js';
import { SlownessMeter } from './metrics/slowness.js';
import { SocketBytes } from './metrics/socket-bytes.js';
import { Connections } from './network/connections.js';
import { exposureOf, whyOpenToAll } from './network/exposure.js';
import { whyOnlyLocal } from './network/loopback-only.js';
import { isLoopback } from './network/loopback.js';
import { RivalClusterDetector } from './network/accidental-cluster.js';
import { welcomeOf } from './network/welcome.js';
import { type HostPort, NO_ADDRESS, parseAddress, type PeerAddress } from './options/addresses.js';
import type { EtcdOptions, KvdOptions } from './options/options.js';
import { replicaOptions } from './replica-options.js';
import { Requesters } from './requests/requesters.js';
import { Authorizer } from './auth/authorizer.js';
import { tokenOf } from './auth/identity.js';
import { WHO_AM_I } from './auth/logins.js';
import { watchAdminRecovery } from './auth/admin-recovery.js';
import { ReadLog } from './auth/read-log.js';
import { type DataDirectory, openDataDirectory } from './storage/data-directory.js';
import { DirectoryMarkers } from './storage/directory-markers.js';
import { DiskSpaceMonitor } from './storage/disk-space.js';
import { ObservedLog, stateListener, type StorageObserver } from './storage/observed-storage.js';
import { SlowLog } from './storage/slow-log.js';
import { freeBytes, StorageGuard } from './storage/storage-guard.js';
import { TableScrubber } from './storage/table-scrubber.js';
import { Ticker } from './ticker.js';
import { Certificates, type TlsStatus } from './tls/certificates.js';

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
  readonly startsAgain: boolean;
  /** The options for a restart: the same ones, plus peers to join in case the replica must resync from scratch. */
  readonly optionsOfNextStart: KvdOptions;
  status(): ReplicaStatus;
  /** The response of GET /v1/status. */
  report(): Fields;
  /** Serves a client that did not connect through the TCP port. */
  readonly takeClient: UpgradeHandler;
  /** Transfers leadership, flushes, and closes everything. May be called more than once. */
  stop(): Promise<ExitCode>;
}

/** The placeholder listen address of a replica that has no port. */
const NOT_LISTENING: HostPort = { host: '127.0.0.1', port: 0 };

/** Evictions of unauthenticated connections are logged at most once in this interval. */
const EVICTION_LOG_INTERVAL_MS = 10_000;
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
  await certificates?.loadRevocations();
  const startupListener = new StartupListener(options, certificates, trace, ports.onWait);
  const opening = openDataDirectory(options, trace, certificates, startupListener);
  await opening.catch(() => undefined);
  await startupListener.close();
  const directory = await opening;
  const where = options.listen ?? (directory.address === NO_ADDRESS ? null : parseAddress(directory.address));
  if (where === null && !ports.isEmbedded) {
    await directory.opened.close();
    const why = `${options.dataDirectory} belongs to a replica inside a program, which has no address yet`;
    throw badUsage(`${why}: give --listen`);
  }
  const daemon = new RunningDaemon(options, ports, directory, trace, certificates);
  await daemon.run(where);
  return daemon;
}

class RunningDaemon implements Daemon {
  readonly address: string;
  readonly ended: Promise<ExitCode>;
  listening: HostPort = { host: '', port: 0 };
  failure = '';
  startsAgain = false;
  readonly #options: KvdOptions;
  readonly #directory: DataDirectory;
  /** Null for a witness. */
  readonly #state: KvState | null;
  readonly #markers: DirectoryMarkers;
  readonly #trace: Trace;
  /** Null without TLS. */
  readonly #certificates: Certificates | null;
  readonly #version: string;
  readonly #startedMs = performance.now();
  readonly #mesh: PeerMesh;
  readonly #replica: Replica;
  readonly #requesters: Requesters;
  readonly #authorizer: Authorizer;

  readonly #listener: ClientListener;
  readonly #chaos: Chaos;
  readonly #guard: StorageGuard;
  readonly #diskSpace: DiskSpaceMonitor;
  /** Null for a witness, which keeps no state. */
  readonly #tableScrubber: TableScrubber | null;
  readonly #slowness: SlownessMeter;
  readonly #wallClock = new WallClock();
  readonly #load: LoadMeter;
  readonly #recorder: WorkRecorder;
  readonly #live: LiveHub;
  readonly #slots: SlotTimesCollector;
  readonly #hour: PastHour;
  readonly #peerPoller: PeerPoller;
  readonly #logReaders = new LogReaders(() => performance.now());

  /** Retains the log entries that archivers still need when they are offline for a long time. */
  readonly #archiveSpool: ArchiveSpool;
  /** Periodic background tasks, canceled at shutdown. */
  readonly #periodicTasks: Timer[] = [];
  readonly #loopLag = new LoopLag((seconds) => this.#metrics.loopLagged(seconds));
  readonly #metrics: Metrics;
  readonly #http: HttpServer;
  readonly #reads: ReadLog | null;
  readonly #admission: OriginRules;
  readonly #connections: Connections;

  /** Null if the etcd API is disabled or not yet started. */
  #etcd: EtcdListener | null = null;
  /** Null unless kvctl runs this replica. */
  readonly #slowLog: SlowLog | null;
  readonly #local: LocalRoutes | null;
  readonly #clientBytes = new SocketBytes();
  readonly #ticker: Ticker;
  /** Whether the disk was full at the last failure of the state store. Such a failure is not corruption. */
  #stateFailedOnFullDisk = false;
  #lastLeader = 0;
  #lastWelcome = '';
  #stopping: Promise<ExitCode> | null = null;
  #end: (exitCode: ExitCode) => void = () => undefined;

  constructor(
    options: KvdOptions,
    { version, localCluster = '' }: DaemonPorts,
    directory: DataDirectory,
    trace: Trace,
    certificates: Certificates | null,
  ) {
    // Construction order: the replica's dependencies, the replica, its monitors, then the entry points. A component may
    // refer to a later one only inside a callback, and no callback runs before the start.
    this.#options = options;
    this.#directory = directory;
    const { state } = directory.opened;
    this.#state = state instanceof KvState ? state : null;
    this.#trace = trace;
    this.#certificates = certificates;
    this.#version = version;
    this.address = directory.address;
    this.ended = new Promise((resolve) => {
      this.#end = resolve;
    });
    this.#markers = new DirectoryMarkers(directory.opened, {
      dataDirectory: options.dataDirectory,
      status: this.status,
      isStopping: () => this.#stopping !== null,
      trace,
      giveUp: (reason, exitCode) => this.#giveUp(reason, exitCode),
    });
    this.#mesh = this.#createMesh(options);
    this.#slowLog = localCluster === '' ? null : new SlowLog(directory.opened.log, systemClock);
    this.#slowness = new SlownessMeter((slowMs) => {
      this.#replica.slowMs = slowMs;
    });
    this.#load = new LoadMeter(options.dataDirectory, () => meter.answered);
    const nowMs = (): number => this.#wallClock.nowMs();
    this.#recorder = new WorkRecorder(options.id, nowMs, () => this.#live.onSteps());
    this.#replica = this.#createReplica(options);
    this.#archiveSpool = this.#createArchiveSpool(options);
    // A witness has no log readers.
    if (this.#state !== null) this.#replica.logReadFrom = () => this.#archiveSpool.logNeededFrom;
    this.#peerPoller = this.#createPeerPoller(options.dataDirectory);
    this.#slots = new SlotTimesCollector(this.#replica, this.#recorder.times, systemClock);
    this.#live = new LiveHub({
      replica: this.#replica,
      recorder: this.#recorder,
      clock: systemClock,
      nowMs: () => performance.now(),
      describe: () => ({
        status: this.report(),
        load: this.#load.read(),
        leadership: this.#recorder.leadership,
      }),
    });
    const meter = new RequestMeter(this.#replica);
    this.#diskSpace = new DiskSpaceMonitor(
      options.dataDirectory,
      () => directory.opened.hasReserve(),
      directory.opened.repairs,
    );
    this.#hour = new PastHour({
      replica: this.#replica,
      clock: systemClock,
      nowMs,
      leadership: () => this.#recorder.leadership,
      tally: () => meter.tally,
      disk: () => this.#diskSpace.disk,
      isDiskFull: () => this.#diskSpace.lastBytes !== null,
    });
    const meters = [this.#slowness, this.#loopLag, this.#wallClock, this.#hour];
    const agreed = new AgreedClock(() => this.#peerPoller.clockOffsetMs);
    this.#ticker = new Ticker(options.tickMs, this.#replica, meters, () => agreed.nowMs());
    const reads = options.logReads ? new ReadLog(trace, (token) => state.rights.nameOf(token)) : null;
    this.#reads = reads;

    const members = (): readonly string[] => this.status().members.map(({ address }) => address);
    this.#admission = originRules(options, this.address, members, certificates === null ? 'http' : 'https');
    this.#requesters = new Requesters(meter, reads);
    this.#connections = this.#createConnections(options);
    this.#authorizer = this.#createAuthorizer();

    this.#listener = this.#createListener(meter);
    this.#chaos = new Chaos(options.chaos, {
      replica: this.#replica,
      random: options.chaosSeed === null ? Math.random : seededRandom(options.chaosSeed),
      clock: systemClock,
      log: (event, fields) => trace.event('info', event, fields),
    });
    this.#guard = new StorageGuard({
      replica: this.#replica,
      setReserve: (held) => directory.opened.setReserve(held),
      condemnLog: (reason) => this.#markers.condemnLog(reason),
      freeBytes: () => freeBytes(options.dataDirectory),
      lastBytes: () => this.#diskSpace.lastBytes,
      clock: systemClock,
      log: this.#log,
      giveUp: (reason) => this.#giveUp(reason),
    });
    this.#tableScrubber = this.#createTableScrubber(options.dataDirectory);
    this.#metrics = this.#createMetrics(options.id, meter);
    this.#local = this.#createLocal(options.id, localCluster);
    this.#http = this.#createHttp(options, reads);
    certificates?.begin(options.id, this.address, trace, (pems) => {
      this.#http.renewCertificates(pems);
      this.#etcd?.renewCertificates(pems);
    });
    this.#replica.start();
    this.#onChange();
  }

  readonly status = (): ReplicaStatus => this.#replica.status();

  readonly #log: Trace['event'] = (level, event, fields) => this.#trace.event(level, event, fields);

  report(): Fields {
    return statusJson(this.status(), this.#daemonInfo());
  }

  get optionsOfNextStart(): KvdOptions {
    const { peers, join } = this.#options;
    if (peers !== null || join !== null) return this.#options;
    const { id, members } = this.status();
    return { ...this.#options, join: members.filter((each) => each.id !== id).map(({ address }) => address) };
  }

  readonly takeClient: UpgradeHandler = (request, socket, head) => {
    this.#clientBytes.add(request.socket);
    this.#listener.handleUpgrade(request, socket, head);
  };

  /**
   * Binds the port and starts the ticker. `where` is null if the replica has no port.
   * @throws StartError if the address cannot be bound
   */
  async run(where: HostPort | null): Promise<void> {
    try {
      this.listening = where === null ? NOT_LISTENING : await bindPort(this.#http, where, this.#trace);
      // Enable peer connections only after binding: if this machine is a clone of another and cannot bind the address,
      // it must not vote in place of the original.
      this.#mesh.isCutOff = false;
      if (this.#options.etcd !== null) this.#etcd = await this.#openEtcd(this.#options.etcd);
    } catch (error) {
      await this.#shutDown();
      throw error;
    }
    const { dataDirectory } = this.#options;
    // These two must run before the log is first truncated.
    this.#periodicTasks.push(
      persistLogReaders(this.#logReaders, join(dataDirectory, 'log-readers'), systemClock),
    );
    await this.#archiveSpool.start();
    this.#ticker.start();
    this.#peerPoller.start();
    this.#periodicTasks.push(
      watchOpenFiles(systemClock, (fields) => this.#log('warn', 'open-files-run-out', fields)),
      collectGarbage(systemClock),
      watchAdminRecovery(dataDirectory, this.#requesters.of(OWN_TOKEN), this.#trace),
    );
    this.#connections.start(
      (token) => this.#replica.refusalOf(ANY_TOKEN, token)?.code !== 'KVD_UNAUTHENTICATED',
    );
    // A replica without a port is the only member, so it has no peers to wait for.
    if (where === null) this.#replica.campaign();
    this.#markers.scrub(() => this.#tableScrubber?.hurry());
    const exposure = this.#exposure();
    if (exposure !== '') this.#log('warn', 'exposed', { ...this.listening, reason: exposure });
    const reason = whyOpenToAll(dataDirectory);
    if (reason !== '') this.#log('warn', 'directory-open', { reason });
    if (DURABILITY.warning !== null) this.#log('warn', 'sync-not-durable', { reason: DURABILITY.warning });
    if (where !== null) void this.#warnIfOnlyLocal(where);
  }

  /** Warns when no other machine can reach this replica. */
  async #warnIfOnlyLocal(asked: HostPort): Promise<void> {
    const { id } = this.status();
    const others = this.#seedPeers().filter((peer) => peer.id !== id);
    const reason = await whyOnlyLocal(asked, this.listening, others);
    if (reason === null || this.#stopping !== null) return;
    warnLoudly(this.#trace, 'only-local', { reason }, `replica ${id}: ${reason}`);
  }

  stop(): Promise<ExitCode> {
    this.#stopping ??= this.#stop(EXIT.clean);
    return this.#stopping;
  }

  #openEtcd(options: EtcdOptions): Promise<EtcdListener> {
    return EtcdListener.open(options, {
      replica: this.#replica,
      requesters: this.#requesters,
      reads: this.#reads,
      certificates: this.#certificates,
      trace: this.#trace,
      dataDirectory: this.#options.dataDirectory,
      state: this.#state,
      isDiskFull: () => this.#guard.isDiskFull,
      metrics: () => this.#metrics.text('etcd'),
      door: this.#authorizer,
      admission: this.#admission,
      connections: this.#connections,
    });
  }

  #createMesh({ dial, electionTimeoutMs }: KvdOptions): PeerMesh {
    const handler: TransportHandler = {
      onPeerFrame: (from, bytes) => this.#replica.onPeerFrame(from, bytes),
      onPeerConnected: (from, address, clusterId, level) =>
        this.#replica.onPeerConnected(from, address, clusterId, level),
      onPeerDisconnected: (from) => this.#replica.onPeerDisconnected(from),
      isLeading: () => this.#replica.isLeading(),
      onTwinGone: (from) => this.#replica.onTwinGone(from),
    };
    const { opened, address } = this.#directory;
    const { identity, clusterId, foundingList: founding } = opened;
    const rival = new RivalClusterDetector({
      status: this.status,
      certificates: this.#certificates,
      // The callback runs after the replica has stopped, when nothing writes to the directory anymore.
      giveWay: (cluster) =>
        void (this.#stopping ??= this.#stop(EXIT.removed, () => {
          this.startsAgain = this.#markers.giveWay(cluster);
        })),
    });
    const mesh = new PeerMesh({
      identity,
      address,
      clusterId,
      founding,
      handler,
      trace: this.#trace,
      tls: this.#certificates,
      limits: { twinAloneMs: Math.max(DEFAULT_PEER_LIMITS.twinAloneMs, 3 * electionTimeoutMs) },
      onProven: (socket) => {
        if (socket instanceof Socket) this.#connections.know(socket, OWN_TOKEN);
      },
      onRival: (theirs) => void rival.onDialled(theirs),
    });
    // These addresses are used until the replica learns a configuration.
    mesh.isCutOff = true;
    mesh.setPeers(this.#seedPeers().map((peer) => dial.find(({ id }) => id === peer.id) ?? peer));
    return mesh;
  }

  #createListener(meter: RequestMeter): ClientListener {
    const reads = this.#reads;
    return new ClientListener({
      handler: {
        onRequest: (sink, requestId, request) => {
          reads?.onRequest(sink.token, sink.remoteAddress, request);
          meter.request(sink, requestId, request);
        },
        onWatch: (sink, watchId, request) => {
          reads?.onWatch(sink.token, sink.remoteAddress, request);
          this.#replica.watch(sink, watchId, request);
        },
        onUnwatch: (sink, watchId) => this.#replica.unwatch(sink, watchId),
        onClosed: (sink) => {
          meter.forgetSink(sink);
          this.#replica.forgetWatches(sink);
        },
      },
      welcome: () => this.#welcome(),
      tokenOf,
      trace: this.#trace,
    });
  }

  #createReplica(options: KvdOptions): Replica {
    const { opened } = this.#directory;
    // The stores report to objects that are created after the replica, hence the callbacks.
    const observer: StorageObserver = {
      logWriting: () => {
        this.#slowness.writeBegan();
        this.#load.writeBegan();
      },
      logWritten: (entries, bytes, seconds) => {
        this.#slowness.writeEnded();
        this.#load.writeEnded();
        this.#metrics.storage.logWritten(entries, bytes, seconds);
        this.#guard.onLogWritten();
      },
      stateFlushed: (seconds) => this.#metrics.storage.stateFlushed(seconds),
      failed: (part, error) => {
        if (part === 'log') this.#slowness.writeEnded();
        this.#metrics.storage.failed(part, error);
        this.#guard.onStoreError(error);
      },
    };
    return new Replica(replicaOptions(options, this.#directory), {
      log: new ObservedLog(this.#slowLog ?? opened.log, observer),
      state: opened.state,
      transport: this.#mesh,
      trace: this.#trace,
      recorder: this.#recorder,
      random: Math.random,
      nextTime,
      endOfTurn: (task) => void setImmediate(task),
      listeners: {
        onChange: () => this.#onChange(),
        onCluster: (clusterId) => this.#markers.setCluster(clusterId),
        onOwnerMessage: (from, topic, body) => this.#onOwnerMessage(from, topic, body),
        onStateWork: stateListener(observer),
        onStateRebuilt: (reason) => this.#onStateRebuilt(reason),
        onFailure: (failure) => {
          if (failure.kind === 'state') this.#stateFailedOnFullDisk = this.#diskSpace.lastBytes !== null;
          if (failure.kind === 'removed') return this.#markers.onRemoved(failure.slot);
          // Two processes ran on copies of the same directory and the other one is gone, so a restart helps.
          if (failure.kind === 'rolled-back') this.startsAgain = this.#mesh.whyMuted() !== '';
          if (failure.kind === 'state' && isUnreadable(failure.error)) this.#tableScrubber?.hurry();
          this.#guard.onFailure(failure);
        },
      },
    });
  }

  #createPeerPoller(dataDirectory: string): PeerPoller {
    const sizes = ['state', 'values'].map((name) => new DirectorySize(join(dataDirectory, name)));
    return new PeerPoller({
      peers: () =>
        this.#mesh
          .stats()
          .filter(({ connected }) => connected)
          .map(({ id }) => id),
      tellOwner: (to, topic, body) => this.#replica.tellOwner(to, topic, body),
      readers: this.#logReaders,
      stateBytes: () => sizes.reduce((sum, size) => sum + size.read(performance.now()), 0),
      clock: systemClock,
      nowMs: Date.now,
    });
  }

  /** Dispatches a daemon-to-daemon message. Data safety does not depend on these messages. */
  #onOwnerMessage(from: number, topic: string, body: Uint8Array): void {
    try {
      this.#live.onOwnerMessage(from, topic, body);
      this.#etcd?.onOwnerMessage(from, topic, body);
      this.#slots.onOwnerMessage(from, topic, body);
      this.#hour.onOwnerMessage(from, topic, body);
      this.#peerPoller.onOwnerMessage(from, topic, body);
    } catch (error) {
      this.#log('warn', 'bad-message', { from, topic, reason: String(error) });
    }
  }

  #createTableScrubber(dataDirectory: string): TableScrubber | null {
    if (this.#state === null) return null;
    return new TableScrubber({
      check: (signal) => checkTablesInChild(dataDirectory, signal),
      clock: systemClock,
      random: Math.random,
      log: this.#log,
      onDamage: (error) => this.#markers.onStateDamage(error),
    });
  }

  #createMetrics(id: number, meter: RequestMeter): Metrics {
    const certificates = this.#certificates;
    const state = this.#state;
    return new Metrics(id, this.#version, meter, {
      status: this.status,
      chaosKills: () => this.#chaos.kills,
      httpRequests: () => this.#http.activeRequests,
      clients: () => ({ connections: this.#listener.stats().connections, ...this.#clientBytes.totals() }),
      peers: () => this.#mesh.stats(),
      etcdBytes: () => this.#etcd?.bytes.totals(),
      slowMs: () => this.#replica.slowMs,
      recentLag: () => this.#loopLag.recent(),
      room: () => this.#diskSpace.read(),
      clockOffsetMs: () => this.#peerPoller.clockOffsetMs,
      ...(state !== null && { keys: () => state.keys }),
      ...(certificates !== null && { tls: () => this.#tlsStatus(certificates) }),
    });
  }

  #createHttp(options: KvdOptions, reads: ReadLog | null): HttpServer {
    const upgrades = new Map<string, UpgradeHandler>([
      ['/peer', (request, socket, head) => this.#mesh.handleUpgrade(request, socket, head)],
      ['/client', this.takeClient],
    ]);
    const limits = { ...DEFAULT_HTTP_LIMITS, connections: this.#connections.acceptedMax };
    const ports: HttpServerPorts = {
      targets: {
        replica: this.#replica,
        requesters: this.#requesters,
        door: this.#authorizer,
        requiresTls: this.#certificates?.acceptsPlain === false,
        reads,
        watches: new WatchStreams(this.#replica),
        snapshots: new SnapshotStreams({ ...this.#logSource(), wallMs: Date.now }),
        log: this.#createLogStreams(),
        slots: new SlotRoutes({
          status: this.status,
          times: this.#recorder.times,
          inquiry: this.#slots,
          reader: new SlotReader(this.#directory.opened.log, this.#recorder.times),
        }),
        hour: this.#hour,
        local: this.#local,
        live: new LiveStreams(this.#live, options.id, (token) => this.#refusalOfWatcher(token)),
        chaos: this.#chaos,
        metrics: this.#metrics,
        facts: () => this.#daemonInfo(),
      },
      upgrades,
      admission: this.#admission,
      certificates: this.#certificates,
      connections: this.#connections,
      nameOf: (token) => this.#directory.opened.state.rights.nameOf(token),
      log: this.#log,
    };
    return new HttpServer(ports, limits);
  }

  #createLocal(id: number, directory: string): LocalRoutes | null {
    if (this.#slowLog === null) return null;
    return new LocalRoutes({
      replicaId: id,
      cluster: new LocalCluster(directory, systemClock),
      mesh: this.#mesh,
      cuts: new LinkFaults(this.#mesh, systemClock),
      log: this.#slowLog,
      chaos: this.#chaos,
      isReachable: () => !isLoopback(this.listening.host),
    });
  }

  #logSource(): LogSource & { readonly state: KvState | null } {
    const { status } = this;
    return {
      state: this.#state,
      log: this.#directory.opened.log,
      held: () => this.#replica.heldSlots,
      status,
      version: this.#version,
    };
  }

  #createArchiveSpool({ dataDirectory, snapshotSlots }: KvdOptions): ArchiveSpool {
    return new ArchiveSpool(join(dataDirectory, 'kept-log'), {
      ...this.#logSource(),
      state: this.#state ?? { durable: { slot: 0, revision: 0, stateHash: '' } },
      readers: this.#logReaders,
      snapshotSlots,
      freeBytes: () => freeBytes(dataDirectory),
      clock: systemClock,
      nowMs: () => performance.now(),
      tell: (event, fields) => this.#log('info', event, fields),
    });
  }

  #createLogStreams(): LogStreams {
    return new LogStreams({
      ...this.#logSource(),
      kept: this.#archiveSpool,
      readers: this.#logReaders,
      ask: (request) => this.#requesters.of(OWN_TOKEN).request(request),
      refusalOf: (token) => this.#replica.refusalOf(BACKUP, token),
    });
  }

  #createConnections({ etcd }: KvdOptions): Connections {
    const limiter = new LogLimiter(EVICTION_LOG_INTERVAL_MS);
    const max = connectionsFor(openFilesMax(), etcd === null ? 1 : 2);
    if (max < DEFAULT_HTTP_LIMITS.connections) this.#log('warn', 'few-open-files', { connections: max });
    return new Connections(max, () => {
      const suppressed = limiter.pass('');
      if (suppressed !== null) this.#log('warn', 'strangers-cut', { connections: max, suppressed });
    });
  }

  #createAuthorizer(): Authorizer {
    return new Authorizer({
      isWitness: this.#state === null,
      hasTls: this.#certificates !== null,
      isNew: this.#directory.opened.state.appliedThrough === 0,
      hasLeader: () => this.status().leader !== 0,
      isStuck: () => this.status().applyFailure !== undefined,
      refusalOf: (needs, token) => this.#replica.refusalOf(needs, token),
      ask: (token, timeoutMs) => this.#requesters.of(token).request({ ...WHO_AM_I, timeoutMs }),
    });
  }

  /**
   * Authorizes against the local state if there is one. Asking the leader would show up as a request in the live view.
   */
  #refusalOfWatcher(token: TokenId): Refusal | null | Promise<Refusal | null> {
    return (this.#state === null ? this.#authorizer : this.#replica).refusalOf(ADMIN, token);
  }

  #exposure(): string {
    const needsToken = this.status().needsToken || this.#authorizer.isOn;
    const tls = this.#certificates?.settings ?? null;
    const bound = [this.listening, ...(this.#etcd === null ? [] : [this.#etcd.listening])];
    return bound.map((where) => exposureOf(where, tls, needsToken)).find((reason) => reason !== '') ?? '';
  }

  #daemonInfo(): DaemonInfo {
    return {
      version: this.#version,
      uptimeMs: Math.round(performance.now() - this.#startedMs),
      failure: this.failure,
      stopping: this.#stopping !== null,
      exposure: this.#exposure(),
      roomLeftBytes: this.#diskSpace.lastBytes,
      twins: this.#mesh.twinReports,
      repairs: this.#diskSpace.repairs,
      logKeptFrom: this.#archiveSpool.first,
      stateBytesOf: (id) => this.#peerPoller.stateBytesOf(id),
      clockOffsetMs: this.#peerPoller.clockOffsetMs ?? 0,
      isLocal: this.#local !== null && isLoopback(this.listening.host),
      tls: this.#certificates === null ? null : this.#tlsStatus(this.#certificates),
    };
  }

  #tlsStatus(certificates: Certificates): TlsStatus {
    return { ...certificates.report(), plainConnections: this.#http.plainConnections };
  }

  #welcome(): Welcome {
    return welcomeOf(this.status(), this.#seedPeers());
  }

  /** The replicas to connect to, and to direct clients to, until the membership is known. */
  #seedPeers(): readonly PeerAddress[] {
    const { founding, contacts } = this.#directory;
    return [...new Map([...(founding ?? []), ...contacts].map((peer) => [peer.id, peer])).values()];
  }

  /** Called when the leader, the members or the readiness have changed. */
  #onChange(): void {
    this.#live.onChange();
    this.#hour.onChange();
    const welcome = this.#welcome();
    if (welcome.leaderId !== 0 && welcome.leaderId !== this.#lastLeader) {
      this.#lastLeader = welcome.leaderId;
      const { leader, why } = this.#recorder.leadership;
      this.#metrics.leaderChanged(leader === this.#options.id && !why.includes('handed over'));
      // Deferred, because this is called from within the replica.
      setImmediate(() => this.#authorizer.learn());
    }
    const text = JSON.stringify(welcome);
    if (text === this.#lastWelcome) return;
    this.#lastWelcome = text;
    this.#listener.broadcastWelcome();
  }

  #onStateRebuilt(reason: string): void {
    try {
      if (!this.#stateFailedOnFullDisk) this.#diskSpace.repairs = this.#directory.opened.noteRebuilt(reason);
    } catch (error) {
      this.#trace.event('warn', 'not-noted', { reason: String(error) });
    }
  }

  #giveUp(reason: string, exitCode: ExitCode = EXIT.storage): void {
    this.failure = reason;
    this.#log('error', 'giving-up', { reason, exitCode });
    // Deferred, because this is called from within the replica.
    setImmediate(() => {
      this.#stopping ??= this.#stop(exitCode);
    });
  }

  async #stop(exitCode: ExitCode, onReplicaStopped?: () => void): Promise<ExitCode> {
    await this.#shutDown(onReplicaStopped);
    this.#log('info', 'stopped', { exitCode });
    this.#end(exitCode);
    return exitCode;
  }

  /**
   * Closes all components, from the ports down to the disk, so that none serves requests on behalf of a closed one.
   * `onReplicaStopped` is called once the replica has stopped responding.
   */
  async #shutDown(onReplicaStopped?: () => void): Promise<void> {
    this.#local?.stop();
    this.#chaos.stop();
    this.#guard.stop();
    this.#tableScrubber?.stop();
    this.#certificates?.stop();
    for (const chore of this.#periodicTasks) chore.cancel();
    // Do this before the replica stops, because it will soon reject all requests.
    this.#etcd?.retire();
    await within(LEADERSHIP_TRANSFER_MS, new Promise<void>((resolve) => this.#replica.stop(resolve)));
    onReplicaStopped?.();
    this.#live.stop();
    this.#peerPoller.stop();

    await this.#archiveSpool.stop();

    this.#connections.stop();
    this.#ticker.stop();
    this.#requesters.close();
    this.#listener.close();
    this.#mesh.close();
    // WebSockets count as connections of the server until the other end has closed them.
    await within(
      CLOSE_CONNECTIONS_MS,
      Promise.all([this.#http.close(DRAIN_MS), this.#etcd?.close(DRAIN_MS)]),
    );
    await within(CLOSE_STORES_MS, this.#directory.opened.close());
    this.#metrics.close();
  }
}
