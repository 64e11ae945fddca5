/**
 * The backlog of one loop over `mirror.changes()`. A mirror is an in-memory copy of a key range, kept current by a
 * watch. The backlog holds the changes that the loop (the reader) has not read yet, and only the latest of each key.
 *
 * Why memory is bounded: there is at most one change for each key, and only for keys that the reader has seen or that
 *   exist now. A key that was created and deleted between two reads is not reported.
 */
import type { Entry } from '../entry.js';

/** A key that has changed. */
export interface MirrorChange {
  /** The key as text. Bytes that are not valid UTF-8 appear as U+FFFD; keyBytes has the raw bytes. */
  readonly key: string;
  /** The key as bytes. */
  readonly keyBytes: Uint8Array;
  /** The key's current entry, or undefined if it was deleted. */
  readonly entry: Entry | undefined;
}

export class LatestChanges {
  /** The unread changes by key. `existedBefore`: the key existed before the first of its unread changes. */
  private readonly unread = new Map<
    string,
    { readonly change: MirrorChange; readonly existedBefore: boolean }
  >();
  /** Resumes after the changes already taken. A new iterator would first have to skip all deleted map entries. */
  private cursor = this.unread.entries();

  /**
   * Records that a key changed from `before` to `entry`, at least one of which is defined. `keyString` is the key's
   * bytes as a latin1 string.
   */
  record(keyString: string, before: Entry | undefined, entry: Entry | undefined): void {
    const { key = '', keyBytes = new Uint8Array(0) } = entry ?? before ?? {};
    const existedBefore = this.unread.get(keyString)?.existedBefore ?? before !== undefined;
    // A changed key keeps its position in the order, so a key that changes constantly is still read.
    if (entry !== undefined || existedBefore)
      this.unread.set(keyString, { change: { key, keyBytes, entry }, existedBefore });
    else this.unread.delete(keyString);
  }

  /** Removes and returns the oldest unread change, if any. */
  take(): MirrorChange | undefined {
    if (this.unread.size === 0) return undefined;
    let first = this.cursor.next();
    // A Map iterator that has reached the end never yields entries that are added later.
    if (first.done === true) {
      this.cursor = this.unread.entries();
      first = this.cursor.next();
    }
    if (first.done === true) return undefined;
    const [keyString, { change }] = first.value;
    this.unread.delete(keyString);
    return change;
  }
}
