/**
 * Who copies the log of the cluster, and how far each one certainly is. All replicas know it, because an archive that comes
 * back may ask any of them.
 */
import { readFileSync } from 'node:fs';
import { rename, writeFile } from 'node:fs/promises';
import type { Slot } from '@kvd/paxos';
import { type Clock, every, type Timer } from '../clock.js';

/** An archive that was away for longer takes a new base. */
const AWAY_MS = 24 * 3_600_000;
/** The ones that were heard of last. */
const READERS_MAX = 16;

/** As replicas tell it each other, and as it is written down. */
export interface ReaderReport {
  readonly name: string;
  /** The archive has everything before this slot. */
  readonly from: Slot;
  /** When it was there last. */
  readonly agoMs: number;
}

export class LogReaders {
  readonly #known = new Map<string, { readonly from: Slot; readonly atMs: number }>();

  /** @param nowMs a clock that never goes back */
  constructor(private readonly nowMs: () => number) {}

  /** The first slot from this one on that one of them still needs; Infinity: there is none. */
  firstFrom(slot: Slot): Slot {
    return Math.min(...this.report().flatMap(({ from }) => (from >= slot ? [from] : [])));
  }

  /** The first slot that this one needs; Infinity: it was never here. */
  placeOf(name: string): Slot {
    return this.#known.get(name)?.from ?? Number.POSITIVE_INFINITY;
  }

  /** A reader that is here has everything before the slot. */
  isAt(name: string, from: Slot): void {
    this.hear([{ name, from, agoMs: 0 }]);
  }

  report(): readonly ReaderReport[] {
    const nowMs = this.nowMs();
    for (const [name, { atMs }] of this.#known) if (nowMs - atMs > AWAY_MS) this.#known.delete(name);
    return [...this.#known].map(([name, { from, atMs }]) => ({ name, from, agoMs: nowMs - atMs }));
  }

  hear(reports: readonly ReaderReport[]): void {
    const nowMs = this.nowMs();
    for (const { name, from, agoMs } of reports) {
      const atMs = nowMs - agoMs;
      if (atMs <= (this.#known.get(name)?.atMs ?? Number.NEGATIVE_INFINITY)) continue;
      // Deleted first, so that the oldest news stay first.
      this.#known.delete(name);
      this.#known.set(name, { from, atMs });
    }
    for (const name of [...this.#known.keys()].slice(0, -READERS_MAX)) this.#known.delete(name);
  }
}

const WRITE_MS = 5_000;

interface Written {
  readonly wallMs: number;
  readonly readers: readonly ReaderReport[];
}

/**
 * Remembers the readers over a restart: reads their file, and writes it from now on. What is in it may be old: then more
 * of the log is kept.
 */
export function keepInFile(known: LogReaders, path: string, clock: Clock): Timer {
  try {
    const { wallMs, readers } = JSON.parse(readFileSync(path, 'utf8')) as Written;
    const sinceMs = Math.max(0, Date.now() - wallMs);
    known.hear(readers.map((reader) => ({ ...reader, agoMs: reader.agoMs + sinceMs })));
  } catch {
    // There is none, or it is cut short: the other replicas tell.
  }
  let written = '[]';
  return every(clock, WRITE_MS, async () => {
    const readers = known.report();
    const places = JSON.stringify(readers.map(({ name, from }) => [name, from]));
    if (places === written) return;
    try {
      await writeFile(`${path}.new`, JSON.stringify({ wallMs: Date.now(), readers } satisfies Written));
      await rename(`${path}.new`, path);
      written = places;
    } catch {
      // The disk is full, or worse. Others tell.
    }
  });
}

// How much of what was sent to a reader of the log is certainly on its disk: what it got lately may be lost with it.

/** `kvctl archive run` writes what it got every few seconds. */
const UNSAVED_MS = 30_000;
const STEP_MS = 1_000;

export class ReaderPlace {
  /** The slots that came next at these times, ascending. */
  readonly #marks: { readonly next: Slot; readonly atMs: number }[];

  constructor(first: Slot, nowMs: number) {
    this.#marks = [{ next: first, atMs: nowMs }];
  }

  /** Call it while the reader takes what is sent: where its disk is full, time alone saves nothing. */
  onTaken(next: Slot, nowMs: number): void {
    const marks = this.#marks;
    if (nowMs - (marks.at(-1)?.atMs ?? 0) >= STEP_MS) marks.push({ next, atMs: nowMs });
    while (marks.length > 1 && nowMs - (marks[1]?.atMs ?? nowMs) >= UNSAVED_MS) marks.shift();
  }

  /** The archive has everything before this slot. */
  get saved(): Slot {
    return this.#marks[0]?.next ?? 1;
  }
}
