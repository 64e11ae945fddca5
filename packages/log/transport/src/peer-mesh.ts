/**
 * The network among replicas: an outbound WebSocket connection (a "link", PeerLink) to every peer for sending, and an
 * inbound connection from each for receiving. Peers are the replicas passed to `setPeers()`. The mesh notifies this
 * replica (`handler`) of new connections and of arriving messages.
 *
 * A replica is identified by its id and its incarnation, the unique id of its data directory. Of several connections
 * from one incarnation, only the newest is used. If two are alive, two processes run on copies of one directory, and
 * both are "muted": their messages are ignored (duplicate-incarnations.ts).
 *
 * Replicas that are not peers may connect too, up to `nonMembersMax`. It is for the handler, not the mesh, to decide
 * who is a member, and which of two incarnations with the same id is the right one. Until this replica belongs to a
 * cluster, only those may connect to which its own options lead (cluster-search.ts).
 *
 * Messages may be lost when a link is down or its buffer is full. Messages on one connection are never reordered. The
 * mesh does not inspect messages.
 */
import type { IncomingMessage } from 'node:http';
import type { Duplex } from 'node:stream';
import type { ClusterId, Identity, Incarnation, ReplicaId } from '@kvd/paxos';
import { CLUSTER_VERSION, PEER_FRAME_BYTES_MAX, PROTOCOL_VERSION } from '@kvd/protocol';
import {
  CLUSTER_VERSION_HEADER,
  type PeerAddresses,
  type Random,
  SEND_DELAY_MS,
  type Trace,
  type Transport,
  type TransportHandler,
} from '@kvd/log-core';
import { WebSocketServer } from 'ws';
import { CLOSE, LivenessCheck, performance, refuseUpgrade, serverOptions } from '@kvd/socket';
import { ClusterSearch } from './cluster-search.js';
import { LogLimiter } from './log-limiter.js';
import { InboundPeerConnection, type InboundPeerConnectionHost } from './inbound-peer-connection.js';
import { hasCertificate, type PeerHandshake, type PeerTls, type HandshakeRefusal } from './peer-handshake.js';
import { ZERO_PEER_COUNTS, type PeerCounts, PeerLink, type PeerLinkHost } from './peer-link.js';
import { type DuplicateIncarnationReport, DuplicateIncarnationDetector } from './duplicate-incarnations.js';
import { DEFAULT_PEER_LIMITS, type PeerLimits } from './peer-host.js';

/** Lets the host forbid connections. After its answers have changed, the host calls `enforceGate()`. */
export interface ConnectionGate {
  /** Why there must be no connection with the peer, or null. `id` is null before the peer has identified itself. */
  whyForbidden(id: ReplicaId | null): string | null;
}

export interface PeerMeshOptions {
  readonly identity: Identity;
  /** HOST:PORT where peers reach this replica. */
  readonly address: string;
  /** Empty until this replica knows the cluster's first configuration. */
  readonly clusterId: ClusterId;
  /** The initial members for bootstrapping the cluster, `ID=HOST:PORT,…` sorted by id, or '' if unknown. */
  readonly initialCluster: string;
  /** The highest cluster version that this replica supports. Default: CLUSTER_VERSION. */
  readonly supportedVersion?: number;
  /** Tells the peers that this replica was started with --hold-upgrade. Default: false. */
  readonly holdsUpgrade?: boolean;
  /** The path at which peers accept WebSockets. Default: `/peer`. */
  readonly path?: string;
  readonly handler: TransportHandler;
  readonly trace: Trace;
  readonly limits?: Partial<PeerLimits>;
  /** The TLS settings. Default: none, so connections are plaintext. */
  readonly tls?: PeerTls | null;
  /** Called when the other end of an inbound connection has identified itself as a replica. */
  readonly onAuthenticated?: (socket: Duplex) => void;
  /** Called when a replica of another cluster has dialed this replica as one of its members. */
  readonly onForeignCluster?: (theirs: PeerHandshake) => void;
  /** Called when the mesh is closed. */
  readonly onClosed?: () => void;
  /** Default: none, so every connection is allowed. */
  readonly gate?: ConnectionGate | null;
  /** The source of jitter for the reconnect backoff. */
  readonly random?: Random;
}

