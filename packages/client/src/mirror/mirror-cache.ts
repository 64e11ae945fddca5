/** The in-memory state of a mirror: a copy of the entries of a key range as of one revision, in bytewise key order. */
import { type Bytes, toBytes } from '../bytes.js';
import { Entry } from '../entry.js';
import type { WatchEvent } from '../watch/watch-event.js';

/**
 * Called for each key that changes. `name` is the key's bytes as a latin1 string. At least one of `before` and `entry`
 * is defined.
 */
export type OnChange = (name: string, before: Entry | undefined, entry: Entry | undefined) => void;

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
    return this.entries.get(nameOf(toBytes(key)));
  }

  /** True if these are exactly the keys in the copy, each with the same modRevision. */
  matches(keys: readonly Entry[]): boolean {
    if (keys.length !== this.size) return false;
    return keys.every((key) => this.get(key.keyBytes)?.modRevision === key.modRevision);
  }

  all(): Entry[] {
    // New keys are at the end, so the array is nearly sorted and this takes little more than linear time.
    this.sortedKeys ??= [...this.entries.keys()].sort((a, b) => (a < b ? -1 : 1));
    return this.sortedKeys.map((name) => this.entries.get(name) as Entry);
  }

  /**
   * Replaces the copy by the entries of a scan at `revision`. Does nothing if the copy is newer. Reports the
   * changes in any order.
   */
  replace(found: readonly Entry[], revision: number): void {
    if (revision <= this.revision) return;
    const before = this.entries;
    this.entries = new Map(found.map((entry) => [nameOf(entry.keyBytes), entry]));
    this.sortedKeys = [...this.entries.keys()];
    this.revision = revision;
    for (const [name, entry] of before) if (!this.entries.has(name)) this.onChange(name, entry, undefined);
    for (const [name, entry] of this.entries) {
      const old = before.get(name);
      if (old?.modRevision !== entry.modRevision) this.onChange(name, old, entry);
    }
  }

  /** Applies all events after the copy's revision, up to `revision`. Older events may be included, and are skipped. */
  advance(events: readonly WatchEvent[], revision: number): void {
    const reached = this.revision;
    this.revision = Math.max(reached, revision);
    for (const event of events) if (event.modRevision > reached) this.applyEvent(event);
  }

  private applyEvent(event: WatchEvent): void {
    const name = nameOf(event.key);
    const before = this.entries.get(name);
    if (event.value === undefined) {
      if (before === undefined) return;
      this.entries.delete(name);
      this.sortedKeys = null;
      this.onChange(name, before, undefined);
      return;
    }
    const { key, value, createRevision, modRevision, version, lease } = event;
    const entry = new Entry({ key, value, createRevision, modRevision, version, lease });
    if (before === undefined) this.sortedKeys = null;
    this.entries.set(name, entry);
    this.onChange(name, before, entry);
  }
}

function nameOf(key: Uint8Array): string {
  return Buffer.from(key.buffer, key.byteOffset, key.byteLength).toString('latin1');
}
