/**
 * The certificate directory of a CA: ca.pem and ca.key, plus NAME.pem and NAME.key for each host and client. Files are
 * written atomically. Keys are readable by their owner only.
 */
import { certificatesIn } from '@kvd/store-protocol';
import { createPrivateKey, generateKeyPairSync, type KeyObject, X509Certificate } from 'node:crypto';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { fsErrorReason, refused } from '../errors.js';
import { AtomicFileWriter } from '../io/files.js';
import type { CertificateAuthority } from './authority.js';

/** The name of the CA's own files. */
export const CA = 'ca';
const KEY_MODE = 0o600;
const CERTIFICATE_MODE = 0o644;

/** Imported lazily, because the X.509 library is slow to load. */
const loadAuthority = () => import('./authority.js');

export class CertificateFiles {
  constructor(readonly dir: string) {}

  /** Creates a CA. Reuses the key if a crash left one behind. */
  async createAuthority(nowMs: number): Promise<CertificateAuthority> {
    const overwrite = false;
    const key = this.readKey(CA) ?? (await this.createKey(CA, overwrite));
    const authority = await (await loadAuthority()).CertificateAuthority.create(key, nowMs);
    await this.createCertificate(CA, authority.certificate, overwrite);
    return authority;
  }

  /** @throws CliError refused if the CA certificate or its key is missing */
  async openAuthority(): Promise<CertificateAuthority> {
    const file = this.certificateFile(CA);
    if (!this.hasCertificate(CA)) throw refused(`${this.dir} has no CA: there is no ca.pem`);
    const certificate = this.readCertificate(CA);
    if (!certificate?.ca) throw refused(`${file} does not begin with the certificate of a CA`);
    const key = this.readKey(CA);
    if (key === null) throw refused(`${this.keyFile(CA)} is missing, and without it the CA cannot sign`);
    if (!certificate.checkPrivateKey(key)) throw refused(`${this.keyFile(CA)} is not the key of ${file}`);
    return (await loadAuthority()).CertificateAuthority.open(certificate, key);
  }

  certificateFile(name: string): string {
    return path.join(this.dir, `${name}.pem`);
  }

  keyFile(name: string): string {
    return path.join(this.dir, `${name}.key`);
  }

  hasCertificate(name: string): boolean {
    return existsSync(this.certificateFile(name));
  }

  /**
   * The names of all certificates except the CA's.
   * @throws CliError refused if the directory does not exist
   */
  names(): string[] {
    try {
      const files = readdirSync(this.dir).filter((file) => file.endsWith('.pem') && !file.startsWith('.'));
      return files
        .map((file) => file.slice(0, -'.pem'.length))
        .filter((name) => name !== CA)
        .sort();
    } catch (error) {
      throw refused(`cannot read the directory ${this.dir}: ${fsErrorReason(error)}`);
    }
  }

  /** Returns null if the file has no readable certificate. */
  readCertificate(name: string): X509Certificate | null {
    const [pem] = certificatesIn(read(this.certificateFile(name)));
    try {
      return pem === undefined ? null : new X509Certificate(pem);
    } catch {
      return null;
    }
  }

  /**
   * Returns null if the key file does not exist.
   * @throws CliError refused if the file contains no key
   */
  readKey(name: string): KeyObject | null {
    const file = this.keyFile(name);
    if (!existsSync(file)) return null;
    try {
      return createPrivateKey(read(file));
    } catch {
      throw refused(`${file} does not contain an unencrypted PEM private key`);
    }
  }

  /** Writes a new key. */
  async createKey(name: string, overwrite: boolean): Promise<KeyObject> {
    const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
    const pem = privateKey.export({ type: 'pkcs8', format: 'pem' }).toString();
    await this.#write(this.keyFile(name), pem, overwrite, KEY_MODE);
    return privateKey;
  }

  async createCertificate(name: string, certificate: X509Certificate, overwrite: boolean): Promise<void> {
    await this.#write(this.certificateFile(name), certificate.toString(), overwrite, CERTIFICATE_MODE);
  }

  /** Replaces the first certificate in a file. Any that follow, such as that of an intermediate CA, are kept. */
  async replaceCertificate(name: string, certificate: X509Certificate): Promise<void> {
    const file = this.certificateFile(name);
    const text = read(file);
    // If the file contains no certificate, replace all of it.
    const [old = text] = certificatesIn(text);
    const renewed = text.replace(old, () => certificate.toString().trimEnd());
    const overwrite = true;
    await this.#write(file, renewed, overwrite, CERTIFICATE_MODE);
  }

  async #write(file: string, text: string, overwrite: boolean, mode: number): Promise<void> {
    const sink = await AtomicFileWriter.open(file, overwrite, mode);
    try {
      await sink.write(Buffer.from(text));
      await sink.commit();
    } finally {
      await sink.close();
    }
  }
}

function read(file: string): string {
  try {
    return readFileSync(file, 'latin1');
  } catch (error) {
    throw refused(`cannot read ${file}: ${fsErrorReason(error)}`);
  }
}
