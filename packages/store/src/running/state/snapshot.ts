/**
 * Snapshots: the state after a slot, as a stream of chunks (S10). StateInstaller writes it to another disk. The stream
 * format is:
 *
 *     1 | length (4) | head                                          first
 *     2 | key length (2) | record length (4) | key | record          each record, by logical key, out-of-line values last
 *     3 | number of records (8)                                      last
 *
 * A chunk contains only complete items. Records are in their on-disk form, with their checksums, and the head holds the
 * content hash of the whole state.
 *
 * A snapshot of only the **present** state is used for backups. It has no history, and all values are inline in their
 * records.
 */
import type { ConfigurationAt, Slot } from '@kvd/paxos';
import { decodeAs, encodeAs, PAGE_BYTES_MAX } from '@kvd/protocol';
import type { Done, SnapshotInstaller, SnapshotReader } from '@kvd/replica';
import { asBuffer, readU53, U53_BYTES, writeU53 } from '../../bytes/bytes.js';
import type { KeyRange, OrderedStore, Pair, RangeReader, StoreOp } from '../../database/ordered-store.js';
import { asStoreError, damaged } from '../../errors.js';
import { closing, failureOf, later, nextPairs, run, type Steps, wait } from '../../steps.js';
import { inlineRecord, isStub, type KvRecord, sizeOf } from './kv-record.js';
import { consistentRange, StateRecords, type Tables } from './state-loader.js';
import {
  generationRanges,
  KIND_KEY,
  PREFIX_BYTES,
  presentRange,
  type StateHead,
  stateHeadCodec,
  stateKey,
} from './state-records.js';
import { loadValues } from './out-of-line-values.js';

const HEAD = 1;
const RECORD = 2;
const END = 3;
const RECORD_HEADER_BYTES = 7;
const READ_AHEAD_PAIRS = 2048;

export type SnapshotItem =
  | { readonly type: 'head'; readonly head: StateHead }
  | { readonly type: 'record'; readonly key: Buffer; readonly record: Buffer }
  | { readonly type: 'end'; readonly records: number };

/** What a snapshot contains. */
export type SnapshotExtent = 'all' | 'present';

/**
 * Reads the state as it is on disk now; later flushes do not affect it. It verifies every record, and verifies the
 * whole state before it sends the end marker. A replica with a corrupt state therefore detects the corruption itself,
 * and can be rebuilt from other replicas.
 */
export class StateSnapshot implements SnapshotReader {
  readonly slot: Slot;
  readonly configurations: readonly ConfigurationAt[];

  private readonly reader: RangeReader;
  readonly head: StateHead;
  private pending: readonly Pair[] = [];
  private position = 0;
  private readonly records = new StateRecords();
  private count = 0;
  private stage: 'head' | 'records' | 'through' = 'head';

  constructor(
    readonly store: OrderedStore,
    private readonly extent: SnapshotExtent,
  ) {
    const present = ({ generation }: StateHead): KeyRange[] => [presentRange(generation)];
    const { head, reader } = consistentRange(store, extent === 'present' ? present : undefined);

    this.head = head;
    this.reader = reader;
    this.slot = head.appliedThrough;
    this.configurations = head.configurations;
  }

  next(bytesMax: number, done: Done<Uint8Array | null>): void {
    run(this.store, this.chunk(Math.min(bytesMax, PAGE_BYTES_MAX)), (error, chunk) => {
      if (error !== null) this.close();
      done(error, chunk);
    });
  }

  close(): void {
    this.stage = 'through';
    this.reader.close();
  }

