/**
 * Migrates keys and leases from etcd to kvd. It reads etcd page by page at a single revision, reads the same range from
 * kvd, and writes the differences. Rerunning the command therefore resumes an interrupted migration and catches up with
 * later changes in etcd. At the end, both stores are read again and compared.
 */
import { type Entry, type KvdClient, KvdError } from '@kvd/client';
import {
  errorMessage,
  type JsonFields,
  KEY_BYTES_MAX,
  LEASE_TTL_MS_MAX,
  leaseNumber,
  parseBase64,
  prefixEnd,
  VALUE_BYTES_MAX,
} from '@kvd/protocol';
import { once } from 'node:events';
import http from 'node:http';
import https from 'node:https';
import { text as textOfStream } from 'node:stream/consumers';
import { CliError, refused, unavailable, usage } from '../errors.js';
import { objectsIn, parseObject } from '../http.js';
import { printable } from '../io/bytes.js';
import { KeySample } from './entry.js';
import { PutWindow } from './put-window.js';

const PAGE_BYTES = 4 * 1024 * 1024;
const PAGE_KEYS_MAX = 4_096;
const FIRST_PAGE_KEYS = 64;
const LEASE_CONCURRENCY = 16;

export interface EtcdMigrationOptions {
  readonly prefix: Uint8Array;
  /** Delete keys that etcd does not have. */
  readonly deletes: boolean;
  /** Options for each kvd operation. `reason` is recorded in the history. */
  readonly asking: { readonly reason?: string; readonly timeoutMs: number };
  readonly onPage?: (done: number, total: number) => void;
}

export class EtcdMigration {
  /** Number of keys in etcd at `revision`. */
  keys = 0;
  moved = 0;
  deleted = 0;
  leases = 0;
  revision = '0';
  readonly tooLarge = new KeySample();
  /** Found by the comparison at the end: keys that are missing or have another value or lease in kvd. */
  readonly different = new KeySample();
  /** Found by the comparison at the end: keys that only kvd has. */
  readonly extra = new KeySample();
  /** For each lease, whether it is still alive. */
  private readonly known = new Map<bigint, Promise<boolean>>();
  /** The migrated leases, by their kvd lease number. */
  private readonly byNumber = new Map<number, bigint>();

  constructor(
    private readonly etcd: EtcdGateway,
    private readonly client: KvdClient,
    private readonly options: EtcdMigrationOptions,
  ) {}

  /** @throws CliError, KvdError. Keys stored before the error are kept. */
  async run(): Promise<this> {
    try {
      await this.move();
      await this.compare();
      return this;
    } catch (error) {
      if (error instanceof Error && this.moved > 0)
        error.message += `. ${this.moved} keys are moved; the same command goes on from there`;
      throw error;
    }
  }

  private async move(): Promise<void> {
    if (this.options.prefix.length === 0) await this.moveLeases();
    for await (const difference of this.differences()) {
      await this.store(difference.missing);
      if (!this.options.deletes) continue;
      for (const { keyBytes } of difference.extra) {
        this.deleted += (await this.client.delete(keyBytes, this.options.asking)).deleted;
      }
    }
  }

  /** Verifies the migration by reading both stores again. */
  private async compare(): Promise<void> {
    this.known.clear();
    for await (const { missing, extra } of this.differences()) {
      for (const entry of missing)
        if (!isTooLarge(entry) && (await this.isAlive(entry))) this.different.add(entry.key);
      for (const { keyBytes } of extra) this.extra.add(keyBytes);
    }
  }

  /** Compares the stores range by range, yielding the entries that kvd lacks and those that only kvd has. */
  private async *differences(): AsyncGenerator<{
    readonly missing: readonly EtcdEntry[];
    readonly extra: readonly Entry[];
  }> {
    const { prefix, onPage } = this.options;
    let from: Uint8Array = prefix;
    let limit = FIRST_PAGE_KEYS;
    let seen = 0;
    for (;;) {
      const { entries, count, revision } = await this.etcd.range(prefix, from, limit, this.revision);
      if (this.revision === '0') this.revision = revision;
      const last = entries.at(-1);
      const isEnd = last === undefined || entries.length >= count;
      const next = last === undefined ? from : Buffer.concat([last.key, Buffer.of(0)]);
      yield await this.differencesIn(entries, from, isEnd ? null : next);
      seen += entries.length;
      onPage?.(seen, seen + count - entries.length);
      if (isEnd) break;
      from = next;
      const bytes = entries.reduce((sum, { key, value }) => sum + key.length + value.length, 1);
      limit = Math.max(1, Math.min(PAGE_KEYS_MAX, Math.ceil((entries.length * PAGE_BYTES) / bytes)));
    }
    this.keys = seen;
  }

