/** The key-value entry type of the public API. */
import { type Entry as WireEntry, fsErrorReason } from '@kvd/store-protocol';
import { copyBytes, utf8 } from './bytes.js';

/** A stored value: bytes that can also be read as text or JSON. */
export interface Value {
  /** The value as bytes. */
  readonly value: Uint8Array;
  /** The value as UTF-8 text. */
  readonly text: () => string;
  /**
   * The value parsed with JSON.parse(). It is not validated against T.
   * @throws SyntaxError The value is not valid JSON. The message identifies the value.
   */
  readonly json: <T = unknown>() => T;
}

/** `description` identifies the value in error messages. */
export function toValue(value: Uint8Array, description: string): Value {
  return { value, text: () => utf8(value), json: () => parseValue(value, description) };
}

export function parseValue<T>(value: Uint8Array, description: string): T {
  try {
    return JSON.parse(utf8(value)) as T;
  } catch (cause) {
    throw new SyntaxError(`the value of ${description} is not valid JSON: ${fsErrorReason(cause)}`, {
      cause,
    });
  }
}

/** A key with its value, as it was at some revision. */
export class Entry implements Value {
  /** The key as UTF-8 text. Bytes that are not valid UTF-8 appear as U+FFFD; keyBytes has the raw bytes. */
  readonly key: string;
  /** The key as bytes. */
  readonly keyBytes: Uint8Array;
  /** The value as bytes. Empty if only keys were requested. */
  readonly value: Uint8Array;
  /** Revision that created the key. A key that was deleted and put again has a new one. */
  readonly createRevision: number;
  /** Revision that wrote this value. */
  readonly modRevision: number;
  /** 1 for a newly created key; incremented by every put. */
  readonly version: number;
  /** The id of the lease that the key is attached to, or 0 for none. */
  readonly lease: number;
  /** When the key expires, in ms since 1970. Undefined unless it was put with `ttlMs` or `expiresMs`. */
  // `declare` keeps the property off entries that do not expire.
  declare readonly expiresMs?: number;

  /** @internal `key`: the key as a string, if the caller already has it. */
  constructor(entry: WireEntry, key = utf8(entry.key)) {
    // Copy the bytes: the decoder returns views of a whole frame, which would stay in memory as long as the entry.
    this.keyBytes = copyBytes(entry.key);
    this.key = key;
    this.value = copyBytes(entry.value);
    this.createRevision = entry.createRevision;
    this.modRevision = entry.modRevision;
    this.version = entry.version;
    this.lease = entry.lease;
    if (entry.expiresMs !== undefined) this.expiresMs = entry.expiresMs;
  }

  /** The value as UTF-8 text. */
  text(): string {
    return utf8(this.value);
  }

  /**
   * The value parsed with JSON.parse(). It is not validated against T.
   *
   * @throws SyntaxError The value is not valid JSON
   */
  json<T = unknown>(): T {
    return parseValue(this.value, `'${this.key}'`);
  }
}
