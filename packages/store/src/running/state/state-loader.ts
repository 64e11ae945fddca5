/**
 * Reads a state from disk: at start, at a reload, for the scrub and for the verification. Sessions, leases
 * and idempotency records are loaded into memory; the records of keys stay on disk.
 */
import type { Done } from '@kvd/replica';
import { IdempotencyTable } from '../apply/idempotency.js';
import { JournalTable } from '../apply/journals.js';
import { LeaseTable } from '../apply/leases.js';
import { RightsTable } from '../apply/rights.js';
import { SessionTable } from '../apply/sessions.js';
import { keyBytes } from '../../bytes/bytes.js';
import { addSealed, Hash64 } from '../../bytes/content-hash.js';
import { unseal } from '../../bytes/sealed.js';
import {
  forEachPair,
  type KeyRange,
  type OrderedStore,
  type Pair,
  type RangeReader,
  type StoreOp,
} from '../../database/ordered-store.js';
import { asStoreError, damaged } from '../../errors.js';
import { decodeRevisions, decodeVersion, keyOfVersion } from '../history/history-records.js';
import { checkRecord, hashA, hashB } from './kv-record.js';
import {
  emptyHead,
  FLUSHES_END,
  flushKey,
  GENERATION_MAX,
  generationOf,
  generationPrefix,
  generationRanges,
  KIND_IDEMPOTENCY,
  KIND_JOURNAL,
  KIND_KEY,
  KIND_LEASE,
  KIND_LEASED,
  KIND_OLD_VERSION,
  KIND_RESULT,
  KIND_RESULTS,
  KIND_REVISION,
  KIND_RIGHTS,
  KIND_SESSION,
  KIND_VALUE,
  KIND_VERSION,
  MARKERS_KEPT,
  PREFIX_BYTES,
  rangesOf,
  STATE_HEAD_KEY,
  type StateHead,
  sealFlush,
  sealStateHead,
  unsealStateHead,
  userKey,
} from './state-records.js';
import { loadQueues } from '../queues/load-queues.js';
import { QueueTable } from '../queues/queue-table.js';
import { ValueBalance } from './values-apart.js';

export interface LoadedState {
  readonly head: StateHead;
  /** Number of the last flush. */
  readonly flush: number;
  readonly sessions: SessionTable;
  readonly idempotency: IdempotencyTable;
  readonly leases: LeaseTable;
  readonly rights: RightsTable;
  readonly journals: JournalTable;
  readonly queues: QueueTable;
  /** The highest generation that has records on disk, or had some. */
  readonly lastGeneration: number;
}

const FIRST_FLUSH = 1;
const FIRST_GENERATION = 1;

/** The first batch of a new state. */
export function formatStateOps(): StoreOp[] {
  return [
    { key: STATE_HEAD_KEY, value: sealStateHead(FIRST_FLUSH, emptyHead(FIRST_GENERATION)) },
    { key: flushKey(FIRST_FLUSH), value: sealFlush(FIRST_FLUSH, 0, 0) },
  ];
}

/** What loadState returns after formatStateOps were written. */
export function freshState(): LoadedState {
  return {
    head: emptyHead(FIRST_GENERATION),
    flush: FIRST_FLUSH,
    sessions: new SessionTable(),
    idempotency: new IdempotencyTable(),
    leases: new LeaseTable(),
    rights: new RightsTable(),
    journals: new JournalTable(),
    queues: new QueueTable(),
    lastGeneration: FIRST_GENERATION,
  };
}

/** Loads the sessions, leases, tokens, journals and idempotency records of a generation, and hashes all its records. */
export class StateRecords {
  readonly sessions = new SessionTable();
  readonly idempotency = new IdempotencyTable();
  readonly leases = new LeaseTable();
  readonly rights = new RightsTable();
  readonly journals = new JournalTable();
  keys = 0;
  private readonly kvHash = new Hash64();
  private historyRecords = 0;
  private readonly historyHash = new Hash64();
  private readonly values = new ValueBalance();

