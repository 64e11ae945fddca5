/**
 * The etcd client with which `kvctl load --from` reads keys and leases. It uses etcd's JSON gateway, which etcd has
 * served alongside gRPC since 3.4. The gateway encodes keys and values as base64 and 64-bit integers as strings, and
 * omits fields that are zero or empty.
 */
import { errorMessage, type JsonFields, parseBase64, prefixEnd } from '@kvd/store-protocol';
import { loopbackOnly } from '@kvd/socket';
import { once } from 'node:events';
import http from 'node:http';
import https from 'node:https';
import { text as textOfStream } from 'node:stream/consumers';
import { allowsPlaintextCredentials } from '../auth/current-token.js';
import { CliError, EXIT, refused, unavailable, usage } from '../errors.js';
import { objectsIn, parseObject } from '../http.js';

interface EtcdAccess {
  /** http://HOST:PORT, or https. */
  readonly url: string;
  /** The etcd user name, or '' to connect without authentication. */
  readonly user: string;
  readonly password: string;
  /** Contents of PEM files. */
  readonly tls: https.AgentOptions;
}

export interface EtcdEntry {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  /** The id of the key's lease, or 0 if it has none. */
  readonly lease: bigint;
}

interface EtcdPage {
  readonly entries: readonly EtcdEntry[];
  /** The number of keys from the first key of this page to the end of the range. */
  readonly count: number;
  readonly revision: string;
}

interface EtcdLease {
  readonly ttlMs: number;
  readonly leftMs: number;
}

const PASSWORD_NEEDS_TLS =
  'the password was not sent, because it would leave this machine unencrypted: use https:// in --from, or --insecure';
const TIMEOUT_MS = 30_000;
/** A zero byte. As `range_end` it means no upper bound, and as `key` it is the smallest possible key. */
const NO_END = Buffer.of(0);

const GRPC_RESOURCE_EXHAUSTED = 8;

/** The gateway of etcd 3.4 reports this for a response of over 4 MiB. */
export class EtcdExhaustedError extends CliError {
  constructor(message: string) {
    super(EXIT.refused, 'KVCTL_REFUSED', message);
  }
}

export class EtcdGateway {
  readonly name: string;
  private readonly url: URL;
  private readonly agent: http.Agent;
  private token = '';

  /** @throws CliError usage if the URL is invalid; PlaintextCredentialsError */
  constructor(
    private readonly access: EtcdAccess,
    private readonly stop?: AbortSignal,
  ) {
    const url = URL.canParse(access.url) ? new URL(access.url) : null;
    if (url === null || !/^https?:$/.test(url.protocol) || url.pathname !== '/' || url.username !== '')
      throw usage(`--from: '${access.url}' is not http://HOST:PORT or https://HOST:PORT`);
    this.url = url;
    this.name = `the etcd at ${url.host}`;
    const mustStayLocal = url.protocol === 'http:' && access.user !== '' && !allowsPlaintextCredentials();
    const options = {
      keepAlive: true,
      maxSockets: 16,
      ...(mustStayLocal && { lookup: loopbackOnly(`${url.hostname}:${url.port}`, PASSWORD_NEEDS_TLS) }),
    };
    this.agent =
      url.protocol === 'https:' ? new https.Agent({ ...options, ...access.tls }) : new http.Agent(options);
  }

  close(): void {
    this.agent.destroy();
  }

  /**
   * Lists the next keys that begin with `prefix`, starting at `from`, as of `revision` (0 for the current one). The
   * entries have no values.
   * @throws CliError refused, including when etcd has compacted the revision; unavailable
   */
  listKeys(prefix: Uint8Array, from: Uint8Array, limit: number, revision: string): Promise<EtcdPage> {
    const end = prefixEnd(prefix);
    return this.range(from.length === 0 ? NO_END : from, end.length === 0 ? NO_END : end, {
      keys_only: true,
      limit: String(limit),
      revision,
    });
  }

  /** Returns the entries from `from` to `to` (exclusive) as of `revision`. @throws CliError as listKeys() */
  async entries(from: Uint8Array, to: Uint8Array, revision: string): Promise<readonly EtcdEntry[]> {
    return (await this.range(from, to, { revision })).entries;
  }

