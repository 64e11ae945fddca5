/**
 * The etcd listener: serves the etcd API on its own port (--etcd). The protocol is implemented in @kvd/etcd, which is
 * loaded only if the API is enabled. This file binds the port, and connects that package to the replica, TLS and
 * authentication.
 *
 * A "token" is kvd's credential: each request is authorized by the id of its token. An etcd client may also log in with
 * a name and password, or present a client certificate.
 */
import type { IncomingMessage } from 'node:http';
import type { Server, Socket } from 'node:net';
import type { Caller, EtcdServer } from '@kvd/etcd';
import { ADMIN, ANY_TOKEN, KvdError, INTERNAL_TOKEN } from '@kvd/store-protocol';
import type { ReplicaApi, Trace } from '@kvd/store-service';
import type { KeysHash, KeysHashQuery, KvState } from '@kvd/state';
import { LogLimiter } from '@kvd/transport';
import {
  bindPort,
  type Certificates,
  type ConnectionLimiter,
  DirectorySize,
  freeBytes,
  type HostPort,
  type Pems,
  type ProtectedMode,
  TlsPort,
} from '@kvd/host';
import type { Authorizer } from '../auth/authorizer.js';
import { certificateTokenOf } from '../auth/identity.js';
import { insecureMembers, insecureMembersMessage } from '../auth/insecure-members.js';
import { LOGIN_PREFIX } from '../auth/login-tokens.js';
import { LoginManager } from '../auth/logins.js';
import type { PasswordClient } from '../auth/password-queue.js';
import type { ReadAuditLog } from '../auth/read-audit-log.js';
import { enforceOriginCheck, type OriginRules } from '../http/origin-check.js';
import { sendRawError } from '../http/refuse.js';
import { SocketBytes } from '../metrics/socket-bytes.js';
import type { EtcdOptions } from '../options/kvd-options.js';
import type { RequesterCache } from '../requests/requester-cache.js';
import { EtcdAddresses } from './etcd-addresses.js';
import { FullDiskTracker } from './full-disk-tracker.js';

const HANDSHAKE_MS = 10_000;
const REFUSAL_LOG_INTERVAL_MS = 1_000;
const LOGGED_METHOD_MAX = 200;

/** What the listener needs from the rest of the daemon ("ports" as in dependencies, not TCP ports). */
export interface EtcdListenerPorts {
  readonly replica: ReplicaApi;
  /** Provides, for each token, an object that sends requests to the replica with that token's permissions. */
  readonly requesters: RequesterCache;
  /** Null if reads are not audited. */
  readonly auditLog: ReadAuditLog | null;
  /** Null without TLS. */
  readonly certificates: Certificates | null;
  readonly protectedMode: ProtectedMode;
  /** The process's structured log. */
  readonly trace: Trace;
  readonly dataDirectory: string;
  /** The state machine. Null on a witness, a member that votes but stores no keys. */
  readonly state: Pick<
    KvState,
    'hashKeys' | 'keyChangesAt' | 'logins' | 'authState' | 'erasures' | 'hasUsedKeyTtls'
  > | null;
  readonly isDiskFull: () => boolean;
  /** Renders the /metrics page. */
  readonly metrics: () => Promise<string>;
  readonly authorizer: Authorizer;
  /** The hosts and origins that browsers may use (CSRF and DNS rebinding protection), for HTTP/1.1 requests. */
  readonly originRules: OriginRules;
  readonly connections: ConnectionLimiter;
}

/** What the server in @kvd/etcd needs from this file. ports.ts in that package describes each field. */
type ServerDependencies = ConstructorParameters<typeof EtcdServer>[0];

export class EtcdListener {
  /** Counts the traffic of this port's connections. */
  readonly bytes = new SocketBytes();
  readonly #server: EtcdServer;
  readonly #tls: TlsPort | null;
  readonly #addresses: EtcdAddresses;
  readonly #fullDisks: FullDiskTracker;
  readonly #logins: LoginManager;

  /** The IP address and port that are bound. */
  get listening(): HostPort {
    const bound = this.#server.server.address();
    return typeof bound === 'object' && bound !== null
      ? { host: bound.address, port: bound.port }
      : { host: '', port: 0 };
  }

  private constructor(
    server: EtcdServer,
    tls: TlsPort | null,
    addresses: EtcdAddresses,
    fullDisks: FullDiskTracker,
    logins: LoginManager,
  ) {
    this.#server = server;
    this.#tls = tls;
    this.#addresses = addresses;
    this.#fullDisks = fullDisks;
    this.#logins = logins;
  }

