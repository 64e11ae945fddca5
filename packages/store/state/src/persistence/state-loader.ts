/**
 * Reads the state machine's state from LevelDB: at startup, on a reload, and to check it for corruption. Sessions,
 * leases and the other small tables are loaded into memory. The user's keys stay on disk.
 *
 * The terms of the disk layout (state-records.ts):
 * - A flush writes the changes since the previous flush as one batch. Flushes are numbered, and each leaves a marker
 *   record, so that a lost batch shows as a gap.
 * - The head is the state's metadata record. It holds the content hash (the sum of the hashes of all current records)
 *   and names the current generation.
 * - A generation is the numbered key prefix of all other records. Installing a snapshot starts a new generation.
 * - The first byte after that prefix is the kind of the record.
 */
import type { Done } from '@kvd/log-core';
import {
  addRecordToHash,
  damaged,
  eachPair,
  forEachPair,
  Hash64,
  keyBytes,
  type KeyRange,
  type OrderedStore,
  type Pair,
  type RangeReader,
  run,
  type Coroutine,
  type StoreOp,
  verifyChecksum,
  wait,
} from '@kvd/storage';
import { ExpiryTable } from '../expiry/expiry-table.js';
import { ExpiryIndexVerifier } from '../expiry/index-verifier.js';
import { resultRecordHash } from '../result-store/result-records.js';
import { ResultTable } from '../result-store/result-table.js';
import { MemoryIdempotencyTable } from '../session/memory-idempotency-table.js';
import { JournalTable } from '../journal/journal-table.js';
import { LeaseTable } from '../lease/lease-table.js';
import { AuthTable } from '../auth/auth-table.js';
import { ErasureTable } from '../erasure/erasure-table.js';
import { SessionTable } from '../session/session-table.js';
import { decodeRevisions, decodeVersion, keyOfVersion } from '../history/history-records.js';
import { loadQueues } from '../queue/load-queues.js';
import { QueueTable } from '../queue/queue-table.js';
import { checkRecord, hashA, hashB } from '../kv/kv-record.js';
import { firstPairs } from './read-coroutines.js';
import {
  emptyHead,
  FLUSHES_END,
  flushKey,
  GENERATION_MAX,
  generationOf,
  generationRanges,
  KIND_COMPACT_REVISION,
  KIND_ERASURE,
  KIND_EXPIRY_INDEX,
  KIND_EXPIRY_SUMMARY,
  KIND_IDEMPOTENCY,
  KIND_JOURNAL,
  KIND_KEY,
  KIND_LEASE,
  KIND_LEASE_ATTACHMENT,
  KIND_OLD_VERSION,
  KIND_RESULT,
  KIND_RESULT_STORE,
  KIND_RESULT_SUMMARY,
  KIND_RESULTS,
  KIND_REVISION,
  KIND_AUTH,
  KIND_SESSION,
  KIND_VALUE,
  KIND_VERSION,
  kindRange,
  MARKERS_RETAINED,
  PREFIX_BYTES,
  rangesOf,
  encodeFlushRecord,
  encodeStateHeadRecord,
  STATE_HEAD_KEY,
  type StateHead,
  decodeStateHeadRecord,
  userKey,
} from './state-records.js';
import { ValueBalance } from './out-of-line-values.js';

export interface LoadedState {
  readonly head: StateHead;
  /** Number of the last flush. */
  readonly flush: number;
  readonly tables: Tables;
  readonly queues: QueueTable;
  /** The highest generation that has records on disk, or had some. */
  readonly lastGeneration: number;
}

const FIRST_FLUSH = 1;
const FIRST_GENERATION = 1;

/** Returns the writes that initialize an empty database. */
export function initialStateOps(): StoreOp[] {
  return [
    { key: STATE_HEAD_KEY, value: encodeStateHeadRecord(FIRST_FLUSH, emptyHead(FIRST_GENERATION)) },
    { key: flushKey(FIRST_FLUSH), value: encodeFlushRecord(FIRST_FLUSH, 0, 0) },
  ];
}

/** What loadState returns after initialStateOps were written. */
export function freshState(): LoadedState {
  return {
    head: emptyHead(FIRST_GENERATION),
    flush: FIRST_FLUSH,
    tables: new Tables(),
    queues: new QueueTable(),
    lastGeneration: FIRST_GENERATION,
  };
}

/** Everything in the state except the keys. */
export class Tables {
  readonly results = new ResultTable();
  readonly memoryIdempotency = new MemoryIdempotencyTable();
  readonly sessions = new SessionTable();
  readonly leases = new LeaseTable();
  readonly auth = new AuthTable();
  readonly journals = new JournalTable();
  readonly erasures = new ErasureTable();
  readonly expiry = new ExpiryTable();
  readonly all = [
    this.expiry,
    this.results,
    this.memoryIdempotency,
    this.sessions,
    this.leases,
    this.auth,
    this.journals,
    this.erasures,
  ];

