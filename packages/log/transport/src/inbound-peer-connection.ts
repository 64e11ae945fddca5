/**
 * A WebSocket connection that another replica (a peer) has opened to this one. Two replicas have one connection for
 * each direction, and this is the one on which this replica receives. The first message is the peer's handshake
 * (`hello`), which is answered with ours. All later messages go to PeerMesh, the owner of all peer connections.
 *
 * After its hello, this replica sends only urgent messages here (`PeerMesh.sendPriority()`). They can overtake a
 * backlog on its outbound connection, because nothing else travels in this direction.
 */
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import type { Identity } from '@kvd/paxos';
import { INITIAL_CLUSTER_BYTES_MAX, KvdError } from '@kvd/protocol';
import {
  decodePeerHello,
  DIALED_HEADER,
  HOLD_UPGRADE_HEADER,
  encodePeerHello,
  CLUSTER_VERSION_HEADER,
  type LogEvent,
} from '@kvd/log-core';
import type { WebSocket } from 'ws';
import {
  asBytes,
  asRefusal,
  type CheckedConnection,
  clearTimeout,
  CLOSE,
  type CloseCode,
  closeCodeOf,
  closeReason,
  performance,
  remoteAddressOf,
  setTimeout,
} from '@kvd/socket';
import type { IncomingMessage } from 'node:http';
import {
  checkCertificate,
  checkPeerHello,
  integerHeader,
  type PeerHandshake,
  type HandshakeRefusal,
} from './peer-handshake.js';
import type { PeerHost } from './peer-host.js';

/** What an inbound connection needs from the mesh that it belongs to. */
export interface InboundPeerConnectionHost extends PeerHost {
  /** Checks a peer whose hello is valid. Returns why it is refused nevertheless, or null. */
  admit(peer: Identity): HandshakeRefusal | null;
  /** Why this replica, which belongs to no cluster yet, does not know the peer to be one of its own. Otherwise null. */
  strangerRefusalOf(theirs: PeerHandshake): HandshakeRefusal | null;
  /** The other end of `socket` has passed the checks of the handshake. */
  onAuthenticated(socket: Duplex): void;
  /** A replica of another cluster has dialed this replica as one of its members. */
  onForeignCluster(theirs: PeerHandshake): void;
  /** The handshake is done. */
  onEstablished(inbound: InboundPeerConnection, peer: Identity, theirs: PeerHandshake): void;
  /** @throws KvdError KVD_BAD_FRAME: the bytes are not valid */
  onFrame(peer: Identity, bytes: Uint8Array): void;
  /** Called once, even if there was no handshake. */
  onClosed(inbound: InboundPeerConnection): void;
}

/** No more than this is buffered for a peer that does not read. */
const PRIORITY_BYTES_MAX = 1024 * 1024;
/** A hello contains the list of initial members and little else. Before the handshake, a peer may send no more. */
const HELLO_BYTES_MAX = INITIAL_CLUSTER_BYTES_MAX + 1024;
/** isAlive() returns false once nothing has arrived for this long. */
const DEAD_MS = 1_000;
/** The timeout for the response to a ping. */
const PING_TIMEOUT_MS = 1_000;
/** For checkPeerHello(): the peer dialed us, so we expect no particular replica id from it. */
const ANY_REPLICA_ID = null;

export class InboundPeerConnection {
  /** Null until the handshake is done. */
  peer: Identity | null = null;
  /** If true, everything that arrives is dropped: the connection was replaced, or two processes claim its identity. */
  isMuted = false;
  /** The hello of the peer. */
  handshake: PeerHandshake | null = null;
  /** True if the peer was started with --hold-upgrade. */
  readonly holdsUpgrade: boolean;
  private closing = false;
  private readonly remoteAddress: string;
  /** The highest cluster version that the peer supports. */
  private readonly supportedVersion: number;
  /** The replica id that the peer meant to reach, or 0 if it did not say. */
  private readonly dialedId: number;
  /** When isAlive() last found that more data had arrived. */
  private lastRead: { readonly bytesRead: number | undefined; readonly atMs: number } = {
    bytesRead: 0,
    atMs: 0,
  };
  private readonly liveness: CheckedConnection;
  private readonly deadline: NodeJS.Timeout;

  constructor(
    private readonly host: InboundPeerConnectionHost,
    private readonly ws: WebSocket,
    private readonly socket: Duplex,
    request: IncomingMessage,
  ) {
    this.remoteAddress = remoteAddressOf(request);
    this.supportedVersion = integerHeader(request.headers, CLUSTER_VERSION_HEADER);
    this.holdsUpgrade = integerHeader(request.headers, HOLD_UPGRADE_HEADER) > 0;
    this.dialedId = integerHeader(request.headers, DIALED_HEADER);
    this.liveness = host.liveness.add(ws, socket, (reason) => {
      this.log('warn', 'peer-silent', reason);
      ws.terminate();
    });
    this.deadline = setTimeout(
      () => this.refuse(CLOSE.handshakeTimeout, 'timed out waiting for the hello'),
      host.limits.handshakeMs,
    );
    this.limitHelloSize();
    ws.on('message', (data, isBinary) => this.onMessage(asBytes(data), isBinary));
    ws.on('error', (error) => this.log('warn', 'peer-broken', error.message));
    ws.on('close', () => {
      clearTimeout(this.deadline);
      this.liveness.remove();
      host.onClosed(this);
    });
  }

  /** Returns false if the frame was dropped. */
  sendPriority(bytes: Uint8Array): boolean {
    if (!this.isOpen || this.ws.bufferedAmount > PRIORITY_BYTES_MAX) return false;
    this.ws.send(bytes);
    return true;
  }

