/** Creates certificate authorities and certificates for tests, with openssl. */
import { execFileSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';

export interface CertificateFiles {
  readonly cert: string;
  readonly key: string;
}

export interface CertificateWish {
  /** The base name of the files, and the subject's common name. */
  readonly name: string;
  /** The hosts for its subject alternative names. Without any, it is a client certificate. */
  readonly hosts?: readonly string[];
  /** Whether it may be used by a server. Default: if it has hosts. */
  readonly isForServers?: boolean;
  /** Validity in days; default 10. A negative value creates an expired certificate. */
  readonly days?: number;
  /** Replaces `days`. It is rounded down to a second. */
  readonly expiresAtMs?: number;
}

const IS_ADDRESS = /^[\d.]+$|:/;

/** A certificate authority with its files in `directory`. */
export class TestAuthority {
  readonly ca: string;
  private readonly key: string;
  private count = 0;

  constructor(
    private readonly directory: string,
    name = 'test CA',
    /** Makes this an intermediate CA. */
    parent?: TestAuthority,
  ) {
    mkdirSync(directory, { recursive: true });
    this.ca = path.join(directory, 'ca.pem');
    this.key = path.join(directory, 'ca.key');
    newKey(this.key);
    const signed = parent === undefined ? [] : ['-CA', parent.ca, '-CAkey', parent.key];
    openssl(
      'req',
      '-x509',
      '-new',
      '-key',
      this.key,
      '-out',
      this.ca,
      '-days',
      '30',
      '-subj',
      `/CN=${name}`,
      '-addext',
      'keyUsage=critical,keyCertSign,cRLSign',
      ...signed,
    );
  }

  /** Issues a certificate, overwriting the files of an earlier one with the same name. */
  issue({
    name,
    hosts = [],
    isForServers = hosts.length > 0,
    days = 10,
    expiresAtMs,
  }: CertificateWish): CertificateFiles {
    const file = (end: string): string => path.join(this.directory, `${name}.${end}`);
    const [cert, key, request, extensions] = [file('pem'), file('key'), file('csr'), file('ext')];
    newKey(key);
    openssl('req', '-new', '-key', key, '-out', request, '-subj', `/CN=${name}`);
    const names = hosts.map((host) => `${IS_ADDRESS.test(host) ? 'IP' : 'DNS'}:${host}`);
    const lines = [
      `extendedKeyUsage=clientAuth${isForServers ? ',serverAuth' : ''}`,
      ...(names.length > 0 ? [`subjectAltName=${names.join(',')}`] : []),
    ];
    writeFileSync(extensions, `${lines.join('\n')}\n`);
    if (expiresAtMs !== undefined) {
      const end = new Date(expiresAtMs).toISOString().replace(/[-T:]|\.\d+/g, '');
      this.runCa([], '-in', request, '-extfile', extensions, '-enddate', end, '-notext', '-out', cert);
      return { cert, key };
    }
    this.count += 1;
    const signed = ['-CA', this.ca, '-CAkey', this.key, '-set_serial', String(this.count)];
    openssl(
      'x509',
      '-req',
      '-in',
      request,
      ...signed,
      '-extfile',
      extensions,
      '-days',
      String(days),
      '-out',
      cert,
    );
    return { cert, key };
  }

  /** Writes a certificate revocation list (CRL) with the latest certificate of each name. Returns its path. */
  revoke(...names: readonly string[]): string {
    const file = (name: string): string => path.join(this.directory, name);
    const ends = '991231235959Z';
    const index = names.map((name) => {
      const serial = new X509Certificate(readFileSync(file(`${name}.pem`))).serialNumber;
      return `R\t${ends}\t250101000000Z\t${serial.padStart(2, '0')}\tunknown\t/CN=${name}\n`;
    });
    this.runCa(index, '-gencrl', '-out', file('crl.pem'));
    return file('crl.pem');
  }

  /** Runs `openssl ca` on a database with these lines. */
  private runCa(lines: readonly string[], ...args: readonly string[]): void {
    const [index, config] = [path.join(this.directory, 'index'), path.join(this.directory, 'ca.conf')];
    writeFileSync(index, lines.join(''));
    const settings = `database=${index}\nnew_certs_dir=${this.directory}\nrand_serial=yes\ndefault_md=sha256\ndefault_crl_days=30`;
    writeFileSync(
      config,
      `[ca]\ndefault_ca=all\n[all]\n${settings}\npolicy=any\n[any]\ncommonName=supplied\n`,
    );
    openssl('ca', '-batch', '-config', config, '-cert', this.ca, '-keyfile', this.key, ...args);
  }
}

/** The flags with which kvd and kvctl use a certificate. */
export function tlsFlags({ ca }: TestAuthority, { cert, key }: CertificateFiles): string[] {
  return ['--tls-ca', ca, '--tls-cert', cert, '--tls-key', key];
}

function newKey(file: string): void {
  openssl('genpkey', '-algorithm', 'EC', '-pkeyopt', 'ec_paramgen_curve:P-256', '-out', file);
}

function openssl(...args: readonly string[]): void {
  execFileSync('openssl', args, { stdio: ['ignore', 'ignore', 'pipe'] });
}
