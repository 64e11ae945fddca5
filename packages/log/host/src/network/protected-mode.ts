/**
 * Protected mode: decides who may use a port of a replica. The daemon, its etcd port and kvd/log all use it.
 *
 * Rule: beyond loopback, a replica serves only callers that have authenticated, unless the option `insecure` is set.
 * Why safe: a port beyond loopback is bound only if it requires TLS, under which every peer proves its certificate
 *   (peer-handshake.ts). A client there is either trusted for its certificate, or must present a token, which the
 *   service checks. A service that has no tokens, or has not enabled them, refuses that client.
 */
import dns from 'node:dns';
import type { Server, Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import { isLoopback } from '@kvd/socket';
import { formatAddress, type HostPort, NO_ADDRESS, parseAddress } from '../options/addresses.js';
import type { HostOptions } from '../options/host-options.js';
import { badUsage, StartError } from '../start-error.js';

type ProtectionOptions = Pick<HostOptions, 'insecure' | 'tls' | 'nameOf'>;

export class ProtectedMode {
  readonly #options: ProtectionOptions;
  /** The connections that are known to have a certificate, which is slow to read. */
  readonly #certified = new WeakSet<Socket>();

  constructor(options: ProtectionOptions) {
    this.#options = options;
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

  /** Whether a client may be served without a token. TlsPort.certificateRefusalOf() rejects revoked certificates. */
  trusts(socket: Socket): boolean {
    if (this.#options.insecure || isLoopback(socket.remoteAddress ?? '')) return true;
    if (!(socket instanceof TLSSocket) || !socket.authorized) return false;
    // A resumed TLS 1.3 session counts as `authorized` even if it has no certificate.
    if (!this.#certified.has(socket) && socket.getPeerX509Certificate() === undefined) return false;
    this.#certified.add(socket);
    return true;
  }
}

/** The address that the options say to bind. Null if the replica has no port, or only its data directory has the address. */
export function givenListenAddressOf({ listen, address }: HostOptions): HostPort | null {
  if (listen !== null) return listen;
  return address === null || address === NO_ADDRESS ? null : parseAddress(address);
}
