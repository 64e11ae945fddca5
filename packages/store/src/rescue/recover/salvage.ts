/**
 * Reads what is left of a log that failed its verification. Each record has a checksum, so one that can be
 * read was once true. Damaged records are skipped. What is missing proves nothing (judge.ts).
 */
import type { Ballot, ConfigurationAt, Identity, LogEntry, Slot } from '@kvd/paxos';
import type { Done } from '@kvd/replica';
import { writeAll } from '../../as-promise.js';
import { forEachPair, type OrderedStore } from '../../database/ordered-store.js';
import {
  type AheadFile,
  CONFIGURATIONS_KEY,
  entryKey,
  HEAD_KEY,
  type Head,
  IDENTITY_KEY,
  unsealConfigurations,
  unsealEntry,
  unsealHead,
  unsealIdentity,
  writesIn,
} from '../../running/index.js';

export interface Salvaged {
  readonly identity: Identity | null;
  readonly promised: Ballot | null;
  readonly chosenThrough: Slot;
  readonly configurations: readonly ConfigurationAt[];
}

/** Adds to the database of a private copy the later writes that are whole in its write-ahead file. */
export async function salvageAhead(store: OrderedStore, file: AheadFile): Promise<void> {
  const last = tryRead(store, HEAD_KEY, (record) => unsealHead(record).marker) ?? 0;
  const ops = writesIn(file.read() ?? Buffer.of(), last).flatMap(([, some]) => some ?? []);
  await writeAll(store, ops);
}

/** `onEntry` gets the readable entries from `fromSlot` on, in order. The disk may end them early. */
export function salvageLog(
  store: OrderedStore,
  fromSlot: Slot,
  onEntry: (entry: LogEntry) => void,
  done: Done<Salvaged>,
): void {
  const head = tryRead<Head>(store, HEAD_KEY, (record) => unsealHead(record).head);
  const identity = tryRead(store, IDENTITY_KEY, (record) => unsealIdentity(record).identity);
  const list = tryRead(store, CONFIGURATIONS_KEY, (record) => unsealConfigurations(record).configurations);
  const found: Salvaged = {
    identity,
    promised: head?.promised ?? null,
    chosenThrough: head?.chosenThrough ?? 0,
    configurations: list ?? [],
  };
  const range = { gte: entryKey(fromSlot), lt: entryKey(Number.MAX_SAFE_INTEGER) };
  forEachPair(
    store.range(range),
    ([key, record]) => {
      const entry = orNull(() => unsealEntry(key, record).entry);
      if (entry !== null) onEntry(entry);
    },
    () => done(null, found),
  );
}

function tryRead<T>(store: OrderedStore, key: Buffer, read: (record: Buffer) => T): T | null {
  return orNull(() => {
    const record = store.get(key);
    return record === undefined ? null : read(record);
  });
}

function orNull<T>(read: () => T | null): T | null {
  try {
    return read();
  } catch {
    return null;
  }
}