  /** `to`: exclusive; null: to the end of the prefix. */
  private async differencesIn(entries: readonly EtcdEntry[], from: Uint8Array, to: Uint8Array | null) {
    const { prefix, asking } = this.options;
    const here = new Map<string, Entry>();
    const range = {
      ...(to === null ? { prefix, from } : { from, to }),
      timeoutMs: asking.timeoutMs,
    };
    for await (const entry of this.client.scan(range)) here.set(idOf(entry.keyBytes), entry);
    const missing = entries.filter((entry) => {
      const name = idOf(entry.key);
      const found = here.get(name);
      here.delete(name);
      if (found === undefined || found.lease !== leaseNumber(entry.lease)) return true;
      return Buffer.compare(found.value, entry.value) !== 0;
    });
    return { missing, extra: [...here.values()] };
  }

  private async store(entries: readonly EtcdEntry[]): Promise<void> {
    const puts = new PutWindow(this.client);
    const { asking } = this.options;
    for (const [line, entry] of entries.entries()) {
      const { key, value, lease } = entry;
      if (isTooLarge(entry)) this.tooLarge.add(key);
      // A key whose lease has expired in the meantime is gone from etcd as well.
      else if (await this.isAlive(entry)) {
        const options = lease === 0n ? asking : { ...asking, lease: leaseNumber(lease) };
        await puts.put({ key, value, line, isLeased: lease !== 0n }, options);
      }
      if (puts.failure !== null) break;
    }
    await puts.idle();
    this.moved += puts.stored;
    if (puts.failure === null) return;
    const { error, line } = puts.failure;
    if (error instanceof Error)
      error.message = `${printable(entries[line]?.key ?? Buffer.of())}: ${error.message}`;
    throw error;
  }

  private async isAlive({ lease }: EtcdEntry): Promise<boolean> {
    return lease === 0n || this.moveLease(lease);
  }

  private async moveLeases(): Promise<void> {
    const ids = await this.etcd.leases();
    const lane = async (): Promise<void> => {
      for (let id = ids.pop(); id !== undefined; id = ids.pop()) await this.moveLease(id);
    };
    await Promise.all(Array.from({ length: LEASE_CONCURRENCY }, lane));
  }

  /** Grants a lease with the same id and its remaining TTL. Returns false if it has expired in etcd. */
  private moveLease(id: bigint): Promise<boolean> {
    const known = this.known.get(id) ?? this.grant(id);
    this.known.set(id, known);
    return known;
  }

  private async grant(id: bigint): Promise<boolean> {
    const lease = await this.etcd.lease(id);
    if (lease === null) return false;
    const other = this.byNumber.get(leaseNumber(id)) ?? id;
    if (other !== id) {
      const both = `${other.toString(16)} and ${id.toString(16)}`;
      throw refused(
        `kvd cannot tell the leases ${both} apart: revoke one of them in etcd, then run this again`,
      );
    }
    this.byNumber.set(leaseNumber(id), id);
    try {
      await this.client.lease.grant({ ...this.options.asking, id, ...lease });
      this.leases += 1;
    } catch (error) {
      if (!(error instanceof KvdError)) throw error;
      if (error.code === 'KVD_LEVEL_TOO_LOW')
        throw refused(`leases cannot be moved while a member runs an older version: ${error.message}`);
      if (error.code !== 'KVD_LEASE_EXISTS') throw error;
    }
    return true;
  }
}

const isTooLarge = ({ key, value }: EtcdEntry): boolean =>
  key.length > KEY_BYTES_MAX || value.length > VALUE_BYTES_MAX;

const idOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString('latin1');

