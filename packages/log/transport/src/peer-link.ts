/**
 * The WebSocket connection ("link") that this replica opens to another replica (a peer), and on which it sends. The
 * link connects, exchanges handshake messages (hellos), and reconnects with exponential backoff and jitter. It drops
 * what it cannot send, because Paxos tolerates lost messages but not growing queues. PeerMesh owns one link per peer.
 *
 * There is one connection for each direction. Each replica dials for what it sends, so there are never two connections
 * to choose from. When the network fails in one direction, only that connection is down.
 *
 * On a slow network, megabytes are buffered in the sockets of both ends, and the next message waits behind them for
 * seconds. So the link tracks how much has arrived. It sends pings that carry the count of bytes sent so far, and the
 * peer's pong proves that it has read those bytes. While the link is backlogged, urgent messages bypass it: they are
 * sent on the other connection, the one that the peer has opened (`PeerMesh.sendPriority()`).
 */
import type { Duplex } from 'node:stream';
import type { Identity } from '@kvd/paxos';
import {
  errorMessage,
  PEER_FRAME_BYTES_MAX,
  describeTlsError,
  isPooled,
  release,
  retain,
} from '@kvd/protocol';
import {
  decodePeerHello,
  DIALED_HEADER,
  HOLD_UPGRADE_HEADER,
  encodePeerHello,
  CLUSTER_VERSION_HEADER,
  type LogEvent,
} from '@kvd/log-core';
import { WebSocket } from 'ws';
import {
  asBytes,
  asRefusal,
  type CheckedConnection,
  clearTimeout,
  clientOptions,
  CLOSE,
  type CloseCode,
  closeCodeOf,
  closeReason,
  DialDeadline,
  dialWebSocket,
  FrameCoalescer,
  sendAsClient,
  setTimeout,
} from '@kvd/socket';
import {
  checkCertificate,
  checkPeerHello,
  integerHeader,
  type PeerHandshake,
  type PeerTls,
} from './peer-handshake.js';
import type { PeerHost } from './peer-host.js';

/** What a link needs from the mesh that it belongs to. */
export interface PeerLinkHost extends PeerHost {
  readonly random: () => number;
  /**
   * The peer has sent an urgent message on this connection, because its own link to this replica is backlogged.
   *
   * @throws KvdError KVD_BAD_FRAME: the bytes are not valid
   */
  onPriorityFrame(peer: PeerHandshake, bytes: Uint8Array): void;
  /** The peer reports that two processes run on copies of this replica's data directory. */
  onDuplicateDetected(reason: string): void;
  /** The dialed replica has answered, and passed the checks of the handshake. */
  onReached(peer: PeerHandshake): void;
  /** A replica of this cluster other than the dialed one has answered. */
  onUnexpectedReplica(peer: PeerHandshake, address: string): void;
}

type LinkState =
  | { readonly phase: 'waiting'; readonly timer: NodeJS.Timeout }
  | { readonly phase: 'dialling'; readonly ws: WebSocket; readonly deadline: DialDeadline }
  | {
      readonly phase: 'up';
      readonly ws: WebSocket;
      readonly socket: Duplex;
      readonly peer: PeerHandshake;
      /** The timer that resets the backoff once the link has stayed up for `stableMs`. */
      readonly stable: NodeJS.Timeout;
    }
  | { readonly phase: 'closed' };

/** The counters for one peer, across all its connections since it was first known. */
export const ZERO_PEER_COUNTS = {
  /** A frame is one WebSocket message, which holds one or more messages of the protocol. */
  framesSent: 0,
  messagesSent: 0,
  bytesSent: 0,
  framesReceived: 0,
  messagesReceived: 0,
  bytesReceived: 0,
  /** Messages that were dropped because the link was down, and because its buffer was full. */
  droppedDown: 0,
  droppedFull: 0,
};

export type PeerCounts = typeof ZERO_PEER_COUNTS;

/** With this much in flight the link is backlogged. At 1 MB per second, that takes 65 ms to send. */
const BACKLOG_BYTES = 64 * 1024;

const NOT_CONNECTED = 'is not connected';

