/** The slots that were applied last. An archiver that keeps up gets them from here, which saves reading and verifying the log. */
import type { ArchivedEntry } from '@kvd/archive';
import { release, retain } from '@kvd/protocol';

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
    if (entry.value.type === 'batch') retain(entry.value.bytes);
    this.#entries.push(entry);
    this.#bytes += bytesOf(entry);
  }

  /** Removes a page of these slots, and returns a copy. It is empty unless the first is here. */
  take(from: number, through: number, bytesMax: number): readonly ArchivedEntry[] {
    const entries = this.#entries;
    const start = from - (entries[0]?.slot ?? Number.POSITIVE_INFINITY);
    if (start < 0) return [];
    let end = start;
    for (let bytes = 0; bytes < bytesMax && (entries[end]?.slot ?? through + 1) <= through; end += 1)
      bytes += bytesOf(entries[end] as ArchivedEntry);
    const removed = entries.splice(0, end);
    for (const entry of removed) this.#bytes -= bytesOf(entry);
    const page = removed.slice(start).map(copyOf);
    removed.forEach(releaseEntry);
    return page;
  }

  clear(): void {
    this.#entries.forEach(releaseEntry);
    this.#entries = [];
    this.#bytes = 0;
  }
}

function copyOf(entry: ArchivedEntry): ArchivedEntry {
  const { value } = entry;
  return value.type === 'batch'
    ? { ...entry, value: { type: 'batch', bytes: Buffer.from(value.bytes) } }
    : entry;
}

function releaseEntry({ value }: ArchivedEntry): void {
  if (value.type === 'batch') release(value.bytes);
}

const bytesOf = ({ value }: ArchivedEntry): number => (value.type === 'batch' ? value.bytes.length : 0);
