/**
 * Asks an etcd by its JSON gateway, which every etcd since 3.4 serves beside gRPC. Keys and values are base64
 * there, and numbers of 64 bits are text. Fields with 0 or nothing in them are left out.
 */
import { LEASE_TTL_MS_MAX, parseBase64, prefixEnd } from '@kvd/protocol';
import http from 'node:http';
import https from 'node:https';
import { CliError, EXIT, refused, unavailable, usage } from '../errors.js';

export interface EtcdAccess {
  /** http://HOST:PORT, or https. */
  readonly url: string;
  /** Empty: none. */
  readonly user: string;
  readonly password: string;
  /** Contents of PEM files. */
  readonly tls: { readonly ca?: string; readonly cert?: string; readonly key?: string };
}

export interface EtcdEntry {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  /** 0: none. */
  readonly lease: bigint;
}

export interface EtcdPage {
  readonly entries: readonly EtcdEntry[];
  /** How many keys there are from the first one of the page on. */
  readonly count: number;
  readonly revision: string;
}

export interface EtcdLease {
  readonly ttlMs: number;
  readonly leftMs: number;
}

type Json = Readonly<Record<string, unknown>>;

const TIMEOUT_MS = 30_000;
/** etcd's word for a range without an end. */
const NO_END = Buffer.of(0);

export class EtcdGateway {
  readonly name: string;
  private readonly url: URL;
  private readonly agent: http.Agent;
  private token = '';

  /** @throws CliError usage when the URL is none */
  constructor(
    private readonly access: EtcdAccess,
    private readonly stop?: AbortSignal,
  ) {
    const url = URL.canParse(access.url) ? new URL(access.url) : null;
    if (url === null || !/^https?:$/.test(url.protocol) || url.pathname !== '/' || url.username !== '')
      throw usage(`--from: '${access.url}' is not http://HOST:PORT or https://HOST:PORT`);
    this.url = url;
    this.name = `the etcd at ${url.host}`;
    const options = { keepAlive: true, maxSockets: 16 };
    this.agent =
      url.protocol === 'https:' ? new https.Agent({ ...options, ...access.tls }) : new http.Agent(options);
  }

  close(): void {
    this.agent.destroy();
  }

  /**
   * The next keys from `from` on that begin with `prefix`. `revision`: as of then; 0: now.
   * @throws CliError refused, also when etcd no longer has the revision; unavailable
   */
  async range(prefix: Uint8Array, from: Uint8Array, limit: number, revision: string): Promise<EtcdPage> {
    const end = prefixEnd(prefix);
    const answer = await this.ask('/v3/kv/range', {
      key: base64(from.length === 0 ? NO_END : from),
      range_end: base64(end.length === 0 ? NO_END : end),
      limit: String(limit),
      revision,
    });
    const { kvs = [], count = '0', header } = answer;
    if (!Array.isArray(kvs) || typeof header !== 'object' || header === null) throw this.strange('no header');
    return {
      entries: kvs.map((kv: Json) => this.entryOf(kv)),
      count: Number(count),
      revision: textOf((header as Json)['revision'], '0'),
    };
  }

  /** The ids of all leases. */
  async leases(): Promise<bigint[]> {
    const { leases = [] } = await this.ask('/v3/lease/leases', {});
    return Array.isArray(leases) ? leases.map((lease: Json) => BigInt(String(lease['ID']))) : [];
  }

  /** Null when the lease has ended. */
  async lease(id: bigint): Promise<EtcdLease | null> {
    const { TTL = '0', grantedTTL = '0' } = await this.ask('/v3/lease/timetolive', { ID: String(id) });
    if (Number(grantedTTL) <= 0 || Number(TTL) < 0) return null;
    const ttlMs = Math.min(Number(grantedTTL) * 1_000, LEASE_TTL_MS_MAX);
    // etcd tells whole seconds, rounded down.
    return { ttlMs, leftMs: Math.min((Number(TTL) + 1) * 1_000, ttlMs) };
  }

  private async ask(path: string, body: Json): Promise<Json> {
    if (this.access.user !== '' && this.token === '') await this.authenticate();
    try {
      return await this.post(path, body);
    } catch (error) {
      // A token ends after some minutes, when etcd's leader starts anew, or when its users or roles change.
      if (
        !(error instanceof CliError) ||
        !/invalid auth token|revision of auth store is old/.test(error.message)
      )
        throw error;
      await this.authenticate();
      return this.post(path, body);
    }
  }

  private async authenticate(): Promise<void> {
    const { user: name, password } = this.access;
    this.token = '';
    const { token } = await this.post('/v3/auth/authenticate', { name, password });
    if (typeof token !== 'string') throw this.strange('no token');
    this.token = token;
  }

  private async post(path: string, body: Json): Promise<Json> {
    const { status, text } = await this.send(path, JSON.stringify(body));
    let answer: unknown;
    try {
      answer = JSON.parse(text);
    } catch {
      throw this.strange(`HTTP ${status} without JSON`);
    }
    if (typeof answer !== 'object' || answer === null) throw this.strange('no object');
    const { message, error } = answer as Json;
    if (status === 200) return answer as Json;
    throw refused(`${this.name}: ${textOf(message ?? error, `HTTP ${status}`)}`);
  }

  private send(path: string, body: string): Promise<{ readonly status: number; readonly text: string }> {
    return new Promise((resolve, reject) => {
      const headers = {
        'content-type': 'application/json',
        'content-length': Buffer.byteLength(body),
        ...(this.token !== '' && { authorization: this.token }),
      };
      const late = AbortSignal.timeout(TIMEOUT_MS);
      const signal = this.stop === undefined ? late : AbortSignal.any([late, this.stop]);
      const onError = (error: Error): void => {
        const why = late.aborted ? `no answer within ${TIMEOUT_MS / 1_000} s` : whyNot(error.message);
        reject(this.stop?.aborted ? error : unavailable(`${this.name}: ${why || 'no connection'}`));
      };
      const request = (this.url.protocol === 'https:' ? https : http).request(
        new URL(path, this.url),
        { method: 'POST', headers, agent: this.agent, signal },
        (response) => {
          const chunks: Buffer[] = [];
          response.on('data', (chunk: Buffer) => chunks.push(chunk));
          response.on('error', onError);
          response.on('end', () =>
            resolve({ status: response.statusCode ?? 0, text: Buffer.concat(chunks).toString('utf8') }),
          );
        },
      );
      request.on('error', onError);
      request.end(body);
    });
  }

  private entryOf({ key, value = '', lease = '0' }: Json): EtcdEntry {
    const [keyBytes, valueBytes] = [key, value].map((text) => parseBase64(String(text)));
    if (!keyBytes || !valueBytes) throw this.strange('a key or value is not base64');
    return { key: keyBytes, value: valueBytes, lease: BigInt(String(lease)) };
  }

  private strange(why: string): CliError {
    return new CliError(EXIT.refused, 'KVCTL_REFUSED', `${this.name} does not answer as etcd does: ${why}`);
  }
}

/** What OpenSSL says of certificates, with the option that helps. */
function whyNot(message: string): string {
  if (/alert certificate required/.test(message)) return 'it asks for a certificate: --from-cert, --from-key';
  return /certificate/.test(message) ? `${message}: --from-ca names the file with its CA` : message;
}

/** The text in a field of JSON. */
function textOf(value: unknown, absent: string): string {
  return typeof value === 'string' ? value : absent;
}

const base64 = (bytes: Uint8Array): string => Buffer.from(bytes).toString('base64');
