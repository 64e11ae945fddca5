/** The event type of the public API, used by watches and by the history. */
import type { KvEvent } from '@kvd/store-protocol';
import { copyBytes, utf8 } from '../bytes.js';
import { Entry, parseValue } from '../entry.js';

/** A change of one key. */
export class WatchEvent {
  /** Whether the key was written or deleted. The expiry of a key or a lease appears as a deletion. */
  readonly type: 'put' | 'delete';
  /** The key as bytes. */
  readonly key: Uint8Array;
  /** The value that was put. Undefined for a deletion. */
  readonly value: Uint8Array | undefined;
  /** Revision that made the change. */
  readonly modRevision: number;
  /** Revision that created the key; 0 for a deletion. */
  readonly createRevision: number;
  /** 1 for a newly created key; incremented by every put; 0 for a deletion. */
  readonly version: number;
  /** The id of the lease that the key is attached to, or 0 for none. */
  readonly lease: number;
  /** When the key that was put expires, in ms since 1970. Undefined unless it was put with `ttlMs` or `expiresMs`. */
  // `declare` keeps the property off other events.
  declare readonly expiresMs?: number;
  /** The key's previous entry, if the watch requested it. Undefined if the key was absent. */
  readonly previous: Entry | undefined;

  /** @internal */
  constructor(event: KvEvent) {
    const entry = event.type === 'put' ? event.entry : null;
    this.type = event.type;
    // Copies, as in Entry: views would keep the whole frame in memory.
    this.key = copyBytes(event.type === 'put' ? event.entry.key : event.key);
    this.value = entry === null ? undefined : copyBytes(entry.value);
    this.modRevision = revisionOf(event);
    this.createRevision = entry?.createRevision ?? 0;
    this.version = entry?.version ?? 0;
    this.lease = entry?.lease ?? 0;
    if (entry?.expiresMs !== undefined) this.expiresMs = entry.expiresMs;
    this.previous = event.previous === null ? undefined : new Entry(event.previous);
  }

  /** The key as UTF-8 text. */
  keyText(): string {
    return utf8(this.key);
  }

  /** The value as UTF-8 text. Empty for a deletion. */
  text(): string {
    return this.value === undefined ? '' : utf8(this.value);
  }

  /**
   * The value parsed with JSON.parse(). Undefined for a deletion.
   * @throws SyntaxError The value is not valid JSON
   */
  json<T = unknown>(): T | undefined {
    return this.value && parseValue(this.value, `'${this.keyText()}'`);
  }
}

/** The revision that an event belongs to. */
export function revisionOf(event: KvEvent): number {
  return event.type === 'put' ? event.entry.modRevision : event.modRevision;
}