export interface PeerStats extends Readonly<PeerCounts> {
  readonly id: ReplicaId;
  /** HOST:PORT where this replica dials the peer. */
  readonly address: string;
  /** Is the link to the peer up? */
  readonly connected: boolean;
  /** Is the peer connected to this replica? */
  readonly incoming: boolean;
  /** The bytes buffered for sending. */
  readonly bufferedBytes: number;
}

const NO_CONNECTIONS: ReadonlyMap<Incarnation, InboundPeerConnection> = new Map();

export class PeerMesh implements Transport {
  /** Set by the host, which asks the peers (duplicate-id-detector.ts). */
  duplicateIdAddress = '';
  private readonly limits: PeerLimits;
  private readonly server = new WebSocketServer(serverOptions(PEER_FRAME_BYTES_MAX));
  private readonly liveness: LivenessCheck;
  private readonly logLimiter: LogLimiter;
  private readonly links = new Map<ReplicaId, PeerLink>();
  private readonly counts = new Map<ReplicaId, PeerCounts>();
  /**
   * The presumed members, whose first connection does not count toward `nonMembersMax`. The mesh tells them by timing:
   * the handler passes a member to setPeers() before it has connected, but a non-member only afterward, in order to
   * respond to it.
   */
  private expected = new Set<ReplicaId>();
  /** All inbound connections, including those still in their handshake. */
  private readonly inbounds = new Set<InboundPeerConnection>();
  /** The current inbound connection for each replica id and incarnation. */
  private readonly established = new Map<ReplicaId, Map<Incarnation, InboundPeerConnection>>();
  /** The callbacks and settings through which links and inbound connections use this mesh. */
  private readonly host: PeerLinkHost & InboundPeerConnectionHost;
  private readonly duplicates: DuplicateIncarnationDetector;
  /** Why a peer last said that it ignores this replica as a duplicate, and when. */
  private lastMuteNotice = { reason: '', atMs: 0 };
  private clusterId: ClusterId;
  /** Null once this replica belongs to a cluster. */
  private search: ClusterSearch | null;
  private clusterVersion = 0;
  private closed = false;
  private started = false;
  /** The peers that setPeers() was last called with. */
  private requestedPeers: readonly PeerAddresses[] = [];

  constructor(private readonly options: PeerMeshOptions) {
    this.limits = { ...DEFAULT_PEER_LIMITS, ...options.limits };
    this.liveness = new LivenessCheck(this.limits);
    this.logLimiter = new LogLimiter(this.limits.logIntervalMs);
    this.clusterId = options.clusterId;
    this.search = options.clusterId === '' ? new ClusterSearch() : null;
    this.host = this.createHost();
    this.duplicates = new DuplicateIncarnationDetector({
      // How long only one of two duplicate processes must be connected before it is unmuted.
      aloneMs: this.limits.duplicateAloneMs,
      isLeading: () => options.handler.isLeading(),
      // Unmutes the one remaining process. With `isLost`, the handler is told that its data directory counts as lost.
      readmit: (inbound, peer, isLost) => {
        inbound.isMuted = false;
        if (inbound.handshake !== null) this.acceptMessages(inbound, peer, inbound.handshake);
        if (isLost) options.handler.onDuplicateGone(peer);
      },
      log: (...line) => this.host.log(...line),
    });
    this.server.on('headers', (headers) =>
      headers.push(`${CLUSTER_VERSION_HEADER}: ${this.host.hello().supportedVersion}`),
    );
  }

  send(to: ReplicaId, bytes: Uint8Array, willFlush = false): boolean {
    return this.links.get(to)?.send(bytes, 0, willFlush) ?? false;
  }

  sendDelayed(to: ReplicaId, bytes: Uint8Array): boolean {
    return this.links.get(to)?.send(bytes, SEND_DELAY_MS) ?? false;
  }

  flush(): void {
    for (const link of this.links.values()) link.flush();
  }

  /** True if new messages to the peer must queue. sendPriority() bypasses that queue. */
  isBacklogged(to: ReplicaId): boolean {
    return this.links.get(to)?.isBacklogged ?? false;
  }