export class PeerLink {
  private state: LinkState;
  /** The bytes sent on this connection: in total, before the last ping, and known to be read by the peer. */
  private flow = { sent: 0, pinged: 0, read: 0 };
  private readonly coalescer = new FrameCoalescer(PEER_FRAME_BYTES_MAX, (frame) => this.sendFrame(frame));
  /** Failed attempts since the link was last stable; the exponent of the backoff. */
  private failures = 0;
  /** The buffer has overflowed. Messages are dropped until half of it has been sent. */
  private full = false;
  /** TLS has just failed, and the peer may not have it enabled yet: dial once without it. */
  private triesPlaintext = false;
  /** True if a replica of another cluster was found at the peer's address, and the peer has not been found since. */
  isReplaced = false;
  /** Why the link is down, as the end of a sentence about the peer. */
  problem = NOT_CONNECTED;
  /** True once the current attempt has set `problem`. Its later failures are only consequences. */
  private hasProblem = false;
  /** The index of the address being dialed. It advances to the next one when the peer is not found there. */
  private addressIndex = 0;

  constructor(
    private readonly host: PeerLinkHost,
    private readonly peerId: number,
    /** Addresses where the peer may be, the most likely one first. */
    private addresses: readonly string[],
    private readonly counts: PeerCounts,
  ) {
    this.state = this.dial();
  }

  get address(): string {
    return this.addresses[this.addressIndex] ?? '';
  }

  /**
   * Updates the peer's possible addresses. Returns false, and changes nothing, if the list has changed and the link is
   * not connected to an address in it. The caller then replaces the link, which finds the peer sooner.
   */
  updateAddresses(addresses: readonly string[]): boolean {
    const index = addresses.indexOf(this.address);
    if (this.addresses.join() !== addresses.join() && (!this.connected || index < 0)) return false;
    this.addresses = addresses;
    this.addressIndex = index;
    return true;
  }

  /**
   * Returns false if the message was dropped, which means that it was definitely not sent. It may wait for `delayMs`,
   * to share a frame with later messages. With `willFlush`, the caller goes on to call flush().
   */
  send(bytes: Uint8Array, delayMs = 0, willFlush = false): boolean {
    if (this.state.phase !== 'up') {
      this.counts.droppedDown += 1;
      return false;
    }
    if (this.mustDrop(bytes.length)) {
      this.counts.droppedFull += 1;
      return false;
    }
    this.counts.messagesSent += 1;
    if (isPooled(bytes)) {
      // The coalescer would keep the bytes without retaining them.
      this.coalescer.flush();
      this.sendFrame(bytes);
    } else this.coalescer.push(bytes, delayMs, willFlush);
    return true;
  }

  /** Sends the messages that would go at the end of this turn. */
  flush(): void {
    this.coalescer.flushDue();
  }

  /** The peer has just connected to this replica, so it is up: dial immediately, skipping the rest of the backoff. */
  onPeerConnected(peer: Identity, address: string): void {
    const { state } = this;
    const index = this.addresses.indexOf(address);
    if (state.phase === 'up') {
      // An incarnation is the id of the peer's data directory.
      const isSameIncarnation = state.peer.incarnation === peer.incarnation;
      const isSameAddress = state.peer.address === address;
      const hasMoved = isSameIncarnation && !isSameAddress;
      const hasNewDirectory = !isSameIncarnation && isSameAddress;
      // Keep the link if nothing changed, or if both changed: that is a second process with the same id.
      if (!hasMoved && !hasNewDirectory) return;
      state.ws.terminate();
      if (index >= 0) this.addressIndex = index;
      return;
    }
    if (state.phase === 'closed') return;
    // Keep an attempt in progress if it already dials that address, or if the address is not in our list.
    if (state.phase === 'dialling' && (index === this.addressIndex || index < 0)) return;
    this.clearTimer(state);
    this.addressIndex = Math.max(0, index);
    this.state = this.dial();
    if (state.phase === 'dialling') state.ws.terminate();
  }