  private *chunk(bytesMax: number): Steps<Buffer | null> {
    if (this.stage === 'through') return null;
    const parts = this.stage === 'head' ? [encodeHead(this.head)] : [];
    this.stage = 'records';
    let size = 0;
    do {
      const taken: Pair[] = [];
      for (; this.position < this.pending.length && size < bytesMax; this.position += 1) {
        const [diskKey, record] = this.pending[this.position] as Pair;
        const logical = diskKey.subarray(PREFIX_BYTES);
        this.records.add(logical, record);
        size +=
          RECORD_HEADER_BYTES +
          logical.length +
          (this.lacksValue(logical, record) ? sizeOf(record) : record.length);
        taken.push([logical, record]);
      }
      this.count += taken.length;
      parts.push(encodeRecords(yield* this.withValues(taken)));
      if (size >= bytesMax) {
        yield* later(this.store);
        return Buffer.concat(parts);
      }
      this.pending = yield* nextPairs(this.reader, READ_AHEAD_PAIRS);
      this.position = 0;
    } while (this.pending.length > 0);
    if (this.extent === 'all') this.records.check(this.head);
    else this.records.checkPresent(this.head);
    this.close();
    return Buffer.concat([...parts, encodeEnd(this.count)]);
  }

  /** A snapshot of the present state has all values inline in their records. */
  private lacksValue(logical: Buffer, record: Buffer): boolean {
    return this.extent === 'present' && logical[0] === KIND_KEY && isStub(record);
  }

  private *withValues(taken: readonly Pair[]): Steps<readonly Pair[]> {
    const lacking = taken.filter((pair) => this.lacksValue(...pair));
    if (lacking.length === 0) return taken;
    const stubs = lacking.map(([logical, record]) => [logical.subarray(1), record] as const);
    const whole = (yield* loadValues(this.reader, this.head.generation, stubs)).values();
    return taken.map((pair) =>
      this.lacksValue(...pair) ? [pair[0], inlineRecord(whole.next().value as KvRecord)] : pair,
    );
  }
}

/** The items of a chunk. @throws StoreError damaged, or KvdError if the head cannot be read */
export function decodeChunk(chunk: Uint8Array): SnapshotItem[] {
  const bytes = asBuffer(chunk);
  const items: SnapshotItem[] = [];
  let at = 0;
  const take = (length: number): Buffer => {
    if (at + length > bytes.length) throw damaged('a snapshot chunk is cut short');
    at += length;
    return bytes.subarray(at - length, at);
  };
  while (at < bytes.length) {
    switch (take(1).readUInt8(0)) {
      case HEAD: {
        items.push({
          type: 'head',
          head: decodeAs(stateHeadCodec, take(take(4).readUInt32BE()), 'snapshot head'),
        });
        break;
      }
      case RECORD: {
        const keyLength = take(2).readUInt16BE();
        const recordLength = take(4).readUInt32BE();
        items.push({ type: 'record', key: take(keyLength), record: take(recordLength) });
        break;
      }
      case END:
        items.push({ type: 'end', records: readU53(take(U53_BYTES), 0) });
        break;
      default:
        throw damaged('a snapshot chunk has an item of an unknown type');
    }
  }
  return items;
}

/** The bytes of an item, for decodeChunk. */
export function encodeItem(item: SnapshotItem): Buffer {
  switch (item.type) {
    case 'head':
      return encodeHead(item.head);
    case 'record':
      return encodeRecords([[item.key, item.record]]);
    case 'end':
      return encodeEnd(item.records);
  }
}

function encodeHead(head: StateHead): Buffer {
  const body = encodeAs(stateHeadCodec, head);
  const bytes = Buffer.alloc(5);
  bytes.writeUInt8(HEAD, 0);
  bytes.writeUInt32BE(body.length, 1);
  return Buffer.concat([bytes, body]);
}

/** Encodes records under their logical keys. */
function encodeRecords(records: readonly Pair[]): Buffer {
  let size = 0;
  for (const [logical, record] of records) size += RECORD_HEADER_BYTES + logical.length + record.length;
  const bytes = Buffer.allocUnsafe(size);
  let at = 0;
  for (const [logical, record] of records) {
    bytes.writeUInt8(RECORD, at);
    bytes.writeUInt16BE(logical.length, at + 1);
    bytes.writeUInt32BE(record.length, at + 3);
    at += RECORD_HEADER_BYTES;
    at += logical.copy(bytes, at);
    at += record.copy(bytes, at);
  }
  return bytes;
}

