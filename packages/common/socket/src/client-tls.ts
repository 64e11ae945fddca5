/**
 * Client-side TLS for connections to replicas: reads certificates, and builds the options for each new connection.
 * Files are reread for each connection, so that a program need not restart when certificates are rotated.
 */
import { fsErrorReason } from '@kvd/protocol';
import { X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { isIP } from 'node:net';
import {
  checkServerIdentity,
  type ConnectionOptions,
  createSecureContext,
  type SecureContext,
} from 'node:tls';

/**
 * The TLS settings of a client. Each certificate and key is PEM (text or bytes), or the path of a file that holds it.
 */
export interface TlsOptions {
  /** The CA that must have issued the replicas' certificates. Default: the CAs that Node.js trusts. */
  readonly ca?: string | Uint8Array;
  /** The client certificate to present to replicas. It requires `key`. Default: none. */
  readonly cert?: string | Uint8Array;
  /** The private key of `cert`. Default: none. */
  readonly key?: string | Uint8Array;
  /** The name that the replicas' certificates must have. Default: the host of each address. */
  readonly serverName?: string;
}

/** Returns the TLS options for a new connection. It never throws. */
export type TlsDialler = () => ConnectionOptions;

type PemOption = 'ca' | 'cert' | 'key';
const PEM_OPTIONS: readonly PemOption[] = ['ca', 'cert', 'key'];

/**
 * @throws Error when a file cannot be read, or is not a certificate or key. The message begins with the option's name.
 */
export function tlsDialer(options: TlsOptions): TlsDialler {
  const { serverName } = options;
  if ((options.cert === undefined) !== (options.key === undefined))
    throw new Error(
      options.key === undefined ? 'cert: its key is missing' : 'key: its certificate is missing',
    );
  let pems = readAll(options);
  let secureContext = contextOf(pems);
  return () => {
    try {
      const current = readAll(options);
      if (PEM_OPTIONS.some((option) => current[option] !== pems[option])) {
        secureContext = contextOf(current);
        pems = current;
      }
    } catch {
      // The files are being replaced. Keep using the last good ones.
    }
    return {
      secureContext,
      ...(serverName !== undefined && {
        // SNI cannot carry an IP address.
        servername: isIP(serverName) === 0 ? serverName : '',
        checkServerIdentity: (_host, certificate) => checkServerIdentity(serverName, certificate),
      }),
    };
  };
}

type Pems = { readonly [P in PemOption]?: string };

function readAll(options: TlsOptions): Pems {
  const pems: { [P in PemOption]?: string } = {};
  for (const option of PEM_OPTIONS) {
    const source = options[option];
    if (source !== undefined) pems[option] = pemOf(option, source);
  }
  return pems;
}

/** Text without a PEM header is the path of a file. */
function pemOf(option: PemOption, source: string | Uint8Array): string {
  const text = typeof source === 'string' ? source : Buffer.from(source).toString('latin1');
  if (text.includes('-----BEGIN ')) return text;
  if (typeof source !== 'string') throw new Error(`${option}: not in PEM format`);
  let content: string;
  try {
    content = readFileSync(source, 'latin1');
  } catch (error) {
    throw new Error(`${option}: cannot read ${source}: ${fsErrorReason(error)}`, { cause: error });
  }
  if (!content.includes('-----BEGIN ')) throw new Error(`${option}: ${source} is not in PEM format`);
  return content;
}

function contextOf(pems: Pems): SecureContext {
  for (const option of ['ca', 'cert'] as const) {
    const pem = pems[option];
    if (pem !== undefined) parseOrThrow(option, () => new X509Certificate(pem));
  }
  // The given CA is trusted also if it is an intermediate one, without its root.
  return parseOrThrow('key', () =>
    createSecureContext({ ...pems, allowPartialTrustChain: pems.ca !== undefined }),
  );
}

function parseOrThrow<T>(option: PemOption, parse: () => T): T {
  try {
    return parse();
  } catch (error) {
    const reason = fsErrorReason(error);
    throw new Error(
      /key values mismatch/i.test(reason)
        ? 'key: it does not match the certificate'
        : `${option}: not a valid ${option === 'key' ? 'key' : 'certificate'} (${reason})`,
      { cause: error },
    );
  }
}
