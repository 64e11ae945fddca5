/**
 * Parses query parameters. Parsing is strict: unknown names, duplicate names and invalid values are
 * errors, so that a misspelled `consistency` never silently reads stale data.
 */
import { isUtf8 } from 'node:buffer';
import {
  type Consistency,
  KvdError,
  type LeaseId,
  parseLease,
  prefixEnd,
  rangeOfKey,
  type ReadBounds,
  type Revision,
  type ScanRequest,
} from '@kvd/store-protocol';
import type { Properties, Schema } from './openapi/json-schema.js';

/** The fields of a read request that say how current its result must be. */
export interface ReadConsistency {
  readonly consistency: Consistency;
  readonly bounds?: ReadBounds;
}

export const badRequest = (message: string): KvdError => new KvdError('KVD_BAD_REQUEST', message);

/**
 * Extracts the parameter `key` from a query string, for /v1/kv?key=K. Returns the key encoded as it would be in a path
 * (undefined if there is none), and the remaining query.
 * @throws KvdError KVD_BAD_REQUEST if `key` is given twice
 */
export function splitKey(raw: string): { readonly rawKey: string | undefined; readonly rest: string } {
  const parts = raw.split('&');
  const isKey = (part: string): boolean => part === 'key' || part.startsWith('key=');
  const [key, duplicate] = parts.filter(isKey);
  if (duplicate !== undefined) throw badRequest('query parameter key is given twice');
  const rest = parts.filter((part) => !isKey(part)).join('&');
  return { rawKey: key?.slice('key='.length).replaceAll('+', '%20'), rest };
}

/** The keys from `from` up to, but not including, `to`. An empty `to` means no upper bound. */
export type KeyRange = Pick<ScanRequest, 'from' | 'to'>;

export class Query {
  readonly #values = new Map<string, Buffer>();
  /** The parameters that the route declares as arrays, and that may therefore be repeated. */
  readonly #lists = new Map<string, Buffer[]>();
  readonly #schemas: Properties;

