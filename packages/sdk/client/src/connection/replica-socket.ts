/**
 * A client's connection to one replica: dials it, performs the handshake (it sends a `hello`, and gets a `welcome`), and
 * reports its end. Everything sent in one turn of the event loop is coalesced into one WebSocket message. It never
 * reconnects or retransmits. A subclass has the messages of the store (client-socket.ts) or of a log (log-socket.ts).
 */
import type { IncomingMessage } from 'node:http';
import { connect } from 'node:net';
import type { Duplex } from 'node:stream';
import {
  CLIENT_FRAME_BYTES_MAX,
  type ClientHello,
  encodeClientHello,
  type ErrorJson,
  errorMessage,
  EXTENDED_WELCOME_HEADER,
  isBadCertificate,
  KvdError,
  PROTOCOL_VERSION,
  readErrorJson,
  tokenHeaders,
  type Welcome,
  describeWrongEndpoint,
} from '@kvd/store-protocol';
import {
  asBytes,
  type CheckedConnection,
  clearTimeout,
  clientOptions,
  CLOSE,
  DialDeadline,
  dialWebSocket,
  FrameCoalescer,
  LivenessCheck,
  type LivenessLimits,
  loopbackOnly,
  PlaintextCredentialsError,
  setImmediate,
  setTimeout,
  type TlsDialler,
  type WebSocket,
} from '@kvd/socket';

export interface SocketOptions {
  /** The id of the cluster that the replica must belong to. If absent or empty, any cluster is accepted. */
  readonly clusterId?: string;
  /** Name of this client in the replica's logs. */
  readonly name: string;
  /** The token to authenticate with. If absent or empty, none is sent. */
  readonly token?: string;
  /** Allows the token to go to another machine without TLS. Default: such a connection fails with KVD_BAD_REQUEST. */
  readonly insecure?: boolean;
  /** The timeout from dialing to the welcome, in ms. It starts once the address is resolved. */
  readonly handshakeTimeoutMs: number;
  /** Connects over TLS. Default: plaintext. */
  readonly tls?: TlsDialler;
  /** Path of a Unix socket or a named pipe to connect to. The address is then only a name for messages. */
  readonly pipe?: string;
}

export interface SocketEvents {
  /** Called when the handshake completes, and again whenever the leader or the members change. */
  onWelcome(welcome: Welcome): void;
  /** Called on each pong, which the replica also sends unsolicited while it is receiving a large message from us. */
  onTransferProgress(): void;
  /**
   * Called once, as the last event: the connection could not be established, or has closed. Never called before the
   * constructor has returned, or after close(). The code is KVD_UNAVAILABLE, KVD_PROTOCOL_VERSION, KVD_WRONG_CLUSTER,
   * KVD_OVERLOADED, KVD_BAD_REQUEST, KVD_BAD_FRAME or KVD_UNAUTHENTICATED.
   */
  onClosed(error: KvdError): void;
}

export interface Refusal extends ErrorJson {
  /** True for a replica of `kvd/log`, and false for one of the store. */
  readonly isFromLog: boolean;
}

/** Pings a replica that has been silent for 10 s, and gives up after 30 s. */
const LIVENESS: LivenessLimits = {
  tickMs: 5_000,
  pingAfterMs: 10_000,
  silentMaxMs: 30_000,
};

/** The most that is read of the HTTP response with which a server rejects the WebSocket upgrade. */
const REFUSAL_BYTES_MAX = 16 * 1024;
/** How long close() waits for the replica's close frame. */
const CLOSE_TIMEOUT_MS = 250;
/** Given to `DialDeadline` for a pipe, so that it expects no DNS lookup. Nothing connects to this address. */
const PLACEHOLDER_ADDRESS = '127.0.0.1:1';
/** The payload that distinguishes the pong for ping() from other pongs. */
const PING_PAYLOAD = Buffer.from('rtt');

const TOKEN_NEEDS_TLS =
  'the token was not sent, because it would leave this machine unencrypted: use TLS, or set the option insecure';