  /**
   * True if bytes have arrived on this connection recently. The peer's normal messages arrive here, but its urgent ones
   * arrive on our outbound connection. The mesh drops those while this returns false. Otherwise they would make the
   * peer look healthy although none of its normal messages get through.
   */
  isAlive(): boolean {
    const nowMs = performance.now();
    const { bytesRead } = this.socket as Partial<Socket>;
    if (bytesRead !== this.lastRead.bytesRead) this.lastRead = { bytesRead, atMs: nowMs };
    return nowMs - this.lastRead.atMs < DEAD_MS;
  }

  get isOpen(): boolean {
    return !this.closing && this.ws.readyState === this.ws.OPEN;
  }

  /** Pings the other end to check whether a process still uses this connection. */
  respondsToPing(): Promise<boolean> {
    return new Promise((resolve) => {
      const nonce = String(Math.random());
      const end = (isAlive: boolean): void => {
        clearTimeout(timer);
        this.ws.off('pong', onPong).off('close', onClose);
        resolve(isAlive);
      };
      const onPong = (data: Buffer): void => {
        if (data.toString() === nonce) end(true);
      };
      const onClose = (): void => end(false);
      const timer = setTimeout(onClose, PING_TIMEOUT_MS);
      this.ws.on('pong', onPong).on('close', onClose);
      if (this.isOpen) this.ws.ping(nonce);
      else end(false);
    });
  }

  /** True if part of a large message has arrived since the last call. */
  isArriving(): boolean {
    return this.liveness.isTransferring();
  }

  /** Checks the peer's hello again after this replica's cluster id or cluster version has changed. */
  recheck(): void {
    const refusal =
      this.handshake === null ? null : checkPeerHello(this.host.hello(), this.handshake, ANY_REPLICA_ID);
    if (refusal !== null) this.refuse(refusal.code, refusal.reason);
  }

  close(code: CloseCode, reason: string): void {
    this.closing = true;
    clearTimeout(this.deadline);
    this.ws.close(code, closeReason(reason));
  }

  /** Terminates the connection if more data than a hello arrives before the handshake. */
  private limitHelloSize(): void {
    let length = 0;
    const onData = (chunk: Buffer): void => {
      length += chunk.length;
      if (this.peer !== null) this.socket.off('data', onData);
      else if (length > HELLO_BYTES_MAX) {
        this.refuse(CLOSE.badFrame, 'too much data before the handshake');
        this.ws.terminate();
      }
    };
    this.socket.on('data', onData);
  }

  private onMessage(bytes: Uint8Array, isBinary: boolean): void {
    if (this.closing) return;
    this.liveness.onActivity();
    try {
      if (!isBinary) throw new KvdError('KVD_BAD_FRAME', 'unexpected text message');
      if (this.peer === null)
        this.onHello({
          ...decodePeerHello(bytes),
          supportedVersion: this.supportedVersion,
          // A peer does not transmit its cluster's version.
          clusterVersion: 0,
        });
      else if (!this.isMuted) this.host.onFrame(this.peer, bytes);
    } catch (error) {
      const refusal = asRefusal(error);
      this.refuse(closeCodeOf(refusal), refusal.message);
    }
  }

  private onHello(theirs: PeerHandshake): void {
    const ours = this.host.hello();
    const peer = { replicaId: theirs.replicaId, incarnation: theirs.incarnation };
    // The certificate is checked first, because the later refusals reveal which cluster this is, and who its members
    // are.
    const refusal =
      checkCertificate(this.host.tls, this.socket, theirs) ?? checkPeerHello(ours, theirs, ANY_REPLICA_ID);
    const isMisdialed = this.dialedId !== 0 && this.dialedId !== ours.replicaId;
    if (isMisdialed) {
      this.answerMisdialed(ours, refusal);
      return;
    }
    const strangerRefusal = refusal === null ? this.host.strangerRefusalOf(theirs) : null;
    // Two new replicas may know each other under other addresses than they advertise. Each accepts the other once it has
    // reached it, so one of them has to show who it is first.
    if (strangerRefusal !== null && theirs.clusterId === '') this.ws.send(encodePeerHello(ours));
    const finalRefusal = refusal ?? strangerRefusal ?? this.host.admit(peer);
    if (finalRefusal !== null) {
      this.refuse(finalRefusal.code, finalRefusal.reason);
      if (finalRefusal.code === CLOSE.wrongCluster && this.dialedId === ours.replicaId)
        this.host.onForeignCluster(theirs);
      return;
    }
    clearTimeout(this.deadline);
    this.handshake = theirs;
    this.peer = peer;
    this.ws.send(encodePeerHello(ours));
    this.host.onAuthenticated(this.socket);
    this.host.onEstablished(this, peer, theirs);
  }

  /**
   * Answers a peer that meant to reach another replica, and reached this one (which may be itself). It is not refused
   * over its identity: it gets our hello, sees its mistake there, and closes. The connection is not registered, so that
   * it does not replace one that the peer may already have to us.
   */
  private answerMisdialed(ours: PeerHandshake, refusal: HandshakeRefusal | null): void {
    if (refusal === null || refusal.code === CLOSE.wrongIdentity) this.ws.send(encodePeerHello(ours));
    else this.refuse(refusal.code, refusal.reason);
  }

  private refuse(code: CloseCode, reason: string): void {
    if (this.closing) return;
    this.log('error', 'peer-refused', reason);
    this.close(code, reason);
  }

  private log(level: 'warn' | 'error', event: LogEvent, reason: string): void {
    const peer = this.peer?.replicaId ?? 0;
    this.host.log(level, event, `${peer} ${reason}`, { peer, remoteAddress: this.remoteAddress, reason });
  }
}