  /**
   * @param raw the text after '?', not decoded
   * @param schemas the parameters that the route declares
   * @throws KvdError KVD_BAD_REQUEST
   */
  constructor(raw: string, schemas: Properties) {
    this.#schemas = schemas;
    if (raw === '') return;
    // In a query, clients encode a space as '+' (curl -G, URLSearchParams) and a plus sign as %2B.
    for (const part of raw.replaceAll('+', ' ').split('&')) {
      if (part === '') continue;
      const equals = part.indexOf('=');
      const name = percentDecode(equals < 0 ? part : part.slice(0, equals)).toString();
      if (!Object.hasOwn(schemas, name)) {
        const allowedNames = Object.keys(schemas);
        const names =
          allowedNames.length === 0
            ? 'this path accepts none'
            : `expected one of: ${allowedNames.join(', ')}`;
        throw badRequest(`unknown query parameter ${JSON.stringify(name.slice(0, 64))}; ${names}`);
      }
      const value = percentDecode(equals < 0 ? '' : part.slice(equals + 1));
      if (schemas[name]?.['type'] === 'array')
        this.#lists.set(name, [...(this.#lists.get(name) ?? []), value]);
      else if (this.#values.has(name)) throw badRequest(`query parameter ${name} is given twice`);
      else this.#values.set(name, value);
    }
  }

  /** The names of the parameters that are given. */
  get names(): string[] {
    return [...this.#values.keys()];
  }

  has(name: string): boolean {
    return this.#values.has(name);
  }

  /** Adds a parameter that is computed from another. */
  set(name: string, value: number): void {
    this.#values.set(name, Buffer.from(String(value)));
  }

  bytes(name: string): Buffer | undefined {
    return this.#values.get(name);
  }

  /** `max_staleness_ms` and `min_revision` are bounds on a stale read, so either of them implies one. */
  consistency(): ReadConsistency {
    const maxStalenessMs = this.integer('max_staleness_ms') ?? null;
    const minRevision = this.integer('min_revision');
    const isBounded = maxStalenessMs !== null || minRevision !== undefined;
    const value = this.text('consistency') ?? (isBounded ? 'stale' : 'linearizable');
    if (value !== 'linearizable' && value !== 'stale') {
      throw badRequest(`consistency must be linearizable or stale, not ${JSON.stringify(value)}`);
    }
    if (!isBounded) return { consistency: value };
    if (value === 'linearizable') {
      const name = maxStalenessMs === null ? 'min_revision' : 'max_staleness_ms';
      throw badRequest(
        `${name} applies to stale reads, and cannot be combined with consistency=linearizable`,
      );
    }
    // A read of the past also needs a replica that has reached that revision.
    const bounds = { minRevision: Math.max(minRevision ?? 0, this.revision()), maxStalenessMs };
    return { consistency: value, bounds };
  }

  /** A name without a value, as in `?keys_only`, means true. */
  flag(name: string): boolean {
    const value = this.text(name) ?? 'false';
    if (value !== 'true' && value !== 'false' && value !== '') {
      throw badRequest(`${name} must be true or false, not ${JSON.stringify(value)}`);
    }
    return value !== 'false';
  }

  /** The maximum number of entries, or 0 for no limit. */
  limit(): number {
    return this.integer('limit') ?? 0;
  }

  /** The revision to read at, or 0 for the current one. */
  revision(): Revision {
    return this.integer('revision') ?? 0;
  }

  /** An integer in the range that the route declares. */
  integer(name: string): number | undefined {
    const value = this.text(name);
    if (value === undefined) return undefined;
    return parseInteger(name, value, this.#schemas[name] ?? {});
  }

  /** Reads a parameter whose value must be an identifier: letters, digits, - and _. */
  name(name: string): string | undefined {
    const value = this.text(name);
    if (value === undefined || /^[\w-]{1,64}$/.test(value)) return value;
    throw badRequest(`${name} must have 1 to 64 letters, digits, - and _`);
  }

  /** The keys that satisfy all of the parameters `prefix`, `from` and `to` that are given. */
  range(): KeyRange {
    const prefix = this.bytes('prefix') ?? new Uint8Array(0);
    const from = this.bytes('from');
    return {
      from: from !== undefined && Buffer.compare(prefix, from) < 0 ? from : prefix,
      to: minUpperBound(prefixEnd(prefix), this.bytes('to')),
    };
  }

  /**
   * The range that holds only the parameter `key`, if that is given. Otherwise range().
   * @throws KvdError KVD_BAD_REQUEST if `key` is combined with `prefix`, `from` or `to`
   */
  keyOrRange(): KeyRange {
    const key = this.bytes('key');
    if (key === undefined) return this.range();
    if (key.length === 0) throw badRequest('the key is empty');
    if (['prefix', 'from', 'to'].some((name) => this.#values.has(name))) {
      throw badRequest('key cannot be combined with prefix, from or to');
    }
    return rangeOfKey(key);
  }

  /** The parameter `lease`, or 0 for no lease. */
  lease(): LeaseId {
    const value = this.text('lease');
    return value === undefined ? 0 : leaseOf(value);
  }

  /** A decimal number, which may be negative or have a fraction. */
  number(name: string): number | undefined {
    const value = this.text(name);
    if (value === undefined) return undefined;
    if (/^-?\d{1,16}(\.\d+)?([eE][-+]?\d{1,2})?$/.test(value)) return Number(value);
    throw badRequest(`${name} must be a number`);
  }

  /** Like text(), but rejects bytes that are not UTF-8, because replacing them could make two names equal. */
  utf8(name: string): string | undefined {
    const bytes = this.#values.get(name);
    if (bytes !== undefined && !isUtf8(bytes)) throw badRequest(`${name} is not valid UTF-8`);
    return bytes?.toString();
  }

  /** The values of a repeated parameter, as UTF-8. */
  list(name: string): string[] {
    const values = this.#lists.get(name) ?? [];
    if (!values.every((bytes) => isUtf8(bytes))) throw badRequest(`${name} is not valid UTF-8`);
    return values.map(String);
  }

  text(name: string): string | undefined {
    return this.#values.get(name)?.toString();
  }
}

/**
 * The consistency for the further pages of a read whose first page was read at `revision`. The leader may have served
 * the first page of a read with bounds, so this replica must reach that revision before it continues.
 */
export function continuedAt(revision: Revision, { consistency, bounds }: ReadConsistency): ReadConsistency {
  if (bounds === undefined) return { consistency };
  return { consistency, bounds: { minRevision: revision, maxStalenessMs: null } };
}

/** Returns the smaller of two upper bounds. An empty bound means unbounded. */
function minUpperBound(a: Uint8Array, b: Uint8Array | undefined): Uint8Array {
  if (b === undefined || b.length === 0) return a;
  if (a.length === 0) return b;
  return Buffer.compare(a, b) < 0 ? a : b;
}

/** @throws KvdError KVD_BAD_REQUEST if `value` is not a valid lease id */
export function leaseOf(value: string): LeaseId {
  const lease = parseLease(value);
  if (lease === null) throw badRequest(`${JSON.stringify(value.slice(0, 64))} is not a valid lease id`);
  return lease;
}

export function parseInteger(name: string, value: string, schema: Schema): number {
  const [min, max] = [Number(schema.minimum ?? 0), Number(schema.maximum ?? Number.MAX_SAFE_INTEGER)];
  const number = /^\d{1,16}$/.test(value) ? Number(value) : Number.NaN;
  if (number >= min && number <= max) return number;
  throw badRequest(
    `${name} must be an integer from ${min} to ${max}, not ${JSON.stringify(value.slice(0, 64))}`,
  );
}

/**
 * Percent-decodes to bytes. decodeURIComponent cannot be used, because it requires UTF-8 and a key may contain any
 * bytes. A '+' is left unchanged.
 *
 * @param text a part of a request target as Node provides it: one character per byte
 * @throws KvdError KVD_BAD_REQUEST for a '%' without two hex digits
 */
export function percentDecode(text: string): Buffer {
  if (!text.includes('%')) return Buffer.from(text, 'latin1');
  const decoded = text.replace(/%([\da-f]{2})?/gi, (_, hex: string | undefined, at: number) => {
    if (hex === undefined) throw badRequest(`"${text.slice(at, at + 3)}" is not a percent-encoded byte`);
    return String.fromCharCode(Number.parseInt(hex, 16));
  });
  return Buffer.from(decoded, 'latin1');
}