  /** Adds a record by its logical key. @throws StoreError damaged */
  add(logical: Buffer, record: Buffer): void {
    if (logical.length === 0) throw damaged('a record has no key');
    switch (logical.readUInt8(0)) {
      case KIND_KEY:
        this.values.addRecord(logical.subarray(1), checkRecord(logical.subarray(1), record));
        this.kvHash.addHalves(hashA(record), hashB(record));
        this.keys += 1;
        return;
      case KIND_SESSION:
        return this.sessions.loadSession(logical, record);
      case KIND_RESULTS:
        return this.sessions.loadResults(logical, record);
      case KIND_RESULT:
        return this.sessions.loadResult(logical, record);
      case KIND_IDEMPOTENCY:
        return this.idempotency.load(logical, record);
      case KIND_LEASED:
        return this.leases.loadKey(logical, record);
      case KIND_LEASE:
        return this.leases.loadLease(logical, record);
      case KIND_RIGHTS:
        return this.rights.load(logical, record);
      case KIND_JOURNAL:
        return this.journals.load(logical, record);
      case KIND_VALUE:
        return this.values.addValue(logical, record);
      case KIND_VERSION:
      case KIND_OLD_VERSION:
      case KIND_REVISION:
        return this.addHistory(logical, record);
      default:
        throw damaged('a record has an unknown kind');
    }
  }

  /** The content hash of all records that were added. */
  contentHash(): Hash64 {
    const hash = this.kvHash.clone();
    hash.add(this.sessions.hash);
    hash.add(this.idempotency.hash);
    hash.add(this.leases.hash);
    hash.add(this.rights.hash);
    hash.add(this.journals.hash);
    return hash;
  }

  /** To be called after the last record. @throws StoreError damaged */
  finish(): void {
    this.sessions.loaded();
    this.idempotency.loaded();
    this.leases.loaded();
    this.rights.loaded();
  }

  /** @throws StoreError damaged: the records are not those that `head` describes */
  check(head: Pick<StateHead, 'contentHash' | 'keys' | 'kept'>): void {
    this.values.check();
    const { kept } = head;
    if (this.historyRecords !== kept.records || !this.historyHash.equals(kept.hash)) {
      throw damaged(`the history has ${this.historyRecords} records, ${kept.records} were written`);
    }
    this.checkPresent(head);
  }

  /** As check, without the history and the values stored apart. @throws StoreError damaged */
  checkPresent(head: Pick<StateHead, 'contentHash' | 'keys'>): void {
    const found = this.contentHash();
    if (this.keys === head.keys && found.equals(head.contentHash)) return;
    const expected = `${head.keys} keys with hash ${head.contentHash.toString()}`;
    throw damaged(`the state has ${this.keys} keys with hash ${found.toString()}, ${expected} were written`);
  }

  private addHistory(logical: Buffer, record: Buffer): void {
    const { body } = unseal(logical, record);
    if (logical.readUInt8(0) === KIND_REVISION) decodeRevisions(logical, body);
    else this.values.addRecord(keyBytes(keyOfVersion(logical)), decodeVersion(logical, body).record);
    addSealed(this.historyHash, record);
    this.historyRecords += 1;
  }
}

/** The head, and a reader of its generation as of the same write. */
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
    // A write may have ended between the two in another thread: try again.
    if (readStateHead(store).flush === flush) return { head, reader };
    reader.close();
  }
}

/** Loads the state. Errors: StoreError damaged, or the disk's. */
export function loadState(store: OrderedStore, done: Done<LoadedState | null>): void {
  let state: { readonly flush: number; readonly head: StateHead };
  try {
    state = readStateHead(store);
  } catch (error) {
    store.defer(() => done(asStoreError(error), null));
    return;
  }
  const { flush, head } = state;
  checkFlushes(store, flush, (error) => {
    if (error !== null) return done(error, null);
    loadTables(store, head.generation, (failure, records) => {
      if (failure !== null) return done(failure, null);
      lastGeneration(store, head.generation, (broken, generation) => {
        if (broken !== null) return done(broken, null);
        const { sessions, idempotency, leases, rights, journals } = records;
        const tables = { sessions, idempotency, leases, rights, journals };
        const last = Math.max(generation, head.generation);
        loadQueues(store, head.generation, (damage, queues) =>
          done(damage, damage === null ? { head, flush, ...tables, queues, lastGeneration: last } : null),
        );
      });
    });
  });
}

