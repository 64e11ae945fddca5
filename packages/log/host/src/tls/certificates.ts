/**
 * The TLS certificates of a running replica, with hot reload: rereads the files when they change, and keeps the old
 * certificates while the new ones are invalid. Also provides the options for TLS connections to peers, and verifies
 * that a peer is a replica.
 */
import type { X509Certificate } from 'node:crypto';
import { type ConnectionOptions, createSecureContext, type SecureContext, type TLSSocket } from 'node:tls';
import { messageOf } from '@kvd/protocol';
import type { Trace } from '@kvd/log-core';
import { clearInterval, peerCertificateOf, setInterval } from '@kvd/socket';
import type { PeerTls } from '@kvd/transport';
import { warnAndPrint } from '../warn.js';
import { parseAddress } from '../addresses.js';
import { badUsage } from '../start-error.js';
import { CertifiedConnections } from './certified-connections.js';
import { identifyClient } from './client-names.js';
import {
  type CertificateProblem,
  certificateProblemsOf,
  type Credentials,
  expiryOf,
  parseCredentials,
  type Pems,
  replicaCertificateProblemOf,
} from './credentials.js';
import { hasPeerName } from './peer-names.js';
import { PEM_PARTS, pemSourceName, readPem, readPemSync } from './pem-files.js';
import type { Revocations } from './revocations.js';
import type { TlsReport, TlsSettings } from './tls-settings.js';
import { asFlag } from '../option-names.js';

/**
 * How often the files are read. They may be partially written, so they are used only when two consecutive reads match.
 */
const POLL_MS = 1_000;

/** Construct it, await loadRevocations(), and call startWatching() once the replica's address is known. */
export class Certificates implements PeerTls {
  readonly settings: TlsSettings;
  #credentials: Credentials;
  #secureContext: SecureContext;
  /** The host that this replica advertises. Empty before startWatching(). */
  #host = '';
  /** The HOST:PORT of the members, and of the replicas that the options name. */
  #memberAddresses: () => readonly string[] = () => [];
  #trace: Trace = { event: () => undefined };
  #timer: NodeJS.Timeout | null = null;
  /** The contents of the files at the last poll, or the error from reading them. */
  #lastPolledText: string;
  /** The value of `#lastPolledText` when the files were last accepted or rejected. */
  #lastEvaluatedText: string;
  /** Why new files are not used, or empty. */
  #filesProblem = '';
  #onRenewed: (pems: Pems) => void = () => undefined;
  /** Why a new --tls-crl is not used, or empty. */
  #crlProblem = '';
  /** Null without --tls-crl. */
  #revocations: Revocations | null = null;
  /** The text of the revocation list that was loaded last. */
  #crlText = '';
  /** The open connections whose peer presented a certificate. */
  readonly #certifiedConnections = new CertifiedConnections(
    () => ({ authorities: this.#credentials.authorities, revocations: this.#revocations }),
    (socket, reason) =>
      this.#trace.event('warn', 'tls-connection-ended', { remoteAddress: socket.remoteAddress, reason }),
  );

  /** @throws StartError when a file cannot be read, or does not hold what it should */
  constructor(
    settings: TlsSettings,
    readonly nameOf = asFlag,
  ) {
    this.settings = settings;
    const { paths } = settings;
    try {
      const pems = {
        cert: readPemSync('cert', paths.cert, this.nameOf),
        key: readPemSync('key', paths.key, this.nameOf),
        ca: readPemSync('ca', paths.ca, this.nameOf),
      };
      this.#credentials = parseCredentials(pems, paths, this.nameOf);
      this.#secureContext = createSecureContext(this.pems);
      this.#lastPolledText = this.#lastEvaluatedText = JSON.stringify(pems);
    } catch (error) {
      throw badUsage(messageOf(error), { cause: error });
    }
  }

  /**
   * Call this before serving any request.
   * @throws StartError if --tls-crl cannot be read or is not a certificate revocation list
   */
  async loadRevocations(): Promise<void> {
    const { crl } = this.settings.paths;
    if (crl === undefined) return;
    try {
      await this.#readRevocations(crl, await readPem('crl', crl, this.nameOf));
    } catch (error) {
      throw badUsage(messageOf(error), { cause: error });
    }
  }

  /** `crl` is the value of the option, and `text` what it holds. */
  async #readRevocations(crl: string, text: string): Promise<void> {
    const { readRevocations } = await import('./revocations.js');
    const { authorities, chain } = this.#credentials;
    try {
      this.#revocations = readRevocations(text, [...authorities, ...chain.slice(1)], this.nameOf);
    } catch (cause) {
      throw new Error(`${this.nameOf('tls-crl')}: ${pemSourceName(crl)}: ${messageOf(cause)}`, { cause });
    }
    this.#crlText = text;
  }

