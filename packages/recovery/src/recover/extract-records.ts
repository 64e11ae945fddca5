/**
 * For disaster recovery: copies the intact records of a damaged state (a replica's LevelDB of keys, leases and so on)
 * into another database, under the same disk keys. Each record has a checksum that also covers its key. From the
 * history, only the revision records are copied, because they show the last change of each key.
 *
 * LevelDB does not report what it skips. If a flipped bit has made a key sort too high, a forward scan skips everything
 * up to that key. A backward scan misses little in that case, but loses the part of a block before the damage. LevelDB
 * may also crash the process. So a state is scanned from both ends, each time in a separate process (inspect-child.ts).
 *
 * A record's disk key is a generation prefix followed by a byte for the record's kind and the rest of the key
 * (state-records.ts). The generation tells apart copies of the state while a snapshot is installed. Two things have no
 * such prefix: the head (the state's metadata), and a marker for each flush (write of the state to disk).
 * `verifyChecksum()` throws if a record's checksum is wrong.
 */
import {
  ALL_KEYS,
  asPromise,
  keyAfter,
  type KeyRange,
  type OrderedStore,
  type Pair,
  type StoreOp,
  verifyChecksum,
  writeAll,
} from '@kvd/storage';
import {
  checkRecord,
  withLoadedValue,
  FLUSHES_END,
  flushKey,
  generationOf,
  inlineRecord,
  isCurrentRecord,
  isRecordKey,
  KIND_KEY,
  KIND_REVISION,
  type KvRecord,
  modRevisionOf,
  PREFIX_BYTES,
  STATE_HEAD_KEY,
  stateKey,
  userKey,
} from '@kvd/state';

/** If a user key's record is damaged, the target gets an empty record under this prefix plus the disk key. */
const UNREADABLE = Buffer.from('X');
const EMPTY = Buffer.alloc(0);
const PAGE_PAIRS = 1024;
const PAGE_BYTES = 1024 * 1024;

export interface DamagedState {
  readonly records: OrderedStore;
  /** The values that are stored separately; null if none can be read. */
  readonly values: OrderedStore | null;
}

interface ExtractedRecord extends StoreOp {
  readonly value: Buffer;
}

/** Copies to `target`, without overwriting newer records. Throws the errors of the target's disk. */
export async function extractIntactRecords(
  source: DamagedState,
  target: OrderedStore,
  backwards: boolean,
): Promise<void> {
  let ops: ExtractedRecord[] = [];
  let bytes = 0;
  const write = async (): Promise<void> => {
    await writeAll(target, ops);
    ops = [];
    bytes = 0;
  };
  for await (const pair of readablePairs(source.records, backwards)) {
    const extracted = extractRecord(pair, source);
    if (extracted === null || !isNewer(extracted, target.get(extracted.key))) continue;
    ops.push(extracted);
    bytes += extracted.value.length;
    if (ops.length >= PAGE_PAIRS || bytes >= PAGE_BYTES) await write();
  }
  await write();
}

/** The range of keys in `target` that name damaged records of a generation. */
export function unreadableRange(generation: number): KeyRange {
  const from = (kind: number): Buffer => Buffer.concat([UNREADABLE, stateKey(generation, Buffer.of(kind))]);
  return { gte: from(KIND_KEY), lt: from(KIND_KEY + 1) };
}

/** Extracts the original disk key from a key in `unreadableRange()`. */
export const unreadableKey = (key: Buffer): Buffer => key.subarray(UNREADABLE.length);

/** Yields the key-value pairs in the range, reading `pairsMax` at a time. Throws disk errors. */
export async function* scanRange(
  store: OrderedStore,
  range: KeyRange,
  pairsMax = PAGE_PAIRS,
): AsyncGenerator<Pair> {
  const reader = store.range(range);
  try {
    for (;;) {
      const pairs = await asPromise<readonly Pair[]>((done) => reader.next(pairsMax, done));
      if (pairs.length === 0) return;
      yield* pairs;
    }
  } finally {
    reader.close();
  }
}

/** All readable pairs. A disk error ends the iteration early and is not reported. */
async function* readablePairs(store: OrderedStore, backwards: boolean): AsyncGenerator<Pair> {
  let last: Buffer | null = null;
  // LevelDB loses the page in which it reports an error, so its pairs are read again one by one.
  for (const pairsMax of [PAGE_PAIRS, 1]) {
    const range: KeyRange = { ...ALL_KEYS, reverse: backwards, ...(last && rangeAfter(last, backwards)) };
    try {
      for await (const pair of scanRange(store, range, pairsMax)) {
        [last] = pair;
        yield pair;
      }
      return;
    } catch {
      // Continue after the last pair that was read.
    }
  }
}

function rangeAfter(key: Buffer, backwards: boolean): Partial<KeyRange> {
  return backwards ? { lt: key } : { gte: keyAfter(key) };
}

function extractRecord([key, record]: Pair, source: DamagedState): ExtractedRecord | null {
  if (!isWanted(key)) return null;
  try {
    if (isUserKey(key)) return { key, value: recordWithValue(key, record, source) };
    verifyChecksum(checksummedKey(key), record);
    return { key, value: record };
  } catch {
    return isUserKey(key) ? { key: Buffer.concat([UNREADABLE, key]), value: EMPTY } : null;
  }
}

/** True for the head, the flush markers, all current records, and the history's revision records. */
function isWanted(key: Buffer): boolean {
  if (!isRecordKey(key))
    return key.equals(STATE_HEAD_KEY) || (flushKey(0).compare(key) <= 0 && FLUSHES_END.compare(key) > 0);
  const unprefixedKey = key.subarray(PREFIX_BYTES);
  return isCurrentRecord(unprefixedKey) || unprefixedKey[0] === KIND_REVISION;
}

const isUserKey = (key: Buffer): boolean => isRecordKey(key) && key[PREFIX_BYTES] === KIND_KEY;

/** The part of a disk key that the record's checksum covers. */
const checksummedKey = (key: Buffer): Buffer => (isRecordKey(key) ? key.subarray(PREFIX_BYTES) : key);

/**
 * The record with its value inline.
 * @throws StoreError damaged
 */
function recordWithValue(key: Buffer, record: Buffer, { records, values }: DamagedState): KvRecord {
  const user = userKey(key);
  const read = (unprefixedKey: Buffer): Buffer | undefined => {
    const diskKey = stateKey(generationOf(key), unprefixedKey);
    // In older directories, values are stored among the records (identity-file.ts).
    return values?.get(diskKey) ?? records.get(diskKey);
  };
  return inlineRecord(withLoadedValue(user, checkRecord(user, record), read));
}

/**
 * Whether the record should replace `before`, which the target already has. User keys are compared by modRevision, and
 * other records by `marker`, the number of the flush that wrote them.
 */
function isNewer({ key, value }: ExtractedRecord, before: Buffer | undefined): boolean {
  if (before === undefined) return true;
  if (value.length === 0) return false;
  const versionOf = (record: Buffer): number =>
    isUserKey(key) ? modRevisionOf(record) : verifyChecksum(checksummedKey(key), record).marker;
  return versionOf(value) > versionOf(before);
}