/** Checks that the markers of the last flushes have no gap and reach the head's. */
function checkFlushes(store: OrderedStore, last: number, done: Done<void>): void {
  let expected = Math.max(FIRST_FLUSH, last - MARKERS_KEPT + 1);
  const visit = ([key, record]: Pair): void => {
    if (!key.equals(flushKey(expected))) throw damaged(`the marker of flush ${expected} is missing`);
    unseal(key, record);
    expected += 1;
  };
  forEachPair(store.range({ gte: flushKey(0), lt: FLUSHES_END }), visit, (error) => {
    if (error !== null) return done(error, undefined);
    const failure =
      expected === last + 1 ? null : damaged(`the state's head is of flush ${last}, not ${expected - 1}`);
    done(failure, undefined);
  });
}

function loadTables(store: OrderedStore, generation: number, done: Done<StateRecords>): void {
  const records = new StateRecords();
  const prefix = generationPrefix(generation);
  const visit = ([key, record]: Pair): void => records.add(key.subarray(PREFIX_BYTES), record);
  const range = (from: number, to: number): RangeReader =>
    store.range({
      gte: Buffer.concat([prefix, Buffer.of(from)]),
      lt: Buffer.concat([prefix, Buffer.of(to)]),
    });
  const tables = [range(KIND_IDEMPOTENCY, KIND_LEASED + 1), range(KIND_LEASE, KIND_RESULT + 1)];
  const next = (): void => {
    const table = tables.shift();
    if (table !== undefined) {
      forEachPair(table, visit, (error) => (error === null ? next() : end(error)));
      return;
    }
    try {
      records.finish();
      end(null);
    } catch (error) {
      end(asStoreError(error));
    }
  };
  const end = (error: Error | null): void => {
    for (const table of tables) table.close();
    done(error, records);
  };
  next();
}

/** The highest generation from `from` on that has records or values on disk; 0 if none has. */
function lastGeneration(store: OrderedStore, from: number, done: Done<number>, found = 0): void {
  if (from > GENERATION_MAX) return done(null, found);
  const reader = store.range(...generationRanges(from, GENERATION_MAX));
  // The reader gives records before values, so a higher generation may still come.
  reader.next(1, (error, pairs) => {
    reader.close();
    const [key] = pairs[0] ?? [];
    if (error !== null || key === undefined) return done(error, found);
    const generation = generationOf(key);
    lastGeneration(store, generation + 1, done, Math.max(found, generation));
  });
}

function readStateHead(store: OrderedStore): { readonly flush: number; readonly head: StateHead } {
  const record = store.get(STATE_HEAD_KEY);
  if (record === undefined) throw damaged("the state's head is missing");
  return unsealStateHead(record);
}

/** The user's key and the record, perhaps a stub, of a pair of kind k. @throws StoreError damaged */
export function checkedPair([key, record]: Pair): { readonly key: Buffer; readonly record: Buffer } {
  const bytes = userKey(key);
  return { key: bytes, record: checkRecord(bytes, record) };
}

/**
 * Reads the whole state on disk, page by page, and compares it with its content hash. Errors: StoreError
 * damaged, or the disk's.
 */
export function scrubState(store: OrderedStore, done: Done<void>): void {
  let source: ReturnType<typeof consistentRange>;
  try {
    source = consistentRange(store);
  } catch (error) {
    store.defer(() => done(asStoreError(error), undefined));
    return;
  }
  const records = new StateRecords();
  const add = ([key, record]: Pair): void => records.add(key.subarray(PREFIX_BYTES), record);
  forEachPair(source.reader, add, (error) => {
    let failure = error;
    try {
      if (failure === null) records.check(source.head);
    } catch (thrown) {
      failure = asStoreError(thrown);
    }
    done(failure, undefined);
  });
}