  /** Validates the certificate of an accepted connection, if it has one, and identifies the client (client-names.ts). */
  onAccepted(socket: TLSSocket): void {
    const certificate = peerCertificateOf(socket);
    if (certificate !== undefined && this.whyInvalid(socket) === null)
      identifyClient(socket, certificate, this.settings.clientNames ?? [], this.#credentials.authorities);
  }

  /** Why the other end has no valid certificate, or null. The connection is closed if its certificate becomes invalid. */
  whyInvalid(socket: TLSSocket): string | null {
    return this.#certifiedConnections.problemOf(socket);
  }

  /** Gives a replica's rights to certificates for the hosts of these addresses. They are read again for each check. */
  followMembers(addresses: () => readonly string[]): void {
    this.#memberAddresses = addresses;
  }

  /** True with `--tls accept`, which also allows plaintext connections while a cluster migrates to TLS. */
  get acceptsPlain(): boolean {
    return this.settings.mode === 'accept';
  }

  get pems(): Pems {
    return this.#credentials.pems;
  }

  /**
   * Warns if others will reject the certificate, and starts watching the files. `onRenewed` gets the contents of new
   * files once they are in use.
   */
  startWatching(replicaId: number, address: string, trace: Trace, onRenewed: (pems: Pems) => void): void {
    this.#host = parseAddress(address).host;
    this.#trace = trace;
    this.#onRenewed = onRenewed;
    for (const { reason } of this.#problems())
      warnAndPrint(
        trace,
        'tls-certificate-bad',
        { reason },
        `replica ${replicaId}: peers and clients will reject its certificate: ${reason}`,
      );
    this.#timer = setInterval(() => void this.#poll(), POLL_MS);
    this.#timer.unref();
  }

  stop(): void {
    if (this.#timer !== null) clearInterval(this.#timer);
  }

  /** The TLS options for connecting to a peer. */
  connectionOptions(): ConnectionOptions {
    // Skip the host name check here: the peer states its address in its first message, and whyNotReplica() then checks
    // the certificate against that address.
    return { ...this.dialWithHostCheck(), checkServerIdentity: () => undefined };
  }

  /** Options for connecting to an address whose replica is not known yet. */
  dialWithHostCheck(): ConnectionOptions {
    // Set explicitly, so that no Node.js environment variable can turn off verification.
    return { secureContext: this.#secureContext, rejectUnauthorized: true };
  }

  /**
   * Returns why the peer's certificate does not prove that it is the replica at `address`, or null if it does. If
   * `address` is null, any certificate with a replica's rights will do.
   */
  whyNotReplica(socket: TLSSocket, address: string | null): string | null {
    const certificate = peerCertificateOf(socket);
    const problem = this.whyInvalid(socket);
    if (problem !== null || certificate === undefined) return problem;
    return (
      replicaCertificateProblemOf(certificate, address === null ? null : parseAddress(address).host) ??
      this.#whyNoPeerName(certificate)
    );
  }

  #whyNoPeerName(certificate: X509Certificate): string | null {
    const hosts = this.#memberAddresses().map((address) => parseAddress(address).host);
    const names = [...new Set([...hosts, ...(this.settings.peerNames ?? [])])];
    if (hasPeerName(certificate, names, this.#credentials.authorities)) return null;
    return `its certificate names neither a member nor a host in ${this.nameOf('tls-peer-names')}`;
  }

  expiry(): { readonly certMs: number; readonly caMs: number } {
    return expiryOf(this.#credentials);
  }

  /** The TLS section of GET /v1/status. `problem` is the most important current problem, or empty. */
  report(): TlsReport {
    const { mode, clients } = this.settings;
    const { certMs, caMs } = this.expiry();
    const [firstProblem] = this.#problems();
    return {
      mode,
      clients,
      certExpires: new Date(certMs).toISOString(),
      caExpires: new Date(caMs).toISOString(),
      problem: firstProblem?.reason ?? (this.#filesProblem || this.#crlProblem || this.#staleCrlWarning),
    };
  }

  /** A warning if the revocation list is out of date, or else an empty string. An outdated list is still enforced. */
  get #staleCrlWarning(): string {
    const nextUpdateMs = this.#revocations?.nextUpdateMs ?? Number.POSITIVE_INFINITY;
    return nextUpdateMs > Date.now()
      ? ''
      : `${this.nameOf('tls-crl')}: the next list was due at ${new Date(nextUpdateMs).toISOString()}`;
  }

  #problems(credentials = this.#credentials): readonly CertificateProblem[] {
    return certificateProblemsOf(credentials, this.#host, Date.now(), this.nameOf);
  }

  async #poll(): Promise<void> {
    this.#certifiedConnections.closeExpired(Date.now());
    await this.#pollRevocations();
    const { paths } = this.settings;
    const contents = await Promise.all(
      PEM_PARTS.map((part) => readPem(part, paths[part], this.nameOf).catch((error: Error) => error)),
    );
    const readError = contents.find((each) => each instanceof Error);
    const [cert = '', key = '', ca = ''] = contents.map(String);
    const text = readError?.message ?? JSON.stringify({ cert, key, ca });
    const isStable = text === this.#lastPolledText;
    this.#lastPolledText = text;
    // Act only on contents that were read twice in a row, and only once.
    if (!isStable || text === this.#lastEvaluatedText) return;
    this.#lastEvaluatedText = text;
    try {
      if (readError !== undefined) throw readError;
      this.#install({ cert, key, ca });
    } catch (error) {
      const reason = messageOf(error);
      this.#filesProblem = `the new files are not used: ${reason}`;
      this.#trace.event('error', 'tls-files-refused', { reason });
    }
  }

  /**
   * Reloads --tls-crl if it has changed. A partially written list has no valid signature, and is read again at the next
   * poll.
   */
  async #pollRevocations(): Promise<void> {
    const { crl } = this.settings.paths;
    if (crl === undefined) return;
    try {
      const text = await readPem('crl', crl, this.nameOf);
      if (text === this.#crlText) return;
      await this.#readRevocations(crl, text);
      this.#crlProblem = '';
      this.#trace.event('info', 'tls-crl-renewed', {});
      this.#certifiedConnections.closeUntrusted(Date.now());
    } catch (error) {
      const reason = messageOf(error);
      if (reason !== this.#crlProblem) this.#trace.event('error', 'tls-files-refused', { reason });
      this.#crlProblem = reason;
    }
  }

  /** Switches to new files. Throws if they are unusable, or have a kind of problem that the current ones do not. */
  #install(pems: Pems): void {
    const newCredentials = parseCredentials(pems, this.settings.paths, this.nameOf);
    const currentKinds = new Set(this.#problems().map(({ kind }) => kind));
    const newProblem = this.#problems(newCredentials).find(({ kind }) => !currentKinds.has(kind));
    if (newProblem !== undefined) throw new Error(newProblem.reason);
    this.#secureContext = createSecureContext(newCredentials.pems);
    this.#filesProblem = '';
    if (JSON.stringify(newCredentials.pems) === JSON.stringify(this.pems)) return;
    this.#credentials = newCredentials;
    this.#certifiedConnections.closeUntrusted(Date.now());
    this.#onRenewed(this.pems);
    const { certExpires, caExpires } = this.report();
    this.#trace.event('info', 'tls-files-renewed', { certExpires, caExpires });
  }
}
