/**
 * The index of the keys that have an expiry time, ordered by that time (EXPIRY.md, "On disk"). It lives on disk, and
 * memory holds only the changes of the last two flushes. An entry is a key string: the expiry time in eight bytes,
 * followed by the key.
 */
import {
  addChecksum,
  type Coroutine,
  keyBytes,
  keyText,
  nextPairs,
  type OrderedStore,
  type Pair,
  readU53,
  type StoreOp,
  U53_BYTES,
  verifyChecksum,
  writeKeyText,
  writeU53,
} from '@kvd/storage';
import { compareText } from '../kv/compare-text.js';
import { expiresMsOf } from '../kv/kv-record.js';
import {
  KIND_EXPIRY_INDEX,
  KIND_KEY,
  kindRange,
  PREFIX_BYTES,
  stateKey,
} from '../persistence/state-records.js';

/** Sorts after every entry, because a time has only 53 bits. */
const END = '\xff';
const PAGE_RECORDS = 128;
const NO_BODY = new Uint8Array(0);
const TIME_BYTES = Buffer.alloc(U53_BYTES);
/** The time that was encoded last. The puts of a batch that have the same TTL expire at the same time. */
let lastTime = { ms: 0, text: keyText(TIME_BYTES) };

/** True for an entry that was added, and false for one that was removed. */
type IndexChanges = Map<string, boolean>;

export class ExpiryIndex {
  private active: IndexChanges = new Map();
  /** The changes of the latest flush. Once they are on disk, they are redundant but still correct. */
  private frozen: IndexChanges = new Map();
  /** No entry sorts below this. Searches start here, and so skip the tombstones of the entries deleted earlier (X1). */
  private floor = '';
  /** For each search in progress, the lowest entry that was added since it began. */
  private readonly searches = new Set<{ lowestAdded: string }>();

  get dirtySize(): number {
    return this.active.size;
  }

  add(key: string, expiresMs: number): void {
    const entry = indexEntry(key, expiresMs);
    // An addition and a removal of the same entry cancel out, so a short-lived key leaves no tombstone.
    if (!this.active.delete(entry)) this.active.set(entry, true);
    if (entry < this.floor) this.floor = entry;
    for (const search of this.searches) if (entry < search.lowestAdded) search.lowestAdded = entry;
  }

  remove(key: string, expiresMs: number): void {
    const entry = indexEntry(key, expiresMs);
    if (!this.active.delete(entry)) this.active.set(entry, false);
  }

  /** Returns the changes since the last call, as operations on unprefixed keys. */
  takeChanges(): Iterable<StoreOp> {
    this.frozen = this.active;
    this.active = new Map();
    return operationsOf(this.frozen);
  }

  /** False if it is known without a search that no key is due at this time. */
  mayHaveDue(nowMs: number): boolean {
    return isDue(this.floor, nowMs);
  }

  /** No key expires before this time. It is exact after a search. */
  get earliestMs(): number {
    if (this.floor === END) return Number.POSITIVE_INFINITY;
    return this.floor === '' ? 0 : readU53(keyBytes(this.floor), 0);
  }

  /**
   * Returns up to `max` keys that are due, earliest first. They may include keys that changed during the search.
   * @throws StoreError
   */
  *findDue(store: OrderedStore, generation: number, nowMs: number, max: number): Coroutine<string[]> {
    const { active, frozen } = this;
    const isLive = (entry: string): boolean => active.get(entry) ?? frozen.get(entry) ?? true;
    const reader = store.range({
      ...kindRange(generation, KIND_EXPIRY_INDEX, KIND_EXPIRY_INDEX),
      gte: stateKey(generation, unprefixedKeyOfEntry(this.floor)),
    });
    const search = { lowestAdded: END };
    this.searches.add(search);
    try {
      const onDisk: string[] = [];
      while (onDisk.length < max && isDue(onDisk.at(-1) ?? '', nowMs)) {
        const pairs = yield* nextPairs(reader, PAGE_RECORDS);
        if (pairs.length === 0) break;
        onDisk.push(...pairs.map(checkedEntryOf).filter(isLive));
      }
      const lowest = lowestOf([onDisk, frozen.keys(), active.keys()], isLive, max);
      const [first = END] = lowest;
      this.floor = first < search.lowestAdded ? first : search.lowestAdded;
      return lowest.filter((entry) => isDue(entry, nowMs)).map((entry) => entry.slice(U53_BYTES));
    } finally {
      this.searches.delete(search);
      reader.close();
    }
  }
}

/** The index record that belongs to a record of the state, or null if that is not a key with an expiry time. */
export function expiryIndexRecordOf(unprefixedKey: Buffer, record: Buffer): Pair | null {
  const expiresMs = unprefixedKey[0] === KIND_KEY ? expiresMsOf(record) : 0;
  if (expiresMs === 0) return null;
  const key = unprefixedKeyOfEntry(indexEntry(keyText(unprefixedKey.subarray(1)), expiresMs));
  return [key, indexRecord(key)];
}

function indexEntry(key: string, expiresMs: number): string {
  if (expiresMs !== lastTime.ms) {
    writeU53(TIME_BYTES, expiresMs, 0);
    lastTime = { ms: expiresMs, text: keyText(TIME_BYTES) };
  }
  return lastTime.text + key;
}

const isDue = (entry: string, nowMs: number): boolean => entry < indexEntry('', nowMs + 1);

function unprefixedKeyOfEntry(entry: string): Buffer {
  const key = Buffer.allocUnsafe(1 + entry.length);
  key[0] = KIND_EXPIRY_INDEX;
  writeKeyText(key, entry, 1);
  return key;
}

/** It carries no flush number, so that it depends only on the key's record. */
const indexRecord = (unprefixedKey: Buffer): Buffer => addChecksum(unprefixedKey, 0, NO_BODY);

/** @throws StoreError damaged */
function checkedEntryOf([diskKey, record]: Pair): string {
  const unprefixedKey = diskKey.subarray(PREFIX_BYTES);
  verifyChecksum(unprefixedKey, record);
  return keyText(unprefixedKey.subarray(1));
}

function* operationsOf(changes: IndexChanges): Generator<StoreOp> {
  for (const [entry, isAdded] of changes) {
    const key = unprefixedKeyOfEntry(entry);
    yield { key, value: isAdded ? indexRecord(key) : null };
  }
}

/** The lowest `max` distinct live entries, in order. It never sorts more than twice that many. */
function lowestOf(
  sources: readonly Iterable<string>[],
  isLive: (entry: string) => boolean,
  max: number,
): string[] {
  let lowest: string[] = [];
  let bound = END;
  const trim = (): void => {
    lowest = [...new Set(lowest)].sort(compareText).slice(0, max);
    bound = lowest[max - 1] ?? END;
  };
  for (const source of sources) {
    for (const entry of source) {
      if (entry < bound && isLive(entry)) lowest.push(entry);
      if (lowest.length >= 2 * max) trim();
    }
  }
  trim();
  return lowest;
}
