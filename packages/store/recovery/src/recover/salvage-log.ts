/**
 * For disaster recovery: reads what is left of a replica's Paxos log that failed verification. Each record has a
 * checksum, so a readable record is valid evidence of what was once written. Damaged records are skipped. A missing
 * record proves nothing (log-analysis.ts).
 *
 * The log is a LevelDB database, plus a write-ahead file (WAL) with the latest writes. Besides one record per slot, it
 * has a head record with the promised ballot and `chosenThrough`. The `decode…Record` functions verify a record's
 * checksum and decode it, and throw if it is damaged.
 */
import type { Ballot, ConfigurationAt, Identity, LogEntry, Slot } from '@kvd/paxos';
import type { Done } from '@kvd/log-core';
import {
  CONFIGURATIONS_KEY,
  entryKey,
  forEachPair,
  HEAD_KEY,
  IDENTITY_KEY,
  keyBytes,
  keyText,
  type OrderedStore,
  type StoredLogHead,
  verifyChecksum,
  decodeConfigurationsRecord,
  decodeEntryRecord,
  decodeHeadRecord,
  decodeIdentityRecord,
  type WalFile,
  decodeWalWrites,
} from '@kvd/storage';

export interface SalvagedLog {
  readonly identity: Identity | null;
  readonly promised: Ballot | null;
  readonly chosenThrough: Slot;
  readonly configurations: readonly ConfigurationAt[];
}

/**
 * The WAL records that are newer than those readable in the database, by key string. They are not written to the
 * database, because a damaged one may reject writes. Each record carries the number of the write (`marker`) that
 * stored it. If the log's head record is unreadable, the result may also contain older writes, because the WAL file is
 * reused.
 */
function newerWalRecords(store: OrderedStore, file: WalFile): Map<string, Buffer> {
  const writeNumberOf = (key: Buffer): number =>
    orNull(() => verifyChecksum(key, store.get(key) as Buffer).marker) ?? 0;
  const walRecords = new Map<string, Buffer>();
  // The WAL writes after the one that stored the head. An unreadable WAL counts as empty.
  const walWrites = orNull(() => decodeWalWrites(file.read() ?? Buffer.of(), writeNumberOf(HEAD_KEY))) ?? [];
  // `ops` is null for a write that is incomplete in the file.
  for (const [writeNumber, ops] of walWrites)
    for (const { key, value } of ops ?? [])
      if (value !== null && writeNumber > writeNumberOf(key)) walRecords.set(keyText(key), value);
  return walRecords;
}

/** `onEntry` receives the readable entries from `fromSlot` on, in order. A disk error may end the scan early. */
export function salvageLog(
  store: OrderedStore,
  file: WalFile,
  fromSlot: Slot,
  onEntry: (entry: LogEntry) => void,
  done: Done<SalvagedLog>,
): void {
  const walRecords = newerWalRecords(store, file);
  const tryRead = <T>(key: Buffer, decode: (record: Buffer) => T): T | null =>
    orNull(() => {
      const record = walRecords.get(keyText(key)) ?? store.get(key);
      return record === undefined ? null : decode(record);
    });
  const head = tryRead<StoredLogHead>(HEAD_KEY, (record) => decodeHeadRecord(record).head);
  const identity = tryRead(IDENTITY_KEY, (record) => decodeIdentityRecord(record).identity);
  const configurations = tryRead(
    CONFIGURATIONS_KEY,
    (record) => decodeConfigurationsRecord(record).configurations,
  );
  const metadata: SalvagedLog = {
    identity,
    promised: head?.promised ?? null,
    chosenThrough: head?.chosenThrough ?? 0,
    configurations: configurations ?? [],
  };
  const range = { gte: entryKey(fromSlot), lt: entryKey(Number.MAX_SAFE_INTEGER) };
  const emitEntry = (key: Buffer, record: Buffer): void => {
    const entry = orNull(() => decodeEntryRecord(key, record).entry);
    if (entry !== null) onEntry(entry);
  };
  // Merge the WAL's entries into the scan of the database, in slot order. If both have a slot, the WAL's entry wins.
  const pendingWalKeys = [...walRecords.keys()].filter((key) => key >= keyText(range.gte)).sort();
  const emitWalEntriesBefore = (end: Buffer): void => {
    for (let key = pendingWalKeys[0]; key !== undefined && key < keyText(end); key = pendingWalKeys[0]) {
      pendingWalKeys.shift();
      emitEntry(keyBytes(key), walRecords.get(key) as Buffer);
    }
  };
  forEachPair(
    store.range(range),
    ([key, record]) => {
      emitWalEntriesBefore(key);
      if (!walRecords.has(keyText(key))) emitEntry(key, record);
    },
    () => {
      emitWalEntriesBefore(range.lt);
      done(null, metadata);
    },
  );
}

/** Returns null if `read` throws. */
function orNull<T>(read: () => T | null): T | null {
  try {
    return read();
  } catch {
    return null;
  }
}
