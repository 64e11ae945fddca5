/** The iterator over entries: adapts a Cursor to abstract-level. The key and value iterators wrap it. */
import type { Entry } from '@kvd/client';
import { AbstractIterator, type AbstractIteratorOptions, type AbstractLevel } from 'abstract-level';
import { type Format, fromBytes, type Encoded } from './bytes.js';
import type { Cursor } from './cursor.js';
import type { Bounds, Keyspace } from './keyspace.js';

/** The user's options, encoded by abstract-level. */
export interface EncodedIteratorOptions extends Bounds {
  readonly keys: boolean;
  readonly values: boolean;
  readonly reverse: boolean;
  /** -1: no limit. */
  readonly limit: number;
  readonly keyEncoding: Format;
  readonly valueEncoding: Format;
  readonly snapshot?: unknown;
  readonly signal?: AbortSignal;
}

type Item = [key: Encoded | undefined, value: Encoded | undefined];

export class KvdIterator<K, V> extends AbstractIterator<AbstractLevel<Encoded, K, V>, K, V> {
  readonly #cursor: Cursor;
  readonly #keyspace: Keyspace;
  readonly #options: EncodedIteratorOptions;

  constructor(
    database: AbstractLevel<Encoded, K, V>,
    options: EncodedIteratorOptions,
    cursor: Cursor,
    keyspace: Keyspace,
  ) {
    super(database, options as AbstractIteratorOptions<K, V>);
    this.#cursor = cursor;
    this.#keyspace = keyspace;
    this.#options = options;
  }

  async _next(): Promise<Item | undefined> {
    const [entry] = await this.#cursor.take(1);
    return entry && this.#toItem(entry);
  }

  async _nextv(size: number): Promise<Item[]> {
    return (await this.#cursor.take(size)).map(this.#toItem);
  }

  _all(): Promise<Item[]> {
    return this._nextv(Number.POSITIVE_INFINITY);
  }

  _seek(target: Encoded): void {
    this.#cursor.seek(this.#keyspace.locate(target));
  }

  readonly #toItem = (entry: Entry): Item => {
    const { keys, values, keyEncoding, valueEncoding } = this.#options;
    return [
      keys ? fromBytes(this.#keyspace.strip(entry.keyBytes), keyEncoding) : undefined,
      values ? fromBytes(entry.value, valueEncoding) : undefined,
    ];
  };
}
