/** Validates the options of connect() and the arguments of client calls, and fills in defaults. */
import { inspect } from 'node:util';
import {
  CLIENT_NAME_BYTES_MAX,
  type Consistency,
  KvdError,
  messageOf,
  PRINCIPAL_BYTES_MAX,
  REASON_BYTES_MAX,
  TIMEOUT_MS_MAX,
  whyInvalidSite,
} from '@kvd/store-protocol';
import type { Note } from './core/task.js';
import { type TlsDialler, tlsDialer } from '@kvd/socket';
import type { ConnectOptions, MutationOptions, ReadOptions } from './options.js';

const DEFAULT_TIMEOUT_MS = 5_000;

/** ConnectOptions with all defaults filled in. */
export interface ClientSettings {
  readonly endpoints: readonly string[];
  /** Null if TLS is not used. */
  readonly tls: TlsDialler | null;
  readonly timeoutMs: number;
  readonly connectTimeoutMs: number;
  readonly consistency: Consistency;
  /** Infinity if there is no bound. */
  readonly maxStalenessMs: number;
  /** Empty if the application gave no hint. */
  readonly site: string;
  /** The name by which the client identifies itself to replicas. */
  readonly name: string;
  /** The author that the history records for this client's changes, unless its auth token has a name. */
  readonly principal: string;
  /** Returns the current auth token, or '' for none. */
  readonly token: () => string;
  readonly tokenWaitMs: number;
  readonly insecure: boolean;
  /** Limits on the operations that have been sent and await a response. */
  readonly inFlightMax: number;
  readonly inFlightBytesMax: number;
  /** Limits on the operations that wait in the client to be sent. */
  readonly queueMax: number;
  readonly queueBytesMax: number;
}

/** The names of all options of connect(). */
const CONNECT_OPTION_NAMES: Readonly<Record<keyof ConnectOptions, true>> = {
  endpoints: true,
  timeoutMs: true,
  connectTimeoutMs: true,
  failFast: true,
  consistency: true,
  maxStalenessMs: true,
  site: true,
  name: true,
  principal: true,
  token: true,
  tokenWaitMs: true,
  insecure: true,
  inFlightMax: true,
  inFlightBytesMax: true,
  queueMax: true,
  queueBytesMax: true,
  tls: true,
  signal: true,
};
/** The names of all options of connect(), for libraries that pick them out of their own options. */
export const CONNECT_OPTIONS = Object.keys(CONNECT_OPTION_NAMES) as readonly (keyof ConnectOptions)[];

/**
 * Returns a function that reads and validates the current token. The error message does not include the value, because
 * it may be a secret.
 */
function checkToken(token: unknown): () => string {
  const get = typeof token === 'function' ? (token as () => unknown) : () => token;
  const read = (): string => {
    const text = get();
    // Printable ASCII without spaces.
    if (typeof text === 'string' && /^[\x21-\x7e]*$/.test(text)) return text;
    throw badRequest('token: expected a string without spaces, or a function that returns it');
  };
  // A fixed token is validated right away.
  if (typeof token !== 'function') read();
  return read;
}

/** @throws KvdError KVD_BAD_REQUEST: an option is unknown or not valid */
export function toSettings(options: ConnectOptions): ClientSettings {
  if (typeof options !== 'object' || options === null)
    throw badRequest('connect() needs { endpoints }, HOST:PORT of one or more replicas');
  checkFields('connect() has no option', options, CONNECT_OPTIONS);
  const timeoutMs = checkTimeout('timeoutMs', options.timeoutMs ?? DEFAULT_TIMEOUT_MS);
  return {
    endpoints: parseEndpoints(options.endpoints),
    tls: tlsFor(options),
    timeoutMs,
    connectTimeoutMs: checkTimeout('connectTimeoutMs', options.connectTimeoutMs ?? timeoutMs),
    consistency: consistencyOf(options, 'linearizable'),
    maxStalenessMs: maxStalenessOf(options, Number.POSITIVE_INFINITY),
    site: checkSite(options.site),
    name: checkText('name', options.name ?? 'kvd-client', CLIENT_NAME_BYTES_MAX),
    principal: checkText('principal', options.principal ?? '', PRINCIPAL_BYTES_MAX),
    token: checkToken(options.token ?? ''),
    tokenWaitMs: options.tokenWaitMs ?? 0,
    insecure: checkFlag('insecure', options.insecure),
    inFlightMax: checkCount('inFlightMax', options.inFlightMax ?? 16_384),
    inFlightBytesMax: checkCount('inFlightBytesMax', options.inFlightBytesMax ?? 32 * 1024 * 1024),
    queueMax: checkCount('queueMax', options.queueMax ?? 65_536),
    queueBytesMax: checkCount('queueBytesMax', options.queueBytesMax ?? 64 * 1024 * 1024),
  };
}

