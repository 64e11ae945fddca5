/**
 * Tracks the readers (archivers) that copy the cluster's log, and the position that each has certainly saved. All
 * replicas share this information, because a returning archiver may connect to any of them.
 */
import { readFileSync } from 'node:fs';
import { rename, writeFile } from 'node:fs/promises';
import type { Slot } from '@kvd/paxos';
import { type Clock, every, type Timer } from '../clock.js';

/** An archiver that was offline for longer than this takes a new base snapshot. */
const READER_TTL_MS = 24 * 3_600_000;
/** Only this many of the most recently seen readers are tracked. */
const READERS_MAX = 16;

/** A reader's position, as exchanged between replicas and as stored on disk. */
export interface ReaderReport {
  readonly name: string;
  /** The archive has everything before this slot. */
  readonly from: Slot;
  /** The time since the reader was last seen. */
  readonly agoMs: number;
}

export class LogReaders {
  readonly #positions = new Map<string, { readonly from: Slot; readonly atMs: number }>();

  /** @param nowMs a monotonic clock */
  constructor(private readonly nowMs: () => number) {}

  /** The first slot at or after `slot` that some reader still needs, or Infinity if there is none. */
  firstFrom(slot: Slot): Slot {
    return Math.min(...this.report().flatMap(({ from }) => (from >= slot ? [from] : [])));
  }

  /** The first slot that the named reader needs, or Infinity if the reader is unknown. */
  placeOf(name: string): Slot {
    return this.#positions.get(name)?.from ?? Number.POSITIVE_INFINITY;
  }

  /** Records that a connected reader has everything before the slot. */
  isAt(name: string, from: Slot): void {
    this.hear([{ name, from, agoMs: 0 }]);
  }

  report(): readonly ReaderReport[] {
    const nowMs = this.nowMs();
    for (const [name, { atMs }] of this.#positions)
      if (nowMs - atMs > READER_TTL_MS) this.#positions.delete(name);
    return [...this.#positions].map(([name, { from, atMs }]) => ({ name, from, agoMs: nowMs - atMs }));
  }

  hear(reports: readonly ReaderReport[]): void {
    const nowMs = this.nowMs();
    for (const { name, from, agoMs } of reports) {
      const atMs = nowMs - agoMs;
      if (atMs <= (this.#positions.get(name)?.atMs ?? Number.NEGATIVE_INFINITY)) continue;
      // Delete first, so that the map stays ordered with the oldest reports first.
      this.#positions.delete(name);
      this.#positions.set(name, { from, atMs });
    }
    for (const name of [...this.#positions.keys()].slice(0, -READERS_MAX)) this.#positions.delete(name);
  }
}

const WRITE_MS = 5_000;

interface ReadersFile {
  readonly wallMs: number;
  readonly readers: readonly ReaderReport[];
}

/**
 * Persists the readers across restarts: loads their file, and then keeps it up to date. The file may be stale, in which
 * case more of the log is retained.
 */
export function persistLogReaders(known: LogReaders, path: string, clock: Clock): Timer {
  try {
    const { wallMs, readers } = JSON.parse(readFileSync(path, 'utf8')) as ReadersFile;
    const sinceMs = Math.max(0, Date.now() - wallMs);
    known.hear(readers.map((reader) => ({ ...reader, agoMs: reader.agoMs + sinceMs })));
  } catch {
    // The file is missing or truncated. The other replicas will report the readers.
  }
  let written = '[]';
  return every(clock, WRITE_MS, async () => {
    const readers = known.report();
    const places = JSON.stringify(readers.map(({ name, from }) => [name, from]));
    if (places === written) return;
    try {
      await writeFile(`${path}.new`, JSON.stringify({ wallMs: Date.now(), readers } satisfies ReadersFile));
      await rename(`${path}.new`, path);
      written = places;
    } catch {
      // The disk is full or has failed. The other replicas will report the readers.
    }
  });
}