export abstract class ReplicaSocket<Events extends SocketEvents = SocketEvents> {
  private readonly coalescer = new FrameCoalescer(CLIENT_FRAME_BYTES_MAX, (frame) => this.ws?.send(frame));
  private readonly liveness = new LivenessCheck(LIVENESS);
  private readonly deadline: DialDeadline;
  private readonly ws: WebSocket | null;
  /** Resolves when the connection has closed and none of its sockets or timers remain. */
  readonly whenClosed: Promise<void>;
  private connection: CheckedConnection | null = null;
  private onPong: (() => void) | null = null;
  private welcomed = false;
  protected closed = false;
  /** Those of the replica's response to the WebSocket upgrade. */
  protected upgradeHeaders: IncomingMessage['headers'] = {};
  private closeTimer: NodeJS.Timeout | undefined;
  private onClosed = (): void => undefined;

  /** Connects immediately. `address` is HOST:PORT. */
  constructor(
    protected readonly address: string,
    private readonly path: string,
    private readonly options: SocketOptions,
    protected readonly events: Events,
  ) {
    const dialed = options.pipe === undefined ? address : PLACEHOLDER_ADDRESS;
    this.deadline = new DialDeadline(dialed, options.handshakeTimeoutMs, (reason) =>
      this.fail(unavailable(`${address} ${reason}`)),
    );
    this.ws = this.dial();
    this.whenClosed = new Promise((resolve) => {
      this.onClosed = resolve;
    });
    if (this.ws === null) this.onClosed();
    else
      this.ws.on('close', () => {
        clearTimeout(this.closeTimer);
        this.onClosed();
      });
  }

  /** True while the replica's host name is being resolved. */
  get isLookingUp(): boolean {
    return this.deadline.isLookingUp;
  }

  /** True if part of a large message has been received or sent since the last call. */
  isTransferring(): boolean {
    return this.connection?.isTransferring() ?? false;
  }

  /** Bytes that were sent and have not left this process yet. */
  get bufferedAmount(): number {
    return (this.ws?.bufferedAmount ?? 0) + this.coalescer.pendingBytes;
  }

  /** Sends a WebSocket ping, which costs the replica no request. Only one may be outstanding. */
  ping(onPong: () => void): void {
    if (!this.welcomed || this.closed) return;
    this.onPong = onPong;
    this.ws?.ping(PING_PAYLOAD);
  }

  /** Sends the buffered messages now, and not at the end of the turn. */
  flush(): void {
    this.coalescer.flush();
  }

  /** Flushes buffered messages and closes the connection. No event follows. */
  close(): void {
    if (this.closed) return;
    this.coalescer.flush();
    this.release();
    this.ws?.close();
  }

  /** Passes on the items of a message, and calls onWelcome() for a welcome. @throws KvdError if it is malformed */
  protected abstract decode(bytes: Uint8Array): void;

  /** Sends encoded items. They are dropped before the welcome and after the connection has closed. */
  protected push(bytes: Uint8Array): void {
    if (this.welcomed && !this.closed) this.coalescer.push(bytes);
  }

  /** The error for a replica that has refused the WebSocket upgrade. */
  protected errorOfRefusal({ code, message }: Refusal): KvdError {
    return new KvdError(code, `${this.address}: ${message}`);
  }