  /**
   * Sends an urgent message past a backlogged link, backward over the connection that the peer has opened. Returns
   * false if the message was not sent, for instance because the link is not backlogged.
   */
  sendPriority(to: ReplicaId, bytes: Uint8Array): boolean {
    const peer = this.isBacklogged(to) ? this.links.get(to)?.peer : null;
    if (!peer) return false;
    const inbound = this.inboundsOf(to).get(peer.incarnation);
    if (!inbound?.sendPriority(bytes)) return false;
    const counts = this.countsOf(to);
    counts.framesSent += 1;
    counts.messagesSent += 1;
    counts.bytesSent += bytes.length;
    return true;
  }

  /** The peers from which part of a large frame has arrived since the last call. */
  peersWithPartialFrames(): ReplicaId[] {
    const ids: ReplicaId[] = [];
    for (const [id, inbounds] of this.established) {
      for (const inbound of inbounds.values()) if (!inbound.isMuted && inbound.isArriving()) ids.push(id);
    }
    return ids;
  }

  get isStarted(): boolean {
    return this.started;
  }

  /** Until this is called, the mesh opens and accepts no connection. */
  start(): void {
    if (this.closed) return;
    this.started = true;
    this.setPeers(this.requestedPeers);
  }

  /** Closes the connections that the gate now forbids, and dials the peers that it allows again. */
  enforceGate(): void {
    this.setPeers(this.requestedPeers);
    for (const inbound of this.inbounds) {
      const reason = this.whyForbidden(inbound.peer?.replicaId ?? null);
      if (reason !== null) inbound.close(CLOSE.stopping, reason);
    }
  }

  private whyForbidden(id: ReplicaId | null): string | null {
    return this.options.gate?.whyForbidden(id) ?? null;
  }

  /** Keeps exactly one link to each of these peers, unless the gate forbids it. */
  setPeers(peers: readonly PeerAddresses[]): void {
    if (this.closed) return;
    this.requestedPeers = peers;
    if (!this.started) return;
    const wanted = new Map(peers.map(({ id, address, fallbacks = [] }) => [id, [address, ...fallbacks]]));
    for (const id of wanted.keys()) if (this.whyForbidden(id) !== null) wanted.delete(id);
    wanted.delete(this.options.identity.replicaId);
    for (const [id, link] of this.links) {
      const addresses = wanted.get(id);
      // Keep the link if its peer is still wanted, and it can adopt the new addresses.
      if (addresses !== undefined && link.updateAddresses(addresses)) continue;
      link.close();
      this.links.delete(id);
      if (addresses === undefined) this.counts.delete(id);
    }
    const isExpected = (id: ReplicaId): boolean => this.expected.has(id) || this.inboundsOf(id).size === 0;
    this.expected = new Set([...wanted.keys()].filter(isExpected));
    for (const [id, addresses] of wanted) this.dial(id, addresses);
  }

  private dial(id: ReplicaId, addresses: readonly string[]): void {
    if (!this.links.has(id)) this.links.set(id, new PeerLink(this.host, id, addresses, this.countsOf(id)));
  }

  /** Makes all connections check again that their peer is compatible with this cluster id and version. */
  setCluster(clusterId: ClusterId, clusterVersion: number): void {
    if (clusterId === this.clusterId && clusterVersion === this.clusterVersion) return;
    this.clusterId = clusterId;
    if (clusterId !== '') this.search = null;
    this.clusterVersion = clusterVersion;
    for (const link of this.links.values()) link.recheck();
    for (const inbound of this.inbounds) inbound.recheck();
  }

