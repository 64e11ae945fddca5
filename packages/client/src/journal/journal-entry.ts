/** An entry of a journal as programs see it. */
import type { JournalEntry as WireEntry } from '@kvd/protocol';
import { copyBytes, utf8 } from '../bytes.js';
import { parseValue, type Value } from '../entry.js';

export class JournalEntry implements Value {
  /** Its number in the journal, from 1 on. */
  readonly index: number;
  readonly value: Uint8Array;
  /** Wall-clock time of the leader in ms since 1970, for people. 0 when the history of that time is no longer kept. */
  readonly wallMs: number;
  /**
   * The author of the entry: a token, or else what the client said. Empty when nobody said, and where wallMs is
   * 0.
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
