/**
 * The etcd listener: serves the etcd API on its own port (--etcd). The etcd package is loaded only if it is enabled.
 */
import type { IncomingMessage } from 'node:http';
import type { Server, Socket } from 'node:net';
import type { Caller, EtcdServer } from '@kvd/etcd';
import { ADMIN, ANY_TOKEN, KvdError, OWN_TOKEN } from '@kvd/protocol';
import type { ReplicaApi, Trace } from '@kvd/replica';
import type { KeysHash, KeysHashQuery, KvState } from '@kvd/state';
import { LogLimiter } from '@kvd/transport';
import type { Authorizer } from '../auth/authorizer.js';
import { certificateTokenOf } from '../auth/identity.js';
import { insecureMembers, insecureMembersMessage } from '../auth/insecure-members.js';
import { LOGIN_PREFIX } from '../auth/login-tokens.js';
import { Logins } from '../auth/logins.js';
import type { PasswordClient } from '../auth/password-queue.js';
import type { ReadLog } from '../auth/read-audit-log.js';
import type { Connections } from '../flow-control/connection-limiter.js';
import { enforceOriginCheck, type OriginRules } from '../http/origin-check.js';
import { refuse } from '../http/refuse.js';
import { SocketBytes } from '../metrics/socket-bytes.js';
import { bindPort } from '../network/bind-port.js';
import type { HostPort } from '../options/addresses.js';
import type { EtcdOptions } from '../options/kvd-options.js';
import type { Requesters } from '../requests/requester-cache.js';
import { DirectorySize } from '../storage/directory-size.js';
import { freeBytes } from '../storage/disk-space.js';
import type { Certificates } from '../tls/certificates.js';
import type { Pems } from '../tls/credentials.js';
import { TlsPort } from '../tls/tls-port.js';
import { EtcdAddresses } from './etcd-addresses.js';
import { FullDisks } from './full-disk-tracker.js';

const HANDSHAKE_MS = 10_000;
const REFUSAL_LOG_INTERVAL_MS = 1_000;
const LOGGED_METHOD_MAX = 200;

export interface EtcdListenerPorts {
  readonly replica: ReplicaApi;
  readonly requesters: Requesters;
  readonly reads: ReadLog | null;
  /** Null without TLS. */
  readonly certificates: Certificates | null;
  readonly trace: Trace;
  readonly dataDirectory: string;
  /** Null on a witness, which has no state. */
  readonly state: Pick<KvState, 'hashKeys' | 'keyChangesAt' | 'logins' | 'rights'> | null;
  readonly isDiskFull: () => boolean;
  /** Renders the /metrics page. */
  readonly metrics: () => Promise<string>;
  readonly door: Authorizer;
  /** The origin check for HTTP/1.1 requests. */
  readonly admission: OriginRules;
  readonly connections: Connections;
}

