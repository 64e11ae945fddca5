/**
 * For disaster recovery: reads what is left of a replica's Paxos log that failed verification. Each record has a
 * checksum, so a readable record is valid evidence of what was once written. Damaged records are skipped. A missing
 * record proves nothing (log-analysis.ts).
 *
 * The log is a LevelDB database, and a write-ahead log (WAL) with the entries and the latest writes. Besides the
 * entries and the pointers to them, the database has a head record with the promised ballot and `chosenThrough`. The `decode…Record` functions
 * verify a record's checksum and decode it, and throw if it is damaged.
 */
import {
  type Ballot,
  compareBallots,
  type ConfigurationAt,
  type Identity,
  type SlotEntry,
  type Slot,
} from '@kvd/paxos';
import type { Done } from '@kvd/log-core';
import { keyBytes, keyText } from '../bytes/bytes.js';
import { verifyChecksum } from '../bytes/record-envelope.js';
import { forEachPair, type OrderedStore, type Pair } from '../database/ordered-store.js';
import { readEntriesSync } from '../wal/entry-runs.js';
import { decodeAheadFile } from '../wal/ahead-file.js';
import { salvageFrames } from '../wal/replay.js';
import { decodeRows, rangeOfRows } from '../wal/sealed-index.js';
import { FIRST_FRAME_OFFSET } from '../wal/segment-format.js';
import type { WalFiles } from '../wal/wal-files.js';
import { WalTail } from '../wal/wal-tail.js';
import {
  CONFIGURATIONS_KEY,
  commitsFrom,
  decodeCommitRecord,
  decodeConfigurationsRecord,
  decodeEntryRecord,
  decodeHeadRecord,
  decodeIdentityRecord,
  decodeSealedRecord,
  entriesFrom,
  HEAD_KEY,
  IDENTITY_KEY,
  recordsAfter,
  sealedKey,
  type StoredEntry,
  type StoredLogHead,
} from '../records/log-records.js';

export interface SalvagedLog {
  readonly identity: Identity | null;
  readonly promised: Ballot | null;
  readonly chosenThrough: Slot;
  readonly configurations: readonly ConfigurationAt[];
}

