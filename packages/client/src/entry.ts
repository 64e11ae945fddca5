/** An entry as programs see it. */
import { type Entry as WireEntry, reasonOf } from '@kvd/protocol';
import { copyBytes, utf8 } from './bytes.js';

/** A value of the cluster: bytes, which may be read as text or JSON. */
export interface Value {
  readonly value: Uint8Array;
  /** The value as UTF-8 text. */
  readonly text: () => string;
  /**
   * The value as JSON.parse() reads it. Nothing checks that it is a T.
   * @throws SyntaxError The value is no JSON. The message says where it is from.
   */
  readonly json: <T = unknown>() => T;
}

/** `where` names the value in messages. */
export function toValue(value: Uint8Array, where: string): Value {
  return { value, text: () => utf8(value), json: () => parseValue(value, where) };
}

export function parseValue<T>(value: Uint8Array, where: string): T {
  try {
    return JSON.parse(utf8(value)) as T;
  } catch (cause) {
    throw new SyntaxError(`the value of ${where} is no JSON: ${reasonOf(cause)}`, { cause });
  }
}

/** A key with its value, as it was at some revision. */
export class Entry implements Value {
  /** The key as UTF-8 text. Bytes that are not valid UTF-8 show as U+FFFD; keyBytes has them as they are. */
  readonly key: string;
  /** The key as bytes. */
  readonly keyBytes: Uint8Array;
  /** The value as bytes. Empty when only keys were asked for. */
  readonly value: Uint8Array;
  /** Revision that created the key. A key that was deleted and put again has a new one. */
  readonly createRevision: number;
  /** Revision that wrote this value. */
  readonly modRevision: number;
  /** 1 for a key just created, and one more with every put. */
  readonly version: number;
  /** Id of the lease that the key belongs to; 0: none. */
  readonly lease: number;

  /** `key`: the key as text, where that is known. */
  constructor(entry: WireEntry, key = utf8(entry.key)) {
    // Copies: the decoder's bytes are views on a whole frame, which would stay in memory as long as the
    // entry.
    this.keyBytes = copyBytes(entry.key);
    this.key = key;
    this.value = copyBytes(entry.value);
    this.createRevision = entry.createRevision;
    this.modRevision = entry.modRevision;
    this.version = entry.version;
    this.lease = entry.lease;
  }

  /** The value as UTF-8 text. */
  text(): string {
    return utf8(this.value);
  }

  json<T = unknown>(): T {
    return parseValue(this.value, `'${this.key}'`);
  }
}