export class EtcdListener {
  readonly bytes = new SocketBytes();
  readonly #server: EtcdServer;
  readonly #tls: TlsPort | null;
  readonly #addresses: EtcdAddresses;
  readonly #fullDisks: FullDisks;
  readonly #logins: Logins;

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
    fullDisks: FullDisks,
    logins: Logins,
  ) {
    this.#server = server;
    this.#tls = tls;
    this.#addresses = addresses;
    this.#fullDisks = fullDisks;
    this.#logins = logins;
  }

  /** @throws StartError when the port cannot be bound */
  static async open({ listen, address }: EtcdOptions, ports: EtcdListenerPorts): Promise<EtcdListener> {
    const { EtcdServer: Server } = await import('@kvd/etcd');
    const { replica, requesters, reads, certificates, trace, admission } = ports;
    const refusals = new LogLimiter(REFUSAL_LOG_INTERVAL_MS);
    const addresses = new EtcdAddresses(replica, address);
    const fullDisks = new FullDisks(replica, ports.isDiskFull);
    const size = new DirectorySize(ports.dataDirectory);
    size.read(performance.now());
    const tls = certificates === null ? null : tlsOf(certificates, trace);
    const scheme = certificates === null ? 'http' : 'https';
    const logins = new Logins(() => ports.state?.logins ?? null, requesters.of(OWN_TOKEN));
    const server = new Server({
      replica,
      askerOf: (token) => requesters.of(token),
      logins: {
        idOf: (shown) => (shown.startsWith(LOGIN_PREFIX) ? logins.idOf(shown) : null),
        logIn: (name, password, caller) => logins.logIn(name, password, senderOf(caller)),
        newPassword: (password, caller) => logins.newPassword(password, senderOf(caller)),
      },
      hasTls: certificates !== null,
      whyRightsAreWorthless: async () => {
        const open = await insecureMembers(replica.status().members);
        return open.length === 0 ? null : insecureMembersMessage(open);
      },
      proofOf: (socket) => ({
        token: certificateTokenOf(socket),
        refusal: tls?.whyRefused(socket)?.message ?? null,
      }),
      onWatch: (token, remoteAddress, request) => reads?.onWatch(token, remoteAddress, request),
      clientUrlsOf: (member) => {
        const known = addresses.of(member);
        return known === undefined ? [] : [`${scheme}://${known}`];
      },
      refusalOf: (token) => ports.door.refusalOf(ANY_TOKEN, token),
      adminRefusalOf: (token) => ports.door.refusalOf(ADMIN, token),
      onRefused: (remoteAddress, method, reason, isKnown) => {
        const suppressed = refusals.pass(isKnown ? `${remoteAddress} ${method}` : remoteAddress);
        if (suppressed === null) return;
        const called = method.slice(0, LOGGED_METHOD_MAX);
        trace.event('warn', 'request-refused', { remoteAddress, method: called, reason, suppressed });
      },
      onKnown: (socket, token) => ports.connections.know(socket, token),
      rightsChanges: () => ports.state?.rights.changes ?? 0,
      metrics: ports.metrics,
      diskBytes: () => size.read(performance.now()),
      diskFreeBytes: () => freeBytes(ports.dataDirectory),
      fullMembers: () => fullDisks.members(),
      hashKeys: (revision, isWanted) => hashKeys(ports.state, { revision, isWanted }),
      keyChangesAt: (query) =>
        new Promise((resolve) => {
          if (ports.state === null) resolve(null);
          else ports.state.keyChangesAt(query, (error, changes) => resolve(error === null ? changes : null));
        }),
      peerUrlOf: (member) => `${scheme}://${member}`,
      admits: (request, response) => enforceOriginCheck(request, response, pathOf(request), admission),
      log: (level, event, fields) => trace.event(level, event, fields),
    });
    server.server.maxConnections = ports.connections.acceptedMax;
    tls?.guard(server.server);
    const door = new EtcdListener(server, tls, addresses, fullDisks, logins);
    server.server.on('connection', (socket: Socket) => {
      ports.connections.add(socket);
      door.bytes.add(socket);
    });
    try {
      await bindPort({ listen: (where) => listenOn(server.server, where) }, listen, trace);
    } catch (error) {
      await door.close(0);
      throw error;
    }
    trace.event('info', 'etcd-listening', { ...listen, address });
    return door;
  }

  /** New connections get these certificates. */
  renewCertificates(pems: Pems): void {
    this.#tls?.renew(pems);
  }

  onOwnerMessage(from: number, topic: string, body: Uint8Array): void {
    this.#addresses.onOwnerMessage(from, topic, body);
    this.#fullDisks.onOwnerMessage(from, topic);
  }

  /** Stops accepting calls, and finishes those already received. */
  retire(): void {
    this.#server.retire();
  }

  async close(graceMs: number): Promise<void> {
    this.#addresses.stop();
    this.#fullDisks.stop();
    this.#tls?.close();
    await this.#server.close(graceMs);
    await this.#logins.close();
  }
}

function senderOf(caller: Caller): PasswordClient {
  const { remoteAddress: address, connection } = caller;
  return { address, connection, whenGone: (callback) => void caller.whenGone(callback) };
}

function pathOf({ url = '' }: IncomingMessage): string {
  return url.replace(/\?.*$/s, '');
}

/** @throws KvdError */
function hashKeys(state: EtcdListenerPorts['state'], query: KeysHashQuery): Promise<KeysHash> {
  return new Promise((resolve, reject) => {
    if (state === null) throw new KvdError('KVD_UNAVAILABLE', 'a witness stores no keys');
    state.hashKeys(query, (error, found) => {
      if (error === null) resolve(found);
      else if (error instanceof KvdError) reject(error);
      else reject(new KvdError('KVD_STORAGE', `this replica could not read its state: ${error.message}`));
    });
  });
}

function tlsOf(certificates: Certificates, trace: Trace): TlsPort {
  return new TlsPort({
    certificates,
    // Clients that support both, such as curl, want JSON. gRPC clients offer only HTTP/2.
    protocols: ['http/1.1', 'h2'],
    handshakeMs: HANDSHAKE_MS,
    log: (level, event, fields) => trace.event(level, event, fields),
    refuse: (socket: Socket, message) => refuse(socket, [400, 'Bad Request', 'KVD_BAD_REQUEST', message]),
  });
}

function listenOn(server: Server, where: HostPort): Promise<HostPort> {
  return new Promise((resolve, reject) => {
    server.once('error', reject);
    server.listen({ ...where, backlog: 1_024 }, () => {
      server.off('error', reject);
      server.on('error', () => undefined);
      resolve(where);
    });
  });
}