  /** Returns the content hash, given the hash of the keys. */
  hashWith(keysHash: Hash64): Hash64 {
    const sum = keysHash.clone();
    for (const { hash } of this.all) sum.add(hash);
    return sum;
  }
}

/**
 * Consumes a generation's records one by one: verifies each, loads it if it belongs to a table, and sums up the hashes.
 * `check()` then compares the totals with the head.
 */
export class StateRecords extends Tables {
  keys = 0;
  /** Only a state on disk has the index, so `check()` leaves it to the caller. */
  readonly expiryIndex = new ExpiryIndexVerifier();
  private readonly kvHash = new Hash64();
  private readonly resultsHash = new Hash64();
  private historyRecords = 0;
  private readonly historyHash = new Hash64();
  private readonly values = new ValueBalance();

  /** Adds a record by its unprefixed key. @throws StoreError damaged */
  add(unprefixedKey: Buffer, record: Buffer): void {
    if (unprefixedKey.length === 0) throw damaged('a record has no key');
    switch (unprefixedKey.readUInt8(0)) {
      case KIND_KEY:
        this.values.addRecord(unprefixedKey.subarray(1), checkRecord(unprefixedKey.subarray(1), record));
        this.kvHash.addHalves(hashA(record), hashB(record));
        this.keys += 1;
        this.expiryIndex.addKey(unprefixedKey, record);
        return;
      case KIND_SESSION:
        return this.sessions.loadSession(unprefixedKey, record);
      case KIND_RESULTS:
        return this.sessions.loadResults(unprefixedKey, record);
      case KIND_RESULT:
        return this.sessions.loadResult(unprefixedKey, record);
      case KIND_RESULT_SUMMARY:
        return this.results.load(unprefixedKey, record);
      case KIND_RESULT_STORE:
        return this.resultsHash.add(
          resultRecordHash(unprefixedKey, verifyChecksum(unprefixedKey, record).body),
        );
      case KIND_IDEMPOTENCY:
        return this.memoryIdempotency.load(unprefixedKey, record);
      case KIND_LEASE_ATTACHMENT:
        return this.leases.loadKey(unprefixedKey, record);
      case KIND_LEASE:
        return this.leases.loadLease(unprefixedKey, record);
      case KIND_AUTH:
        return this.auth.load(unprefixedKey, record);
      case KIND_JOURNAL:
        return this.journals.load(unprefixedKey, record);
      case KIND_ERASURE:
        return this.erasures.load(unprefixedKey, record);
      case KIND_EXPIRY_SUMMARY:
        return this.expiry.load(unprefixedKey, record);
      case KIND_EXPIRY_INDEX:
        return this.expiryIndex.addIndexRecord(unprefixedKey, record);
      case KIND_VALUE:
        return this.values.addValue(unprefixedKey, record);
      case KIND_VERSION:
      case KIND_OLD_VERSION:
      case KIND_REVISION:
      case KIND_COMPACT_REVISION:
        return this.addHistory(unprefixedKey, record);
      default:
        throw damaged('a record has an unknown kind');
    }
  }

  /** Adds a record as it is on disk. */
  readonly addPair = ([key, record]: Pair): void => this.add(key.subarray(PREFIX_BYTES), record);

  /** The content hash of all records that were added. */
  contentHash(): Hash64 {
    return this.hashWith(this.kvHash);
  }

  /**
   * Must be called after the last record.
   * @throws StoreError damaged
   */
  finish(): void {
    this.sessions.finishLoading();
    this.memoryIdempotency.finishLoading();
    this.leases.finishLoading();
    this.auth.finishLoading();
  }

  /** @throws StoreError damaged: the records are not those that `head` describes */
  check(head: Pick<StateHead, 'contentHash' | 'keys' | 'retainedHistory'>): void {
    this.values.check();
    const { retainedHistory } = head;
    if (this.historyRecords !== retainedHistory.records || !this.historyHash.equals(retainedHistory.hash)) {
      throw damaged(
        `the history has ${this.historyRecords} records, ${retainedHistory.records} were written`,
      );
    }
    this.checkCurrent(head);
  }

  /**
   * Like `check()`, but ignores the history and the separately stored values.
   * @throws StoreError damaged
   */
  checkCurrent(head: Pick<StateHead, 'contentHash' | 'keys'>): void {
    if (!this.resultsHash.equals(this.results.recordsHash))
      throw damaged('the stored results are not those that were written');
    const found = this.contentHash();
    if (this.keys === head.keys && found.equals(head.contentHash)) return;
    const expected = `${head.keys} keys with hash ${head.contentHash.toString()}`;
    throw damaged(`the state has ${this.keys} keys with hash ${found.toString()}, ${expected} were written`);
  }

  private addHistory(unprefixedKey: Buffer, record: Buffer): void {
    const { body } = verifyChecksum(unprefixedKey, record);
    const kind = unprefixedKey.readUInt8(0);
    if (kind === KIND_REVISION || kind === KIND_COMPACT_REVISION) decodeRevisions(unprefixedKey, body);
    else
      this.values.addRecord(keyBytes(keyOfVersion(unprefixedKey)), decodeVersion(unprefixedKey, body).record);
    addRecordToHash(this.historyHash, record);
    this.historyRecords += 1;
  }
}

