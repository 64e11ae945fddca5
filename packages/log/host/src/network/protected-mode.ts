/**
 * Protected mode: decides who may use a port of a replica. The daemon, its etcd port and kvd/log all use it.
 *
 * Rule: beyond loopback, a replica serves only callers that have authenticated, unless the option `insecure` is set.
 * Why safe: a port beyond loopback is bound only if it requires TLS, under which every peer proves its certificate
 *   (peer-handshake.ts). A client there is either trusted for its certificate, or must present a token, which the
 *   service checks. A service that has no tokens, or has not enabled them, refuses that client. A request that a proxy
 *   has forwarded counts as one from beyond loopback.
 */
import dns from 'node:dns';
import type { IncomingHttpHeaders } from 'node:http';
import type { Server, Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import { certifiedNameOf } from '@kvd/protocol';
import { isLoopback, peerCertificateOf } from '@kvd/socket';
import { formatAddress, type HostPort, NO_ADDRESS, parseAddress } from '../addresses.js';
import type { HostOptions } from '../options/host-options.js';
import { badUsage, StartError } from '../start-error.js';
import type { Certificates } from '../tls/certificates.js';
import { type CertifiedClient, certifiedClientOf, namesIn } from '../tls/client-names.js';

/** The headers in which proxies name the client. Only the first is a standard (RFC 7239). */
const FORWARDING_HEADERS = ['forwarded', 'x-forwarded-for', 'x-real-ip'];

/** Where a request of HTTP or gRPC comes from. The names of the headers are in lower case. */
export interface Sender {
  readonly socket: Socket;
  readonly headers: IncomingHttpHeaders | ReadonlyMap<string, string>;
}

type ProtectionOptions = Pick<HostOptions, 'insecure' | 'tls' | 'nameOf'>;

export class ProtectedMode {
  readonly #options: ProtectionOptions;
  readonly #certificates: Certificates | null;
  /** The connections whose certificate has had a replica's rights. That check is too slow for every request. */
  readonly #replicas = new WeakMap<Socket, CertifiedClient>();

  constructor(options: ProtectionOptions, certificates: Certificates | null = null) {
    this.#options = options;
    this.#certificates = certificates;
  }

  /** With `tls: 'accept'`, anyone can pose as a replica by connecting without TLS. */
  get #isLoopbackOnly(): boolean {
    return !this.#options.insecure && this.#options.tls?.mode !== 'require';
  }

  /**
   * Checks an address early, before anything is written. A name that does not resolve yet passes.
   * @throws StartError as addressToBind() does
   */
  async checkAddress(address: HostPort | null): Promise<void> {
    try {
      if (address !== null) await this.addressToBind(address);
    } catch (error) {
      if (error instanceof StartError) throw error;
    }
  }

  /**
   * If only loopback may be bound, a name is replaced by its IP address, so that it cannot change after the check.
   * @throws StartError if other machines could connect there without authenticating; the error of the lookup
   */
  async addressToBind(address: HostPort): Promise<HostPort> {
    if (!this.#isLoopbackOnly) return address;
    const host = await new Promise<string>((resolve, reject) =>
      dns.lookup(address.host, {}, (error, ip) => (error === null ? resolve(ip) : reject(error))),
    );
    if (isLoopback(host)) return { ...address, host };
    const { tls, nameOf } = this.#options;
    const tlsRemedy =
      tls === null
        ? `set up TLS with ${nameOf('tls-cert')}, ${nameOf('tls-key')} and ${nameOf('tls-ca')}`
        : `require TLS by setting ${nameOf('tls')} to require`;
    throw badUsage(
      `refusing to listen on ${formatAddress(address)}, where anyone who can reach the port could read and change all data: ` +
        `${tlsRemedy}, or set ${nameOf('insecure')} if you trust the whole network (docs/guide/SECURITY.md)`,
    );
  }

  /**
   * Makes a server that may listen only on loopback drop connections from elsewhere. They arrive if a firewall forwards
   * them to loopback. Call it after TlsPort.attachTo().
   */
  attachTo(server: Server): void {
    if (!this.#isLoopbackOnly) return;
    server.prependListener('connection', (socket: Socket) => {
      if (!isLoopback(socket.remoteAddress ?? '')) socket.destroy();
    });
  }

  /** Whether a client may be served without a token. TlsPort.certificateRefusalOf() rejects invalid certificates. */
  trusts(sender: Sender): boolean {
    if (this.#options.insecure) return true;
    const { socket } = sender;
    const needsCertificate = socket instanceof TLSSocket && this.#options.tls?.clients === 'required';
    return (!needsCertificate && isLocal(sender)) || this.clientOf(socket) !== null;
  }

  /** The client that the connection's certificate identifies, or null. Whoever has a replica's rights is a client too. */
  clientOf(socket: Socket): CertifiedClient | null {
    const known = certifiedClientOf(socket) ?? this.#replicas.get(socket);
    if (known !== undefined) return known;
    if (!(socket instanceof TLSSocket) || this.#certificates?.whyNotReplica(socket, null) !== null)
      return null;
    const certificate = peerCertificateOf(socket);
    const replica = { name: certificate === undefined ? null : certifiedNameOf(certificate) };
    this.#replicas.set(socket, replica);
    return replica;
  }

  /** The refusal for a valid certificate that identifies no client. Null for any other connection. */
  unlistedRefusalOf(socket: Socket): string | null {
    if (!(socket instanceof TLSSocket) || this.#certificates?.whyInvalid(socket) !== null) return null;
    const certificate = peerCertificateOf(socket);
    if (certificate === undefined || this.clientOf(socket) !== null) return null;
    const names = namesIn(certificate).join(', ') || 'it has none';
    return `your certificate is valid, but is no client's: add one of its names (${names}) to the replicas' ${this.#options.nameOf('tls-client-names')}`;
  }

  /** Why a request without TLS may not act as a replica or an operator, or null. With TLS, the certificate decides. */
  plaintextRefusalOf(sender: Sender): string | null {
    if (sender.socket instanceof TLSSocket || this.trusts(sender)) return null;
    const { nameOf } = this.#options;
    return `a request that a proxy has forwarded is not local: connect directly, or set ${nameOf('insecure')} if you trust everyone who can reach the proxy`;
  }
}

/** Whether a request comes from this machine. A proxy connects over loopback, but says that it speaks for another. */
export function isLocal({ socket, headers }: Sender): boolean {
  const has = (name: string): boolean => (headers instanceof Map ? headers.has(name) : name in headers);
  return isLoopback(socket.remoteAddress ?? '') && !FORWARDING_HEADERS.some(has);
}

/** The address that the options say to bind. Null if the replica has no port, or only its data directory has the address. */
export function givenListenAddressOf({ listen, address }: HostOptions): HostPort | null {
  if (listen !== null) return listen;
  return address === null || address === NO_ADDRESS ? null : parseAddress(address);
}