  /** Accepts or refuses an upgrade request to /peer. */
  handleUpgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    const reason = this.whyNoUpgrade(socket);
    if (reason !== null) {
      if (this.started) this.host.log('warn', 'peer-refused', reason, { reason });
      refuseUpgrade(socket, reason);
      return;
    }
    this.server.handleUpgrade(request, socket, head, (ws) => {
      this.inbounds.add(new InboundPeerConnection(this.host, ws, socket, request));
    });
  }

  private whyNoUpgrade(socket: Duplex): string | null {
    if (this.closed) return 'stopping';
    if (!this.started) return 'starting';
    const forbidden = this.whyForbidden(null);
    if (forbidden !== null) return forbidden;
    if (!hasCertificate(socket)) return 'a replica must present a certificate';
    return this.inbounds.size >= this.limits.incomingMax ? 'too many connections' : null;
  }

  /** Duplicate incarnations: pairs of processes that run as one replica. */
  get duplicateReports(): readonly DuplicateIncarnationReport[] {
    return this.duplicates.reports;
  }

  /** True if a replica of another cluster was found at the peer's address, and the peer has not been found since. */
  isReplaced(id: ReplicaId): boolean {
    return this.links.get(id)?.isReplaced ?? false;
  }

  whyUnreachable(id: ReplicaId): string {
    const link = this.links.get(id);
    if (link === undefined) return '';
    if (!link.connected) return link.problem;
    return this.inboundsOf(id).size > 0
      ? ''
      : `accepts connections, but has not connected to this replica at ${this.options.address}`;
  }

  /** Why peers ignore this replica, or '' if no peer has said so recently. */
  whyMuted(): string {
    const { reason, atMs } = this.lastMuteNotice;
    return performance.now() - atMs < 2 * this.limits.duplicateAloneMs ? reason : '';
  }

  stats(): PeerStats[] {
    return [...this.links].map(([id, { address, connected, bufferedBytes }]) => ({
      id,
      address,
      connected,
      incoming: this.inboundsOf(id).size > 0,
      bufferedBytes,
      ...this.countsOf(id),
    }));
  }

  /**
   * Flushes buffered messages, closes all connections, and opens and accepts no more. The handler is not called again.
   */
  close(): void {
    if (this.closed) return;
    this.closed = true;
    this.options.onClosed?.();
    this.duplicates.close();
    for (const link of this.links.values()) link.close();
    for (const inbound of this.inbounds) inbound.close(CLOSE.stopping, 'stopping');
    this.liveness.close();
    this.server.close();
  }

  private createHost(): PeerLinkHost & InboundPeerConnectionHost {
    const { identity, address, initialCluster, trace, holdsUpgrade = false } = this.options;
    const { random = Math.random, supportedVersion = CLUSTER_VERSION, tls = null } = this.options;
    return {
      limits: this.limits,
      liveness: this.liveness,
      path: this.options.path ?? '/peer',
      random,
      tls,
      holdsUpgrade,
      hello: () => ({
        type: 'peer-hello',
        protocolVersion: PROTOCOL_VERSION,
        clusterId: this.clusterId,
        ...identity,
        address,
        // `founding` is the wire name of the initial members. Only replicas without a cluster must agree on them.
        founding: this.clusterId === '' ? initialCluster : '',
        supportedVersion,
        clusterVersion: this.clusterVersion,
      }),
      admit: (peer) => this.admit(peer),
      strangerRefusalOf: (theirs) => this.search?.refusalOf(theirs, this.requestedPeers) ?? null,
      onReached: (theirs) => this.search?.onFound(theirs),
      onAuthenticated: (socket) => this.options.onAuthenticated?.(socket),
      onForeignCluster: (theirs) => this.options.onForeignCluster?.(theirs),
      onEstablished: (inbound, peer, theirs) => this.onEstablished(inbound, peer, theirs),
      onFrame: (peer, bytes) => this.onFrame(peer, bytes),
      // A frame that the peer's sendPriority() sent backward over our outbound link.
      onPriorityFrame: ({ replicaId, incarnation }, bytes) => {
        // Drop the message if the peer's normal connection to us is dead, or the peer would still look healthy.
        const inbound = this.inboundsOf(replicaId).get(incarnation);
        if (inbound?.isAlive() && !inbound.isMuted) this.onFrame({ replicaId, incarnation }, bytes);
      },
      onClosed: (inbound) => this.onInboundClosed(inbound),
      // A peer says that it has muted this replica.
      onDuplicateDetected: (reason) => {
        this.lastMuteNotice = { reason, atMs: performance.now() };
      },
      // Another replica answered at a peer's address. Dial it too: it may be a member that this replica does not know
      // yet, and that knows the other members.
      onUnexpectedReplica: ({ replicaId }, address) => {
        if (replicaId !== identity.replicaId && this.whyForbidden(replicaId) === null)
          this.dial(replicaId, [address]);
      },
      // Lines with the same event and `key` are rate-limited. admit() returns null to skip one.
      log: (level, event, key, fields) => {
        if (this.closed) return;
        const suppressed = this.logLimiter.admit(`${event} ${key}`);
        if (suppressed !== null)
          trace.event(level, event, suppressed > 0 ? { ...fields, suppressed } : fields);
      },
    };
  }

  private onFrame(peer: Identity, bytes: Uint8Array): void {
    const counts = this.countsOf(peer.replicaId);
    counts.framesReceived += 1;
    counts.bytesReceived += bytes.length;
    counts.messagesReceived += this.options.handler.onPeerFrame(peer, bytes);
  }

  private countsOf(id: ReplicaId): PeerCounts {
    let counts = this.counts.get(id);
    if (counts === undefined) this.counts.set(id, (counts = { ...ZERO_PEER_COUNTS }));
    return counts;
  }

  private inboundsOf(id: ReplicaId): ReadonlyMap<Incarnation, InboundPeerConnection> {
    return this.established.get(id) ?? NO_CONNECTIONS;
  }

  /**
   * Returns why an inbound connection is refused, or null. An expected peer's first connection and any reconnect are
   * accepted. Others are limited, so that non-members, or a replica that keeps returning with a new incarnation, cannot
   * use up the capacity that members need.
   */
  private admit(peer: Identity): HandshakeRefusal | null {
    const forbidden = this.whyForbidden(peer.replicaId);
    if (forbidden !== null) return { code: CLOSE.stopping, reason: forbidden };
    const byIncarnation = this.inboundsOf(peer.replicaId);
    const isFirst = this.expected.has(peer.replicaId) && byIncarnation.size === 0;
    if (isFirst || byIncarnation.has(peer.incarnation) || this.nonMemberCount < this.limits.nonMembersMax)
      return null;
    const reason = `replica ${peer.replicaId} is not expected, and ${this.limits.nonMembersMax} other such replicas are connected`;
    return { code: CLOSE.tooManyNonMembers, reason };
  }

  /**
   * Number of connections from ids that were not expected, and of those beyond the first from an expected id.
   */
  private get nonMemberCount(): number {
    let count = 0;
    for (const [id, inbounds] of this.established) count += inbounds.size - (this.expected.has(id) ? 1 : 0);
    return count;
  }

  /** Called when an inbound connection has completed its handshake. `theirs` is what the peer sent in it. */
  private onEstablished(inbound: InboundPeerConnection, peer: Identity, theirs: PeerHandshake): void {
    const { replicaId, incarnation } = peer;
    const { address } = theirs;
    this.search?.onFound(theirs);
    const byIncarnation = this.established.get(replicaId) ?? new Map<Incarnation, InboundPeerConnection>();
    this.established.set(replicaId, byIncarnation);
    const oldInbound = byIncarnation.get(incarnation);
    const others = [...byIncarnation.keys()].filter((other) => other !== incarnation);
    byIncarnation.set(incarnation, inbound);
    if (others.length > 0) {
      const fields = { peer: replicaId, address, incarnation, others };
      this.host.log('warn', 'peer-other-incarnation', `${replicaId}`, fields);
    }
    // The same incarnation is already connected. Mute the old connection, and find out whether this is a reconnect or a
    // second process.
    if (oldInbound !== undefined) {
      if (!oldInbound.isMuted) this.options.handler.onPeerDisconnected(peer);
      oldInbound.isMuted = true;
      void this.duplicates.checkForDuplicate(peer, oldInbound, inbound);
    }
    // An incarnation that is already known to be duplicated stays muted.
    if (this.duplicates.admit(inbound, peer)) this.acceptMessages(inbound, peer, theirs);
    else inbound.isMuted = true;
  }

  /** Tells the handler and the outbound link that the peer is connected and that its messages are now accepted. */
  private acceptMessages(
    { holdsUpgrade }: InboundPeerConnection,
    peer: Identity,
    { address, clusterId, supportedVersion }: PeerHandshake,
  ): void {
    this.options.handler.onPeerConnected(peer, address, clusterId, supportedVersion, holdsUpgrade);
    this.links.get(peer.replicaId)?.onPeerConnected(peer, address);
  }

  private onInboundClosed(inbound: InboundPeerConnection): void {
    this.inbounds.delete(inbound);
    const { peer } = inbound;
    if (peer === null) return;
    const byIncarnation = this.established.get(peer.replicaId);
    if (byIncarnation?.get(peer.incarnation) !== inbound) return;
    byIncarnation.delete(peer.incarnation);
    if (byIncarnation.size === 0) {
      this.established.delete(peer.replicaId);
      if (!this.links.has(peer.replicaId)) this.counts.delete(peer.replicaId);
    }
    if (!this.closed && !inbound.isMuted) this.options.handler.onPeerDisconnected(peer);
  }
}