interface EtcdAccess {
  /** http://HOST:PORT, or https. */
  readonly url: string;
  /** Empty: none. */
  readonly user: string;
  readonly password: string;
  /** Contents of PEM files. */
  readonly tls: https.AgentOptions;
}

interface EtcdEntry {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  /** 0: none. */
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

const TIMEOUT_MS = 30_000;
/** etcd's marker for an unbounded range. */
const NO_END = Buffer.of(0);

/**
 * A client for etcd's JSON gateway, which etcd has served alongside gRPC since 3.4. The gateway encodes keys and values
 * as base64 and 64-bit integers as strings, and omits fields that are zero or empty.
 */
export class EtcdGateway {
  readonly name: string;
  private readonly url: URL;
  private readonly agent: http.Agent;
  private token = '';

  /** @throws CliError usage if the URL is invalid */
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
   * Returns the next page of keys that begin with `prefix`, starting at `from`, as of `revision` (0 for the current
   * one).
   * @throws CliError refused, including when etcd has compacted the revision; unavailable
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
      entries: kvs.map((kv: JsonFields) => this.entryOf(kv)),
      count: Number(count),
      revision: textOf((header as JsonFields)['revision'], '0'),
    };
  }

  /** The ids of all leases. */
  async leases(): Promise<bigint[]> {
    const { leases } = await this.ask('/v3/lease/leases', {});
    return objectsIn(leases).map(({ ID }) => BigInt(String(ID)));
  }

  /** Returns null if the lease has expired. */
  async lease(id: bigint): Promise<EtcdLease | null> {
    const { TTL = '0', grantedTTL = '0' } = await this.ask('/v3/lease/timetolive', { ID: String(id) });
    if (Number(grantedTTL) <= 0 || Number(TTL) < 0) return null;
    const ttlMs = Math.min(Number(grantedTTL) * 1_000, LEASE_TTL_MS_MAX);
    // etcd reports whole seconds, rounded down.
    return { ttlMs, leftMs: Math.min((Number(TTL) + 1) * 1_000, ttlMs) };
  }

  private async ask(path: string, body: JsonFields): Promise<JsonFields> {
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
    if (typeof token !== 'string') throw this.strange('no token');
    this.token = token;
  }

  private async post(path: string, body: JsonFields): Promise<JsonFields> {
    const { statusCode: status, text } = await this.send(path, JSON.stringify(body));
    let answer: JsonFields;
    try {
      answer = parseObject(text);
    } catch (error) {
      throw this.strange(error instanceof SyntaxError ? `HTTP ${status} without JSON` : 'no object');
    }
    if (status === 200) return answer;
    throw refused(`${this.name}: ${textOf(answer['message'] ?? answer['error'], `HTTP ${status}`)}`);
  }

  private async send(path: string, body: string) {
    const headers = {
      'content-type': 'application/json',
      ...(this.token !== '' && { authorization: this.token }),
    };
    const late = AbortSignal.timeout(TIMEOUT_MS);
    const signal = this.stop === undefined ? late : AbortSignal.any([late, this.stop]);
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
      const why = late.aborted ? `no answer within ${TIMEOUT_MS / 1_000} s` : whyNot(errorMessage(error));
      throw unavailable(`${this.name}: ${why || 'no connection'}`);
    }
  }

  private entryOf({ key, value = '', lease = '0' }: JsonFields): EtcdEntry {
    const [keyBytes, valueBytes] = [key, value].map((text) => parseBase64(String(text)));
    if (!keyBytes || !valueBytes) throw this.strange('a key or value is not base64');
    return { key: keyBytes, value: valueBytes, lease: BigInt(String(lease)) };
  }

  private strange(why: string): CliError {
    return refused(`${this.name} does not answer as etcd does: ${why}`);
  }
}

/** Adds the relevant option to an OpenSSL certificate error. */
function whyNot(message: string): string {
  if (/alert certificate required/.test(message)) return 'it asks for a certificate: --from-cert, --from-key';
  return /certificate/.test(message) ? `${message}: --from-ca names the file with its CA` : message;
}

/** The text in a field of JSON. */
function textOf(value: unknown, absent: string): string {
  return typeof value === 'string' ? value : absent;
}

const base64 = (bytes: Uint8Array): string => Buffer.from(bytes).toString('base64');
