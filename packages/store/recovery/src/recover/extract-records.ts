/**
 * For disaster recovery: copies the intact records of a damaged state (a replica's LevelDB of keys, leases and so on)
 * into another database, under the same disk keys. Each record has a checksum that also covers its key. The history
 * holds earlier versions of keys, and revision records, which list the keys that each revision changed. Of these, only
 * the revision records are copied, because they show the last change of each key.
 *
 * LevelDB does not report what it skips. If a flipped bit has made a key sort too high, a forward scan skips everything
 * up to that key. A backward scan misses little in that case, but loses the part of a block before the damage. LevelDB
 * may also crash the process. So a state is scanned from both ends, each time in a separate process (inspect-child.ts).
 *
 * A record's disk key is a generation prefix followed by a byte for the record's kind and the rest of the key
 * (state-records.ts). The generation tells apart copies of the state while a snapshot is installed. Two things have no
 * such prefix: the head (the state's metadata), and a flush record for each write of the state to disk.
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
const UNREADABLE_PREFIX = Buffer.from('X');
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
  let pending: ExtractedRecord[] = [];
  let pendingBytes = 0;
  const writePending = async (): Promise<void> => {
    await writeAll(target, pending);
    pending = [];
    pendingBytes = 0;
  };
  for await (const pair of readablePairs(source.records, backwards)) {
    const extracted = extractRecord(pair, source);
    if (extracted === null || !isNewer(extracted, target.get(extracted.key))) continue;
    pending.push(extracted);
    pendingBytes += extracted.value.length;
    if (pending.length >= PAGE_PAIRS || pendingBytes >= PAGE_BYTES) await writePending();
  }
  await writePending();
}

/** The range of keys in `target` that name damaged records of a generation. */
export function unreadableRange(generation: number): KeyRange {
  const firstKeyOfKind = (kind: number): Buffer =>
    Buffer.concat([UNREADABLE_PREFIX, stateKey(generation, Buffer.of(kind))]);
  return { gte: firstKeyOfKind(KIND_KEY), lt: firstKeyOfKind(KIND_KEY + 1) };
}

/** Extracts the original disk key from a key in `unreadableRange()`. */
export const unreadableKey = (key: Buffer): Buffer => key.subarray(UNREADABLE_PREFIX.length);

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
  let lastKey: Buffer | null = null;
  // A read that fails returns none of its pairs. So after the first error, continue with one pair per read.
  for (const pairsMax of [PAGE_PAIRS, 1]) {
    const range: KeyRange = {
      ...ALL_KEYS,
      reverse: backwards,
      ...(lastKey && rangeAfter(lastKey, backwards)),
    };
    try {
      for await (const pair of scanRange(store, range, pairsMax)) {
        [lastKey] = pair;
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
    return isUserKey(key) ? { key: Buffer.concat([UNREADABLE_PREFIX, key]), value: EMPTY } : null;
  }
}

/** True for the head, the flush records, all current (non-history) records, and the history's revision records. */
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
  const keyOfUser = userKey(key);
  const readValue = (unprefixedKey: Buffer): Buffer | undefined => {
    const diskKey = stateKey(generationOf(key), unprefixedKey);
    // In older directories, values are stored among the records (identity-file.ts).
    return values?.get(diskKey) ?? records.get(diskKey);
  };
  return inlineRecord(withLoadedValue(keyOfUser, checkRecord(keyOfUser, record), readValue));
}

/**
 * Whether the record should replace `existing`, which the target already has. User keys are compared by modRevision,
 * and other records by `commitNumber`, the number of the flush that wrote them.
 */
function isNewer({ key, value }: ExtractedRecord, existing: Buffer | undefined): boolean {
  if (existing === undefined) return true;
  // The placeholder for a damaged record is empty, and has no version to compare.
  if (value.length === 0) return false;
  const versionOf = (record: Buffer): number =>
    isUserKey(key) ? modRevisionOf(record) : verifyChecksum(checksummedKey(key), record).commitNumber;
  return versionOf(value) > versionOf(existing);
}
