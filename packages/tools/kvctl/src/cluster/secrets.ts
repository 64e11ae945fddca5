/**
 * The secrets of a secure local cluster, stored next to its data:
 *
 *     DIR/secrets/ca.pem, ca.key                    its CA
 *     DIR/secrets/127.0.0.1.pem, 127.0.0.1.key      the certificate shared by all replicas
 *     DIR/secrets/admin.token                       an admin token
 *
 * A secure local cluster is a development cluster on this machine that kvctl starts with --secure: TLS and tokens.
 */
import { type TlsDialler, tlsFor } from '@kvd/client';
import { tokenIdOf } from '@kvd/store-protocol';
import { createPublicKey } from 'node:crypto';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { CA, CertificateFiles } from '../cert/files.js';
import { parseHost } from '../cert/names.js';
import { makeDirectory } from '../io/files.js';
import { getToken, loadTokenFrom } from '../auth/current-token.js';
import { fetchAuthStatus, changeAuth, newToken, recoverAdmin } from '../auth/auth-client.js';
import { HOST } from './layout.js';

/** The validity of the replicas' certificate. */
const CERTIFICATE_DAYS = 365;
const TIMEOUT_MS = 15_000;

export class Secrets {
  readonly caFile: string;
  readonly tokenFile: string;
  readonly #files: CertificateFiles;

  constructor(clusterDirectory: string) {
    const directory = path.join(clusterDirectory, 'secrets');
    this.#files = new CertificateFiles(directory);
    this.caFile = this.#files.certificateFile(CA);
    this.tokenFile = path.join(directory, 'admin.token');
  }

  /** The options that every kvd gets. */
  get kvdFlags(): readonly string[] {
    const cert = ['--tls-cert', this.#files.certificateFile(HOST), '--tls-key', this.#files.keyFile(HOST)];
    return [...cert, '--tls-ca', this.caFile];
  }

  /** The options that kvctl needs to access the cluster. */
  get kvctlFlags(): string {
    return `--tls-ca ${this.caFile} --token-file ${this.tokenFile}`;
  }

  get tls(): TlsDialler | null {
    return tlsFor({ endpoints: [], tls: { ca: this.caFile } });
  }

  /** Makes the certificates that are missing. */
  async prepare(): Promise<void> {
    if (this.#files.hasCertificate(HOST)) return;
    makeDirectory(this.#files.dir);
    const nowMs = Date.now();
    const authority = await this.#files.createAuthority(nowMs);
    const overwrite = false;
    const key = this.#files.readKey(HOST) ?? (await this.#files.createKey(HOST, overwrite));
    // The first argument of `parseHost()` only names an option for error messages.
    const altNames = [parseHost('--also', 'localhost')];
    const host = parseHost('--hosts', HOST);
    const certificate = await authority.issueForHost(host, altNames, createPublicKey(key), {
      nowMs,
      days: CERTIFICATE_DAYS,
    });
    await this.#files.createCertificate(HOST, certificate, overwrite);
  }

  /** Makes this process authenticate with the admin token, unless it was given another one. */
  useToken(): void {
    if (getToken() === '' && existsSync(this.tokenFile)) loadTokenFrom(this.tokenFile);
  }

  /**
   * Enables authentication if it is disabled. The token file is written first, so that the token cannot be lost. If
   * authentication is on but the cluster does not know this process's token, resets the admin token through a replica's
   * `dataDirectory`.
   */
  async enableAuth(endpoints: readonly string[], dataDirectory: string): Promise<void> {
    if (!existsSync(this.tokenFile)) writeFileSync(this.tokenFile, `${newToken()}\n`, { mode: 0o600 });
    this.useToken();
    const access = { endpoints, timeoutMs: TIMEOUT_MS, tls: this.tls };
    const { enabled, name: recognizedTokenName } = await fetchAuthStatus(access);
    if (enabled === true && recognizedTokenName !== undefined) return;
    // The cluster stores only the token's hash, which is its id.
    const id = tokenIdOf(readFileSync(this.tokenFile, 'utf8').trim());
    if (enabled === true) await recoverAdmin(dataDirectory, id, TIMEOUT_MS);
    else await changeAuth(access, { enable: { name: 'admin', id } });
  }
}