/** `onEntry` receives the readable entries from `fromSlot` on, in order. A disk error may end the scan early. */
export function salvageLog(
  store: OrderedStore,
  files: WalFiles,
  fromSlot: Slot,
  onEntry: (entry: SlotEntry) => void,
  done: Done<SalvagedLog>,
): void {
  const aheadRecords = newerRecordsOfAheadFile(store, files);
  const tryRead = <T>(key: Buffer, decode: (record: Buffer) => T): T | null =>
    orNull(() => {
      const record = aheadRecords.get(keyText(key)) ?? store.get(key);
      return record === undefined ? null : decode(record);
    });
  const head = tryRead<StoredLogHead>(HEAD_KEY, (record) => decodeHeadRecord(record).head);
  const tail = readableTail(files, head);
  const recent = tail.toUpdate();
  const configurations = [
    tryRead(CONFIGURATIONS_KEY, (record) => decodeConfigurationsRecord(record).configurations) ?? [],
    recent.configurations ?? [],
  ].reduce((a, b) => ((b.at(-1)?.slot ?? 0) > (a.at(-1)?.slot ?? 0) ? b : a));
  const metadata: SalvagedLog = {
    identity: tryRead(IDENTITY_KEY, (record) => decodeIdentityRecord(record).identity),
    promised: recent.promised ?? head?.promised ?? null,
    chosenThrough: Math.max(recent.chosenThrough ?? 0, head?.chosenThrough ?? 0),
    configurations,
  };
  const resolve = (entry: StoredEntry | null): SlotEntry[] =>
    entry === null ? [] : (orNull(() => readEntriesSync(files, [entry])) ?? []);
  const entryIn = (key: Buffer, record: Buffer): StoredEntry | null =>
    orNull(() => decodeEntryRecord(key, record).entry);

  // Merge the entries of the WAL and of the commit records into the scan of the database, in slot order.
  const aheadEntries = [...aheadRecords].flatMap(([key, record]) => entryIn(keyBytes(key), record) ?? []);
  let pending: StoredEntry[] = [];
  /** The latest entry so far of the last slot that was found. */
  let held: SlotEntry | undefined;
  const offer = (entry: SlotEntry): void => {
    if (held !== undefined && held.slot !== entry.slot) onEntry(held);
    if (held?.slot !== entry.slot || !isLater(held, entry)) held = entry;
  };
  const emitThrough = (slot: Slot, stored: SlotEntry | undefined): void => {
    while ((pending.at(-1)?.slot ?? Number.POSITIVE_INFINITY) <= slot)
      for (const entry of resolve(pending.pop() ?? null)) offer(entry);
    if (stored !== undefined) offer(stored);
    else if (held !== undefined) onEntry(held);
  };
  const emit = (stored: StoredEntry | null): void => {
    for (const entry of resolve(stored)) emitThrough(entry.slot, entry);
  };
  let nextSlot = fromSlot;
  const onSealed = ([key, record]: Pair): void => {
    const sealed = orNull(() => decodeSealedRecord(key, record));
    if (sealed === null) return;
    const firstSlot = Math.max(nextSlot, sealed.firstSlot);
    const rows = orNull(() =>
      files.readSync(sealed.segment, rangeOfRows(sealed, firstSlot, sealed.lastSlot)),
    );
    for (const pointer of decodeRows(rows ?? Buffer.of(), sealed, firstSlot, sealed.lastSlot)) emit(pointer);
    nextSlot = sealed.lastSlot + 1;
  };
  const emitAll = (): void =>
    forEachPair(
      store.range({ gte: sealedKey(fromSlot), lt: sealedKey(Number.MAX_SAFE_INTEGER) }),
      onSealed,
      () =>
        forEachPair(
          store.range(entriesFrom(nextSlot)),
          ([key, record]) => emit(entryIn(key, record)),
          () => {
            emitThrough(Number.MAX_SAFE_INTEGER, undefined);
            done(null, metadata);
          },
        ),
    );
  // A commit record outlives some of its pointers. (L25)
  const deletedThrough = head === null ? 0 : recordsAfter(head);
  const pointers = new Map<Slot, StoredEntry>();
  const onCommit = ([key, record]: Pair): void => {
    for (const pointer of orNull(() => decodeCommitRecord(key, record).pointers) ?? [])
      if (pointer.slot > deletedThrough) pointers.set(pointer.slot, pointer);
  };
  forEachPair(store.range(commitsFrom(head?.oldestCommit ?? 0)), onCommit, () => {
    pending = [...aheadEntries, ...pointers.values(), ...recent.entries]
      .filter(({ slot }) => slot >= fromSlot)
      .sort((a, b) => b.slot - a.slot);
    emitAll();
  });
}

/** True if an acceptor can only have stored `a` after `b`. */
function isLater(a: SlotEntry, b: SlotEntry): boolean {
  return a.chosen === b.chosen ? compareBallots(a.ballot, b.ballot) > 0 : a.chosen;
}

/** What can be read of the writes after the last checkpoint. Without a head, that includes older writes. */
function readableTail(files: WalFiles, head: StoredLogHead | null): WalTail {
  const start = head?.wal ?? { segment: 0, offset: 0 };
  const tail = new WalTail();
  for (const segment of orNull(() => files.list()) ?? []) {
    if (segment < start.segment) continue;
    const offset = segment === start.segment ? start.offset : FIRST_FRAME_OFFSET;
    for (const { update } of orNull(() =>
      salvageFrames(files, segment, offset, head?.salts.find((each) => each.segment === segment)?.salt),
    ) ?? [])
      tail.add(update, update.entries, 0);
  }
  return tail;
}

/**
 * The records in the WAL of an earlier release that are newer than those readable in the database, by key string. Each
 * record carries the number of the batch (`commitNumber`) that stored it. If the head is unreadable, the result may
 * also contain older writes, because that file was reused.
 */
function newerRecordsOfAheadFile(store: OrderedStore, files: WalFiles): Map<string, Buffer> {
  const writeNumberOf = (key: Buffer): number =>
    orNull(() => verifyChecksum(key, store.get(key) as Buffer).commitNumber) ?? 0;
  const records = new Map<string, Buffer>();
  const writes =
    orNull(() => decodeAheadFile(files.readAheadFile() ?? Buffer.of(), writeNumberOf(HEAD_KEY))) ?? [];
  // `ops` is null for a write that is incomplete in the file.
  for (const [writeNumber, ops] of writes)
    for (const { key, value } of ops ?? [])
      if (value !== null && writeNumber > writeNumberOf(key)) records.set(keyText(key), value);
  return records;
}

/** Returns null if `read` throws. */
function orNull<T>(read: () => T | null): T | null {
  try {
    return read();
  } catch {
    return null;
  }
}