function encodeEnd(records: number): Buffer {
  const bytes = Buffer.alloc(1 + U53_BYTES);
  bytes.writeUInt8(END, 0);
  writeU53(bytes, records, 1);
  return bytes;
}

// The snapshot installer. It writes a snapshot to disk alongside the current state, under a new generation, and
// verifies each record and the whole state. KvState then switches to it in one final step (S10).

/** What the installer needs from its owner. `commit` makes the generation the current state. */
export interface InstallTarget {
  readonly store: OrderedStore;
  commit(head: StateHead, tables: Tables, done: Done<void>): void;
}

export class StateInstaller implements SnapshotInstaller {
  private readonly records = new StateRecords();
  private head: StateHead | null = null;
  private count = 0;
  private through = false;
  private failure: Error | null = null;
  private ended = false;
  private writing = false;

  constructor(
    private readonly target: InstallTarget,
    private readonly generation: number,
  ) {}

  write(chunk: Uint8Array, done: Done<void>): void {
    const { store } = this.target;
    const ops: StoreOp[] = [];
    try {
      if (this.ended) throw damaged('the installation has ended');
      if (this.failure === null) for (const item of decodeChunk(chunk)) this.take(item, ops);
    } catch (error) {
      this.failure = asStoreError(error);
    }
    if (this.failure !== null || ops.length === 0) {
      store.defer(() => done(this.failure, undefined));
      return;
    }
    this.writing = true;
    store.batch(ops, (error) => {
      this.writing = false;
      this.failure ??= error;
      if (this.ended) this.discard();
      done(error, undefined);
    });
  }

  finish(slot: Slot, done: Done<void>): void {
    run(this.target.store, this.commit(slot), done);
  }

  private *commit(slot: Slot): Steps {
    const { head, records, generation } = this;
    try {
      if (this.failure !== null) throw this.failure;
      if (this.ended) throw damaged('the installation has ended');
      if (head === null || !this.through) throw damaged('the snapshot is cut short');
      if (head.appliedThrough !== slot)
        throw damaged(`the snapshot is of slot ${head.appliedThrough}, not ${slot}`);
      records.check(head);
      records.finish();
    } catch (error) {
      this.abort();
      throw error;
    }
    this.ended = true;
    const failure = yield* failureOf((done) => this.target.commit({ ...head, generation }, records, done));
    if (failure === null) return;
    this.discard();
    throw failure;
  }

  abort(): void {
    if (this.ended) return;
    this.ended = true;
    // An in-flight write would add records after the removal, so its callback removes them instead.
    if (!this.writing) this.discard();
  }

  private discard(): void {
    discardGenerations(this.target.store, this.generation, this.generation);
  }

  private take(item: SnapshotItem, ops: StoreOp[]): void {
    if (this.through) throw damaged('the snapshot goes on after its end');
    if ((this.head === null) !== (item.type === 'head'))
      throw damaged('the head of the snapshot is missing or repeated');
    switch (item.type) {
      case 'head':
        this.head = item.head;
        return;
      case 'record':
        this.records.add(item.key, item.record);
        this.count += 1;
        ops.push({ key: stateKey(this.generation, item.key), value: item.record });
        return;
      case 'end':
        if (item.records !== this.count)
          throw damaged(`${item.records} records were sent, ${this.count} arrived`);
        this.through = true;
        return;
    }
  }
}

/** Number of records deleted at a time. */
const PAGE_RECORDS = 512;

/**
 * Deletes generations in the background: those replaced by an install, and those of aborted installs. If that fails, it
 * is retried the next time the state is opened.
 */
export function discardGenerations(store: OrderedStore, from: number, through: number): void {
  if (through < from) return;
  const reader = store.range(...generationRanges(from, through));
  function* deleteAll(): Steps {
    for (;;) {
      const pairs = yield* nextPairs(reader, PAGE_RECORDS);
      if (pairs.length === 0) return;
      const ops = pairs.map(([key, record]) => ({ key, value: null, freed: record.length }));
      yield* wait((done) => store.batch(ops, done));
    }
  }
  run(store, closing([reader], deleteAll()), (error) => {
    if (error === null) store.sweep();
  });
}