/**
 * Returns the head and a reader that both reflect the same flush. `wanted` selects the ranges to read: by default, all
 * records and values of the head's generation.
 */
export function consistentRange(
  store: OrderedStore,
  wanted: (head: StateHead) => readonly KeyRange[] = rangesOf,
): {
  readonly head: StateHead;
  readonly reader: RangeReader;
} {
  for (;;) {
    const { flush, head } = readStateHead(store);
    const reader = store.range(...wanted(head));
    // A write may have completed in another thread between the two reads. If so, retry.
    if (readStateHead(store).flush === flush) return { head, reader };
    reader.close();
  }
}

/** Loads the state. Reports StoreError damaged, or a disk error, to `done`. */
export function loadState(store: OrderedStore, done: Done<LoadedState>): void {
  run(store, loadStateSteps(store), done);
}

/**
 * Reads and verifies the head and the tables. The keys of job queues, which may be millions, are left to `loadState()`.
 * It verifies each of them, and damage found there has the same consequence as damage found here.
 */
export function checkStateLoads(store: OrderedStore, done: Done<void>): void {
  run(store, loadTables(store), (error) => done(error, undefined));
}

export function* loadStateSteps(store: OrderedStore): Coroutine<LoadedState> {
  const loaded = yield* loadTables(store);
  const queues = yield* wait<QueueTable>((done) => loadQueues(store, loaded.head.generation, done));
  return { ...loaded, queues };
}

function* loadTables(store: OrderedStore): Coroutine<Omit<LoadedState, 'queues'>> {
  const { flush, head } = readStateHead(store);
  const { generation } = head;
  yield* checkFlushes(store, flush);
  const tables = new StateRecords();
  // Separate ranges, to skip the earlier versions, KIND_KEY and KIND_RESULT_STORE, which sort between them.
  const ranges = [
    kindRange(generation, KIND_ERASURE, KIND_ERASURE),
    kindRange(generation, KIND_IDEMPOTENCY, KIND_LEASE_ATTACHMENT),
    kindRange(generation, KIND_LEASE, KIND_RESULT_SUMMARY),
    kindRange(generation, KIND_AUTH, KIND_RESULT),
  ];
  for (const range of ranges) yield* eachPair(store.range(range), tables.addPair);
  tables.finish();
  const lastGeneration = yield* lastGenerationFrom(store, generation);
  return { head, flush, tables, lastGeneration };
}

/** Checks that the markers of the last flushes are contiguous and end at the head's flush. */
function* checkFlushes(store: OrderedStore, last: number): Coroutine {
  let expected = Math.max(FIRST_FLUSH, last - MARKERS_RETAINED + 1);
  yield* eachPair(store.range({ gte: flushKey(0), lt: FLUSHES_END }), ([key, record]) => {
    if (!key.equals(flushKey(expected))) throw damaged(`the marker of flush ${expected} is missing`);
    verifyChecksum(key, record);
    expected += 1;
  });
  if (expected !== last + 1) throw damaged(`the state's head is of flush ${last}, not ${expected - 1}`);
}

/** Returns the highest generation that has records or values on disk, or `first` if no higher one does. */
function* lastGenerationFrom(store: OrderedStore, first: number): Coroutine<number> {
  let last = first;
  // Large values have their own key prefix and are returned after all records. The first pair found therefore need not
  // be of the highest generation, so search again above it until nothing is left.
  for (let from = first; from <= GENERATION_MAX; from = last + 1) {
    const [pair] = yield* firstPairs(store, 1, ...generationRanges(from, GENERATION_MAX));
    if (pair === undefined) break;
    last = generationOf(pair[0]);
  }
  return last;
}

function readStateHead(store: OrderedStore): { readonly flush: number; readonly head: StateHead } {
  const record = store.get(STATE_HEAD_KEY);
  if (record === undefined) throw damaged("the state's head is missing");
  return decodeStateHeadRecord(record);
}

/**
 * Verifies an on-disk pair of kind KIND_KEY, and returns the user's key and its record. The record lacks its value if
 * that is stored separately.
 * @throws StoreError damaged
 */
export function checkedPair([key, record]: Pair): { readonly key: Buffer; readonly record: Buffer } {
  const bytes = userKey(key);
  return { key: bytes, record: checkRecord(bytes, record) };
}

/**
 * Scrubs the state: reads all of it from disk, page by page, and compares it with its content hash. Reports StoreError
 * damaged, or a disk error, to `done`. `pause` is called between pages and decides when to resume.
 */
export function scrubState(
  store: OrderedStore,
  done: Done<void>,
  pause?: (resume: () => void) => void,
): void {
  function* scrub(): Coroutine {
    const { head, reader } = consistentRange(store);
    const records = new StateRecords();
    yield* wait<void>((read) => forEachPair(reader, records.addPair, read, pause));
    records.check(head);
    records.expiryIndex.check();
  }
  run(store, scrub(), done);
}