  private async range(from: Uint8Array, to: Uint8Array, options: JsonFields): Promise<EtcdPage> {
    const reply = await this.request('/v3/kv/range', {
      key: base64(from),
      range_end: base64(to),
      ...options,
    });
    const { kvs = [], count = '0', header } = reply;
    if (!Array.isArray(kvs) || typeof header !== 'object' || header === null)
      throw this.invalidResponse('no header');
    return {
      entries: kvs.map((kv: JsonFields) => this.entryOf(kv)),
      count: Number(count),
      revision: textOf((header as JsonFields)['revision'], '0'),
    };
  }

  /** The ids of all leases. */
  async leases(): Promise<bigint[]> {
    const { leases } = await this.request('/v3/lease/leases', {});
    return objectsIn(leases).map(({ ID }) => BigInt(String(ID)));
  }

  /** Returns null if the lease has expired. */
  async lease(id: bigint): Promise<EtcdLease | null> {
    const { TTL = '0', grantedTTL = '0' } = await this.request('/v3/lease/timetolive', { ID: String(id) });
    if (Number(grantedTTL) <= 0 || Number(TTL) < 0) return null;
    const ttlMs = Number(grantedTTL) * 1_000;
    // etcd rounds the remaining TTL down to whole seconds. Add one, so that the lease does not expire early in kvd.
    return { ttlMs, leftMs: Math.min((Number(TTL) + 1) * 1_000, ttlMs) };
  }

  private async request(path: string, body: JsonFields): Promise<JsonFields> {
    if (this.access.user !== '' && this.token === '') await this.authenticate();
    try {
      return await this.post(path, body);
    } catch (error) {
      // A token becomes invalid after a few minutes, when etcd's leader restarts, or when its users or roles change.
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
    if (typeof token !== 'string') throw this.invalidResponse('no token');
    this.token = token;
  }

  private async post(path: string, body: JsonFields): Promise<JsonFields> {
    const { statusCode: status, text } = await this.send(path, JSON.stringify(body));
    let reply: JsonFields;
    try {
      reply = parseObject(text);
    } catch (error) {
      throw this.invalidResponse(error instanceof SyntaxError ? `HTTP ${status} without JSON` : 'no object');
    }
    if (status === 200) return reply;
    const message = `${this.name}: ${textOf(reply['message'] ?? reply['error'], `HTTP ${status}`)}`;
    throw reply['code'] === GRPC_RESOURCE_EXHAUSTED ? new EtcdExhaustedError(message) : refused(message);
  }

  private async send(path: string, body: string) {
    const headers = {
      'content-type': 'application/json',
      ...(this.token !== '' && { authorization: this.token }),
    };
    const timeout = AbortSignal.timeout(TIMEOUT_MS);
    const signal = this.stop === undefined ? timeout : AbortSignal.any([timeout, this.stop]);
    const request = (this.url.protocol === 'https:' ? https : http).request(new URL(path, this.url), {
      method: 'POST',
      headers,
      agent: this.agent,
      signal,
    });
    try {
      const [response] = (await once(request.end(body), 'response')) as [http.IncomingMessage];
      return { statusCode: response.statusCode, text: await textOfStream(response) };
    } catch (error) {
      if (this.stop?.aborted) throw error;
      const reason = timeout.aborted
        ? `no response within ${TIMEOUT_MS / 1_000} s`
        : withTlsHint(errorMessage(error));
      throw unavailable(`${this.name}: ${reason || 'no connection'}`);
    }
  }

  private entryOf({ key, value = '', lease = '0' }: JsonFields): EtcdEntry {
    const [keyBytes, valueBytes] = [key, value].map((text) => parseBase64(String(text)));
    if (!keyBytes || !valueBytes) throw this.invalidResponse('a key or value is not base64');
    return { key: keyBytes, value: valueBytes, lease: BigInt(String(lease)) };
  }

  private invalidResponse(reason: string): CliError {
    return refused(`${this.name} sent an invalid response: ${reason}`);
  }
}

/** Adds the relevant option to an OpenSSL certificate error. */
function withTlsHint(message: string): string {
  if (/alert certificate required/.test(message))
    return 'it requires a client certificate: use --from-cert and --from-key';
  return /certificate/.test(message) ? `${message}: specify its CA file with --from-ca` : message;
}

/** Returns `value` if it is a string, otherwise `absent`. */
function textOf(value: unknown, absent: string): string {
  return typeof value === 'string' ? value : absent;
}

const base64 = (bytes: Uint8Array): string => Buffer.from(bytes).toString('base64');
