/**
 * The data of a mirror (mirror.ts): an in-memory copy of a key range as of one revision, in bytewise key order. The
 * mirror fills it from a scan and then applies the events of a watch.
 */
import { type Bytes, toBytes } from '../bytes.js';
import { Entry } from '../entry.js';
import type { WatchEvent } from '../watch/watch-event.js';

/**
 * Called for each key that changes. `keyString` is the key's bytes as a latin1 string. At least one of `before` and
 * `entry` is defined.
 */
export type OnChange = (keyString: string, before: Entry | undefined, entry: Entry | undefined) => void;

export class MirrorCache {
  revision = 0;
  /** The entries by key string (the key's bytes as a latin1 string). */
  private entries = new Map<string, Entry>();
  /** The sorted key strings, or null if keys were added or deleted since the last sort. */
  private sortedKeys: readonly string[] | null = [];

  constructor(private readonly onChange: OnChange) {}

  get size(): number {
    return this.entries.size;
  }

  get(key: Bytes): Entry | undefined {
    return this.entries.get(keyStringOf(toBytes(key)));
  }

  count(isIncluded: (entry: Entry) => boolean): number {
    let count = 0;
    for (const entry of this.entries.values()) if (isIncluded(entry)) count += 1;
    return count;
  }

  /** True if these are exactly the keys in the copy, each with the same modRevision. */
  matches(keys: readonly Entry[]): boolean {
    if (keys.length !== this.size) return false;
    return keys.every((key) => this.get(key.keyBytes)?.modRevision === key.modRevision);
  }

  all(): Entry[] {
    // New keys are at the end, so the array is nearly sorted and this takes little more than linear time.
    this.sortedKeys ??= [...this.entries.keys()].sort((a, b) => (a < b ? -1 : 1));
    return this.sortedKeys.map((keyString) => this.entries.get(keyString) as Entry);
  }

  /**
   * Replaces the copy by the entries of a scan at `revision`. Does nothing if the copy is newer. Reports the
   * changes in any order.
   */
  replace(found: readonly Entry[], revision: number): void {
    if (revision <= this.revision) return;
    const before = this.entries;
    this.entries = new Map(found.map((entry) => [keyStringOf(entry.keyBytes), entry]));
    this.sortedKeys = [...this.entries.keys()];
    this.revision = revision;
    for (const [keyString, entry] of before)
      if (!this.entries.has(keyString)) this.onChange(keyString, entry, undefined);
    for (const [keyString, entry] of this.entries) {
      const old = before.get(keyString);
      if (old?.modRevision !== entry.modRevision) this.onChange(keyString, old, entry);
    }
  }

  /** Applies all events after the copy's revision, up to `revision`. Older events may be included, and are skipped. */
  advance(events: readonly WatchEvent[], revision: number): void {
    const reached = this.revision;
    this.revision = Math.max(reached, revision);
    for (const event of events) if (event.modRevision > reached) this.applyEvent(event);
  }

  private applyEvent(event: WatchEvent): void {
    const keyString = keyStringOf(event.key);
    const before = this.entries.get(keyString);
    // An event without a value is a deletion.
    if (event.value === undefined) {
      if (before === undefined) return;
      this.entries.delete(keyString);
      this.sortedKeys = null;
      this.onChange(keyString, before, undefined);
      return;
    }
    // oxlint-disable-next-line typescript/no-misused-spread -- only the fields are wanted
    const entry = new Entry({ ...event, value: event.value });
    if (before === undefined) this.sortedKeys = null;
    this.entries.set(keyString, entry);
    this.onChange(keyString, before, entry);
  }
}

function keyStringOf(key: Uint8Array): string {
  return Buffer.from(key.buffer, key.byteOffset, key.byteLength).toString('latin1');
}