  /** Checks the peer again after the cluster id or the cluster version has changed. */
  recheck(): void {
    if (this.state.phase !== 'up') return;
    const refusal = checkPeerHello(this.host.hello(), this.state.peer, this.peerId);
    if (refusal !== null) this.refuse(this.state.ws, refusal.code, refusal.reason);
  }

  get connected(): boolean {
    return this.peer !== null;
  }

  /** The peer's handshake from when the link came up, or null while it is down. */
  get peer(): PeerHandshake | null {
    return this.state.phase === 'up' ? this.state.peer : null;
  }

  get isBacklogged(): boolean {
    return this.connected && this.flow.sent - this.flow.read >= BACKLOG_BYTES;
  }

  /** Flushes buffered messages and closes the link permanently. */
  close(): void {
    const state = this.state;
    if (state.phase === 'up') this.coalescer.flush();
    this.clearTimer(state);
    this.state = { phase: 'closed' };
    if (state.phase === 'up' || state.phase === 'dialling') state.ws.close(CLOSE.stopping, 'stopping');
  }

  /** Starts a connection attempt, and returns the link's next state. */
  private dial(): LinkState {
    const { limits } = this.host;
    const tls = this.triesPlaintext ? null : this.host.tls;
    // After a fallback to plaintext, the failure of TLS remains the cause.
    this.hasProblem = this.triesPlaintext;
    this.triesPlaintext = false;
    const deadline = new DialDeadline(this.address, limits.handshakeMs, (reason) => {
      this.log('warn', 'peer-unreachable', reason);
      this.noteProblem(`cannot be reached at ${this.address}: ${reason}`);
      ws.terminate();
    });
    let ws: WebSocket;
    try {
      const options = {
        ...clientOptions(PEER_FRAME_BYTES_MAX, deadline),
        headers: {
          [CLUSTER_VERSION_HEADER]: String(this.host.hello().supportedVersion),
          [DIALED_HEADER]: String(this.peerId),
          ...(this.host.holdsUpgrade && { [HOLD_UPGRADE_HEADER]: '1' }),
        },
      };
      ws = dialWebSocket(this.address, this.host.path, options, tls?.connectionOptions() ?? null);
    } catch (error) {
      deadline.clear();
      this.host.log('error', 'peer-address-invalid', this.address, {
        peer: this.peerId,
        reason: String(error),
      });
      this.advanceAddress();
      return this.scheduleRedial();
    }
    this.handleEventsOf(ws, tls);
    return { phase: 'dialling', ws, deadline };
  }

  /** Installs the event handlers of a new connection. `tls` is null if it uses plaintext. */
  private handleEventsOf(ws: WebSocket, tls: PeerTls | null): void {
    let socket: Duplex | null = null;
    let liveness: CheckedConnection | null = null;
    let supportedVersion = 0;
    ws.on('upgrade', (response) => {
      socket = response.socket;
      supportedVersion = integerHeader(response.headers, CLUSTER_VERSION_HEADER);
    });
    ws.on('open', () => {
      if (!this.isCurrent(ws) || socket === null) return;
      liveness = this.host.liveness.add(ws, socket, (reason) => {
        this.log('warn', 'peer-silent', reason);
        ws.terminate();
      });
      ws.send(encodePeerHello(this.host.hello()));
    });
    ws.on('message', (data) => {
      liveness?.onActivity();
      if (socket !== null) this.onMessage(ws, socket, asBytes(data), supportedVersion);
    });
    ws.on('pong', (data) => {
      // The pong echoes the byte count from sendFrame(). Liveness pings have no data, which parses as 0.
      const read = Number(data.toString());
      if (this.isCurrent(ws) && read > this.flow.read) this.flow.read = read;
    });
    ws.on('error', (error) => {
      if (!this.isCurrent(ws)) return;
      // describeTlsError() is undefined for failures unrelated to TLS, for instance when nothing listens on the port.
      const tlsError = describeTlsError(error);
      const reason = tlsError ?? withHint(errorMessage(error));
      this.log('warn', 'peer-unreachable', reason);
      this.noteProblem(`cannot be reached at ${this.address}: ${reason}`);
      if (tlsError !== undefined) this.fallBackToPlaintext(ws, tls);
    });
    ws.on('close', (code, reason) => {
      liveness?.remove();
      if (code === CLOSE.unauthenticated) this.fallBackToPlaintext(ws, tls);
      this.onClose(ws, code, reason.toString());
    });
  }

