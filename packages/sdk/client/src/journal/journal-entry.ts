/** One entry of a journal (an append-only log in the cluster), as `journal.read()` yields it. */
import type { JournalEntry as WireEntry } from '@kvd/store-protocol';
import { copyBytes, utf8 } from '../bytes.js';
import { parseValue, type Value } from '../entry.js';

/**
 * One entry of a journal, as `journal.read()` yields it.
 *
 * `wallMs` and `principal` are stored with the entry, so they survive compaction and are part of backups. They describe
 * the write of the entry's key: an entry that `kvctl load` or `restore-keys` copies gets the time and author of the
 * copy.
 */
export class JournalEntry implements Value {
  /** The entry's position in the journal, starting at 1. */
  readonly index: number;
  /** The value as bytes. */
  readonly value: Uint8Array;
  /**
   * The leader's wall-clock time in ms since 1970, for display only. It lasts as long as the entry. For an entry
   * from before cluster version 8, it is 0 once the history has been compacted.
   */
  readonly wallMs: number;
  /**
   * The author of the entry: the name of the writer's auth token, or else the writer's unverified `principal` option.
   * Empty if there was neither, or if `wallMs` is 0.
   */
  readonly principal: string;

  /** @internal */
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

  /**
   * The value parsed with JSON.parse(). It is not validated against T.
   *
   * @throws SyntaxError The value is not valid JSON
   */
  json<T = unknown>(): T {
    return parseValue(this.value, `entry ${this.index}`);
  }
}
