/** The journal entry type of the public API. */
import type { JournalEntry as WireEntry } from '@kvd/protocol';
import { copyBytes, utf8 } from '../bytes.js';
import { parseValue, type Value } from '../entry.js';

export class JournalEntry implements Value {
  /** The entry's position in the journal, starting at 1. */
  readonly index: number;
  readonly value: Uint8Array;
  /**
   * The leader's wall-clock time in ms since 1970, for display only. 0 if that part of the history has been compacted.
   */
  readonly wallMs: number;
  /**
   * The author of the entry: a token, or else the principal that the client supplied. Empty if none was supplied, or if
   * wallMs is 0.
   */
  readonly principal: string;

  constructor({ index, value, wallMs, principal }: WireEntry) {
    this.index = index;
    // A copy: a view would keep the whole page in memory.
    this.value = copyBytes(value);
    this.wallMs = wallMs;
    this.principal = principal;
  }

  /** The value as UTF-8 text. */
  text(): string {
    return utf8(this.value);
  }

  json<T = unknown>(): T {
    return parseValue(this.value, `entry ${this.index}`);
  }
}