  private dial(): WebSocket | null {
    let ws: WebSocket;
    const { pipe, tls, token = '', insecure = false } = this.options;
    const mustStayLocal = token !== '' && tls === undefined && pipe === undefined && !insecure;
    try {
      const options = {
        ...clientOptions(CLIENT_FRAME_BYTES_MAX, this.deadline),
        closeTimeout: CLOSE_TIMEOUT_MS,
        headers: {
          ...tokenHeaders(token),
          [EXTENDED_WELCOME_HEADER]: '1',
        },
        ...(pipe !== undefined && { createConnection: () => connect(pipe) }),
        ...(mustStayLocal && { lookup: loopbackOnly(this.address, TOKEN_NEEDS_TLS, this.deadline.lookup) }),
      };
      ws = dialWebSocket(this.address, this.path, options, tls?.() ?? null);
    } catch (error) {
      const message =
        error instanceof PlaintextCredentialsError
          ? `${this.address}: ${error.message}`
          : `${this.address} is not a valid address: ${String(error)}`;
      setImmediate(() => this.fail(new KvdError('KVD_BAD_REQUEST', message)));
      return null;
    }
    let socket: Duplex | null = null;
    ws.on('upgrade', (response) => {
      socket = response.socket;
      this.upgradeHeaders = response.headers;
    });
    ws.on('open', () => {
      if (this.closed || socket === null) return;
      this.connection = this.liveness.add(ws, socket, (reason) =>
        this.fail(unavailable(`${this.address}: ${reason}`)),
      );
      const { clusterId = '', name } = this.options;
      const hello: ClientHello = { type: 'client-hello', protocolVersion: PROTOCOL_VERSION, clusterId, name };
      ws.send(encodeClientHello(hello));
    });
    ws.on('message', (data, isBinary) => this.onMessage(asBytes(data), isBinary));
    ws.on('pong', (payload) => {
      if (this.closed) return;
      if (payload.equals(PING_PAYLOAD)) this.onPong?.();
      else this.events.onTransferProgress();
    });
    ws.on('unexpected-response', (request, response) => {
      void readRefusal(response).then((refusal) => {
        request.destroy();
        const status = `${response.statusCode ?? 0} ${response.statusMessage ?? ''}`.trimEnd();
        if (refusal !== null) this.fail(this.errorOfRefusal(refusal));
        else if (response.statusCode === 503)
          this.fail(new KvdError('KVD_OVERLOADED', `${this.address} responded with HTTP ${status}`));
        else this.fail(unavailable(`${this.address}: not a kvd server: it responded with HTTP ${status}`));
      });
    });
    ws.on('error', (error) => {
      if (error instanceof PlaintextCredentialsError)
        return this.fail(new KvdError(error.code, `${this.address}: ${error.message}`));
      const code = isBadCertificate(error) ? 'KVD_UNAUTHENTICATED' : 'KVD_UNAVAILABLE';
      // For a host with several addresses, Node.js gives an AggregateError without a message.
      this.fail(
        new KvdError(code, `${this.address}: ${describeWrongEndpoint(error) ?? errorMessage(error)}`),
      );
    });
    ws.on('close', (code, reason) => {
      this.fail(unavailable(`${this.address} closed the connection (${code} ${reason.toString()})`));
    });
    return ws;
  }

  private onMessage(bytes: Uint8Array, isBinary: boolean): void {
    if (this.closed) return;
    this.connection?.onActivity();
    try {
      if (!isBinary) throw new KvdError('KVD_BAD_FRAME', 'unexpected text message');
      this.decode(bytes);
    } catch (error) {
      if (!(error instanceof KvdError)) throw error;
      this.fail(new KvdError(error.code, `${this.address}: ${error.message}`), CLOSE.badFrame);
    }
  }

  onWelcome(welcome: Welcome): void {
    if (this.closed) return;
    const { clusterId = '' } = this.options;
    if (clusterId !== '' && welcome.clusterId !== '' && welcome.clusterId !== clusterId) {
      const message = `${this.address} belongs to cluster ${welcome.clusterId}, not ${clusterId}`;
      this.fail(new KvdError('KVD_WRONG_CLUSTER', message), CLOSE.wrongCluster);
      return;
    }
    this.welcomed = true;
    this.deadline.clear();
    this.events.onWelcome(welcome);
  }

  /** Ends the connection and reports `error`. With a WebSocket close `code`, sends a close frame; otherwise aborts. */
  protected fail(error: KvdError, code?: number): void {
    if (this.closed) return;
    this.release();
    if (code === undefined) this.ws?.terminate();
    else this.ws?.close(code);
    this.events.onClosed(error);
  }

  private release(): void {
    this.closed = true;
    // ws has the same timeout, but it uses the global timers and nextTick(), which a test may have replaced.
    if (this.ws !== null)
      this.closeTimer = setTimeout(() => {
        this.ws?.terminate();
        // The socket is released in the next turn of the event loop, in which ws normally reports that.
        this.closeTimer = setTimeout(this.onClosed, CLOSE_TIMEOUT_MS);
      }, CLOSE_TIMEOUT_MS);
    this.deadline.clear();
    this.coalescer.clear();
    this.liveness.close();
  }
}

/**
 * Reads the error with which kvd refused a connection. Returns null if the response is not from kvd, or contains no
 * error.
 */
async function readRefusal(response: IncomingMessage): Promise<Refusal | null> {
  let body = '';
  try {
    for await (const bytes of response) {
      body += String(bytes);
      if (body.length > REFUSAL_BYTES_MAX) return null;
    }
    const json = JSON.parse(body) as { readonly service?: unknown };
    const error = readErrorJson(json);
    return error && { ...error, isFromLog: json.service === 'kvd/log' };
  } catch {
    return null;
  }
}

function unavailable(message: string): KvdError {
  return new KvdError('KVD_UNAVAILABLE', message);
}