  /**
   * Binds `listen`, and advertises `address` to clients.
   * @throws StartError when the port cannot be bound
   */
  static async open({ listen, address }: EtcdOptions, ports: EtcdListenerPorts): Promise<EtcdListener> {
    const { EtcdServer: Server } = await import('@kvd/etcd');
    const { replica, requesters, auditLog, certificates, trace, originRules } = ports;
    const addresses = new EtcdAddresses(replica, address);
    const fullDisks = new FullDiskTracker(replica, ports.isDiskFull);
    const directorySize = new DirectorySize(ports.dataDirectory);
    // The first read starts measuring the directory, before any client asks for its size.
    directorySize.read(performance.now());
    const tls = certificates === null ? null : createTlsPort(certificates, trace);
    const scheme = certificates === null ? 'http' : 'https';
    // INTERNAL_TOKEN is the identity of the replica's own requests.
    const logins = new LoginManager(() => ports.state?.logins ?? null, requesters.forToken(INTERNAL_TOKEN));
    const server = new Server({
      replica,
      replicaClientOf: (token) => requesters.forToken(token),
      ...authDependencies(ports, logins, tls),
      onWatch: (token, remoteAddress, request) => auditLog?.onWatch(token, remoteAddress, request),
      clientUrlsOf: (member) => {
        const etcdAddress = addresses.addressOf(member);
        return etcdAddress === undefined ? [] : [`${scheme}://${etcdAddress}`];
      },
      metrics: ports.metrics,
      diskBytes: () => directorySize.read(performance.now()),
      diskFreeBytes: () => freeBytes(ports.dataDirectory),
      membersWithFullDisk: () => fullDisks.members(),
      // For etcd's HashKV call.
      hashKeys: (revision, isWanted) => hashKeys(ports.state, { revision, isWanted }),
      keyChangesAt: (query) => keyChangesAt(ports.state, query),
      lastErasureId: () => ports.state?.erasures.lastId ?? 0,
      hasUsedKeyTtls: () => ports.state?.hasUsedKeyTtls ?? true,
      peerUrlOf: (peerAddress) => `${scheme}://${peerAddress}`,
      checkOrigin: (request, response) => enforceOriginCheck(request, response, pathOf(request), originRules),
      log: (level, event, fields) => trace.event(level, event, fields),
    });
    const tcpServer = server.server;
    tcpServer.maxConnections = ports.connections.acceptedMax;
    tls?.attachTo(tcpServer);
    ports.protectedMode.attachTo(tcpServer);
    const listener = new EtcdListener(server, tls, addresses, fullDisks, logins);
    tcpServer.on('connection', (socket: Socket) => {
      ports.connections.add(socket);
      listener.bytes.add(socket);
    });
    try {
      await bindPort(
        { listen: (hostPort) => listenOn(tcpServer, hostPort) },
        listen,
        ports.protectedMode,
        trace,
      );
    } catch (error) {
      await listener.close(0);
      throw error;
    }
    trace.event('info', 'etcd-listening', { ...listen, address });
    return listener;
  }

  /** New connections get these certificates. */
  renewCertificates(pems: Pems): void {
    this.#tls?.renew(pems);
  }

  /** Handles a message from the daemon of another replica: its etcd address, or a report that its disk is full. */
  onHostMessage(from: number, topic: string, body: Uint8Array): void {
    this.#addresses.onHostMessage(from, topic, body);
    this.#fullDisks.onHostMessage(from, topic);
  }

  /** Stops accepting calls, and finishes those already received. */
  stopAccepting(): void {
    this.#server.stopAccepting();
  }

  async close(graceMs: number): Promise<void> {
    this.#addresses.stop();
    this.#fullDisks.stop();
    this.#tls?.close();
    await this.#server.close(graceMs);
    await this.#logins.close();
  }
}

