/** Stores the entries of a file, and counts what became of them. */
import type { KvdClient } from '@kvd/client';
import { refused } from '../errors.js';
import { escaped, printable } from '../io/bytes.js';
import { isPlaceInQueue, type LoadEntry, type LoadItem } from './entry.js';
import { PutWindow } from './put-window.js';

/** The most keys that are remembered to report duplicates. */
const KEYS_REMEMBERED_MAX = 500_000;
const NOTES_MAX = 10;
const KEYS_SHOWN_MAX = 3;

export interface StoreOptions {
  /** The lease for entries that had one. Without it they are left out. */
  readonly lease?: number | undefined;
  /** The folder that all keys go below, with its slash. */
  readonly under?: Uint8Array | undefined;
  readonly stop?: AbortSignal | undefined;
  /** The reason for the history. */
  readonly note?: { readonly reason?: string };
}

/** The line where a load stopped. Everything before it is stored. */
export interface Stopped {
  readonly line: number;
  readonly error: unknown;
}

/** Counts what became of the entries of a file. */
export class LoadTally {
  /** Entries that are stored. */
  loaded = 0;
  /** Left out: places in the queue of a lock or an election. */
  readonly places = new Sample(KEYS_SHOWN_MAX);
  /** Left out: entries that had a lease, when no new one was given. */
  readonly leased = new Sample(KEYS_SHOWN_MAX);
  readonly notes = new Sample(NOTES_MAX);
  private readonly lines = new Map<string, number>();

  /** Adds a note when the file has the key twice. */
  remember({ key, line }: LoadEntry): void {
    const name = Buffer.from(key).toString('latin1');
    const before = this.lines.get(name);
    if (before !== undefined)
      this.notes.add(
        `line ${line}: ${printable(key)} is there twice: this value counts, not that of line ${before}`,
      );
    if (before !== undefined || this.lines.size < KEYS_REMEMBERED_MAX) this.lines.set(name, line);
  }
}

/** Counts texts and keeps the first ones. */
export class Sample {
  count = 0;
  readonly shown: string[] = [];

  constructor(private readonly shownMax: number) {}

  add(text: string): void {
    if (++this.count <= this.shownMax) this.shown.push(text);
  }
}

/** Stores every entry up to the first that fails. `tally` is right even when this throws. */
export async function storeEntries(
  client: KvdClient,
  items: AsyncIterable<LoadItem>,
  tally: LoadTally,
  { lease, under, stop, note }: StoreOptions = {},
): Promise<Stopped | null> {
  const puts = new PutWindow(client);
  let bad: Stopped | null = null;
  try {
    for await (const item of items) {
      stop?.throwIfAborted();
      if ('problem' in item) {
        bad = { line: item.line, error: refused(item.problem) };
        break;
      }
      if ('note' in item) {
        tally.notes.add(`line ${item.line}: ${escaped(item.note)}`);
        continue;
      }
      if (isLeftOut(item, tally, lease)) continue;
      const entry = under === undefined ? item : { ...item, key: Buffer.concat([under, item.key]) };
      tally.remember(entry);
      await puts.put(entry, item.isLeased && lease !== undefined ? { ...note, lease } : { ...note });
      if (puts.failure !== null) break;
    }
  } finally {
    await puts.idle();
    tally.loaded = puts.stored;
  }
  // A failed put is on an earlier line than an entry that could not be read.
  return puts.failure ?? bad;
}

function isLeftOut({ key, isLeased }: LoadEntry, tally: LoadTally, lease: number | undefined): boolean {
  const leftOut = isPlaceInQueue(key) ? tally.places : isLeased && lease === undefined ? tally.leased : null;
  leftOut?.add(printable(key));
  return leftOut !== null;
}