  /**
   * After a TLS failure, makes the next attempt use plaintext, if that is allowed. `tls` is null if this attempt
   * already used plaintext.
   */
  private fallBackToPlaintext(ws: WebSocket, tls: PeerTls | null): void {
    if (this.isCurrent(ws) && tls?.acceptsPlain) this.triesPlaintext = true;
  }

  private scheduleRedial(): LinkState {
    const dial = (): LinkState => (this.state = this.dial());
    if (this.triesPlaintext) return { phase: 'waiting', timer: setTimeout(dial, 0) };
    const { backoffMinMs, backoffMaxMs } = this.host.limits;
    const fullMs = Math.min(backoffMaxMs, backoffMinMs * 2 ** Math.min(this.failures, 16));
    this.failures += 1;
    const pauseMs = fullMs * (0.5 + this.host.random() / 2);
    return { phase: 'waiting', timer: setTimeout(dial, pauseMs) };
  }

  /** The peer's hello comes first, and after that only urgent messages. */
  private onMessage(ws: WebSocket, socket: Duplex, bytes: Uint8Array, supportedVersion: number): void {
    const state = this.state;
    if (!this.isCurrent(ws)) return;
    let peer: PeerHandshake;
    try {
      if (state.phase === 'up') {
        this.host.onPriorityFrame(state.peer, bytes);
        return;
      }
      // A peer does not transmit its cluster's version, hence the 0.
      peer = { ...decodePeerHello(bytes), supportedVersion, clusterVersion: 0 };
    } catch (error) {
      const invalid = asRefusal(error);
      this.refuse(ws, closeCodeOf(invalid), invalid.message);
      return;
    }
    const { tls } = this.host;
    const refusal =
      checkPeerHello(this.host.hello(), peer, this.peerId) ?? checkCertificate(tls, socket, peer);
    if (refusal === null) {
      this.onHandshakeAccepted(ws, socket, peer);
      return;
    }
    if (refusal.code === CLOSE.unauthenticated) this.fallBackToPlaintext(ws, tls);
    const isOtherReplica = refusal.code === CLOSE.wrongIdentity;
    if (isOtherReplica) this.host.onUnexpectedReplica(peer, this.address);
    // The peer should be at the first address. Another replica at a fallback address is no surprise, and is not logged.
    const isExpected = isOtherReplica && this.addressIndex > 0;
    this.refuse(ws, refusal.code, refusal.reason, isExpected);
  }

  /** Brings the link up. */
  private onHandshakeAccepted(ws: WebSocket, socket: Duplex, peer: PeerHandshake): void {
    this.clearTimer(this.state);
    // The failure count is reset only after the link has stayed up for a while, so that the backoff also grows for a
    // peer that closes every connection immediately.
    const stable = setTimeout(() => (this.failures = 0), this.host.limits.stableMs);
    this.state = { phase: 'up', ws, socket, peer, stable };
    this.isReplaced = false;
    this.problem = NOT_CONNECTED;
    this.hasProblem = false;
    this.full = false;
    this.flow = { sent: 0, pinged: 0, read: 0 };
    this.host.onReached(peer);
    this.log('info', 'peer-link-up', `incarnation ${peer.incarnation}`);
  }

  private refuse(ws: WebSocket, code: CloseCode, reason: string, isExpected = false): void {
    if (!isExpected) {
      this.log('error', 'peer-refused', reason);
      this.noteProblem(`was refused at ${this.address}: ${reason}`);
    }
    ws.close(code, closeReason(reason));
    this.retryLater();
  }