/**
 * Returns the HOST:PORT of each endpoint, without duplicates. `endpoints` is an array or a comma-separated string. A
 * leading http:// or https:// and a trailing slash are removed.
 *
 * @throws KvdError KVD_BAD_REQUEST: an entry is not a valid endpoint
 */
export function parseEndpoints(endpoints: string | readonly string[]): string[] {
  const input = typeof endpoints === 'string' ? endpoints.split(',') : endpoints;
  if (!Array.isArray(input) || input.length === 0)
    throw badRequest('endpoints: expected at least one HOST:PORT');
  return [...new Set(input.map(parseEndpoint))];
}

function parseEndpoint(endpoint: string): string {
  const text = String(endpoint).trim();
  const address = text.replace(/^https?:\/\//i, '').replace(/\/$/, '');
  // Matches `host:port` or `[IPv6]:port`. The port is NaN if there is no match.
  const port = Number(/^(?:[^\s:/[\]]+|\[[0-9a-fA-F:.]+\]):(\d{1,5})$/.exec(address)?.[1]);
  if (!(port >= 1 && port <= 65_535)) throw badRequest(`endpoints: '${text}' is not HOST:PORT`);
  if (URL.canParse(`http://${address}/`)) return address;
  throw badRequest(`endpoints: '${text}' has no valid host name`);
}

/**
 * Returns a function that builds the TLS options of each connection, for node:https and node:tls. Returns null if the
 * endpoints do not use TLS.
 *
 * @throws KvdError KVD_BAD_REQUEST: an option is invalid, or an endpoint contradicts the others
 */
export function tlsFor({ endpoints, tls }: Pick<ConnectOptions, 'endpoints' | 'tls'>): TlsDialler | null {
  const input = (typeof endpoints === 'string' ? endpoints.split(',') : endpoints).map((each) =>
    String(each).trim(),
  );
  if (tls === undefined && !input.some((endpoint) => /^https:/i.test(endpoint))) return null;
  const plain = input.find((endpoint) => /^http:/i.test(endpoint));
  if (plain !== undefined)
    throw badRequest(`endpoints: '${plain}' is a plaintext endpoint, but the client uses TLS`);
  const options = checkObject('tls', tls ?? {});
  checkFields('tls: there is no option', options, ['ca', 'cert', 'key', 'serverName']);
  try {
    return tlsDialer(options);
  } catch (error) {
    // The message of tlsDialer() begins with the name of the option.
    throw badRequest(`tls.${messageOf(error)}`);
  }
}

export function checkTimeout(name: string, ms: number): number {
  if (typeof ms === 'number' && ms > 0 && ms <= TIMEOUT_MS_MAX) return ms;
  throw badRequest(`${name}: ${ms} is not a number of ms from 1 to ${TIMEOUT_MS_MAX}`);
}

/** A staleness bound implies 'stale', unless the options name a consistency. */
export function consistencyOf(options: ReadOptions | undefined, fallback: Consistency): Consistency {
  const consistency = options?.consistency ?? (options?.maxStalenessMs === undefined ? fallback : 'stale');
  if (consistency === 'linearizable' || consistency === 'stale') return consistency;
  throw badRequest(`consistency: '${String(consistency)}' is neither 'linearizable' nor 'stale'`);
}

export function maxStalenessOf(options: ReadOptions | undefined, fallbackMs: number): number {
  const ms = options?.maxStalenessMs;
  if (ms === undefined) return fallbackMs;
  if ((Number.isSafeInteger(ms) && ms >= 0) || ms === Number.POSITIVE_INFINITY) return ms;
  throw badRequest(`maxStalenessMs: expected a non-negative integer or Infinity, got ${inspect(ms)}`);
}

/** For a call that delivers changes as they arrive, and so cannot keep a staleness bound. */
export function checkNoStalenessBound(call: string, options: object): void {
  if ((options as ReadOptions).maxStalenessMs !== undefined)
    throw badRequest(`${call} does not support 'maxStalenessMs': only reads have a staleness bound`);
}

function checkSite(site: string | undefined): string {
  if (site === undefined) return '';
  const reason = typeof site === 'string' ? whyInvalidSite(site) : 'expected a string';
  if (reason !== '') throw badRequest(`site: ${reason}`);
  return site;
}

export function checkLimit(limit: number): number {
  if (Number.isSafeInteger(limit) && limit >= 0) return limit;
  throw badRequest(`limit: ${limit} is not a non-negative integer`);
}

/** Returns 0 for undefined. */
export function checkRevision(name: string, revision: number | undefined): number {
  if (revision === undefined) return 0;
  if (Number.isSafeInteger(revision) && revision >= 0) return revision;
  throw badRequest(`${name}: ${revision} is not a valid revision: expected a non-negative integer`);
}

/** The author and the reason to record with a mutation; null if the options name neither. */
export function noteOf(options: MutationOptions | undefined): Note | null {
  if (options?.principal === undefined && options?.reason === undefined) return null;
  return {
    principal: checkText('principal', options.principal ?? '', PRINCIPAL_BYTES_MAX),
    reason: checkText('reason', options.reason ?? '', REASON_BYTES_MAX),
  };
}

/** For a call that sends several requests: picks the options that are passed on to each request. */
export function commonOptionsOf({ timeoutMs, signal, principal, reason }: MutationOptions): MutationOptions {
  return { timeoutMs, signal, principal, reason } as MutationOptions;
}

const ID_BYTES_MAX = 256;

/** Validates the option `id`, an idempotency key. */
export function checkId(id: string | undefined): void {
  if (id === undefined) return;
  if (typeof id !== 'string' || id === '' || Buffer.byteLength(id) > ID_BYTES_MAX)
    throw badRequest(`id: expected a string of 1 to ${ID_BYTES_MAX} bytes`);
  // In UTF-8, two ids that differ only in such a surrogate would be the same.
  if (!id.isWellFormed())
    throw badRequest('id: not valid Unicode, because it contains an unpaired surrogate');
}

/** Rejects values that are not objects, which callers in plain JavaScript may pass. */
export function checkObject<T extends object>(name: string, input: T): T {
  if (typeof input === 'object' && input !== null) return input;
  throw badRequest(`${name}: expected an object, got ${input === null ? 'null' : typeof input}`);
}

/** Rejects any field that is not in `names`. The error message begins with `messagePrefix`. */
export function checkFields(messagePrefix: string, input: object, names: readonly string[]): void {
  const unknown = Object.keys(input).find((name) => !names.includes(name));
  if (unknown !== undefined)
    throw badRequest(`${messagePrefix} '${unknown}'; expected one of ${names.join(', ')}`);
}

export function checkFlag(name: string, flag: boolean = false): boolean {
  if (typeof flag === 'boolean') return flag;
  throw badRequest(`${name}: ${String(flag)} is neither true nor false`);
}

export function checkNonNegativeInteger(name: string, value: number): number {
  if (Number.isSafeInteger(value) && value >= 0) return value;
  throw badRequest(`${name}: ${value} is not a non-negative integer`);
}

export function checkSignal(signal: AbortSignal | undefined): AbortSignal | undefined {
  // Not instanceof: test runners use a separate realm with its own AbortSignal.
  if (signal === undefined || typeof signal?.addEventListener === 'function') return signal;
  throw badRequest('signal: expected an AbortSignal');
}

export function badRequest(message: string): KvdError {
  return new KvdError('KVD_BAD_REQUEST', message);
}

function checkCount(name: string, count: number): number {
  if (Number.isSafeInteger(count) && count >= 1) return count;
  throw badRequest(`${name}: ${count} is not a positive integer`);
}

function checkText(name: string, text: string, bytesMax: number): string {
  const bytes = typeof text === 'string' ? Buffer.byteLength(text) : Number.NaN;
  if (bytes <= bytesMax) return text;
  throw badRequest(`${name}: expected a string of at most ${bytesMax} bytes`);
}
