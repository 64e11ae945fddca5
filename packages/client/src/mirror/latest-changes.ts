/**
 * Coalesces the changes that a reader of a mirror has not read yet, keeping only the latest change of each key.
 *
 * Why memory is bounded: there is at most one change for each key, and only for keys that the reader has seen or that
 *   exist now. A key that was created and deleted between two reads is not reported.
 */
import type { Entry } from '../entry.js';

/** A key that has changed. */
export interface MirrorChange {
  /** The key as text. Bytes that are not valid UTF-8 appear as U+FFFD; keyBytes has the raw bytes. */
  readonly key: string;
  readonly keyBytes: Uint8Array;
  /** The key's current entry, or undefined if it was deleted. */
  readonly entry: Entry | undefined;
}

export class LatestChanges {
  private readonly waiting = new Map<
    string,
    { readonly change: MirrorChange; readonly existedBefore: boolean }
  >();
  /** Resumes after the changes already taken. A new iterator would first have to skip all deleted map entries. */
  private next = this.waiting.entries();

  /**
   * Records that a key changed from `before` to `entry`, at least one of which is defined. `keyString` is unique for each
   * key.
   */
  record(keyString: string, before: Entry | undefined, entry: Entry | undefined): void {
    const { key = '', keyBytes = new Uint8Array(0) } = entry ?? before ?? {};
    const existedBefore = this.waiting.get(keyString)?.existedBefore ?? before !== undefined;
    // A changed key keeps its position in the order, so a key that changes constantly is still read.
    if (entry !== undefined || existedBefore)
      this.waiting.set(keyString, { change: { key, keyBytes, entry }, existedBefore });
    else this.waiting.delete(keyString);
  }

  take(): MirrorChange | undefined {
    if (this.waiting.size === 0) return undefined;
    let first = this.next.next();
    if (first.done === true) {
      this.next = this.waiting.entries();
      first = this.next.next();
    }
    if (first.done === true) return undefined;
    const [keyString, { change }] = first.value;
    this.waiting.delete(keyString);
    return change;
  }
}