  private onClose(ws: WebSocket, code: number, reason: string): void {
    const state = this.state;
    if (!this.isCurrent(ws)) return;
    if (code === CLOSE.duplicateIncarnation) this.host.onDuplicateDetected(reason);
    this.isReplaced ||= code === CLOSE.wrongCluster;
    // Close codes from `protocolVersion` up are kvd's refusals, except `replaced`: a newer connection took over.
    if (code >= CLOSE.protocolVersion && code !== CLOSE.replaced) {
      this.log('error', 'peer-refused-us', reason);
      const refusal = code === CLOSE.wrongCluster ? 'belongs to another cluster' : 'refuses this replica';
      this.noteProblem(`at ${this.address} ${refusal}: ${reason}`);
    } else if (state.phase === 'up')
      this.log('warn', 'peer-link-down', reason === '' ? `closed (${code})` : reason);
    this.retryLater();
  }

  private noteProblem(problem: string): void {
    // The peer should be at the first address. That it is not at a fallback address explains nothing.
    if (!this.hasProblem && this.addressIndex === 0) this.problem = problem;
    this.hasProblem = true;
  }

  private retryLater(): void {
    if (this.state.phase === 'dialling' && !this.triesPlaintext) this.advanceAddress();
    this.clearTimer(this.state);
    this.coalescer.clear();
    this.state = this.scheduleRedial();
  }

  private advanceAddress(): void {
    this.addressIndex = (this.addressIndex + 1) % this.addresses.length;
  }

  private isCurrent(ws: WebSocket): boolean {
    return (this.state.phase === 'dialling' || this.state.phase === 'up') && this.state.ws === ws;
  }

  /** Stops the timer of a state. */
  private clearTimer(state: LinkState): void {
    if (state.phase === 'waiting') clearTimeout(state.timer);
    else if (state.phase === 'dialling') state.deadline.clear();
    else if (state.phase === 'up') clearTimeout(state.stable);
  }

  /** True if a message of this size must be dropped. Also updates `full`. */
  private mustDrop(bytes: number): boolean {
    const { bufferedBytesMax } = this.host.limits;
    if (bytes > PEER_FRAME_BYTES_MAX) {
      this.log('error', 'peer-message-too-large', `${bytes} bytes`);
      return true;
    }
    const buffered = this.bufferedBytes;
    if (this.full) this.full = buffered > bufferedBytesMax / 2;
    else if (buffered + bytes > bufferedBytesMax) {
      this.full = true;
      this.log(
        'warn',
        'peer-link-full',
        `${buffered} bytes are waiting to be sent; dropping further messages`,
      );
    }
    return this.full;
  }

  get bufferedBytes(): number {
    return this.state.phase === 'up' ? this.state.ws.bufferedAmount + this.coalescer.pendingBytes : 0;
  }

  private sendFrame(frame: Uint8Array): void {
    if (this.state.phase !== 'up' || this.state.ws.readyState !== WebSocket.OPEN) return;
    this.counts.framesSent += 1;
    this.counts.bytesSent += frame.length;
    if (isPooled(frame)) {
      retain(frame);
      // After an error, the operating system may still be reading the bytes, so their memory is not reused.
      this.state.ws.send(frame, (error) => void (error ?? release(frame)));
    } else sendAsClient(this.state.ws, this.state.socket, frame);
    const { flow } = this;
    flow.sent += frame.length;
    if (flow.sent - flow.pinged < BACKLOG_BYTES) return;
    flow.pinged = flow.sent;
    this.state.ws.ping(String(flow.sent));
  }

  private log(level: 'info' | 'warn' | 'error', event: LogEvent, reason: string): void {
    if (this.state.phase === 'closed') return;
    this.host.log(level, event, `${this.peerId} ${reason}`, {
      peer: this.peerId,
      address: this.address,
      reason,
    });
  }
}

/** What a replica means by each HTTP status with which it refuses a connection. */
const HINT_BY_STATUS: Readonly<Record<string, string>> = {
  400: 'the port may accept only TLS',
  404: 'the port belongs to another service',
  503: 'it may be starting or stopping',
};

/** Adds a likely cause to the error for an HTTP status, because the `ws` library reports only the status. */
function withHint(message: string): string {
  const hint = HINT_BY_STATUS[/response: (\d+)$/.exec(message)?.[1] ?? ''];
  return hint === undefined ? message : `${message} (${hint})`;
}
