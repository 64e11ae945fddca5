/** The slots that were applied last. An archiver that keeps up gets them from here, which saves reading and verifying the log. */
import type { ArchivedEntry } from '@kvd/archive';

/** Several times what a replica applies between two pages of the stream. */
const BYTES_MAX = 32 * 1024 * 1024;
const SLOTS_MAX = 4096;

export class RecentSlots {
  /** Consecutive slots. */
  #entries: ArchivedEntry[] = [];
  #bytes = 0;

  add(entry: ArchivedEntry): void {
    const isNext = this.#entries.at(-1)?.slot === entry.slot - 1;
    if (!isNext || this.#bytes > BYTES_MAX || this.#entries.length === SLOTS_MAX) this.clear();
    this.#entries.push(entry);
    this.#bytes += bytesOf(entry);
  }

  /** Removes and returns a page of these slots. It is empty unless the first is here. */
  take(from: number, through: number, bytesMax: number): readonly ArchivedEntry[] {
    const entries = this.#entries;
    const start = from - (entries[0]?.slot ?? Number.POSITIVE_INFINITY);
    if (start < 0) return [];
    let end = start;
    for (let bytes = 0; bytes < bytesMax && (entries[end]?.slot ?? through + 1) <= through; end += 1)
      bytes += bytesOf(entries[end] as ArchivedEntry);
    const removed = entries.splice(0, end);
    for (const entry of removed) this.#bytes -= bytesOf(entry);
    return removed.slice(start);
  }

  clear(): void {
    this.#entries = [];
    this.#bytes = 0;
  }
}

const bytesOf = ({ value }: ArchivedEntry): number => (value.type === 'batch' ? value.bytes.length : 0);