/** The dependencies for authentication and authorization. A refusal is the reason for denying a request. */
function authDependencies(ports: EtcdListenerPorts, logins: LoginManager, tls: TlsPort | null) {
  return {
    logins: {
      // Maps etcd's auth token from an earlier login to the id of the user's kvd token.
      idOf: (authToken) => (authToken.startsWith(LOGIN_PREFIX) ? logins.idOf(authToken) : null),
      logIn: (name, password, caller) => logins.logIn(name, password, passwordClientOf(caller)),
      newPassword: (password, caller) => logins.newPassword(password, passwordClientOf(caller)),
    },
    hasTls: tls !== null,
    // Authentication protects nothing while a member on another machine accepts connections without TLS.
    authIneffectiveReason: async () => {
      const membersWithoutTls = await insecureMembers(ports.replica.status().members);
      return membersWithoutTls.length === 0 ? null : insecureMembersMessage(membersWithoutTls);
    },
    certificateIdentityOf: (socket) => ({
      token: certificateTokenOf(socket),
      refusal: tls?.certificateRefusalOf(socket)?.message ?? null,
    }),
    // The first argument is the required permission. ANY_TOKEN: any valid token will do.
    refusalOf: (token, sender) => ports.authorizer.refusalOf(ANY_TOKEN, token, sender),
    adminRefusalOf: (token) => ports.authorizer.refusalOf(ADMIN, token),
    onRefused: createRefusalLogger(ports),
    onAuthenticated: (socket, token) => ports.connections.markAuthenticated(socket, token),
    authChangeCount: () => ports.state?.authState.changeCount ?? 0,
  } satisfies Partial<ServerDependencies>;
}

/** Logs denied requests. The log is rate-limited for each address and, for authenticated clients, for each token and method. */
function createRefusalLogger({ trace, state }: EtcdListenerPorts): ServerDependencies['onRefused'] {
  const limiter = new LogLimiter(REFUSAL_LOG_INTERVAL_MS);
  return (remoteAddress, method, reason, token) => {
    // Null if this line must be skipped, or else the number of lines that were skipped since the last one.
    const suppressed = limiter.admit(token === null ? remoteAddress : `${remoteAddress} ${token} ${method}`);
    if (suppressed === null) return;
    const methodName = method.slice(0, LOGGED_METHOD_MAX);
    const author = token === null ? {} : { by: state?.authState.nameOf(token) ?? '' };
    trace.event('warn', 'request-refused', {
      ...author,
      remoteAddress,
      method: methodName,
      reason,
      suppressed,
    });
  };
}

/** Identifies the sender of a password to the login manager. */
function passwordClientOf(caller: Caller): PasswordClient {
  const { remoteAddress: address, connection } = caller;
  return { address, connection, onDisconnect: (callback) => void caller.onDisconnect(callback) };
}

function pathOf({ url = '' }: IncomingMessage): string {
  return url.replace(/\?.*$/s, '');
}

/** @throws KvdError */
function hashKeys(state: EtcdListenerPorts['state'], query: KeysHashQuery): Promise<KeysHash> {
  return new Promise((resolve, reject) => {
    if (state === null) throw new KvdError('KVD_UNAVAILABLE', 'a witness stores no keys');
    state.hashKeys(query, (error, hash) => {
      if (error === null) resolve(hash);
      else if (error instanceof KvdError) reject(error);
      else reject(new KvdError('KVD_STORAGE', `this replica could not read its state: ${error.message}`));
    });
  });
}

/** The changes that one revision made to a range of keys. Null on a witness, or if they cannot be read. */
function keyChangesAt(
  state: EtcdListenerPorts['state'],
  query: Parameters<ServerDependencies['keyChangesAt']>[0],
): ReturnType<ServerDependencies['keyChangesAt']> {
  return new Promise((resolve) => {
    if (state === null) resolve(null);
    else state.keyChangesAt(query, (error, changes) => resolve(error === null ? changes : null));
  });
}

function createTlsPort(certificates: Certificates, trace: Trace): TlsPort {
  return new TlsPort({
    certificates,
    // Clients that support both, such as curl, want JSON. gRPC clients offer only HTTP/2.
    protocols: ['http/1.1', 'h2'],
    handshakeMs: HANDSHAKE_MS,
    log: (level, event, fields) => trace.event(level, event, fields),
    refuse: (socket: Socket, message) =>
      sendRawError(socket, [400, 'Bad Request', 'KVD_BAD_REQUEST', message]),
  });
}

function listenOn(server: Server, hostPort: HostPort): Promise<HostPort> {
  return new Promise((resolve, reject) => {
    server.once('error', reject);
    server.listen({ ...hostPort, backlog: 1_024 }, () => {
      server.off('error', reject);
      server.on('error', () => undefined);
      resolve(hostPort);
    });
  });
}
